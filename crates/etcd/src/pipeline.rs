//! The renewals that are under way on one `LeaseKeepAlive` stream.
//!
//! A stream may carry thousands of leases, and each renewal takes a commit. So on a slow disk, they must all be under way
//! at once. Each takes a slot until it is answered: one of its stream's own, or else one of the node's spare ones.

use std::sync::Arc;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// No other client can take these.
const OWN_SLOTS: usize = 64;
/// They bound the memory of all streams together.
const SPARE_SLOTS: usize = 8192;
/// The most that one stream may have. A stream whose responses are not read keeps its slots, so it must leave some.
pub(crate) const MAX_SLOTS: usize = OWN_SLOTS + SPARE_SLOTS / 2;

/// The slots that all streams of a node share.
#[derive(Clone)]
pub(crate) struct SpareSlots(Arc<Semaphore>);

impl SpareSlots {
    pub(crate) fn new() -> Self {
        Self(Arc::new(Semaphore::new(SPARE_SLOTS)))
    }
}

#[derive(Clone)]
pub(crate) struct Pipeline {
    own: Arc<Semaphore>,
    spare: SpareSlots,
}

impl Pipeline {
    pub(crate) fn new(spare: SpareSlots) -> Self {
        Self { own: Arc::new(Semaphore::new(OWN_SLOTS)), spare }
    }

    pub(crate) async fn slot(&self) -> OwnedSemaphorePermit {
        let slot = tokio::select! { biased;
            slot = self.own.clone().acquire_owned() => slot,
            slot = self.spare.0.clone().acquire_owned() => slot,
        };
        slot.expect("nobody closes the semaphores")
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
}
