//! The metrics that the dashboards and alerts of etcd's users read.

use std::collections::BTreeMap;

use bellwether_etcd_api::etcdserverpb::watch_client::WatchClient;
use bellwether_etcd_api::etcdserverpb::{LeaseKeepAliveRequest, WatchRequest, lease_client::LeaseClient};
use futures::stream;
use tokio::net::{TcpListener, TcpStream};
use tonic::transport::Endpoint;

use crate::support::{Cluster, Etcd, Request, WAIT_TIMEOUT, eventually};

/// The names in etcd 3.7. Counters end with `_total`, and histograms have a `_count`.
const NAMES: &[&str] = &[
    "etcd_server_has_leader",
    "etcd_server_is_leader",
    "etcd_server_is_learner",
    "etcd_server_leader_changes_seen_total",
    "etcd_server_proposals_committed_total",
    "etcd_server_proposals_applied_total",
    "etcd_server_proposals_failed_total",
    "etcd_server_proposals_pending",
    "etcd_server_quota_backend_bytes",
    "etcd_server_version",
    "etcd_server_id",
    "etcd_server_slow_apply_total",
    "etcd_server_slow_read_indexes_total",
    "etcd_server_health_success",
    "etcd_server_health_failures",
    "etcd_disk_wal_fsync_duration_seconds_count",
    "etcd_disk_backend_commit_duration_seconds_count",
    "etcd_mvcc_db_total_size_in_bytes",
    "etcd_mvcc_db_total_size_in_use_in_bytes",
    "etcd_mvcc_put_total",
    "etcd_mvcc_range_total",
    "etcd_mvcc_delete_total",
    "etcd_mvcc_txn_total",
    "etcd_network_client_grpc_sent_bytes_total",
    "etcd_network_client_grpc_received_bytes_total",
    "etcd_network_peer_sent_bytes_total",
    "etcd_network_peer_received_bytes_total",
    "etcd_network_peer_sent_failures_total",
    "etcd_network_peer_round_trip_time_seconds_count",
    "etcd_network_active_peers",
    "etcd_debugging_mvcc_keys_total",
    "etcd_debugging_mvcc_watcher_total",
    "etcd_debugging_mvcc_slow_watcher_total",
    "etcd_debugging_mvcc_pending_events_total",
    "etcd_debugging_mvcc_current_revision",
    "etcd_debugging_lease_granted_total",
    "etcd_debugging_lease_revoked_total",
    "etcd_debugging_lease_renewed_total",
    "grpc_server_started_total",
    "grpc_server_handled_total",
    "grpc_server_handling_seconds_count",
    "process_resident_memory_bytes",
    "process_cpu_seconds_total",
    "process_open_fds",
    "process_max_fds",
    "process_start_time_seconds",
    "etcd_cluster_version",
    "etcd_server_read_indexes_failed_total",
    "etcd_server_learner_promote_successes",
    "etcd_server_snapshot_apply_in_progress_total",
    "etcd_disk_wal_write_bytes_total",
    "etcd_disk_defrag_inflight",
    "etcd_network_known_peers",
    "etcd_debugging_auth_revision",
    "etcd_debugging_mvcc_compact_revision",
    "etcd_debugging_mvcc_db_compaction_keys_total",
    "etcd_debugging_mvcc_events_total",
    "etcd_debugging_mvcc_watch_stream_total",
    "etcd_debugging_server_alarms",
    "etcd_debugging_server_lease_expired_total",
    "os_fd_used",
    "os_fd_limit",
    "process_virtual_memory_bytes",
];

/// All series of one node, with their labels.
async fn scrape(cluster: &Cluster, i: usize) -> BTreeMap<String, f64> {
    let page = cluster.get(i, "/metrics").await.expect(200).text();
    let series = page.lines().filter(|line| !line.starts_with('#')).filter_map(|line| {
        let (name, value) = line.rsplit_once(' ')?;
        Some((name.to_owned(), value.parse().ok()?))
    });
    series.collect()
}

/// The sum over all labels.
fn sum(figures: &BTreeMap<String, f64>, name: &str) -> f64 {
    let series = figures.iter().filter(|(series, _)| series.split('{').next() == Some(name));
    series.map(|(_, value)| value).sum()
}

#[tokio::test(flavor = "multi_thread")]
async fn every_metric_has_etcds_name_and_counts() {
    let cluster = Cluster::started(3, &[]).await;
    let leader = cluster.wait_leader().await;
    let etcd = Etcd::at(&cluster, leader);
    for number in 0..5 {
        etcd.put("k", &number.to_string(), 0).await.expect("a put");
    }
    etcd.get("k").await.expect("a get");
    let lease = etcd.grant(60).await.expect("a lease");
    etcd.keep_alive(lease).await.expect("renewed");
    etcd.revoke(lease).await.expect("revoked");
    etcd.put("k", "", 99).await.expect_err("no such lease");
    let alarm = r#"{"action":"ACTIVATE","memberID":"7","alarm":"NOSPACE"}"#;
    cluster.ask(leader, Request::post("/v3/maintenance/alarm", alarm)).await.expect(200);
    cluster.get(leader, "/health?exclude=NOSPACE").await.expect(200);

    let figures = scrape(&cluster, leader).await;
    let has = |name: &str| figures.keys().any(|series| series.split('{').next() == Some(name));
    let missing: Vec<_> = NAMES.iter().filter(|name| !has(name)).collect();
    assert!(missing.is_empty(), "{missing:?} are missing in {:#?}", figures.keys());

    let put = r#"grpc_type="unary",grpc_service="etcdserverpb.KV",grpc_method="Put""#;
    for (series, value) in [
        ("etcd_server_is_leader".to_owned(), 1.0),
        ("etcd_server_health_success".to_owned(), 1.0),
        ("etcd_mvcc_put_total".to_owned(), 6.0),
        ("etcd_mvcc_range_total".to_owned(), 1.0),
        ("etcd_debugging_mvcc_keys_total".to_owned(), 1.0),
        ("etcd_debugging_mvcc_current_revision".to_owned(), 6.0),
        ("etcd_debugging_lease_granted_total".to_owned(), 1.0),
        ("etcd_debugging_lease_renewed_total".to_owned(), 1.0),
        ("etcd_debugging_lease_revoked_total".to_owned(), 1.0),
        (r#"etcd_server_version{server_version="3.7.3"}"#.to_owned(), 1.0),
        (r#"etcd_cluster_version{cluster_version="3.7"}"#.to_owned(), 1.0),
        (
            r#"etcd_debugging_server_alarms{server_id="0000000000000007",alarm_type="NOSPACE"}"#.to_owned(),
            1.0,
        ),
        ("etcd_debugging_auth_revision".to_owned(), 1.0),
        ("etcd_disk_defrag_inflight".to_owned(), 0.0),
        (format!("grpc_server_started_total{{{put}}}"), 6.0),
        (format!("grpc_server_handled_total{{{put},grpc_code=\"OK\"}}"), 5.0),
        (format!("grpc_server_handled_total{{{put},grpc_code=\"NotFound\"}}"), 1.0),
    ] {
        assert_eq!(figures.get(&series), Some(&value), "{series} in {figures:#?}");
    }
    assert_eq!(sum(&figures, "etcd_network_known_peers"), 3.0);
    // The second follower may not have answered yet.
    eventually(WAIT_TIMEOUT, || async {
        let active = sum(&scrape(&cluster, leader).await, "etcd_network_active_peers");
        if active == 2.0 { Ok(()) } else { Err(format!("{active} peers are active")) }
    })
    .await;
    for name in ["etcd_network_peer_sent_bytes_total", "etcd_network_client_grpc_received_bytes_total"] {
        assert!(sum(&figures, name) > 100.0, "{name}");
    }
}

/// etcd's usual alert counts `Unknown`, `Internal` and `Unavailable` as failures.
#[tokio::test(flavor = "multi_thread")]
async fn a_client_that_closes_its_streams_is_no_failure_of_the_server() {
    let node = Cluster::started(1, &[]).await;
    let relay = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let url = format!("http://{}", relay.local_addr().expect("bound"));
    let mut to_node = TcpStream::connect(node.url(0).trim_start_matches("http://")).await.expect("connected");
    let connection = tokio::spawn(async move {
        let (mut to_client, _) = relay.accept().await.expect("a client");
        tokio::io::copy_bidirectional(&mut to_client, &mut to_node).await
    });

    let channel = Endpoint::from_shared(url).expect("a URL").connect().await.expect("connected");
    let watch = WatchClient::new(channel.clone()).watch(stream::pending::<WatchRequest>()).await;
    let renewals =
        LeaseClient::new(channel).lease_keep_alive(stream::pending::<LeaseKeepAliveRequest>()).await;
    let _open = (watch.expect("a watch"), renewals.expect("a stream"));
    connection.abort();

    let ended = eventually(WAIT_TIMEOUT, || async {
        let mut ended = scrape(&node, 0).await;
        ended.retain(|series, count| series.starts_with("grpc_server_handled_total") && *count > 0.0);
        if ended.len() == 2 { Ok(ended) } else { Err(format!("{ended:?}")) }
    })
    .await;
    assert!(ended.keys().all(|series| series.contains(r#"grpc_code="Canceled""#)), "{ended:?}");
}
