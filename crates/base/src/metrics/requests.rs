//! The requests that write keys and those that read keys, in all protocols.

use super::quantile::Buckets;
use super::{Metrics, RefusalLabels, RequestLabels};

/// A method and a route, as the histogram of requests names them.
pub type Kind = (&'static str, &'static str);

pub const WRITES: &[Kind] = &[
    ("PUT", "/key/{key}"),
    ("DELETE", "/key/{key}"),
    ("POST", "/v1/txn"),
    ("POST", "/v1/increment/{key}"),
    ("grpc", "KV/Put"),
    ("grpc", "KV/DeleteRange"),
    ("grpc", "KV/Txn"),
];
pub const READS: &[Kind] = &[("GET", "/key/{key}"), ("GET", "/v1/keys"), ("grpc", "KV/Range")];

impl Metrics {
    /// The durations of these requests that have succeeded since the start.
    pub fn succeeded(&self, requests: &[Kind]) -> Buckets {
        self.answered(requests, "2xx")
    }

    /// The number of reads and writes that have failed through no fault of their client, and of requests that
    /// were refused in an overload.
    pub fn failed_requests(&self) -> u64 {
        let overloaded =
            self.refused.get(&RefusalLabels { reason: "inflight" }).map_or(0, |count| count.get());
        overloaded + (self.answered(WRITES, "5xx").count() + self.answered(READS, "5xx").count()) as u64
    }

    fn answered(&self, requests: &[Kind], status: &'static str) -> Buckets {
        let histograms = requests.iter().filter_map(|(method, route)| {
            self.request_seconds
                .get(&RequestLabels { method, route, status })
                .map(|histogram| histogram.clone())
        });
        Buckets::of(&histograms.collect::<Vec<_>>())
    }
}
