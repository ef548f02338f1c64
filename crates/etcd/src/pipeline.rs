//! The renewals that are under way on one `LeaseKeepAlive` stream.
//!
//! A stream may carry thousands of leases, and each renewal takes a commit. So on a slow disk, they must all be under way
//! at once. Each takes a slot until it is answered: one of its stream's own, or else one of the node's spare ones.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;

/// No other client can take these.
const OWN_SLOTS: usize = 64;
/// They bound the memory of all streams together.
const SPARE_SLOTS: usize = 8192;
/// The most that one stream may have. A stream whose responses are not read keeps its slots, so it must leave some.
pub const MAX_SLOTS: usize = OWN_SLOTS + SPARE_SLOTS / 2;
/// A stream forgets all its leases at this number, because it does not learn of their ends.
const MAX_KNOWN_LEASES: usize = 4096;

/// The slots that all streams of a node share.
#[derive(Clone)]
pub struct SpareSlots(Arc<Semaphore>);

impl SpareSlots {
    pub fn new() -> Self {
        Self(Arc::new(Semaphore::new(SPARE_SLOTS)))
    }
}

pub struct Pipeline {
    own: Arc<Semaphore>,
    spare: SpareSlots,
    /// The time of the last response, or else that of the stream's beginning.
    answered_at: Mutex<Instant>,
    /// The leases that this stream has asked to renew.
    known: Mutex<BTreeSet<i64>>,
}

impl Pipeline {
    pub fn new(spare: SpareSlots) -> Self {
        let own = Arc::new(Semaphore::new(OWN_SLOTS));
        Self { own, spare, answered_at: Mutex::new(Instant::now()), known: Mutex::default() }
    }

    pub async fn slot(&self) -> OwnedSemaphorePermit {
        let slot = tokio::select! { biased;
            slot = self.own.clone().acquire_owned() => slot,
            slot = self.spare.0.clone().acquire_owned() => slot,
        };
        slot.expect("nobody closes the semaphores")
    }

    pub fn note_response(&self, slot: OwnedSemaphorePermit) {
        *self.answered_at.lock() = Instant::now();
        drop(slot);
    }

    /// Returns the time for which the client has not been waiting for this node, or zero if the lease is new here.
    ///
    /// Only the time between two renewals shows a client's rhythm. A loop over leases that were granted together finds
    /// them at every age in its first round, and may have no time to spare.
    pub fn note_request(&self, lease: i64) -> Duration {
        let mut known = self.known.lock();
        if known.contains(&lease) {
            return self.answered_at.lock().elapsed();
        }

        if known.len() == MAX_KNOWN_LEASES {
            known.clear();
        }
        known.insert(lease);
        Duration::ZERO
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    #[tokio::test]
    async fn a_stream_keeps_its_own_slots_when_all_spare_ones_are_taken() {
        let spare = SpareSlots::new();
        let [greedy, other] = [spare.clone(), spare].map(Pipeline::new);
        let take_all = |pipeline: &Pipeline| -> Vec<_> {
            std::iter::from_fn(|| tokio::task::unconstrained(pipeline.slot()).now_or_never()).collect()
        };

        let slots = take_all(&greedy);
        assert_eq!((slots.len(), take_all(&other).len()), (OWN_SLOTS + SPARE_SLOTS, OWN_SLOTS));
        drop(slots);
        assert_eq!(take_all(&other).len(), OWN_SLOTS + SPARE_SLOTS);
    }

    #[test]
    fn a_stream_is_idle_only_for_a_bounded_number_of_leases_that_it_has_renewed() {
        let pipeline = Pipeline::new(SpareSlots::new());
        *pipeline.answered_at.lock() -= Duration::from_secs(1);
        let is_idle = |lease| !pipeline.note_request(lease).is_zero();
        assert_eq!([1, 2, 1, 2].map(is_idle), [false, false, true, true]);

        assert!(!(3..).take(MAX_KNOWN_LEASES).any(is_idle));
        assert_eq!([1, 1].map(is_idle), [false, true]);
    }
}
