//! The commands that read and change keys: each one as users type it, and counters while leaders die.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bellwether_client::ReadOptions;
use serde_json::Value as Json;

use crate::cli::long_running::{replace_leader, run};
use crate::support::{Cluster, WAIT_TIMEOUT, client, env_number, eventually};

/// The clients that count at once.
const COUNTERS: usize = 4;
/// The leaders that die meanwhile. `TEST_KILLS=10` kills more.
const KILLS: u64 = 2;

/// Runs a command that must succeed, and returns its output.
async fn ok(cluster: &Cluster, command: &[&str]) -> String {
    let (code, output) = run(cluster, command).await;
    assert_eq!(code, Some(0), "{command:?} printed {output}");
    output
}

/// Stores a value, and returns its revision.
async fn put(cluster: &Cluster, key: &str, value: &str) -> u64 {
    let reply: Json = serde_json::from_str(&ok(cluster, &["put", key, value, "--json"]).await).expect("JSON");
    reply["revision"].as_u64().expect("a revision")
}

async fn get(cluster: &Cluster, key: &str) -> String {
    ok(cluster, &["get", key, "--linearizable"]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn each_command_does_what_its_help_says() {
    let cluster = Cluster::started(3, &[]).await;
    lists(&cluster).await;
    old_versions(&cluster).await;
    counters(&cluster).await;
    transactions(&cluster).await;
    ends_of_keys(&cluster).await;
}

async fn lists(cluster: &Cluster) {
    for (key, value) in
        [("config/color", "\"red\""), ("config/db/port", "5432"), ("config/db/user", "\"a b\"")]
    {
        put(cluster, key, value).await;
    }
    put(cluster, "name", "\"Alice\"").await;
    let ls =
        async |arguments: &[&str]| ok(cluster, &[&["ls", "--linearizable"][..], arguments].concat()).await;
    assert_eq!(ls(&[]).await, "config/ (3 keys)\nname  \"Alice\"");
    assert_eq!(ls(&["config/", "--keys-only"]).await, "config/color\nconfig/db/ (2 keys)");
    let names = "config/color\nconfig/db/port\nconfig/db/user\nname";
    assert_eq!(ls(&["--all", "--output", "raw"]).await, names);
    assert_eq!(ls(&["config/", "--count"]).await, "3");
    let all: Vec<Json> = serde_json::from_str(&ls(&["-a", "--json"]).await).expect("JSON");
    assert_eq!((all.len(), &all[3]["value"]), (4, &"Alice".into()));

    assert_eq!(ok(cluster, &["get", "name", "--output=raw", "--linearizable"]).await, "Alice");
    let values = ok(cluster, &["get", "config/db/", "--prefix", "--linearizable"]).await;
    assert_eq!(values, "config/db/port  5432\nconfig/db/user  \"a b\"");
}

async fn old_versions(cluster: &Cluster) {
    let old = r#"{"name":"red","size":1.00}"#;
    let revision = put(cluster, "color", old).await;
    put(cluster, "color", r#"{"name":"blue"}"#).await;
    // The node that answers may not have the last version yet.
    eventually(WAIT_TIMEOUT, || async {
        let (_, shown) = run(cluster, &["history", "color"]).await;
        if shown.contains(r#"name "red" → "blue", -size"#) { Ok(()) } else { Err(shown) }
    })
    .await;
    let (at, before) = (revision.to_string(), (revision - 1).to_string());
    assert_eq!(ok(cluster, &["get", "color", "--revision", &at, "--linearizable"]).await, old);
    ok(cluster, &["revert", "color", &at]).await;
    assert_eq!(get(cluster, "color").await, old);
    assert!(ok(cluster, &["revert", "color", &at]).await.contains("already"));
    assert!(ok(cluster, &["revert", "color", &before]).await.contains("deleted"));
    assert_eq!(run(cluster, &["get", "color", "--linearizable"]).await.0, Some(3));
    // Without a revision, the last change is undone: the deletion, then the change before it.
    ok(cluster, &["revert", "color"]).await;
    assert_eq!(get(cluster, "color").await, old);
    put(cluster, "color", "1").await;
    ok(cluster, &["revert", "color"]).await;
    assert_eq!(get(cluster, "color").await, old);
    assert_eq!(run(cluster, &["revert", "absent", &at]).await.0, Some(3));
    assert_eq!(run(cluster, &["revert", "absent"]).await.0, Some(3));
}

async fn counters(cluster: &Cluster) {
    assert_eq!(ok(cluster, &["incr", "visits"]).await, "1");
    assert_eq!(ok(cluster, &["incr", "visits", "-5"]).await, "-4");
    assert_eq!(run(cluster, &["incr", "name"]).await.0, Some(4), "not a number");
}

async fn transactions(cluster: &Cluster) {
    put(cluster, "tasks/7", "1").await;
    let take = [
        "txn",
        "--if-absent",
        "running/7",
        "--delete",
        "tasks/7",
        "--put",
        "running/7=\"host-1\"",
        "--else-get",
        "running/7",
    ];
    let done = ok(cluster, &take).await;
    assert!(done.starts_with("1 key deleted\nok revision "), "{done}");
    assert_eq!(run(cluster, &take).await, (Some(4), "running/7  \"host-1\"".to_owned()));

    let file = tempfile::NamedTempFile::new().expect("a file");
    std::fs::write(&file, r#"{"then":[{"put":"from=file","value":1.50}]}"#).expect("written");
    ok(cluster, &["txn", file.path().to_str().expect("text")]).await;
    assert_eq!(get(cluster, "from=file").await, "1.50");
}

async fn ends_of_keys(cluster: &Cluster) {
    let newest = ReadOptions::default();
    ok(cluster, &["put", "session", "1", "--ttl", "10m"]).await;
    ok(cluster, &["put", "session", "2", "--ttl", "keep"]).await;
    let session = client(cluster).get("session", &newest).await.expect("read").expect("a key");
    assert!(session.lease.is_some(), "{session:?}");
    assert_eq!(run(cluster, &["put", "absent", "1", "--ttl", "keep"]).await.0, Some(3));

    assert!(ok(cluster, &["del", "--prefix", "config/db/"]).await.ends_with(", 2 keys deleted"));
    assert_eq!(run(cluster, &["del", "--prefix", ""]).await.0, Some(2), "every key needs --all");
    ok(cluster, &["del", "--prefix", "", "--all"]).await;
    assert_eq!(ok(cluster, &["ls", "--count", "--linearizable"]).await, "0");
}

#[tokio::test(flavor = "multi_thread")]
async fn every_increment_counts_once_while_leaders_die() {
    let cluster = Arc::new(Cluster::started(3, &[]).await);
    let stop = Arc::new(AtomicBool::new(false));
    let counter = |_| {
        let (cluster, stop) = (cluster.clone(), stop.clone());
        tokio::spawn(async move {
            let mut done = 0;
            while !stop.load(Ordering::Relaxed) {
                ok(&cluster, &["incr", "n", "--timeout", "30s"]).await;
                done += 1;
            }
            done
        })
    };
    let counters: Vec<_> = (0..COUNTERS).map(counter).collect();
    for _ in 0..env_number("TEST_KILLS", KILLS) {
        replace_leader(&cluster).await;
    }
    stop.store(true, Ordering::Relaxed);
    let mut sum: u64 = 0;
    for counter in counters {
        let done: u64 = counter.await.expect("each increment was answered");
        assert!(done > 0);
        sum += done;
    }
    assert_eq!(get(&cluster, "n").await, sum.to_string());
}
