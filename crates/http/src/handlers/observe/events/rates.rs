//! Request rates and latencies, computed from the difference between two samples of the node's counters.

use std::time::Duration;

use serde::Serialize;
use tokio::time::Instant;

use bellwether_base::metrics::quantile::Buckets;
use bellwether_base::metrics::requests::{READS, WRITES};
use bellwether_base::types::{LogIndex, Term};
use bellwether_node::session::Session;
use bellwether_node::session::observe::{EntryHead, EntryKind};

/// The window for quantiles and rates, which need some observations.
const WINDOW: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Rates {
    /// Requests that were answered since the node started.
    writes: u64,
    reads: u64,
    write_ms: Option<Quantiles>,
    read_ms: Option<Quantiles>,
    fsync_ms: Option<Quantiles>,
    /// `None` until the first window is over.
    per_second: Option<PerSecond>,
}

#[derive(Clone, Copy, Serialize)]
struct Quantiles {
    p50: f64,
    p99: f64,
}

#[derive(Clone, Copy, Serialize)]
struct PerSecond {
    reads: f64,
    errors: f64,
    timeouts: f64,
}

/// The counters at the start of the current window, and the rates of the last one.
pub(crate) struct RateTracker {
    since: Instant,
    writes: Buckets,
    reads: Buckets,
    fsyncs: Buckets,
    errors: u64,
    timeouts: u64,
    last: Rates,
}

fn quantiles(now: &Buckets, before: &Buckets) -> Option<Quantiles> {
    let ms = |quantile| now.quantile_since(before, quantile).map(|seconds| seconds * 1000.0);
    Some(Quantiles { p50: ms(0.5)?, p99: ms(0.99)? })
}

impl RateTracker {
    pub(crate) fn new(session: &Session) -> Self {
        let metrics = session.metrics();
        Self {
            since: Instant::now(),
            writes: metrics.succeeded(WRITES),
            reads: metrics.succeeded(READS),
            fsyncs: Buckets::of([&metrics.log_fsync_seconds]),
            errors: metrics.failed_requests(),
            timeouts: metrics.request_timeouts.get(),
            last: Rates::default(),
        }
    }

    pub(crate) fn sample(&mut self, session: &Session) -> Rates {
        if self.since.elapsed() >= WINDOW {
            let now = Self::new(session);
            *self = Self { last: now.since(self), ..now };
        }
        Rates { writes: session.metrics().succeeded(WRITES).count() as u64, ..self.last }
    }

    fn since(&self, before: &Self) -> Rates {
        let seconds = (self.since - before.since).as_secs_f64();
        let per_second = PerSecond {
            reads: (self.reads.count() - before.reads.count()) / seconds,
            errors: self.errors.saturating_sub(before.errors) as f64 / seconds,
            timeouts: self.timeouts.saturating_sub(before.timeouts) as f64 / seconds,
        };
        Rates {
            writes: self.writes.count() as u64,
            reads: self.reads.count() as u64,
            write_ms: quantiles(&self.writes, &before.writes),
            read_ms: quantiles(&self.reads, &before.reads),
            fsync_ms: quantiles(&self.fsyncs, &before.fsyncs),
            per_second: Some(per_second),
        }
    }
}

/// An entry as the page reads it: index, term, kind, bytes.
pub(crate) fn entry(head: &EntryHead) -> (LogIndex, Term, &'static str, u32) {
    let kind = match head.kind {
        EntryKind::Blank => "blank",
        EntryKind::Batch => "batch",
        EntryKind::Membership => "membership",
    };
    (head.id.index, head.id.term, kind, head.payload_bytes)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::routes::HTTP;
    use bellwether_etcd::calls::CALLS;

    #[test]
    fn the_metrics_have_these_requests() {
        for &(method, route) in WRITES.iter().chain(READS) {
            let is_call = method == "grpc" && CALLS.iter().any(|call| call.label() == route);
            let is_http = HTTP.iter().any(|surface| surface.method == method && surface.path == route);
            assert!(is_call || is_http, "{method} {route}");
        }
    }
}
