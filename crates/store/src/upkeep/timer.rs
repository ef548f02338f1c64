//! Decides when the worker flushes without being asked.
//!
//! The log has made each write durable, so a flush only frees memory and speeds up the next boot. But it costs two
//! fsyncs, during which the log waits, and some tens of kilobytes of pages that the next flush writes again. So a
//! short tail waits for seconds, and one with only ticks of the lease clock and renewals does not start the timer at all.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::time::{sleep, timeout};

use super::jobs::{Job, worker_ended};
use crate::state::{Schedule, SharedStore};
use bellwether_base::env::workers::Worker;

/// The pause before the flush of a long tail. More rows gather meanwhile.
const SHORT_PAUSE: Duration = Duration::from_millis(250);
/// The longest time for which only the log has a change. If the log is corrupt, a recovery finds the rest in the
/// database.
const LONG_PAUSE: Duration = Duration::from_secs(5);
/// The pause between two steps of a sweep or of a checkpoint. Reads and the log's fsyncs run in
/// between.
pub(super) const STEP_PAUSE: Duration = Duration::from_millis(20);

/// Triggers the worker after a pause, whenever there is work.
pub(crate) async fn trigger(shared: Arc<SharedStore>, worker: Worker<Job>) {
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
