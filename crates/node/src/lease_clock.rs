//! The lease clock: milliseconds of leadership since the cluster began.
//!
//! The clock is part of the replicated state. Only a leader moves it forward, by the leader's own
//! monotonic time; the wall clock is not used (docs/adr/0012). [`Reckoning`] is the arithmetic, a
//! pure function of its inputs. [`LeaseClock`] feeds it with the time, the role and the applied
//! state.
//!
//! Example: a leader moves the clock to 70 s and dies. Its successor is elected 5 s later and
//! continues at 70 s: clients could not renew a lease in those 5 s, so they do not count.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use bellwether_base::types::Role;
use bellwether_raft::Consensus;
use bellwether_store::Store;

/// The most time that counts between two looks at the clock. A leader looks several times a second
/// (`LOOK` in `leases.rs`). After a longer gap, the process must have been paused, and clients could not
/// renew their leases.
///
/// The limit is half of the shortest lease. Clients renew a lease after a third of its time, so a
/// pause never ends a lease that is renewed.
const MAX_STEP: Duration = Duration::from_secs(1);

/// The state of the clock between two looks.
#[derive(Debug)]
struct Reckoning {
    max_step: Duration,
    shown: Duration,
    looked: Instant,
    /// Whether this node led when it last looked.
    led: bool,
}

impl Reckoning {
    fn new(now: Instant, max_step: Duration) -> Self {
        Self { max_step, shown: Duration::ZERO, looked: now, led: false }
    }

    /// Returns the clock's time at `now`. The time since the last look counts if this node was the
    /// leader at both looks. A new leader continues from the applied time, and the clock is never
    /// behind that.
    fn look(&mut self, now: Instant, leads: bool, applied: Duration) -> Duration {
        let since = now.saturating_duration_since(self.looked);
        self.looked = now;
        self.shown = match self.led && leads {
            true => applied.max(self.shown + since.min(self.max_step)),
            false => applied,
        };
        self.led = leads;
        self.shown
    }
}

/// A handle to the clock of one running node. Clones share the clock.
#[derive(Clone)]
pub struct LeaseClock {
    reckoning: Arc<Mutex<Reckoning>>,
    consensus: Consensus,
    store: Store,
}

impl LeaseClock {
    pub fn new(consensus: Consensus, store: Store) -> Self {
        let reckoning = Arc::new(Mutex::new(Reckoning::new(Instant::now(), MAX_STEP)));
        Self { reckoning, consensus, store }
    }

    /// The clock's time: on the leader the present time, on other nodes the time of the last
    /// applied entry.
    pub fn now_ms(&self) -> u64 {
        self.look().1
    }

    /// Returns whether this node is the leader, and the clock's time.
    pub fn look(&self) -> (bool, u64) {
        let leads = self.consensus.role() == Role::Leader;
        let mut reckoning = self.reckoning.lock();
        let applied = Duration::from_millis(self.store.lease_clock_ms());
        let shown = reckoning.look(Instant::now(), leads, applied);
        (leads, u64::try_from(shown.as_millis()).unwrap_or(u64::MAX))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    /// The clock of a node that leads from the start, with nothing applied.
    fn leading() -> (Reckoning, Instant) {
        leading_with(MAX_STEP)
    }

    fn leading_with(max_step: Duration) -> (Reckoning, Instant) {
        let start = Instant::now();
        let mut reckoning = Reckoning::new(start, max_step);
        assert_eq!(reckoning.look(start, true, Duration::ZERO), Duration::ZERO);
        (reckoning, start)
    }

    #[test]
    fn a_leaders_time_counts_to_the_fraction_of_a_millisecond() {
        let (mut reckoning, start) = leading();
        let step = Duration::from_micros(333);
        for n in 1..=3_000 {
            assert_eq!(reckoning.look(start + step * n, true, Duration::ZERO), step * n);
        }
    }

    #[test]
    fn a_pause_of_the_process_counts_for_little() {
        let (mut reckoning, start) = leading();
        let hour = Duration::from_secs(3_600);
        assert_eq!(reckoning.look(start + hour, true, Duration::ZERO), MAX_STEP);
        assert_eq!(reckoning.look(start + hour + MS, true, Duration::ZERO), MAX_STEP + MS);
    }

    /// Counter-test: if all of the monotonic time counts, a pause ends every lease.
    #[test]
    fn without_the_bound_a_pause_ends_every_lease() {
        let (mut unbounded, start) = leading_with(Duration::MAX);
        let hour = Duration::from_secs(3_600);
        assert_eq!(unbounded.look(start + hour, true, Duration::ZERO), hour);
    }

    #[test]
    fn only_time_between_two_moments_of_leadership_counts() {
        let (mut reckoning, start) = leading();
        reckoning.look(start + MS * 500, true, Duration::ZERO);
        // The old leader had not replicated its last steps, so its successor did not count them.
        assert_eq!(reckoning.look(start + MS * 700, false, MS * 40), MS * 40);
        assert_eq!(reckoning.look(start + MS * 900, false, MS * 60), MS * 60);
        assert_eq!(reckoning.look(start + MS * 950, true, MS * 60), MS * 60, "the outage");
        assert_eq!(reckoning.look(start + MS * 960, true, MS * 60), MS * 70);
    }

    #[test]
    fn it_is_never_behind_what_is_applied() {
        let (mut reckoning, start) = leading();
        assert_eq!(reckoning.look(start + MS, true, MS * 5_000), MS * 5_000);
        assert_eq!(reckoning.look(start + MS * 2, true, MS * 5_000), MS * 5_001);
    }

    #[test]
    fn a_clock_that_jumps_back_stands_still() {
        let (mut reckoning, start) = leading();
        reckoning.look(start + MS * 10, true, Duration::ZERO);
        assert_eq!(reckoning.look(start + MS * 3, true, Duration::ZERO), MS * 10);
        assert_eq!(reckoning.look(start + MS * 4, true, Duration::ZERO), MS * 11);
    }
}
