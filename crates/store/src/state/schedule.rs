//! The signals with which apply, readers and the worker ask the worker's timer for a flush.

use std::sync::atomic::{AtomicBool, Ordering};

use tokio::sync::Notify;

#[derive(Default)]
pub(crate) struct Schedule {
    pub soon: Signal,
    pub later: Signal,
    /// Ends a short pause, because a flush has left entries behind.
    pub behind: Notify,
}

/// Wakes the timer once, however often it is set before the next flush.
#[derive(Default)]
pub(crate) struct Signal {
    is_set: AtomicBool,
    pub wake: Notify,
}

impl Signal {
    fn set(&self) {
        if !self.is_set.load(Ordering::Acquire) && !self.is_set.swap(true, Ordering::AcqRel) {
            self.wake.notify_one();
        }
    }
}

impl Schedule {
    pub(crate) fn flush_soon(&self) {
        self.soon.set();
    }

    pub(crate) fn flush_later(&self) {
        self.later.set();
    }

    pub(crate) fn skip_pause(&self) {
        self.behind.notify_one();
    }

    /// The worker calls this before it looks at the tail, so that each later change sets a signal again.
    pub(crate) fn begin_flush(&self) {
        self.soon.is_set.store(false, Ordering::Release);
        self.later.is_set.store(false, Ordering::Release);
    }
}
