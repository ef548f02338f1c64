//! Decides how long the renewal of a lease may wait for others, with which it then shares a log entry.
//!
//! Each entry costs a block on every disk, so a thousand sessions would write gigabytes a day for a few bytes each. But
//! a session does not care whether its renewal is answered now or in a moment. That moment is the renewal's *patience*,
//! which the queue of writes uses only while renewals are frequent (docs/adr/0075).
//!
//! For example, a lease of 10 s that is renewed after 3 s has a patience of 300 ms, and after 9.5 s one of 50 ms.

use std::time::Duration;

use bellwether_base::proto::log::{Command, command::Op};
use bellwether_store::Lease;

use super::Session;

/// A renewal waits for at most one part in this many of its lease's age, of the time left, and of its own timeout.
const DIVISOR: u32 = 10;

fn patience(lease: Lease, clock_ms: u64, timeout: Duration) -> Duration {
    let left = Duration::from_millis(lease.deadline_ms.saturating_sub(clock_ms));
    let age = Duration::from_secs(lease.ttl_s.unsigned_abs()).saturating_sub(left);
    age.min(left).min(timeout) / DIVISOR
}

impl Session {
    /// Returns a session whose renewals may wait for others, for a client that gives up after `timeout`. The client must
    /// not wait for one renewal before it sends the next, because the waits would add up.
    #[doc(hidden)]
    #[must_use]
    pub fn sharing_renewals(&self, timeout: Duration) -> Self {
        let mut session = self.clone();
        session.sharing_timeout_ms = timeout.as_millis().try_into().unwrap_or(u32::MAX);
        session
    }

    /// Zero for any command but a renewal.
    pub(super) fn patience_of(&self, command: &Command) -> Duration {
        let Some(Op::LeaseRenew(renewal)) = &command.op else { return Duration::ZERO };
        let (store, timeout) = (self.store(), Duration::from_millis(self.sharing_timeout_ms.into()));
        store
            .lease(renewal.id)
            .map_or(Duration::ZERO, |lease| patience(lease, store.lease_clock_ms(), timeout))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_leisurely_renewal_far_from_its_deadline_is_patient() {
        let (lease, ms) = (Lease { ttl_s: 10, deadline_ms: 10_000 }, Duration::from_millis);
        for (age_ms, timeout_ms, expected_ms, case) in [
            (3_000, 5_000, 300, "a session"),
            (10, 5_000, 1, "a fresh lease"),
            (9_500, 5_000, 50, "a late renewal"),
            (10_200, 5_000, 0, "a renewal in the grace period"),
            (3_000, 200, 20, "a short timeout"),
            (3_000, 0, 0, "a session that does not share"),
        ] {
            assert_eq!(patience(lease, age_ms, ms(timeout_ms)), ms(expected_ms), "{case}");
        }
    }
}
