//! A history that fills the quota or the memory: the node compacts it early, or else the operator's commands lead to it.

use serde_json::json;

use crate::backups::reads::expect_failure;
use crate::support::{
    Cluster, LONGER_ELECTION_TIMEOUT, Request, WAIT_TIMEOUT, bellwether, eventually, output_text, run_ok,
    skip, write_start_with_mounts,
};

const QUOTA: (&str, &str) = ("QUOTA_BACKEND_BYTES", "10MB");

fn large_put() -> Request {
    Request::put("/key/state", json!("x".repeat(500_000)).to_string())
}

#[tokio::test(flavor = "multi_thread")]
async fn by_default_one_key_can_be_rewritten_far_beyond_the_quota() {
    let node = Cluster::started(1, &[LONGER_ELECTION_TIMEOUT, QUOTA]).await;
    for _ in 0..40 {
        // This writer fills the quota faster than the node checks it.
        node.ask_until(0, large_put(), 200).await;
    }
    assert_eq!(node.log(0).matches("Compacting history that is younger than an hour").count(), 1);
}

/// Starts a node whose machine seems to have 64 MiB, and passes twice as many keys through it as its index may hold.
async fn churn_on_a_small_machine(env: &[(&str, &str)]) -> Option<Cluster> {
    let dir = tempfile::tempdir().expect("a directory");
    let (info, script) = (dir.path().join("meminfo"), dir.path().join("bellwether"));
    std::fs::write(&info, "MemTotal: 65536 kB\nMemAvailable: 65536 kB\n").expect("written");
    let mounts = format!(r#"mount --bind "{}" /proc/meminfo"#, info.display());
    if !write_start_with_mounts(&script, &mounts, concat!('"', env!("CARGO_BIN_EXE_bellwether"), '"')) {
        skip("this user cannot create a mount namespace");
        return None;
    }

    let node = Cluster::new(1, &[env, &[LONGER_ELECTION_TIMEOUT]].concat());
    node.start_version(0, &script).await;
    for round in 0..60 {
        let puts = (0..120).map(|n| json!({"put": format!("jobs/{round}/{n:03800}"), "value": 1}));
        let txn = json!({"then": Vec::from_iter(puts)}).to_string();
        node.ask_until(0, Request::post("/v1/txn", txn), 200).await;
        node.ask_until(0, Request::delete("/v1/keys?prefix=jobs/"), 200).await;
    }
    Some(node)
}

#[tokio::test(flavor = "multi_thread")]
async fn deleted_keys_do_not_fill_the_memory_unless_a_retention_is_set() {
    let Some(retaining) = churn_on_a_small_machine(&[("HISTORY_AGE_MS", "1h")]).await else { return };
    let Some(node) = churn_on_a_small_machine(&[]).await else { return };

    eventually(WAIT_TIMEOUT, || async {
        let written = node.put(0, "/key/clock", "1").await;
        let first = node.get(0, "/key/clock?revision=2").await;
        if first.status == 410 { Ok(()) } else { Err(format!("{}, {}", written.text(), first.text())) }
    })
    .await;
    node.wait_logged(0, "younger than an hour, because deleted keys and old versions take").await;

    retaining.put(0, "/key/clock", "1").await.expect(200);
    retaining.get(0, "/key/clock?revision=2").await.expect(404);
    assert!(!retaining.log(0).contains("Compacting"));
}

#[tokio::test(flavor = "multi_thread")]
async fn with_a_retention_doctor_and_du_lead_to_compact() {
    let node = Cluster::started(1, &[LONGER_ELECTION_TIMEOUT, QUOTA, ("HISTORY_AGE_MS", "1h")]).await;
    let url = node.url(0);
    let run = |words: &[&str]| bellwether(&[words, &["--endpoint", &url]].concat());
    for _ in 0..18 {
        node.ask(0, large_put()).await.expect(200);
    }

    let compact = format!("`bellwether compact --endpoint {url}`");
    let report = output_text(&run(&["doctor"]));
    assert!(report.contains("a history of 17 old versions") && report.contains(&compact), "{report}");
    let usage = output_text(&run(&["du"]));
    assert!(
        usage.contains("about 8.5 MB in 17 old versions, which is 94%") && usage.contains(&compact),
        "{usage}"
    );

    assert_eq!(run(&["compact"]).status.code(), Some(2), "nobody has agreed");
    assert_eq!(
        run(&["compact", "--yes", "--at=999"]).status.code(),
        Some(2),
        "that revision is in the future"
    );
    assert!(run_ok(&["compact", "--yes", "--at=1 hour ago", "--endpoint", &url]).contains("already gone"));
    node.get(0, "/key/state?revision=2").await.expect(200);

    assert!(run_ok(&["compact", "--yes", "--endpoint", &url]).contains("before revision 19 is deleted"));
    assert!(run_ok(&["compact", "--yes", "--endpoint", &url]).contains("already gone"));
    node.get(0, "/key/state?revision=2").await.expect(410);
    eventually(WAIT_TIMEOUT, || async {
        let usage = output_text(&run(&["du"]));
        if usage.contains("history") { Err(usage) } else { Ok(()) }
    })
    .await;
    expect_failure(&run(&["history", "state", "--at=2"]), 3, "a compaction has deleted them");
}
