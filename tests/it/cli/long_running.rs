//! The commands that last: `watch`, `lock`, `elect` and `lease`, while leaders die.

mod children;
mod services;

use std::path::Path;
use std::process::Stdio;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bellwether_client::{KeyRange, LeaseId, Op, ReadOptions, Txn, Value, WriteOptions};
use rustix::process::Signal;
use serde_json::Value as Json;
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::process::Child;

use crate::support::child::{command, end, finish, lines, next, signal};
use crate::support::{Cluster, WAIT_TIMEOUT, client, env_number, eventually, wait_count};

/// The leaders that die while a watch goes on. `TEST_KILLS=10` kills more.
const KILLS: u64 = 3;

/// Starts a command with all nodes as its endpoints. Its standard output is captured, and its errors appear only if
/// the test fails.
fn start(cluster: &Cluster, arguments: &[&str]) -> Child {
    let child = command(cluster).args(arguments).stderr(Stdio::piped()).spawn();
    let mut child = child.expect("the binary under test starts");
    let mut errors = BufReader::new(child.stderr.take().expect("captured")).lines();
    tokio::spawn(async move {
        while let Ok(Some(line)) = errors.next_line().await {
            eprintln!("{line}");
        }
    });
    child
}

/// Runs a command to its end. Returns its exit code and its output.
pub async fn run(cluster: &Cluster, arguments: &[&str]) -> (Option<i32>, String) {
    let output = finish(start(cluster, arguments)).await;
    (output.status.code(), String::from_utf8(output.stdout).expect("text").trim().to_owned())
}

/// Kills the leader, and starts it again as soon as there is another one.
pub async fn replace_leader(cluster: &Cluster) {
    let leader = cluster.wait_leader().await;
    cluster.kill9(leader);
    cluster.wait_leader_other_than(leader).await;
    cluster.start(leader).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_watch_prints_each_change_once_and_in_order_while_leaders_die() {
    let cluster = Cluster::started(3, &[]).await;
    let client = client(&cluster);
    let mut watch = start(&cluster, &["watch", "n/", "--from", "1", "--json"]);
    let done = Arc::new(AtomicU64::new(0));
    let writing = tokio::spawn({
        let (client, done) = (client.clone(), done.clone());
        async move {
            for number in 0_u64.. {
                // An unknown outcome is as good as any other: the watch must show what the history has.
                let key = format!("n/{}", number % 7);
                let put = client.put(&key, Value::Json(number.to_string()), &WriteOptions::default()).await;
                done.fetch_add(u64::from(put.is_ok()), Ordering::Relaxed);
                tokio::time::sleep(Duration::from_millis(2)).await;
            }
        }
    });
    for _ in 0..env_number("TEST_KILLS", KILLS) {
        let goal = done.load(Ordering::Relaxed) + 10;
        wait_count(WAIT_TIMEOUT, goal, || done.load(Ordering::Relaxed)).await;
        replace_leader(&cluster).await;
    }
    writing.abort();
    let _ = writing.await;
    let last = client.put("n/last", Value::string("end"), &WriteOptions::default()).await.expect("written");
    let last = last.revision.expect("applied");

    let (mut lines, mut shown) = (lines(&mut watch), Vec::new());
    while shown.last() != Some(&last) {
        let change: Json = serde_json::from_str(&next(&mut lines).await).expect("JSON");
        shown.push(change["revision"].as_u64().expect("a revision"));
    }
    let mut history = Vec::new();
    while history.last() != Some(&last) {
        let since = history.last().copied().unwrap_or(0);
        let target = format!("/v1/changes?since={since}&limit=10000&min_revision={last}");
        let page = cluster.get(0, &target).await.expect(200).json();
        let changes = page["changes"].as_array().expect("rows").iter();
        history.extend(changes.map(|change| change["revision"].as_u64().expect("a revision")));
    }
    assert!(history.len() > 10, "{history:?}");
    assert_eq!(shown, history);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_watch_runs_a_command_for_each_change() {
    let cluster = Cluster::started(1, &[]).await;
    let client = client(&cluster);
    let options = WriteOptions::default();
    let hostile = "$(exit 9) \"; exit 9";
    client.put("a/1", Value::string(hostile), &options).await.expect("written");
    let script = r#"read -r line; printf '%s|%s|%s|%s|%s\n' "$BELLWETHER_TYPE" "$BELLWETHER_CHANGED_KEY" "${BELLWETHER_VALUE-unset}" "$BELLWETHER_REVISION" "$line"; [ "$BELLWETHER_TYPE" = put ] || exit 7"#;
    let mut watch = start(&cluster, &["watch", "a", "--prefix", "--initial", "--", "sh", "-c", script]);
    let mut lines = lines(&mut watch);
    let first = next(&mut lines).await;
    let (facts, json) = first.rsplit_once('|').expect("five parts");
    let json: Json = serde_json::from_str(json).expect("JSON");
    assert_eq!(facts, format!("put|a/1|{hostile}|{}", json["revision"]));
    assert_eq!((&json["key"], &json["value"]), (&"a/1".into(), &hostile.into()));
    client.delete("a/1", &options).await.expect("deleted");
    assert!(next(&mut lines).await.starts_with("delete|a/1|unset|"));
    assert_eq!(end(&mut watch).await.code(), Some(7), "the command's exit code");
}

/// A script that notes its beginning and its end in a file, and waits until the file `go` exists.
fn script(dir: &Path, name: &str, code: u8) -> String {
    let dir = dir.display();
    format!(
        "echo begin {name} $BELLWETHER_FENCING_TOKEN >> {dir}/log; while [ ! -e {dir}/go ]; do sleep 0.05; done; \
         echo end {name} >> {dir}/log; exit {code}"
    )
}

/// Waits until the log has as many lines, and returns them.
async fn log(dir: &Path, length: usize) -> Vec<String> {
    eventually(WAIT_TIMEOUT, || async {
        let text = std::fs::read_to_string(dir.join("log")).unwrap_or_default();
        let lines: Vec<String> = text.lines().map(str::to_owned).collect();
        if lines.len() >= length { Ok(lines) } else { Err(format!("{lines:?}")) }
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lock_survives_a_failover_and_is_granted_in_turn() {
    let (cluster, dir) = (Cluster::started(3, &[]).await, tempfile::tempdir().expect("a directory"));
    let dir = dir.path();
    let lock = |name: &str, code| {
        start(&cluster, &["lock", "a b", "--ttl", "10s", "--", "sh", "-c", &script(dir, name, code)])
    };
    let mut first = lock("first", 7);
    log(dir, 1).await;
    let mut second = lock("second", 0);
    eventually(WAIT_TIMEOUT, || async {
        let (_, state) = run(&cluster, &["lock", "a b", "--show", "--json"]).await;
        if state.contains("\"waiting\":1") { Ok(()) } else { Err(state) }
    })
    .await;
    let (code, _) = run(&cluster, &["lock", "a b", "--timeout", "100ms", "--", "true"]).await;
    assert_eq!(code, Some(6), "timed out");
    replace_leader(&cluster).await;
    assert_eq!(log(dir, 1).await.len(), 1, "the second one still waits");
    std::fs::write(dir.join("go"), "").expect("written");
    assert_eq!(end(&mut first).await.code(), Some(7));
    assert!(end(&mut second).await.success());

    let log = log(dir, 4).await;
    let token =
        |line: &str| line.rsplit(' ').next().and_then(|token| token.parse::<u64>().ok()).expect("a token");
    let [first, ended, second, _] = &log[..] else { panic!("{log:?}") };
    assert!(first.starts_with("begin first") && second.starts_with("begin second"), "{log:?}");
    assert!(ended == "end first" && token(first) < token(second), "{log:?}");
    assert_eq!(run(&cluster, &["lock", "a b", "--show"]).await, (Some(0), "free".to_owned()));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_command_ends_when_its_lock_is_lost() {
    let (cluster, dir) = (Cluster::started(3, &[]).await, tempfile::tempdir().expect("a directory"));
    let dir = dir.path();
    let note = |name: &str| {
        let dir = dir.display();
        format!(
            "trap 'echo stopped {name} >> {dir}/log; exit 0' TERM; echo $BELLWETHER_LEASE >> {dir}/log; while :; do sleep 0.05; done"
        )
    };
    let mut held = start(&cluster, &["lock", "a", "--ttl", "60s", "--", "sh", "-c", &note("revoked")]);
    let lease = log(dir, 1).await.remove(0);
    assert_eq!(run(&cluster, &["lease", "revoke", &lease]).await, (Some(0), "ok".to_owned()));
    assert_eq!(end(&mut held).await.code(), Some(1));
    assert_eq!(log(dir, 2).await[1], "stopped revoked");

    // Nobody can renew the lease.
    let mut held = start(&cluster, &["elect", "a", "--ttl", "3s", "--", "sh", "-c", &note("alone")]);
    log(dir, 3).await;
    (0..3).for_each(|node| cluster.kill9(node));
    assert_eq!(end(&mut held).await.code(), Some(1));
    assert_eq!(log(dir, 4).await[3], "stopped alone");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_election_shows_its_leader() {
    let (cluster, dir) = (Cluster::started(3, &[]).await, tempfile::tempdir().expect("a directory"));
    let dir = dir.path();
    assert_eq!(run(&cluster, &["elect", "db", "--show"]).await.0, Some(3), "nobody leads");
    let command = script(dir, "leader", 0);
    let mut leader = start(&cluster, &["elect", "db", "--value", "host 1", "--", "sh", "-c", &command]);
    let token = log(dir, 1).await[0].rsplit(' ').next().expect("a token").to_owned();
    replace_leader(&cluster).await;
    assert_eq!(
        run(&cluster, &["elect", "db", "--show", "--output", "raw"]).await,
        (Some(0), "host 1".to_owned())
    );
    let (_, shown) = run(&cluster, &["elect", "db", "--show", "--json"]).await;
    assert!(shown.contains(&format!("\"fencingToken\":{token},")), "{shown}");
    std::fs::write(dir.join("go"), "").expect("written");
    assert!(end(&mut leader).await.success());
    assert_eq!(run(&cluster, &["elect", "db", "--show"]).await.0, Some(3), "it has resigned");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_signal_goes_to_the_command_and_leaves_nothing_behind() {
    let (cluster, dir) = (Cluster::started(1, &[]).await, tempfile::tempdir().expect("a directory"));
    let (dir, client) = (dir.path(), client(&cluster));
    let command = format!("echo $BELLWETHER_LEASE >> {}/log; exec sleep 600", dir.display());
    let mut kept = start(&cluster, &["lease", "run", "--ttl", "60s", "--", "sh", "-c", &command]);
    let lease: LeaseId = log(dir, 1).await[0].parse().expect("a lease");
    let alive = Txn::new().then(Op::put_with_lease("alive", Value::string("yes"), lease));
    assert!(client.txn(&alive, &WriteOptions::default()).await.expect("written").succeeded);
    let also = ["put", "also", "1", "--lease", &lease.to_string()];
    assert_eq!(run(&cluster, &also).await.0, Some(0));
    let listed = run(&cluster, &["lease", "list", "--output", "jsonl"]).await.1;
    assert!(listed.contains(&lease.to_string()) && listed.contains("\"ttl\":60"), "{listed}");
    let keys = run(&cluster, &["lease", "show", &lease.to_string(), "--output", "raw"]).await.1;
    assert_eq!(keys.lines().collect::<Vec<_>>(), ["alive", "also"]);

    let mut held = start(&cluster, &["lock", "a", "--", "sh", "-c", &command]);
    log(dir, 2).await;
    let mut waiting = start(&cluster, &["lock", "a", "--", "true"]);
    let places = || async {
        let listing = client.list(&KeyRange::prefix("locks/a/"), &ReadOptions::default()).await;
        listing.expect("read").entries.len()
    };
    eventually(WAIT_TIMEOUT, || async {
        if places().await == 2 { Ok(()) } else { Err("nobody waits".to_owned()) }
    })
    .await;
    signal(&waiting, Signal::INT);
    assert_eq!(end(&mut waiting).await.code(), Some(130));
    assert_eq!(places().await, 1, "the place in the queue is free");

    for child in [&mut kept, &mut held] {
        signal(child, Signal::TERM);
        assert_eq!(end(child).await.code(), Some(143));
    }
    assert_eq!(places().await, 0);
    assert_eq!(client.get("alive", &ReadOptions::default()).await, Ok(None));
    assert_eq!(run(&cluster, &["lease", "list", "--json"]).await.1, "[]");
}
