//! Limits how many client requests run at once.
//!
//! The node refuses further requests immediately, because a refusal is cheap and a queued request would get its
//! response too late. Streams, downloads, and calls that only wait have their own limit ([`LongCalls`]). Otherwise they
//! would use up the limit of the requests that do work.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use bellwether_base::clients::{Resource, UsageGuard};
use bellwether_base::env::net::Remote;
use bellwether_base::error::{Error, Result};
use bellwether_base::metrics::Metrics;
use bellwether_node::Node;

/// A full set of in-flight requests completes in about this time.
const RETRY_AFTER: Duration = Duration::from_secs(1);

/// The in-flight request limit. The gauge `requests_inflight` doubles as its counter.
pub struct Admission {
    max: usize,
    metrics: Arc<Metrics>,
}

/// A slot within the limit. Dropping the permit frees the slot.
pub struct Permit<'a> {
    admission: &'a Admission,
    _share: Option<UsageGuard>,
}

impl Admission {
    fn new(max: usize, metrics: Arc<Metrics>) -> Self {
        Self { max, metrics }
    }

    /// Creates the limit from a node's settings.
    pub fn of(node: &Node) -> Self {
        Self::new(node.config().max_inflight_requests(), node.metrics().clone())
    }

    pub fn enter(&self) -> Result<Permit<'_>> {
        let others = self.metrics.requests_inflight.inc() as usize;
        // The permit is created before the check, so that a refused request also frees its slot.
        let permit = Permit { admission: self, _share: None };
        if others < self.max {
            return Ok(permit);
        }
        self.metrics.refuse("inflight");
        let why = format!("the node already handles {} requests", self.max);
        Err(Error::Overloaded { why, retry_after: RETRY_AFTER })
    }

    /// Like [`Admission::enter`], but keeps a part of the limit for other clients.
    pub fn enter_for(&self, client: Option<&Arc<Remote>>) -> Result<Permit<'_>> {
        let mut permit = self.enter()?;
        let Some(client) = client else { return Ok(permit) };
        let share = self.metrics.clients.usage_of(client.address.ip()).take(Resource::Requests, self.max);
        permit._share = Some(share.map_err(|_| {
            self.metrics.refuse("inflight");
            let why = format!("this client already has its share of the node's {} requests", self.max);
            Error::Overloaded { why, retry_after: RETRY_AFTER }
        })?);
        Ok(permit)
    }
}

impl Drop for Permit<'_> {
    fn drop(&mut self) {
        self.admission.metrics.requests_inflight.dec();
    }
}

/// The limit of streams, downloads and waiting calls. All clones share the limit.
#[derive(Clone)]
pub struct LongCalls {
    free: Arc<Semaphore>,
    max: usize,
}

impl LongCalls {
    pub fn of(node: &Node) -> Self {
        let max = node.config().memory.long_calls;
        Self { free: Arc::new(Semaphore::new(max)), max }
    }

    pub fn enter(&self) -> Result<OwnedSemaphorePermit> {
        self.free.clone().try_acquire_owned().map_err(|_| {
            let why = format!("the node already has {} watches, downloads and waiting calls", self.max);
            Error::Overloaded { why, retry_after: RETRY_AFTER }
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_slot_is_free_again_when_its_request_ends() {
        let admission = Admission::new(2, Arc::default());
        let first = admission.enter();
        let _second = admission.enter();
        for _ in 0..3 {
            assert!(matches!(admission.enter().err(), Some(Error::Overloaded { .. })));
        }
        drop(first);
        assert!(admission.enter().is_ok());
    }
}
