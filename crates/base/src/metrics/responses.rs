//! Counts the responses to clients where they leave the node, so that no layer can refuse a request unnoticed.

use std::net::IpAddr;
use std::sync::atomic::{AtomicU16, AtomicU64, Ordering};

use parking_lot::Mutex;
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

/// The outcome of a response, as evidence of the node's health.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ServiceOutcome {
    /// The node has done its job, even if a key was missing or a condition did not hold.
    Served,
    Failed,
    /// A token or a TLS handshake was rejected, which may be the fault of either side.
    Rejected,
    /// The request was wrong or not allowed, so only a change of the client or of its permissions helps.
    ClientError(IpAddr),
    /// A follower has refused a write, because it was not asked to forward it.
    Misdirected(IpAddr),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ClientError {
    pub status: u16,
    pub client: IpAddr,
}

/// The counts of each [`ServiceOutcome`] since the start.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Tally {
    pub served: u64,
    pub failed: u64,
    pub rejected: u64,
    pub client_errors: u64,
    pub misdirected: u64,
}

pub struct Responses {
    by_status: Family<StatusLabels, Counter>,
    /// The counter of most responses, which then need no lookup.
    ok: Counter,
    served: AtomicU64,
    failed: AtomicU64,
    rejected: AtomicU64,
    client_errors: AtomicU64,
    misdirected: AtomicU64,
    last_failed_status: AtomicU16,
    last_client_error: Mutex<Option<ClientError>>,
    last_misdirected_client: Mutex<Option<IpAddr>>,
}

impl Default for Responses {
    fn default() -> Self {
        let by_status = Family::<StatusLabels, Counter>::default();
        let ok = by_status.get_or_create_owned(&StatusLabels { status: OK });
        Self {
            by_status,
            ok,
            served: AtomicU64::default(),
            failed: AtomicU64::default(),
            rejected: AtomicU64::default(),
            client_errors: AtomicU64::default(),
            misdirected: AtomicU64::default(),
            last_failed_status: AtomicU16::default(),
            last_client_error: Mutex::default(),
            last_misdirected_client: Mutex::default(),
        }
    }
}

impl Responses {
    /// `service` is `None` for a response that says nothing about the node, such as that to a health check.
    pub fn note(&self, status: u16, service: Option<ServiceOutcome>) {
        match status {
            OK => self.ok.inc(),
            _ => self.by_status.get_or_create(&StatusLabels { status }).inc(),
        };

        let counter = match service {
            None => return,
            Some(ServiceOutcome::Served) => &self.served,
            Some(ServiceOutcome::Rejected) => &self.rejected,
            Some(ServiceOutcome::Failed) => {
                self.last_failed_status.store(status, Ordering::Relaxed);
                &self.failed
            }
            Some(ServiceOutcome::ClientError(client)) => {
                *self.last_client_error.lock() = Some(ClientError { status, client });
                &self.client_errors
            }
            Some(ServiceOutcome::Misdirected(client)) => {
                *self.last_misdirected_client.lock() = Some(client);
                &self.misdirected
            }
        };
        counter.fetch_add(1, Ordering::Relaxed);
    }

    pub fn tally(&self) -> Tally {
        let [served, failed, rejected, client_errors, misdirected] =
            [&self.served, &self.failed, &self.rejected, &self.client_errors, &self.misdirected]
                .map(|count| count.load(Ordering::Relaxed));
        Tally { served, failed, rejected, client_errors, misdirected }
    }

    pub fn last_failed_status(&self) -> u16 {
        self.last_failed_status.load(Ordering::Relaxed)
    }

    pub fn last_client_error(&self) -> Option<ClientError> {
        *self.last_client_error.lock()
    }

    pub fn last_misdirected_client(&self) -> Option<IpAddr> {
        *self.last_misdirected_client.lock()
    }

    pub(super) fn register(&self, registry: &mut Registry) {
        let help =
            "Responses to clients by HTTP status, or by the one that a gRPC code stands for; 0 means none";
        registry.register("responses", help, self.by_status.clone());
    }
}
