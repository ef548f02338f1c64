//! Limits how often a batch is written in which every write is patient, that is, a renewal that may wait
//! (`session/patience.rs`).
//!
//! The limit is a token bucket. A few sessions never empty it, so their renewals go at once. With many, a batch goes at
//! each turn, or earlier if one of its writes runs out of patience, or if any other write takes it along.

use std::time::Duration;

use tokio::time::Instant;

/// The time between two turns on the leader. It is less than a sixth of the shortest TTL, so a renewal that waits for
/// its turn takes no longer than one that waits for the slowest supported fsync.
const LEADER_INTERVAL: Duration = Duration::from_millis(300);
/// The time between two turns on a follower. It is shorter, because each of its batches then waits on the leader, and
/// only a limited number may be under way.
const FOLLOWER_INTERVAL: Duration = Duration::from_millis(30);
/// The number of batches that may go at once after a quiet time.
const BURST: u32 = 10;

pub struct Turns {
    /// The time at which the bucket is full again.
    full_at: Instant,
    next: Instant,
}

impl Turns {
    pub fn new(now: Instant) -> Self {
        Self { full_at: now, next: now }
    }

    /// The time from which the next batch may go.
    pub fn next(&self) -> Instant {
        self.next
    }

    /// Counts a batch that goes now, even before its turn.
    pub fn take(&mut self, now: Instant, leads: bool) {
        let interval = if leads { LEADER_INTERVAL } else { FOLLOWER_INTERVAL };
        let refill = (self.full_at.saturating_duration_since(now) + interval).min(interval * BURST);
        self.full_at = now + refill;
        self.next = now + refill.saturating_sub(interval * (BURST - 1));
        debug_assert!(self.next <= now + interval, "no write waits for more than one turn");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_frequent_batches_wait_and_never_for_more_than_a_turn() {
        let mut now = Instant::now();
        let mut turns = Turns::new(now);
        for _ in 0..100 {
            assert!(turns.next() <= now);
            turns.take(now, true);
            now += LEADER_INTERVAL;
        }

        let waits = [(); 2 * BURST as usize].map(|()| {
            turns.take(now, true);
            turns.next() - now
        });
        assert_eq!(waits[BURST as usize - 2], Duration::ZERO);
        assert_eq!(waits[BURST as usize - 1..], [LEADER_INTERVAL; BURST as usize + 1]);
    }
}
