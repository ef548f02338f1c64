//! Figures that need two looks at the node: the requests in between, and how long they took.

use std::time::Duration;

use serde::Serialize;
use tokio::time::Instant;

use bellwether_base::metrics::RequestLabels;
use bellwether_base::metrics::quantile::Buckets;
use bellwether_base::types::{LogIndex, Term};
use bellwether_node::session::Session;
use bellwether_node::session::observe::{EntryHead, EntryKind};

/// Requests that write keys, and requests that read keys, as the metrics name them.
const WRITES: [(&str, &str); 5] = [
    ("PUT", "/key/{key}"),
    ("DELETE", "/key/{key}"),
    ("grpc", "KV/Put"),
    ("grpc", "KV/DeleteRange"),
    ("grpc", "KV/Txn"),
];
const READS: [(&str, &str); 3] = [("GET", "/key/{key}"), ("GET", "/v1/keys"), ("grpc", "KV/Range")];
/// The window for quantiles, which need some observations.
const WINDOW: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Rates {
    /// Requests that were answered since the node started.
    writes: u64,
    reads: u64,
    write_ms: Option<Quantiles>,
    fsync_ms: Option<Quantiles>,
}

#[derive(Clone, Copy, Serialize)]
struct Quantiles {
    p50: f64,
    p99: f64,
}

/// The counters at the start of the current window, and the figures of the last one.
pub struct Figures {
    since: Instant,
    writes: Buckets,
    fsyncs: Buckets,
    last: Rates,
}

fn answered(session: &Session, requests: &[(&'static str, &'static str)]) -> Buckets {
    let histograms = requests.iter().filter_map(|(method, route)| {
        let labels = RequestLabels { method, route, status: "2xx" };
        session.metrics().request_seconds.get(&labels).map(|histogram| histogram.clone())
    });
    Buckets::of(&histograms.collect::<Vec<_>>())
}

fn quantiles(now: &Buckets, before: &Buckets) -> Option<Quantiles> {
    let ms = |quantile| now.quantile_since(before, quantile).map(|seconds| seconds * 1000.0);
    Some(Quantiles { p50: ms(0.5)?, p99: ms(0.99)? })
}

impl Figures {
    pub fn new(session: &Session) -> Self {
        let (writes, fsyncs) =
            (answered(session, &WRITES), Buckets::of([&session.metrics().log_fsync_seconds]));
        Self { since: Instant::now(), writes, fsyncs, last: Rates::default() }
    }

    pub fn look(&mut self, session: &Session) -> Rates {
        let Self { since, writes, fsyncs, .. } = Self::new(session);
        self.last.writes = writes.count() as u64;
        if self.since.elapsed() >= WINDOW {
            self.last.reads = answered(session, &READS).count() as u64;
            self.last.write_ms = quantiles(&writes, &self.writes);
            self.last.fsync_ms = quantiles(&fsyncs, &self.fsyncs);
            (self.since, self.writes, self.fsyncs) = (since, writes, fsyncs);
        }
        self.last
    }
}

/// An entry as the page reads it: index, term, kind, bytes.
pub fn entry(head: &EntryHead) -> (LogIndex, Term, &'static str, u32) {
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
        for (method, route) in WRITES.into_iter().chain(READS) {
            let is_call = method == "grpc" && CALLS.iter().any(|call| call.label() == route);
            let is_http = HTTP.iter().any(|surface| surface.method == method && surface.path == route);
            assert!(is_call || is_http, "{method} {route}");
        }
    }
}
