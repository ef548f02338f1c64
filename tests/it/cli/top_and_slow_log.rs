//! `bellwether top` and the slow-request log, with requests over every protocol.

use std::time::Duration;

use futures::future::join_all;
use serde_json::{Value, json};

use crate::security::users::{base64, call, enable_auth};
use crate::support::{
    Cluster, Etcd, LONGER_ELECTION_TIMEOUT, Lab, Request, WAIT_TIMEOUT, as_user, bellwether, eventually,
    output_text, slow,
};

fn top(endpoint: &str, flags: &[&str]) -> std::process::Output {
    bellwether(&[&["top", "--endpoint", endpoint], flags].concat())
}

fn row<'a>(report: &'a Value, prefix: &str) -> &'a Value {
    let rows = report["prefixes"].as_array().expect("prefixes");
    rows.iter().find(|row| row["prefix"] == prefix).unwrap_or(&Value::Null)
}

#[tokio::test(flavor = "multi_thread")]
async fn top_adds_up_all_members_and_protocols() {
    let cluster = Cluster::started(3, &[LONGER_ELECTION_TIMEOUT]).await;
    cluster.wait_leader().await;
    let etcd = Etcd::at(&cluster, 1);

    // The summary forgets after ten seconds, which a busy machine may need for one attempt.
    let report = eventually(WAIT_TIMEOUT, || async {
        for number in 0..5 {
            cluster.put(0, &format!("/key/http/{number}?forward=true"), "1").await;
        }
        etcd.get("grpc/a").await.map_err(|status| status.to_string())?;
        call(&cluster, 2, "", "kv/put", json!({"key": base64("json\n\u{1b}[2J")})).await;
        let report: Value = serde_json::from_slice(&top(&cluster.url(0), &["--output", "json"]).stdout)
            .map_err(|error| error.to_string())?;
        let table = output_text(&top(&cluster.url(0), &[]));
        let is_busy = |prefix, rate| row(&report, prefix)[rate].as_f64() > Some(0.0);
        let is_complete = is_busy("http/", "writesPerSecond")
            && is_busy("grpc/", "readsPerSecond")
            && is_busy(r"json\x0a\x1b[2J", "writesPerSecond")
            && table.contains("  json\\x0a\\x1b[2J\n");
        if is_complete { Ok(report) } else { Err(format!("{report}\n{table}")) }
    })
    .await;
    assert_eq!(report["prefixes"][0]["prefix"], "http/", "{report}");
    assert_eq!(report["clients"].as_array().map(Vec::len), Some(1), "{report}");
    assert_eq!(report["clients"][0]["address"], "127.0.0.1");

    cluster.kill9(2);
    let partial = top(&cluster.url(0), &["--json"]);
    assert!(partial.status.success() && output_text(&partial).contains("the requests of node-3 are missing"));
    let report: Value = serde_json::from_slice(&partial.stdout).expect("JSON");
    assert_eq!((&report["nodes"], &report["missing"]), (&json!(["node-1", "node-2"]), &json!(["node-3"])));
}

#[tokio::test(flavor = "multi_thread")]
async fn only_root_sees_clients_and_keys() {
    let cluster = Cluster::started(1, &[]).await;
    enable_auth(&cluster, &[("ann", "READWRITE", "ann/", "ann0")]).await;
    cluster.get(0, "/v1/top").await.expect(401);
    cluster.ask(0, as_user(Request::get("/v1/top"), "ann")).await.expect(403);
    let top_as = |name: &str| {
        let file = cluster.data_dir(0).with_file_name("password");
        std::fs::write(&file, name).expect("written");
        top(&cluster.url(0), &["--user", name, "--password-file", file.to_str().expect("text")])
    };
    let denied = top_as("ann");
    assert_eq!(denied.status.code(), Some(7), "{}", output_text(&denied));

    eventually(WAIT_TIMEOUT, || async {
        cluster.ask(0, as_user(Request::put("/key/ann/a", "1"), "ann")).await.expect(200);
        let table = output_text(&top_as("root"));
        if table.contains("127.0.0.1 (ann)") && table.contains("ann/a") { Ok(()) } else { Err(table) }
    })
    .await;
}

/// The lines of the slow-request log.
fn slow_lines(cluster: &Cluster, i: usize) -> Vec<Value> {
    let log = cluster.log(i);
    let lines = log.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
    lines.filter(|line| line["target"] == "bellwether::slow").collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn slow_writes_are_logged_up_to_a_limit_and_the_others_are_counted() {
    const WRITES: u64 = 40;
    let lab = Lab::started_with(&[LONGER_ELECTION_TIMEOUT, ("LOG_FORMAT", "json")]).await;
    let (cluster, leader) = (&lab.cluster, lab.cluster.wait_leader().await);
    lab.set_all_faults(leader, slow(400)).await;

    Etcd::at(cluster, leader).put("a\n\u{1b}[2J", "secret", 0).await.expect("written");
    let first = slow_lines(cluster, leader).pop().expect("a line");
    assert_eq!((&first["operation"], &first["key"]), (&json!("put"), &json!(r"a\x0a\x1b[2J")), "{first}");
    assert!(first["client"].as_str().is_some_and(|client| client.starts_with("127.0.0.1:")), "{first}");
    assert!(first["commit_ms"].as_u64() >= Some(400) && first["queue_ms"].is_u64(), "{first}");

    // Their lines differ only in digits, like the warnings that the log otherwise merges.
    let put =
        async |number| cluster.put(leader, &format!("/key/k{number}?timeout=60s"), "1").await.expect(200);
    join_all((1..WRITES).map(put)).await;
    let logged = eventually(WAIT_TIMEOUT, || async {
        let lines = slow_lines(cluster, leader);
        let left_out: u64 = lines.iter().filter_map(|line| line["left_out"].as_u64()).sum();
        let logged = lines.iter().filter(|line| line["operation"] == "put").count() as u64;
        if logged + left_out == WRITES { Ok(logged) } else { Err(format!("{lines:?}")) }
    })
    .await;
    assert!(logged <= 15, "{logged} lines");
    assert!(!cluster.has_logged(leader, "secret"));
}

#[tokio::test(flavor = "multi_thread")]
async fn waiting_by_design_is_not_slow() {
    let cluster = Cluster::started(1, &[("LOG_FORMAT", "json"), ("SLOW_REQUEST_MS", "2000")]).await;
    cluster.post(0, "/v1/locks/job?ttl=60s", "").await.expect(200);
    let began = std::time::Instant::now();
    let (lock, poll, read) = tokio::join!(
        cluster.post(0, "/v1/locks/job?wait=3s", ""),
        cluster.get(0, "/v1/changes?prefix=none&since=2&wait=3s"),
        cluster.get(0, "/key/a?min_revision=1000&timeout=3s"),
    );
    assert!(began.elapsed() >= Duration::from_secs(3));
    assert_eq!([lock.status, poll.status, read.status], [409, 200, 504]);
    assert_eq!(slow_lines(&cluster, 0), [] as [Value; 0]);
}

/// Only the start of a range is a call on the session. The protocol reads the rows later.
#[tokio::test(flavor = "multi_thread")]
async fn a_long_range_is_slow_because_of_its_reading() {
    let cluster = Cluster::started(1, &[("LOG_FORMAT", "json"), ("SLOW_REQUEST_MS", "1")]).await;
    for batch in 0..40 {
        let puts: Vec<_> =
            (0..100).map(|number| json!({"put": format!("a/{batch}/{number}"), "value": 1})).collect();
        cluster.post(0, "/v1/txn", &json!({"then": puts}).to_string()).await.expect(200);
    }
    // The writes have used up the lines of this period.
    cluster.stop(0).await;
    cluster.start(0).await;
    eventually(WAIT_TIMEOUT, || async {
        let _ = Etcd::at(&cluster, 0).by_age("a/", 0).await;
        let lines = slow_lines(&cluster, 0);
        let is_it = |line: &Value| line["operation"] == "range" && line["read_ms"].as_u64() >= Some(1);
        if lines.iter().any(is_it) { Ok(()) } else { Err(format!("{lines:?}")) }
    })
    .await;
}
