//! The health of one link, as its pings show it: lost packets, a wrong clock, and the reason why the
//! other member refuses this one. Only the diagnosis reads this, and no decision of consensus depends on it.
//!
//! TCP hides a lost packet, but the response then comes late. For example, if most pings take 1 ms and every fourth
//! one takes 200 ms, the median looks healthy although the link loses about 15% of its packets.

use std::collections::VecDeque;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// The pings of the last fifteen seconds.
const MAX_PINGS: usize = 30;
/// A retransmission waits at least for the next heartbeat, and ordinary jitter is shorter.
const LATE_MARGIN: Duration = Duration::from_millis(30);
/// Enough readings of the other clock that one of them has met no delay.
const CLOCK_READINGS: usize = 6;

#[derive(Default)]
pub struct LinkHealth(Mutex<Samples>);

#[derive(Default)]
struct Samples {
    /// Both lists have the oldest first.
    round_trips: VecDeque<Duration>,
    clock_ahead_ms: VecDeque<i64>,
    failure: Option<String>,
    /// The time of the first failure since the last response.
    failing_since: Option<Instant>,
}

fn push<T>(list: &mut VecDeque<T>, item: T, limit: usize) {
    if list.len() == limit {
        list.pop_front();
    }
    list.push_back(item);
}

impl LinkHealth {
    pub(super) fn note_answer(&self, round_trip: Duration) {
        let mut samples = self.0.lock();
        (samples.failure, samples.failing_since) = (None, None);
        push(&mut samples.round_trips, round_trip, MAX_PINGS);
    }

    pub(super) fn note_failure(&self, why: String) {
        let mut samples = self.0.lock();
        samples.failure = Some(why);
        samples.failing_since.get_or_insert_with(Instant::now);
    }

    /// Notes a ping of the other member, which carried `their_ms` and arrived at `own_ms`.
    pub(crate) fn note_clock(&self, their_ms: u64, own_ms: u64) {
        push(&mut self.0.lock().clock_ahead_ms, their_ms.wrapping_sub(own_ms).cast_signed(), CLOCK_READINGS);
    }

    /// The reason why the last ping failed.
    pub fn failure(&self) -> Option<String> {
        self.0.lock().failure.clone()
    }

    /// The time for which all pings have failed.
    pub fn failing_for(&self) -> Option<Duration> {
        self.0.lock().failing_since.map(|since| since.elapsed())
    }

    /// Whether the other member has ever accepted a ping since this node booted.
    pub fn has_answered(&self) -> bool {
        !self.0.lock().round_trips.is_empty()
    }

    /// The number of recent pings that took much longer than most others.
    pub fn late_pings(&self) -> u64 {
        let mut times: Vec<Duration> = self.0.lock().round_trips.iter().copied().collect();
        times.sort();
        let Some(usual) = times.get(times.len() / 2) else { return 0 };
        times.iter().filter(|time| **time > *usual * 5 / 4 + LATE_MARGIN).count() as u64
    }

    /// How far the other member's clock is ahead. A delay only ever lowers a reading, so the highest one counts.
    pub fn clock_ahead_ms(&self) -> Option<i64> {
        let readings = &self.0.lock().clock_ahead_ms;
        readings.iter().max().copied().filter(|_| readings.len() == CLOCK_READINGS)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn outliers_are_late_but_a_long_rtt_is_not() {
        let late = |times_ms: &[u64]| {
            let link = LinkHealth::default();
            times_ms.iter().for_each(|ms| link.note_answer(Duration::from_millis(*ms)));
            link.late_pings()
        };
        assert_eq!(late(&[1, 1, 205, 2, 1, 60, 1]), 2);
        assert_eq!(late(&[250, 270, 240, 300, 255]), 0);
        assert_eq!(late(&[]), 0);
    }

    #[test]
    fn a_ping_that_waited_for_a_paused_node_does_not_move_the_clock() {
        let link = LinkHealth::default();
        for delay_ms in [1, 1, 1, 1, 9000, 8500] {
            assert_eq!(link.clock_ahead_ms(), None);
            link.note_clock(50_000, 50_000 + delay_ms);
        }
        assert_eq!(link.clock_ahead_ms(), Some(-1));
    }
}
