//! Metrics under etcd's names, so that etcd's dashboards and alerts work with Bellwether.
//!
//! Many of these metrics also have a name of our own, and are registered twice. `api::http::scrape` has the
//! values that are read only during a scrape.

use std::sync::OnceLock;

use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};
use prometheus_client::registry::{Registry, Unit};

use super::{Metrics, Traffic, request_histogram};

/// A call of a gRPC service.
#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
pub struct CallLabels {
    /// `unary`, `server_stream` or `bidi_stream`.
    pub grpc_type: &'static str,
    pub grpc_service: &'static str,
    pub grpc_method: &'static str,
}

/// A call of a gRPC service, with the code of its result.
#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct EndedLabels {
    grpc_type: &'static str,
    grpc_service: &'static str,
    grpc_method: &'static str,
    grpc_code: &'static str,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
#[expect(non_snake_case, reason = "etcd writes this label so")]
struct ToLabels {
    To: String,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
#[expect(non_snake_case, reason = "etcd writes this label so")]
struct FromLabels {
    From: String,
}

pub struct EtcdMetrics {
    pub puts: Counter,
    pub deletes: Counter,
    pub txns: Counter,
    pub ranges: Counter,
    pub leases_granted: Counter,
    pub leases_revoked: Counter,
    pub leases_renewed: Counter,
    pub leases_expired: Counter,
    /// Rows of old versions that compaction has removed from the table.
    pub compacted_rows: Counter,
    proposals_pending: Gauge,
    pub proposals_failed: Counter,
    pub slow_applies: Counter,
    pub slow_read_indexes: Counter,
    pub failed_read_indexes: Counter,
    /// Snapshots from other members that replace this node's data at the moment.
    pub snapshots_installing: Gauge,
    pub defrags_running: Gauge,
    pub promoted_learners: Gauge,
    pub health_successes: Gauge,
    pub health_failures: Gauge,
    /// Events that are kept because some watchers have not received them yet.
    pub pending_events: Gauge,
    /// Bytes of connections with clients, in any protocol.
    pub clients: Traffic,
    calls_started: Family<CallLabels, Counter>,
    calls_ended: Family<EndedLabels, Counter>,
    call_seconds: Family<CallLabels, Histogram, fn() -> Histogram>,
    peer_sent: Family<ToLabels, Counter>,
    peer_received: Family<FromLabels, Counter>,
    peer_failures: Family<ToLabels, Counter>,
    peer_seconds: Family<ToLabels, Histogram, fn() -> Histogram>,
    peers_active: Family<ToLabels, Gauge>,
}

/// The metrics of one call, which need no lookup.
#[derive(Clone)]
pub struct CallMetrics {
    labels: CallLabels,
    started: Counter,
    succeeded: Counter,
    seconds: Histogram,
    failed: Family<EndedLabels, Counter>,
}

impl CallMetrics {
    pub fn start(&self) {
        self.started.inc();
    }

    /// Counts a call that has ended. `code` is the gRPC name of its error, and `None` for a success.
    pub fn end(&self, code: Option<&'static str>, seconds: f64) {
        match code {
            None => self.succeeded.inc(),
            Some(code) => self.failed.get_or_create(&self.labels.ended(code)).inc(),
        };
        self.seconds.observe(seconds);
    }
}

impl CallLabels {
    fn ended(&self, grpc_code: &'static str) -> EndedLabels {
        let Self { grpc_type, grpc_service, grpc_method } = *self;
        EndedLabels { grpc_type, grpc_service, grpc_method, grpc_code }
    }
}

/// The metrics of each call in a table of calls. They are created when the call is first used.
#[derive(Default)]
pub struct CallTable(Vec<OnceLock<CallMetrics>>);

impl CallTable {
    pub fn new(calls: usize) -> Self {
        Self((0..calls).map(|_| OnceLock::new()).collect())
    }

    /// The metrics of the call at position `at`; `None` if the table has no such position.
    pub fn get(&self, at: usize, make: impl FnOnce() -> CallMetrics) -> Option<&CallMetrics> {
        Some(self.0.get(at)?.get_or_init(make))
    }
}

/// Counts a write, or other work, as pending until it is dropped.
pub struct Pending<'a>(&'a Gauge);

impl<'a> Pending<'a> {
    pub fn new(gauge: &'a Gauge) -> Self {
        gauge.inc();
        Self(gauge)
    }
}

impl Drop for Pending<'_> {
    fn drop(&mut self) {
        self.0.dec();
    }
}

/// The metrics of another member.
#[derive(Clone)]
pub struct PeerMetrics {
    /// The bytes of the connections that this node has opened to the member.
    pub traffic: Traffic,
    pub failures: Counter,
    pub round_trip_seconds: Histogram,
    /// 1 while the member answers.
    pub active: Gauge,
}

fn peer_histogram() -> Histogram {
    // The buckets of etcd: 0.1 ms to 3.3 s.
    Histogram::new(exponential_buckets(0.0001, 2.0, 16))
}

impl Default for EtcdMetrics {
    fn default() -> Self {
        Self {
            puts: Counter::default(),
            deletes: Counter::default(),
            txns: Counter::default(),
            ranges: Counter::default(),
            leases_granted: Counter::default(),
            leases_revoked: Counter::default(),
            leases_renewed: Counter::default(),
            leases_expired: Counter::default(),
            compacted_rows: Counter::default(),
            proposals_pending: Gauge::default(),
            proposals_failed: Counter::default(),
            slow_applies: Counter::default(),
            slow_read_indexes: Counter::default(),
            failed_read_indexes: Counter::default(),
            snapshots_installing: Gauge::default(),
            defrags_running: Gauge::default(),
            promoted_learners: Gauge::default(),
            health_successes: Gauge::default(),
            health_failures: Gauge::default(),
            pending_events: Gauge::default(),
            clients: Traffic::default(),
            calls_started: Family::default(),
            calls_ended: Family::default(),
            call_seconds: Family::new_with_constructor(request_histogram),
            peer_sent: Family::default(),
            peer_received: Family::default(),
            peer_failures: Family::default(),
            peer_seconds: Family::new_with_constructor(peer_histogram),
            peers_active: Family::default(),
        }
    }
}

impl EtcdMetrics {
    pub fn call(&self, labels: CallLabels) -> CallMetrics {
        CallMetrics {
            started: self.calls_started.get_or_create_owned(&labels),
            succeeded: self.calls_ended.get_or_create_owned(&labels.ended("OK")),
            seconds: self.call_seconds.get_or_create_owned(&labels),
            failed: self.calls_ended.clone(),
            labels,
        }
    }

    /// Counts a write as pending.
    pub fn pending(&self) -> Pending<'_> {
        Pending::new(&self.proposals_pending)
    }

    /// `id` is the id of the member.
    pub fn peer(&self, id: String) -> PeerMetrics {
        let to = ToLabels { To: id.clone() };
        PeerMetrics {
            traffic: Traffic {
                sent: self.peer_sent.get_or_create_owned(&to),
                received: self.peer_received.get_or_create_owned(&FromLabels { From: id }),
            },
            failures: self.peer_failures.get_or_create_owned(&to),
            round_trip_seconds: self.peer_seconds.get_or_create_owned(&to),
            active: self.peers_active.get_or_create_owned(&to),
        }
    }

    /// The bytes of connections that members have opened to this node. They share the id `0`, which etcd also
    /// uses if it cannot tell the members apart.
    pub fn peers_that_connect(&self) -> Traffic {
        self.peer("0".to_owned()).traffic
    }
}

impl Metrics {
    pub(super) fn register_as_etcd(&self, registry: &mut Registry) {
        let etcd = &self.etcd;
        self.register_server_as_etcd(registry.sub_registry_with_prefix("etcd_server"));
        let disk = registry.sub_registry_with_prefix("etcd_disk");
        let fsync = "Duration of a synced write to the log";
        disk.register_with_unit("wal_fsync_duration", fsync, Unit::Seconds, self.log_fsync_seconds.clone());
        let commit = "Duration of a flush of applied rows to the table";
        let seconds = self.store_flush_seconds.clone();
        disk.register_with_unit("backend_commit_duration", commit, Unit::Seconds, seconds);
        disk.register("wal_write_bytes", "Bytes written to the log", self.log_written_bytes.clone());
        disk.register("defrag_inflight", "1 during a defragmentation", etcd.defrags_running.clone());
        let mvcc = registry.sub_registry_with_prefix("etcd_mvcc");
        mvcc.register("put", "Puts applied", etcd.puts.clone());
        mvcc.register("delete", "Deletes applied", etcd.deletes.clone());
        mvcc.register("txn", "Transactions applied", etcd.txns.clone());
        mvcc.register("range", "Keys and ranges read by clients", etcd.ranges.clone());
        self.register_debugging_as_etcd(registry.sub_registry_with_prefix("etcd_debugging"));
        etcd.register_network(registry.sub_registry_with_prefix("etcd_network"));
        let grpc = registry.sub_registry_with_prefix("grpc_server");
        grpc.register("started", "gRPC calls started", etcd.calls_started.clone());
        grpc.register("handled", "gRPC calls completed, by status code", etcd.calls_ended.clone());
        grpc.register_with_unit(
            "handling",
            "Duration of gRPC calls",
            Unit::Seconds,
            etcd.call_seconds.clone(),
        );
    }

    fn register_debugging_as_etcd(&self, debugging: &mut Registry) {
        let etcd = &self.etcd;
        debugging.register("mvcc_watch_stream_total", "Open watch streams", self.watch_streams.clone());
        debugging.register("mvcc_watcher_total", "Watches", self.watchers.clone());
        debugging.register("mvcc_events", "Events sent to watchers", self.watch_events.clone());
        debugging.register(
            "mvcc_slow_watcher_total",
            "Watches that read from the store",
            self.slow_watchers.clone(),
        );
        debugging.register(
            "mvcc_pending_events_total",
            "Events that some watchers have not received yet",
            etcd.pending_events.clone(),
        );
        debugging.register("lease_granted", "Leases granted", etcd.leases_granted.clone());
        debugging.register("lease_revoked", "Leases ended", etcd.leases_revoked.clone());
        debugging.register("lease_renewed", "Leases renewed", etcd.leases_renewed.clone());
        debugging.register("server_lease_expired", "Leases expired", etcd.leases_expired.clone());
        let compacted = "Old versions removed by compaction";
        debugging.register("mvcc_db_compaction_keys", compacted, etcd.compacted_rows.clone());
    }

    fn register_server_as_etcd(&self, server: &mut Registry) {
        let etcd = &self.etcd;
        server.register("leader_changes_seen", "Leader changes seen", self.leader_changes.clone());
        server.register("proposals_failed", "Writes that failed", etcd.proposals_failed.clone());
        server.register("proposals_pending", "Writes in progress", etcd.proposals_pending.clone());
        server.register("slow_apply", "Log entries applied in over 100 ms", etcd.slow_applies.clone());
        server.register(
            "slow_read_indexes",
            "Linearizable reads without a timely reply from the leader",
            etcd.slow_read_indexes.clone(),
        );
        server.register(
            "read_indexes_failed",
            "Linearizable reads that no leader confirmed",
            etcd.failed_read_indexes.clone(),
        );
        server.register(
            "snapshot_apply_in_progress_total",
            "1 while a snapshot of another member replaces the data",
            etcd.snapshots_installing.clone(),
        );
        server.register(
            "learner_promote_successes",
            "Learners that this member promoted as the leader",
            etcd.promoted_learners.clone(),
        );
        server.register("health_success", "Successful health checks", etcd.health_successes.clone());
        server.register("health_failures", "Failed health checks", etcd.health_failures.clone());
    }
}

impl EtcdMetrics {
    fn register_network(&self, network: &mut Registry) {
        let Traffic { sent, received } = &self.clients;
        network.register("client_grpc_sent_bytes", "Bytes sent to clients", sent.clone());
        network.register("client_grpc_received_bytes", "Bytes received from clients", received.clone());
        network.register("peer_sent_bytes", "Bytes sent to a member", self.peer_sent.clone());
        network.register("peer_received_bytes", "Bytes received from a member", self.peer_received.clone());
        network.register("peer_sent_failures", "Failed calls to a member", self.peer_failures.clone());
        network.register_with_unit(
            "peer_round_trip_time",
            "Round-trip time of heartbeats",
            Unit::Seconds,
            self.peer_seconds.clone(),
        );
        network.register("active_peers", "1 for a member that answers", self.peers_active.clone());
    }
}
