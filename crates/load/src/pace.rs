//! Decides when a client sends a request, and from which time its latency counts.
//!
//! A closed loop sends fewer requests to a slow server, and therefore misses most of the delays that a slow moment
//! would cause for independent clients (Gil Tene's *coordinated omission*). An open loop has a schedule. If a request
//! cannot be sent on time, because the previous one has no response yet, its latency still counts from the scheduled
//! time.

use std::time::Duration;

use tokio::time::{Instant, sleep_until};

use crate::load::Pace;

/// The delay that counts as the generator's own. Timers fire up to a millisecond late, and later on a busy
/// thread. A longer delay counts as a wait for the server.
const TIMER_SLACK: Duration = Duration::from_millis(2);

/// Permission to send a request.
pub(crate) struct SendSlot {
    /// The time from which the request's latency counts.
    pub since: Instant,
    pub now: Instant,
}

/// The schedule of one client.
pub(crate) struct Schedule {
    next: Instant,
    /// `None` in a closed loop.
    interval: Option<Duration>,
}

impl Schedule {
    /// The schedule of client `number` out of `clients`, which take turns from `start` on.
    pub(crate) fn new(pace: Pace, start: Instant, number: usize, clients: usize) -> Self {
        let Pace::Open(rate) = pace else { return Self { next: start, interval: None } };
        let interval = Duration::from_secs_f64(clients as f64 / rate);
        Self { next: start + interval.mul_f64(number as f64 / clients as f64), interval: Some(interval) }
    }

    /// Waits for the next slot. `responded_at` is the time of the previous response, if it has just arrived.
    pub(crate) async fn next_slot(&mut self, responded_at: Option<Instant>) -> SendSlot {
        let now = responded_at.unwrap_or_else(Instant::now);
        let Some(interval) = self.interval else { return SendSlot { since: now, now } };
        let intended = self.next;
        self.next += interval;
        if now >= intended {
            return SendSlot { since: intended, now };
        }
        sleep_until(intended).await;
        let woke = Instant::now();
        let since = if woke - intended <= TIMER_SLACK { woke } else { intended };
        SendSlot { since, now: woke }
    }
}
