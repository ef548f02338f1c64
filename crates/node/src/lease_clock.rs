//! The lease clock: milliseconds of leadership since the cluster began.
//!
//! The clock is part of the replicated state. Only a leader moves it forward, by the leader's own
//! monotonic time; the wall clock is not used (docs/adr/0012). [`LeaseClockState`] is the arithmetic, a
//! pure function of its inputs. [`LeaseClock`] feeds it with the time, the role and the applied
//! state.
//!
//! Example: a leader moves the clock to 70 s and dies. The next leader is elected 5 s later and
//! continues at 70 s: clients could not renew a lease in those 5 s, so they do not count.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use bellwether_base::types::Role;
use bellwether_raft::Consensus;
use bellwether_store::Store;

/// The most time that counts between two readings of the clock. A leader reads it several times a second
/// (`POLL_INTERVAL` in `leases.rs`). After a longer gap, the process must have been paused, and clients could not
/// renew their leases.
///
/// The limit is half of the shortest lease. Clients renew a lease after a third of its time, so a
/// pause never ends a lease that is renewed.
const MAX_STEP: Duration = Duration::from_secs(1);

/// The state of the clock between two readings.
#[derive(Debug)]
struct LeaseClockState {
    max_step: Duration,
    time: Duration,
    advanced_at: Instant,
    /// Whether this node was the leader at the last reading.
    was_leader: bool,
}

impl LeaseClockState {
    fn new(now: Instant, max_step: Duration) -> Self {
        Self { max_step, time: Duration::ZERO, advanced_at: now, was_leader: false }
    }

    /// Returns the clock's time at `now`. The time since the last reading counts if this node was the
    /// leader at both readings. A new leader continues from the applied time, and the clock is never
    /// behind that.
    fn advance(&mut self, now: Instant, leads: bool, applied: Duration) -> Duration {
        let since = now.saturating_duration_since(self.advanced_at);
        self.advanced_at = now;
        self.time = match self.was_leader && leads {
            true => applied.max(self.time + since.min(self.max_step)),
            false => applied,
        };
        self.was_leader = leads;
        self.time
    }
}

/// A handle to the clock of one running node. Clones share the clock.
#[derive(Clone)]
pub(crate) struct LeaseClock {
    state: Arc<Mutex<LeaseClockState>>,
    consensus: Consensus,
    store: Store,
}

impl LeaseClock {
    pub(crate) fn new(consensus: Consensus, store: Store) -> Self {
        let state = Arc::new(Mutex::new(LeaseClockState::new(Instant::now(), MAX_STEP)));
        Self { state, consensus, store }
    }

    /// The clock's time: on the leader the present time, on other nodes the time of the last
    /// applied entry.
    pub(crate) fn now_ms(&self) -> u64 {
        self.advance().1
    }

    /// Returns whether this node is the leader, and the clock's time.
    pub(crate) fn advance(&self) -> (bool, u64) {
        let leads = self.consensus.role() == Role::Leader;
        let mut state = self.state.lock();
        let applied = Duration::from_millis(self.store.lease_clock_ms());
        let time = state.advance(Instant::now(), leads, applied);
        (leads, u64::try_from(time.as_millis()).unwrap_or(u64::MAX))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    /// The clock of a node that leads from the start, with nothing applied.
    fn leading() -> (LeaseClockState, Instant) {
        leading_with(MAX_STEP)
    }

    fn leading_with(max_step: Duration) -> (LeaseClockState, Instant) {
        let start = Instant::now();
        let mut state = LeaseClockState::new(start, max_step);
        assert_eq!(state.advance(start, true, Duration::ZERO), Duration::ZERO);
        (state, start)
    }

    #[test]
    fn a_leaders_time_counts_to_the_fraction_of_a_millisecond() {
        let (mut state, start) = leading();
        let step = Duration::from_micros(333);
        for n in 1..=3_000 {
            assert_eq!(state.advance(start + step * n, true, Duration::ZERO), step * n);
        }
    }

    #[test]
    fn a_pause_of_the_process_counts_for_little() {
        let (mut state, start) = leading();
        let hour = Duration::from_secs(3_600);
        assert_eq!(state.advance(start + hour, true, Duration::ZERO), MAX_STEP);
        assert_eq!(state.advance(start + hour + MS, true, Duration::ZERO), MAX_STEP + MS);
    }

    /// Counter-test: if all of the monotonic time counts, a pause ends every lease.
    #[test]
    fn without_the_bound_a_pause_ends_every_lease() {
        let (mut unbounded, start) = leading_with(Duration::MAX);
        let hour = Duration::from_secs(3_600);
        assert_eq!(unbounded.advance(start + hour, true, Duration::ZERO), hour);
    }

    #[test]
    fn only_time_between_two_moments_of_leadership_counts() {
        let (mut state, start) = leading();
        state.advance(start + MS * 500, true, Duration::ZERO);
        // The old leader had not replicated its last steps, so the next leader did not count them.
        assert_eq!(state.advance(start + MS * 700, false, MS * 40), MS * 40);
        assert_eq!(state.advance(start + MS * 900, false, MS * 60), MS * 60);
        assert_eq!(state.advance(start + MS * 950, true, MS * 60), MS * 60, "the outage");
        assert_eq!(state.advance(start + MS * 960, true, MS * 60), MS * 70);
    }

    #[test]
    fn it_is_never_behind_what_is_applied() {
        let (mut state, start) = leading();
        assert_eq!(state.advance(start + MS, true, MS * 5_000), MS * 5_000);
        assert_eq!(state.advance(start + MS * 2, true, MS * 5_000), MS * 5_001);
    }

    #[test]
    fn a_clock_that_jumps_back_stands_still() {
        let (mut state, start) = leading();
        state.advance(start + MS * 10, true, Duration::ZERO);
        assert_eq!(state.advance(start + MS * 3, true, Duration::ZERO), MS * 10);
        assert_eq!(state.advance(start + MS * 4, true, Duration::ZERO), MS * 11);
    }
}
