//! A node is small on disk, and writes little while it is idle.

use std::fs;

use serde_json::Value;

use crate::support::metrics::metric;
use crate::support::{Cluster, Request, WAIT_TIMEOUT, eventually};

#[tokio::test(flavor = "multi_thread")]
async fn large_values_are_compressed_and_survive_a_crash_and_a_snapshot_install() {
    const KEYS: u64 = 40;
    let value = |key: u64| format!("\"{}\"", format!("field {key}; ").repeat(20_000));
    let cluster = Cluster::started(3, &[("SNAPSHOT_EVERY_ENTRIES", "10"), ("LOG_KEEP_ENTRIES", "10")]).await;
    for key in 0..KEYS {
        cluster.send_until(0, Request::put(format!("/key/{key}?forward=true"), value(key)), 200).await;
    }

    cluster.kill9(1);
    cluster.start(1).await;
    cluster.wait_leader().await;
    cluster.kill9(2);
    cluster.wipe(2);
    cluster.start(2).await;
    cluster.wait_equal_hashes().await;

    for node in 0..cluster.len() {
        let read = cluster.send_until(node, Request::get("/key/7?consistency=linearizable"), 200).await;
        assert!(read.json()["value"] == value(7).trim_matches('"'));
        cluster.post(node, "/v3/maintenance/defragment", "{}").await.expect(200);

        let status = cluster.post(node, "/v3/maintenance/status", "{}").await.expect(200).json();
        let bytes = |field: &Value| field.as_str().and_then(|text| text.parse::<u64>().ok()).expect("a size");
        let file = fs::metadata(cluster.data_dir(node).join("state.redb")).expect("a table").len();
        let (size, in_use) = (bytes(&status["dbSize"]), bytes(&status["dbSizeInUse"]));
        assert!(file < in_use / 4 && in_use < size, "the file has {file} bytes: {status}");
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "waits for the lease clock: .ci/run slow"]
async fn the_lease_clock_causes_no_flush() {
    let cluster = Cluster::started(1, &[]).await;
    cluster.wait_leader().await;
    cluster.post(0, "/v1/leases?ttl=1h", "").await.expect(200);
    let flushes_after_ticks = async |ticks: u64| {
        let entries = || metric(&cluster, 0, "bellwether_log_appended_entries_total", "");
        let goal = entries().await + ticks;
        eventually(WAIT_TIMEOUT, || async {
            if entries().await >= goal { Ok(()) } else { Err("too few ticks".to_owned()) }
        })
        .await;
        metric(&cluster, 0, "bellwether_store_flush_duration_seconds_count", "").await
    };

    // Four ticks take longer than a change waits for its flush.
    let after_grant = flushes_after_ticks(4).await;
    assert!(after_grant > 0);
    assert_eq!(flushes_after_ticks(4).await, after_grant);
}
