//! Nodes with little disk or memory for their data. `tests/conditions/sizing` has the same at real sizes.

use serde_json::json;

use crate::storage::disk_faults::{RESERVE_BYTES, SMALL, SmallDiskCluster};
use crate::support::metrics::metric;
use crate::support::{
    Cluster, LONGER_ELECTION_TIMEOUT, Lab, Request, SHORT_LOGS, WAIT_TIMEOUT, bellwether, eventually,
    exclusive, others, output_text, run_ok,
};

const KEYS: usize = 60 * 128;

/// Writes 7 MB that are nearly all keys, so their tombstones take as much again.
async fn leak_keys(cluster: &Cluster, lease: Option<&str>) {
    for first in (0..KEYS).step_by(128) {
        let put = |n| json!({"put": format!("leak/{n:0900}"), "value": 1, "lease": lease});
        let txn = json!({"then": Vec::from_iter((first..first + 128).map(put))}).to_string();
        cluster.ask_until(0, Request::post("/v1/txn?forward=true", txn), 200).await;
    }
    for i in (0..cluster.len()).filter(|i| cluster.runs(*i)) {
        wait_metric(cluster, i, "bellwether_store_tail_bytes", |bytes| bytes < 300_000).await;
    }
}

async fn wait_metric(cluster: &Cluster, i: usize, name: &str, holds: fn(u64) -> bool) {
    eventually(WAIT_TIMEOUT, || async {
        let value = metric(cluster, i, name, "").await;
        if holds(value) { Ok(()) } else { Err(format!("{name} is {value}")) }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "waits for refusals and expiries: .ci/run slow"]
async fn a_deletion_that_does_not_fit_is_refused_and_works_in_parts() {
    let env = [&SMALL, SHORT_LOGS, &[LONGER_ELECTION_TIMEOUT]].concat();
    let Some(SmallDiskCluster { disks, cluster }) = SmallDiskCluster::started(&env).await else { return };
    let lease =
        cluster.post(0, "/v1/leases?ttl=10s", "").await.json()["lease"].as_str().expect("an id").to_owned();
    let renewing = async {
        loop {
            cluster.put(0, &format!("/v1/leases/{lease}"), "").await.expect(200);
            tokio::time::sleep(std::time::Duration::from_secs(1)).await;
        }
    };
    tokio::select! { _ = renewing => {}, () = leak_keys(&cluster, Some(&lease)) => {} }
    cluster.put(0, "/key/later?forward=true&ttl=11s", "1").await.expect(200);
    disks.iter().for_each(|disk| disk.fill(RESERVE_BYTES - (1 << 20)));

    for request in [
        Request::delete("/v1/keys?prefix=leak/&forward=true"),
        Request::post("/v1/txn?forward=true", r#"{"then":[{"deletePrefix":"leak/"}]}"#),
        Request::delete(format!("/v1/leases/{lease}")),
    ] {
        for i in 0..cluster.len() {
            cluster.ask(i, request.clone()).await.expect_json(507, json!({"outcome": "not_applied"}));
        }
    }
    let del = ["del", "--prefix", "leak/", "--endpoint", &cluster.url(0)];
    assert!(output_text(&bellwether(&del)).contains("add --compact"));

    // The large lease has expired first, but holds up no other.
    cluster.ask_until(0, Request::get("/key/later?consistency=linearizable"), 404).await;
    assert!(
        cluster.logs().concat().contains(&format!("cannot delete the keys of the expired lease {lease}"))
    );
    cluster.get(0, "/v1/keys?prefix=leak/&limit=1").await.expect_json(200, json!({"count": KEYS}));

    let revision = async || cluster.get(0, "/key/none?consistency=linearizable").await.store_revision();
    let before = revision().await.expect("a revision");
    run_ok(&[&del[..], &["--compact", "--yes"]].concat());
    let parts = revision().await.expect("a revision") - before;
    assert!(parts < 60, "{parts} parts, each with a compaction, where 220 of the smallest would do");
    cluster
        .get(0, "/v1/keys?prefix=leak/&consistency=linearizable")
        .await
        .expect_json(200, json!({"count": 0}));
    cluster.ask_until(0, Request::put("/key/a?forward=true", "1"), 200).await;
    cluster.wait_equal_hashes().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn keys_and_locks_can_go_far_below_the_reserve() {
    let env = [SMALL[0], ("MIN_FREE_BYTES", "24MiB"), LONGER_ELECTION_TIMEOUT];
    let Some(SmallDiskCluster { disks, cluster }) = SmallDiskCluster::started(&env).await else { return };
    let lock = cluster.post(0, "/v1/locks/job?ttl=100s", "").await.json();
    for key in ["one?", "junk/a?", "junk/b?", "service?ttl=3s&"] {
        cluster.put(0, &format!("/key/{key}forward=true"), "1").await.expect(200);
    }
    disks.iter().for_each(|disk| disk.fill(5 << 20));
    cluster.ask_until(0, Request::put("/key/more?forward=true", "1"), 507).await;

    cluster.ask_until(0, Request::delete("/key/one?forward=true"), 200).await;
    let release = format!("/v1/locks/job?lease={}", lock["lease"].as_str().expect("an id"));
    cluster.ask_until(0, Request::delete(release), 200).await;
    cluster.ask_until(0, Request::get("/key/service?consistency=linearizable"), 404).await;
    run_ok(&["del", "--prefix", "junk/", "--compact", "--yes", "--endpoint", &cluster.url(0)]);
    cluster.wait_equal_hashes().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_with_a_full_disk_catches_up_on_a_deletion_in_parts() {
    let env = [&SMALL[..], &[LONGER_ELECTION_TIMEOUT]].concat();
    let Some(SmallDiskCluster { disks, cluster }) = SmallDiskCluster::started(&env).await else { return };
    leak_keys(&cluster, None).await;
    cluster.stop(2).await;
    disks[2].fill(6 << 20);
    run_ok(&["del", "--prefix", "leak/", "--compact", "--yes", "--endpoint", &cluster.url(0)]);

    cluster.start(2).await;
    cluster.ask_until(2, Request::get("/key/none?consistency=linearizable"), 404).await;
    wait_metric(&cluster, 2, "bellwether_store_tail_bytes", |bytes| bytes < 300_000).await;
    cluster.wait_equal_hashes().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_snapshot_is_installed_with_less_room_than_twice_its_size() {
    let env = [&SMALL, SHORT_LOGS, &[LONGER_ELECTION_TIMEOUT]].concat();
    let Some(SmallDiskCluster { disks, cluster }) = SmallDiskCluster::started(&env).await else { return };
    cluster.stop(2).await;
    disks[2].fill(14 << 20);
    leak_keys(&cluster, None).await;

    cluster.start(2).await;
    cluster.wait_logged(2, "installed a snapshot").await;
    cluster.wait_equal_hashes().await;
}

/// Slows the fsyncs of these files on a follower, and then writes 120 MB. Returns the leader and that follower.
async fn outrun_follower(cluster: &Cluster, path: &str, delay_ms: u64) -> [usize; 2] {
    let leader = cluster.wait_leader().await;
    let [slow, _] = others(leader);
    let rules = json!({"fail": "slow", "path": path, "delayMs": delay_ms}).to_string();
    cluster.put(slow, "/v1/lab/disk", &rules).await.expect(200);
    for _ in 0..120 {
        let put =
            Request::put("/key/a", "x".repeat(1_000_000)).header("content-type", "application/octet-stream");
        cluster.ask(leader, put).await.expect(200);
    }
    [leader, slow]
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "writes much: .ci/run slow"]
async fn a_follower_over_its_budget_takes_no_entries_but_follows() {
    let _alone = exclusive().await;
    let Lab { cluster } = Lab::started_with(&[LONGER_ELECTION_TIMEOUT]).await;
    let [leader, slow] = outrun_follower(&cluster, "state.redb", 60_000).await;

    wait_metric(&cluster, slow, "bellwether_store_tail_bytes", |bytes| bytes > 60 << 20).await;
    assert!(metric(&cluster, slow, "bellwether_log_written_bytes_total", "").await < 80 << 20);

    // Now only the heartbeats of the slow follower can confirm the leader.
    cluster.kill9(3 - leader - slow);
    cluster.get(leader, "/key/none?consistency=linearizable").await.expect(404);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "writes much: .ci/run slow"]
async fn a_slow_follower_does_not_keep_the_log_above_its_limit() {
    let _alone = exclusive().await;
    let Lab { cluster } = Lab::started_with(&[LONGER_ELECTION_TIMEOUT, ("LOG_MAX_BYTES", "16MiB")]).await;
    let [leader, slow] = outrun_follower(&cluster, ".seg", 2000).await;

    cluster.wait_logged(leader, "sending a snapshot").await;
    wait_metric(&cluster, leader, "bellwether_log_disk_bytes", |bytes| bytes <= 16 << 20).await;
    cluster.put(slow, "/v1/lab/disk", r#"{"fail":null}"#).await.expect(200);
    cluster.wait_logged(slow, "installed a snapshot").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn keys_that_are_not_text_are_deleted_in_parts_too() {
    let node = Cluster::started(1, &[]).await;
    // `s/`, and then the bytes FD, FE and FF.
    for key in ["cy/9", "cy/+", "cy//"] {
        node.post(0, "/v3/kv/put", &json!({"key": key}).to_string()).await.expect(200);
    }
    let printed = output_text(&bellwether(&[
        "del",
        "--prefix",
        "s/",
        "--compact",
        "--yes",
        "--endpoint",
        &node.url(0),
    ]));
    assert!(printed.contains("revision 6, 3 keys deleted"), "{printed}");
}
