//! Metrics under etcd's names, so that etcd's dashboards and alerts work with Bellwether.
//!
//! Many of these metrics also have a name of our own, and are registered twice. [`scrape`] has the
//! values that are read only during a scrape.

mod scrape;

use std::sync::OnceLock;

use prometheus_client::registry::{Registry, Unit};

pub use bellwether_base::metrics::{CallLabels, CallMetrics};
use bellwether_base::metrics::{Metrics, Traffic};
use bellwether_node::Session;

/// The metrics of each call in a table of calls. They are created when the call is first used.
#[derive(Default)]
pub(crate) struct CallTable(Vec<OnceLock<CallMetrics>>);

impl CallTable {
    pub(crate) fn new(calls: usize) -> Self {
        Self((0..calls).map(|_| OnceLock::new()).collect())
    }

    /// The metrics of the call at position `at`; `None` if the table has no such position.
    pub(crate) fn get(&self, at: usize, make: impl FnOnce() -> CallMetrics) -> Option<&CallMetrics> {
        Some(self.0.get(at)?.get_or_init(make))
    }
}

/// Adds all metrics with etcd's names.
pub fn register(session: &Session, registry: &mut Registry) {
    let metrics = &**session.metrics();
    registry.register_collector(Box::new(scrape::EtcdCollector(session.clone())));

    register_server(metrics, registry.sub_registry_with_prefix("etcd_server"));
    let disk = registry.sub_registry_with_prefix("etcd_disk");
    let fsync = "Duration of a synced write to the log";
    disk.register_with_unit("wal_fsync_duration", fsync, Unit::Seconds, metrics.log_fsync_seconds.clone());
    let commit = "Duration of a flush of applied rows to the database";
    let seconds = metrics.store_flush_seconds.clone();
    disk.register_with_unit("backend_commit_duration", commit, Unit::Seconds, seconds);
    disk.register("wal_write_bytes", "Bytes written to the log", metrics.log_written_bytes.clone());
    disk.register("defrag_inflight", "1 during a defragmentation", metrics.counts.defrags_running.clone());
    let mvcc = registry.sub_registry_with_prefix("etcd_mvcc");
    mvcc.register("put", "Puts applied", metrics.counts.puts.clone());
    mvcc.register("delete", "Deletes applied", metrics.counts.deletes.clone());
    mvcc.register("txn", "Transactions applied", metrics.counts.txns.clone());
    mvcc.register("range", "Keys and ranges read by clients", metrics.counts.ranges.clone());
    register_debugging(metrics, registry.sub_registry_with_prefix("etcd_debugging"));
    register_network(metrics, registry.sub_registry_with_prefix("etcd_network"));
    metrics.counts.calls.register(registry);
}

fn register_debugging(metrics: &Metrics, debugging: &mut Registry) {
    debugging.register("mvcc_watch_stream_total", "Open watch streams", metrics.watch_streams.clone());
    debugging.register("mvcc_watcher_total", "Watches", metrics.watchers.clone());
    debugging.register("mvcc_events", "Events sent to watchers", metrics.watch_events.clone());
    debugging.register(
        "mvcc_slow_watcher_total",
        "Watches that read from the store",
        metrics.slow_watchers.clone(),
    );
    debugging.register(
        "mvcc_pending_events_total",
        "Events that some watchers have not received yet",
        metrics.counts.pending_events.clone(),
    );
    debugging.register("lease_granted", "Leases granted", metrics.counts.leases_granted.clone());
    debugging.register("lease_revoked", "Leases ended", metrics.counts.leases_revoked.clone());
    debugging.register("lease_renewed", "Leases renewed", metrics.counts.leases_renewed.clone());
    debugging.register("server_lease_expired", "Leases expired", metrics.counts.leases_expired.clone());
    let compacted = "Old versions removed by compaction";
    debugging.register("mvcc_db_compaction_keys", compacted, metrics.counts.compacted_rows.clone());
}

fn register_server(metrics: &Metrics, server: &mut Registry) {
    server.register("leader_changes_seen", "Leader changes seen", metrics.leader_changes.clone());
    server.register("proposals_failed", "Writes that failed", metrics.counts.proposals_failed.clone());
    server.register("proposals_pending", "Writes in progress", metrics.counts.proposals_pending.clone());
    server.register("slow_apply", "Log entries applied in over 100 ms", metrics.counts.slow_applies.clone());
    server.register(
        "slow_read_indexes",
        "Linearizable reads without a timely reply from the leader",
        metrics.counts.slow_read_indexes.clone(),
    );
    server.register(
        "read_indexes_failed",
        "Linearizable reads that no leader confirmed",
        metrics.counts.failed_read_indexes.clone(),
    );
    server.register(
        "snapshot_apply_in_progress_total",
        "1 while a snapshot of another member replaces the data",
        metrics.counts.snapshots_installing.clone(),
    );
    server.register(
        "learner_promote_successes",
        "Learners that this member promoted as the leader",
        metrics.counts.promoted_learners.clone(),
    );
    server.register("health_success", "Successful health checks", metrics.counts.health_successes.clone());
    server.register("health_failures", "Failed health checks", metrics.counts.health_failures.clone());
}

fn register_network(metrics: &Metrics, network: &mut Registry) {
    let Traffic { sent, received } = &metrics.counts.clients;
    network.register("client_grpc_sent_bytes", "Bytes sent to clients", sent.clone());
    network.register("client_grpc_received_bytes", "Bytes received from clients", received.clone());
    network.register("peer_sent_bytes", "Bytes sent to a member", metrics.peers.sent.clone());
    network.register("peer_received_bytes", "Bytes received from a member", metrics.peers.received.clone());
    network.register("peer_sent_failures", "Failed calls to a member", metrics.peers.failures.clone());
    network.register_with_unit(
        "peer_round_trip_time",
        "Round-trip time of heartbeats",
        Unit::Seconds,
        metrics.peers.round_trip_seconds.clone(),
    );
    network.register("active_peers", "1 for a member that answers", metrics.peers.active.clone());
}
