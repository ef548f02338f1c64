//! Measures the longest time between two accepted writes.
//!
//! A new write begins every few milliseconds, even if the earlier ones have no response. So a write that hangs in one
//! node delays no other, and the longest gap is the time that any application would have waited.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use anyhow::Result;
use tokio::task::spawn_local;
use tokio::time::{Instant, MissedTickBehavior, interval, timeout};

/// The time between two writes, which is the resolution of a gap.
pub const WRITE_INTERVAL: Duration = Duration::from_millis(5);

/// Begins one of the `writes` at each step, and gives it up after `limit`.
pub async fn keep_writing(
    writes: impl Iterator<Item = impl Future<Output = Result<()>> + 'static>,
    limit: Duration,
    accepted: Rc<Accepted>,
) {
    let mut steps = interval(WRITE_INTERVAL);
    steps.set_missed_tick_behavior(MissedTickBehavior::Skip);
    for write in writes {
        steps.tick().await;
        let accepted = accepted.clone();
        spawn_local(async move {
            if matches!(timeout(limit, write).await, Ok(Ok(()))) {
                accepted.now();
            }
        });
    }
}

/// The times at which writes were accepted.
#[derive(Default)]
pub struct Accepted {
    last: Cell<Option<Instant>>,
    longest: Cell<Duration>,
}

impl Accepted {
    pub fn now(&self) {
        self.longest.set(self.longest_gap().unwrap_or_default());
        self.last.set(Some(Instant::now()));
    }

    pub fn any_since(&self, moment: Instant) -> bool {
        self.last.get().is_some_and(|last| last > moment)
    }

    /// The longest gap, including the current one.
    pub fn longest_gap(&self) -> Option<Duration> {
        Some(self.longest.get().max(self.last.get()?.elapsed()))
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::sleep;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn the_longest_gap_may_be_the_last() {
        let accepted = Accepted::default();
        assert_eq!(accepted.longest_gap(), None);
        for ms in [5, 300, 5] {
            sleep(Duration::from_millis(ms)).await;
            accepted.now();
        }
        assert_eq!(accepted.longest_gap(), Some(Duration::from_millis(300)));
        sleep(Duration::from_secs(1)).await;
        assert_eq!(accepted.longest_gap(), Some(Duration::from_secs(1)));
    }
}
