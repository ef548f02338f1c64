//! A node is small on disk, and writes little while it is idle.

use std::fs;
use std::time::Duration;

use bellwether_etcd_api::etcdserverpb::LeaseKeepAliveRequest;
use futures::future::join_all;
use serde_json::{Value, json};

use crate::support::metrics::metric;
use crate::support::{
    Cluster, Etcd, LONGER_ELECTION_TIMEOUT, Request, WAIT_TIMEOUT, eventually, exclusive, others,
};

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
async fn an_empty_database_has_a_size_in_use() {
    let cluster = Cluster::started(1, &[]).await;
    cluster.wait_leader().await;
    let status = cluster.post(0, "/v3/maintenance/status", "{}").await;
    status.expect_json(200, json!({"dbSizeInUse": "4096"}));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "waits for the lease clock: .ci/run slow"]
async fn the_lease_clock_causes_no_flush() {
    let cluster = Cluster::started(1, &[]).await;
    cluster.wait_leader().await;
    cluster.post(0, "/v1/leases?ttl=1h", "").await.expect(200);
    let flushes_after_ticks = async |ticks: u64| {
        let entries = || appended_entries(&cluster, 0);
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

async fn appended_entries(cluster: &Cluster, node: usize) -> u64 {
    metric(cluster, node, "bellwether_log_appended_entries_total", "").await
}

/// Opens a stream of renewals as etcd's Go client does, and returns a function that renews a lease on it.
async fn renewer(etcd: &Etcd) -> impl AsyncFnMut(i64) {
    let (requests, stream) = futures::channel::mpsc::unbounded();
    let mut call = tonic::Request::new(stream);
    call.metadata_mut().insert("client-api-version", "3.7".parse().expect("a value"));
    let mut replies = etcd.lease().lease_keep_alive(call).await.expect("a stream").into_inner();
    async move |id| {
        requests.unbounded_send(LeaseKeepAliveRequest { id }).expect("the stream is open");
        assert!(replies.message().await.expect("no error").expect("a reply").ttl > 0, "lease {id} has ended");
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "waits for the renewals of sessions: .ci/run slow"]
async fn a_client_that_renews_its_leases_in_turn_keeps_them() {
    let cluster = Cluster::started(1, &[]).await;
    cluster.wait_leader().await;
    let etcd = Etcd::at(&cluster, 0);
    let mut sessions = Vec::new();
    for _ in 0..60 {
        sessions.push((etcd.grant(10).await.expect("granted"), renewer(&etcd).await));
    }

    // If each renewal waited 300 ms for others, a round would take longer than the TTL.
    for _ in 0..3 {
        tokio::time::sleep(Duration::from_secs(3)).await;
        for (lease, renew) in &mut sessions {
            renew(*lease).await;
        }
    }
}

/// Renews 100 leases of `ttl_s` in turn, over streams of the Go client, in one round after each of the pauses.
async fn loop_with_the_go_client(streams: usize, ttl_s: i64, pauses_s: &[u64]) {
    let cluster = Cluster::started(1, &[]).await;
    cluster.wait_leader().await;
    let etcd = Etcd::at(&cluster, 0);
    let mut renewers = join_all((0..streams).map(|_| renewer(&etcd))).await;
    let leases = join_all((0..100).map(|_| async { etcd.grant(ttl_s).await.expect("granted") })).await;

    for pause_s in pauses_s {
        tokio::time::sleep(Duration::from_secs(*pause_s)).await;
        for (i, lease) in leases.iter().enumerate() {
            renewers[i % streams](*lease).await;
        }
    }
}

/// If each renewal waited for others, a round would take 6 s, and the first leases would not survive the last pause.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "waits for the renewals of sessions: .ci/run slow"]
async fn a_loop_over_streams_of_the_go_client_keeps_its_leases() {
    tokio::join!(loop_with_the_go_client(1, 10, &[0, 3, 6]), loop_with_the_go_client(100, 10, &[0, 3, 5]));
}

/// Waits would stretch the first round by 4 s, which the last pause does not leave.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "waits for the renewals of sessions: .ci/run slow"]
async fn the_first_renewal_of_a_lease_does_not_wait() {
    loop_with_the_go_client(100, 20, &[5, 17]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_renewals_of_one_stream_share_a_slow_commit() {
    let cluster = Cluster::started(1, &[("LAB", "true")]).await;
    cluster.wait_leader().await;
    expect_shared_commits(&cluster).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "waits for the renewals of sessions: .ci/run slow"]
async fn a_stream_whose_responses_are_not_read_does_not_slow_down_another() {
    let cluster = Cluster::started(1, &[("LAB", "true")]).await;
    cluster.wait_leader().await;
    let etcd = Etcd::at(&cluster, 0);
    let id = etcd.grant(600).await.expect("granted");
    let endless = futures::stream::repeat(LeaseKeepAliveRequest { id });
    let _unread = etcd.lease().lease_keep_alive(endless).await.expect("a stream");

    eventually(4 * WAIT_TIMEOUT, || async {
        let before = appended_entries(&cluster, 0).await;
        tokio::time::sleep(Duration::from_secs(1)).await;
        let has_stalled = appended_entries(&cluster, 0).await == before;
        if has_stalled { Ok(()) } else { Err("the unread stream is still served".to_owned()) }
    })
    .await;
    expect_shared_commits(&cluster).await;
}

/// Slows the disk down, and sends many renewals at once on a new connection.
async fn expect_shared_commits(cluster: &Cluster) {
    const RENEWALS: usize = 1000;
    let etcd = Etcd::at(cluster, 0);
    let id = etcd.grant(600).await.expect("granted");
    cluster.put(0, "/v1/lab/disk", r#"{"fail":"slow","delayMs":300}"#).await.expect(200);

    let before = metric(cluster, 0, "bellwether_log_fsync_duration_seconds_count", "").await;
    let requests = futures::stream::iter([LeaseKeepAliveRequest { id }; RENEWALS]);
    let mut replies = etcd.lease().lease_keep_alive(requests).await.expect("a stream").into_inner();
    for _ in 0..RENEWALS {
        assert_eq!(replies.message().await.expect("no error").expect("a reply").ttl, 600);
    }
    let fsyncs = metric(cluster, 0, "bellwether_log_fsync_duration_seconds_count", "").await - before;
    assert!(fsyncs < 10, "{fsyncs} fsyncs, and 16 would mean that only 64 renewals share one");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "writes 350 MB on each node: .ci/full long"]
async fn a_large_log_is_kept_only_for_a_member_that_lacks_it() {
    const MIB: u64 = 1 << 20;
    let _alone = exclusive().await;
    let cluster = Cluster::started(3, &[LONGER_ELECTION_TIMEOUT]).await;
    let leader = cluster.wait_leader().await;
    let [absent, _] = others(leader);
    cluster.kill9(absent);
    let value = format!("\"{}\"", "x".repeat(MIB as usize - 100));
    for _ in 0..350 {
        cluster.send_until(leader, Request::put("/key/large", value.clone()), 200).await;
    }

    let log_bytes = || metric(&cluster, leader, "bellwether_log_disk_bytes", "");
    cluster.start(absent).await;
    cluster.wait_equal_hashes().await;
    assert!(
        !cluster.has_logged(absent, "installed a snapshot"),
        "the log has lost entries: {}",
        cluster.log(absent)
    );
    eventually(WAIT_TIMEOUT, || async {
        let bytes = log_bytes().await;
        if bytes <= 260 * MIB { Ok(()) } else { Err(format!("{bytes} bytes of log")) }
    })
    .await;
}
