//! Counts the responses to clients where they leave the node, so that no layer can refuse a request unnoticed.

use std::sync::atomic::{AtomicU16, AtomicU64, Ordering};

use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::registry::Registry;

/// The status of a request that got no response.
pub const NO_RESPONSE: u16 = 0;
const OK: u16 = 200;

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct StatusLabels {
    status: u16,
}

/// The verdict on the node that a response gives.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Service {
    /// The node has done its job, even if the request was wrong.
    Served,
    Failed,
    /// A token or a TLS handshake was rejected, which may be the fault of either side.
    Rejected,
}

/// The counts of each [`Service`] since the start.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Tally {
    pub served: u64,
    pub failed: u64,
    pub rejected: u64,
}

pub struct Responses {
    by_status: Family<StatusLabels, Counter>,
    /// The counter of most responses, which then need no lookup.
    ok: Counter,
    by_service: [AtomicU64; 3],
    last_failed_status: AtomicU16,
}

impl Default for Responses {
    fn default() -> Self {
        let by_status = Family::<StatusLabels, Counter>::default();
        let ok = by_status.get_or_create_owned(&StatusLabels { status: OK });
        Self { by_status, ok, by_service: Default::default(), last_failed_status: AtomicU16::default() }
    }
}

impl Responses {
    /// `service` is `None` for a response that says nothing about the node, such as that to a health check.
    pub fn note(&self, status: u16, service: Option<Service>) {
        match status {
            OK => self.ok.inc(),
            _ => self.by_status.get_or_create(&StatusLabels { status }).inc(),
        };
        if service == Some(Service::Failed) {
            self.last_failed_status.store(status, Ordering::Relaxed);
        }
        if let Some(service) = service {
            self.by_service[service as usize].fetch_add(1, Ordering::Relaxed);
        }
    }

    pub fn tally(&self) -> Tally {
        let [served, failed, rejected] =
            self.by_service.each_ref().map(|count| count.load(Ordering::Relaxed));
        Tally { served, failed, rejected }
    }

    pub fn last_failed_status(&self) -> u16 {
        self.last_failed_status.load(Ordering::Relaxed)
    }

    pub(super) fn register(&self, registry: &mut Registry) {
        let help =
            "Responses to clients by HTTP status, or by the one that a gRPC code stands for; 0 means none";
        registry.register("responses", help, self.by_status.clone());
    }
}
