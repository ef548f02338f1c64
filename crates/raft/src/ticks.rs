//! Keeps an idle node asleep. Its CPU time goes almost entirely into waking up, so the number of wake-ups
//! counts, and not the work in each.

use std::time::Duration;

use openraft::ServerState;
use openraft::async_runtime::WatchReceiver;
use tokio::time::{Instant, Interval, MissedTickBehavior, Sleep, interval_at, sleep_until};

use super::Consensus;

impl Consensus {
    /// The timer for a periodic check. Its first tick is immediate, and the others are whole periods after
    /// the start of the engine. For example, checks every 25 ms and every 100 ms then share their wake-ups.
    pub fn ticks(&self, period: Duration) -> Interval {
        let mut ticks = interval_at(self.inner.started, period);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
        ticks
    }

    /// Sleeps until the next tick of [`Consensus::ticks`].
    pub(crate) fn next_tick(&self, period: Duration) -> Sleep {
        sleep_until(next_multiple(self.inner.started, period, Instant::now()))
    }

    /// Sleeps until the next tick, for a check of the current leader. A follower sleeps longer while its leader's
    /// lease outlasts that, so the caller must also wait for [`Consensus::changes`].
    pub fn next_check(&self, period: Duration) -> Sleep {
        let (timing, published) = (self.timing(), self.inner.election.published());
        let long = timing.heartbeat * 2;
        let follows = self.leader().is_some_and(|leader| leader != self.me());
        let is_settled = follows && published.heard_at().elapsed() + long < timing.lease();
        self.next_tick(if is_settled { long } else { period })
    }

    /// Lets the engine send its heartbeats while this node leads. The engine's own timer is off: it would wake this
    /// node between two ticks.
    pub(crate) async fn send_heartbeats(&self) {
        let raft = &self.inner.raft;
        loop {
            let changes = self.changes();
            let leads = raft.server_metrics().borrow_watched().state == ServerState::Leader;
            if leads {
                // An error means that the engine has stopped, which is handled elsewhere.
                let _ = raft.trigger().heartbeat().await;
            }
            tokio::select! { biased;
                () = changes => {}
                () = self.next_tick(self.timing().heartbeat), if leads => {}
            }
        }
    }
}

/// The first time after `now` that is a whole number of periods after `start`.
fn next_multiple(start: Instant, period: Duration, now: Instant) -> Instant {
    let into_period = (now - start).as_nanos() % period.as_nanos();
    now + period - Duration::from_nanos(into_period as u64)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_next_tick_is_in_the_future_and_on_the_grid() {
        let (start, ms) = (Instant::now(), Duration::from_millis);
        for (now, next) in [(0, 50), (49, 50), (50, 100), (1_001, 1_050)] {
            assert_eq!(next_multiple(start, ms(50), start + ms(now)), start + ms(next));
        }
    }
}
