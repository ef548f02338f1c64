//! The node's counters and histograms, with names for Prometheus. Every module may count.

pub mod background;
mod calls;
mod peers;
pub mod quantile;
pub mod requests;
pub mod responses;
pub mod scrape;
mod timings;
mod traffic;

use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::{ConstGauge, Gauge};
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};
use prometheus_client::registry::{Registry, Unit};

use self::background::BackgroundWork;
use self::responses::Responses;
use crate::clients::Clients;

pub use calls::{CallLabels, CallMetrics, GrpcMetrics};
pub use peers::{PeerMetrics, Peers};
pub use timings::{Timings, Total};
pub use traffic::{Counted, Traffic};

/// The labels of a histogram of answered requests. Routes are patterns instead of paths, so that clients
/// cannot create new series.
#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
pub struct RequestLabels {
    pub method: &'static str,
    pub route: &'static str,
    /// The status class: `2xx`, `4xx` ...
    pub status: &'static str,
}

/// The reason for which a request or connection was refused or cut off.
#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
pub struct RefusalLabels {
    pub reason: &'static str,
}

/// The result of comparing this node's state with the others'.
#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
pub struct VerdictLabels {
    pub verdict: &'static str,
}

/// A file with certificates.
#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
pub struct CertificateLabels {
    pub file: String,
}

pub struct Metrics {
    pub log_fsync_seconds: Histogram,
    pub log_written_bytes: Counter,
    pub log_appended_entries: Counter,
    pub apply_seconds: Histogram,
    pub store_flush_seconds: Histogram,
    pub elections_started: Counter,
    pub leader_changes: Counter,
    pub state_checks: Family<VerdictLabels, Counter>,
    /// Open connections from clients and peers.
    pub connections: Gauge,
    /// Client requests that are being handled.
    pub requests_inflight: Gauge,
    pub request_seconds: Family<RequestLabels, Histogram, fn() -> Histogram>,
    pub refused: Family<RefusalLabels, Counter>,
    pub responses: Responses,
    pub background: BackgroundWork,
    pub clients: Clients,
    /// Requests that were not done when their time was up.
    pub request_timeouts: Counter,
    /// The open streams of watches, and the watches on these streams.
    pub watch_streams: Gauge,
    pub watchers: Gauge,
    /// Watchers that are far behind and therefore read from the store.
    pub slow_watchers: Gauge,
    pub watch_events: Counter,
    /// The time at which the first certificate in each file expires, in seconds since 1970.
    pub certificate_ends: Family<CertificateLabels, Gauge>,
    pub counts: Counts,
    pub peers: Peers,
}

/// Counters and gauges of the node's activity.
#[derive(Clone, Default)]
pub struct Counts {
    pub puts: Counter,
    pub deletes: Counter,
    pub txns: Counter,
    pub ranges: Counter,
    pub leases_granted: Counter,
    pub leases_revoked: Counter,
    pub leases_renewed: Counter,
    pub leases_expired: Counter,
    /// Rows of old versions that compaction has removed from the database.
    pub compacted_rows: Counter,
    pub proposals_pending: Gauge,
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
    pub calls: GrpcMetrics,
    /// A clone of [`Metrics::peers`], which shares its values.
    pub peers: Peers,
}

impl Counts {
    pub fn call(&self, labels: CallLabels) -> CallMetrics {
        self.calls.call(labels)
    }

    /// Counts a write as pending.
    pub fn pending(&self) -> Pending<'_> {
        Pending::new(&self.proposals_pending)
    }

    /// See [`Peers::member`].
    pub fn peer(&self, id: String) -> PeerMetrics {
        self.peers.member(id)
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

/// Converts a number to a gauge. Indexes and revisions stay far below `i64::MAX`.
pub fn as_gauge(value: u64) -> ConstGauge {
    ConstGauge::new(i64::try_from(value).unwrap_or(i64::MAX))
}

impl Metrics {
    /// Counts a refusal. `reason` is one of a few fixed words.
    pub fn refuse(&self, reason: &'static str) {
        self.refused.get_or_create(&RefusalLabels { reason }).inc();
    }

    pub fn note_certificate(&self, file: &str, ends: i64) {
        self.certificate_ends.get_or_create(&CertificateLabels { file: file.to_owned() }).set(ends);
    }

    /// Counts a comparison of states. `verdict` is one of a few fixed words.
    pub fn count_state_check(&self, verdict: &'static str) {
        self.state_checks.get_or_create(&VerdictLabels { verdict }).inc();
    }
}

pub(crate) fn request_histogram() -> Histogram {
    // From 50 microseconds (a read from memory) to 52 seconds (the longest wait that a client may ask for).
    Histogram::new(exponential_buckets(0.000_05, 4.0, 11))
}

impl Default for Metrics {
    fn default() -> Self {
        let counts = Counts::default();
        // From 50 microseconds (a fast NVMe fdatasync) to 1.6 seconds (a stalled disk).
        let disk_seconds = || Histogram::new(exponential_buckets(0.000_05, 2.0, 16));
        Self {
            log_fsync_seconds: disk_seconds(),
            log_written_bytes: Counter::default(),
            log_appended_entries: Counter::default(),
            apply_seconds: disk_seconds(),
            store_flush_seconds: disk_seconds(),
            elections_started: Counter::default(),
            leader_changes: Counter::default(),
            state_checks: Family::default(),
            connections: Gauge::default(),
            requests_inflight: Gauge::default(),
            request_seconds: Family::new_with_constructor(request_histogram),
            refused: Family::default(),
            responses: Responses::default(),
            background: BackgroundWork::default(),
            clients: Clients::default(),
            request_timeouts: Counter::default(),
            watch_streams: Gauge::default(),
            watchers: Gauge::default(),
            slow_watchers: Gauge::default(),
            watch_events: Counter::default(),
            certificate_ends: Family::default(),
            peers: counts.peers.clone(),
            counts,
        }
    }
}

impl Metrics {
    pub fn register(&self, registry: &mut Registry) {
        let registry = registry.sub_registry_with_prefix("bellwether");
        registry.register_with_unit(
            "log_fsync_duration",
            "Duration of a synced write to the log",
            Unit::Seconds,
            self.log_fsync_seconds.clone(),
        );
        registry.register("log_written_bytes", "Bytes written to the log", self.log_written_bytes.clone());
        registry.register(
            "log_appended_entries",
            "Entries appended to the log",
            self.log_appended_entries.clone(),
        );
        registry.register_with_unit(
            "apply_duration",
            "Duration of applying one log entry, which may contain many commands",
            Unit::Seconds,
            self.apply_seconds.clone(),
        );
        registry.register_with_unit(
            "store_flush_duration",
            "Duration of a background flush of applied rows to the database",
            Unit::Seconds,
            self.store_flush_seconds.clone(),
        );
        registry.register(
            "elections_started",
            "Elections started by this node",
            self.elections_started.clone(),
        );
        registry.register("leader_changes", "Leader changes seen by this node", self.leader_changes.clone());
        registry.register(
            "state_checks",
            "Comparisons of this node's data with the other nodes, by result",
            self.state_checks.clone(),
        );
        self.register_server(registry);
        self.register_watching(registry);
    }

    fn register_watching(&self, registry: &mut Registry) {
        registry.register("watch_streams", "Open watch streams", self.watch_streams.clone());
        registry.register("watchers", "Watches on all streams", self.watchers.clone());
        registry.register(
            "slow_watchers",
            "Watches that are far behind, or began in the past, and read from the store",
            self.slow_watchers.clone(),
        );
        registry.register("watch_events", "Events sent to watchers", self.watch_events.clone());
    }

    fn register_server(&self, registry: &mut Registry) {
        registry.register("connections", "Open connections of clients and peers", self.connections.clone());
        self.responses.register(registry);
        registry.register("requests_inflight", "Client requests in progress", self.requests_inflight.clone());
        registry.register_with_unit(
            "request_duration",
            "Duration of client requests",
            Unit::Seconds,
            self.request_seconds.clone(),
        );
        registry.register(
            "request_timeouts",
            "Client requests that timed out",
            self.request_timeouts.clone(),
        );
        registry.register(
            "refused",
            "Requests and connections refused or closed before they were served",
            self.refused.clone(),
        );
        registry.register(
            "certificate_expiry_timestamp_seconds",
            "When the first certificate in a file expires, in seconds since 1970",
            self.certificate_ends.clone(),
        );
    }
}
