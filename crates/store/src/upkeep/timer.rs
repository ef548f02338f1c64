//! Decides when the worker flushes without being asked.
//!
//! The log has made each write durable, so a flush only frees memory and speeds up the next boot. But it costs two
//! fsyncs, during which the log waits, and some tens of kilobytes of pages that the next flush writes again. So a
//! short tail waits for seconds, and one with only ticks of the lease clock and renewals does not start the timer at all.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tokio::sync::Notify;
use tokio::time::{sleep, timeout};

use super::state::{SharedStore, StoreState};
use super::worker::{Job, worker_ended};
use bellwether_base::env::workers::Worker;

/// A tail of this size, in bytes, is worth a flush. Startup replays it within milliseconds.
const FLUSH_SOON_BYTES: u64 = 256 * 1024;
/// The pause before the flush of such a tail. More rows gather meanwhile.
const SHORT_PAUSE: Duration = Duration::from_millis(250);
/// The longest time for which only the log has a change. If the log is corrupt, a recovery finds the rest in the
/// database.
const LONG_PAUSE: Duration = Duration::from_secs(5);
/// The pause between two steps of a sweep or of a checkpoint. Reads and the log's fsyncs run in
/// between.
pub(super) const STEP_PAUSE: Duration = Duration::from_millis(20);

#[derive(Default)]
pub(super) struct Schedule {
    soon: Signal,
    later: Signal,
    /// Ends a short pause, because a flush has left entries behind.
    behind: Notify,
}

/// Wakes the timer once, however often it is set before the next flush.
#[derive(Default)]
struct Signal {
    is_set: AtomicBool,
    wake: Notify,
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

impl StoreState {
    /// Whether the tail is long, or has an entry that takes effect with its flush: a comparison, a compaction, or a new
    /// format, on which older versions must not start.
    pub(crate) fn needs_flush_soon(&self) -> bool {
        let meta = &self.view.meta;
        self.tail.bytes() >= FLUSH_SOON_BYTES
            || self.tail.has_mark()
            || self.compacted > meta.compacted
            || self.applied.format > meta.newest_entry_format
    }
}

/// Triggers the worker after a pause, whenever there is work.
pub(super) async fn trigger(shared: Arc<SharedStore>, worker: Worker<Job>) {
    let Schedule { soon, later, behind } = &shared.schedule;
    loop {
        let long_pause = async {
            later.wake.notified().await;
            sleep(LONG_PAUSE).await;
        };
        tokio::select! { biased;
            () = soon.wake.notified() => drop(timeout(short_pause(&shared), behind.notified()).await),
            () = long_pause => {}
        }

        if !worker.send(Job::Flush(None)) {
            // Without a worker the store would accept entries and never flush them.
            shared.fail(worker_ended());
            return;
        }
    }
}

fn short_pause(shared: &SharedStore) -> Duration {
    let sweeps = shared.sweep_goal(&shared.state.read().view.meta).is_some();
    let in_steps =
        sweeps || shared.checkpointing.load(Ordering::Acquire) || shared.rebuilding.load(Ordering::Acquire);
    if in_steps { STEP_PAUSE } else { SHORT_PAUSE }
}
