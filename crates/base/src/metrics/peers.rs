//! The metrics of the connections to other members.

use std::sync::Arc;

use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};

use super::{Timings, Traffic};

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
#[expect(non_snake_case, reason = "dashboards know the label by this name")]
pub struct ToLabels {
    To: String,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
#[expect(non_snake_case, reason = "dashboards know the label by this name")]
pub struct FromLabels {
    From: String,
}

/// The metrics of another member.
#[derive(Clone)]
pub struct PeerMetrics {
    /// The bytes of the connections that this node has opened to the member.
    pub traffic: Traffic,
    pub failures: Counter,
    pub round_trip_seconds: Histogram,
    /// The times from sending entries to their acknowledgement.
    pub replication: Arc<Timings>,
    /// 1 while the member answers.
    pub active: Gauge,
}

fn peer_histogram() -> Histogram {
    // From 0.1 ms to 3.3 s.
    Histogram::new(exponential_buckets(0.0001, 2.0, 16))
}

/// The metrics of all other members.
#[derive(Clone)]
pub struct Peers {
    pub sent: Family<ToLabels, Counter>,
    pub received: Family<FromLabels, Counter>,
    pub failures: Family<ToLabels, Counter>,
    pub round_trip_seconds: Family<ToLabels, Histogram, fn() -> Histogram>,
    pub active: Family<ToLabels, Gauge>,
}

impl Default for Peers {
    fn default() -> Self {
        Self {
            sent: Family::default(),
            received: Family::default(),
            failures: Family::default(),
            round_trip_seconds: Family::new_with_constructor(peer_histogram),
            active: Family::default(),
        }
    }
}

impl Peers {
    /// The metrics of the member with this id.
    pub fn member(&self, id: String) -> PeerMetrics {
        let to = ToLabels { To: id.clone() };
        PeerMetrics {
            traffic: Traffic {
                sent: self.sent.get_or_create_owned(&to),
                received: self.received.get_or_create_owned(&FromLabels { From: id }),
            },
            failures: self.failures.get_or_create_owned(&to),
            round_trip_seconds: self.round_trip_seconds.get_or_create_owned(&to),
            replication: Arc::default(),
            active: self.active.get_or_create_owned(&to),
        }
    }

    /// The bytes of connections that members have opened to this node. They share the id `0`.
    pub fn incoming(&self) -> Traffic {
        self.member("0".to_owned()).traffic
    }
}
