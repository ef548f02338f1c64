//! Decides how long the renewal of a lease may wait for others, with which it then shares a log entry.
//!
//! Each entry costs a block on every disk, so a thousand sessions would write gigabytes a day for a few bytes each. But
//! a session does not care whether its renewal is answered now or in a moment. That moment is the renewal's *patience*,
//! which the queue of writes uses only while renewals are frequent (docs/adr/0075).
//!
//! For example, a lease of 10 s that is renewed after 3 s has a patience of 300 ms, and after 5 s none.

use std::ops::Range;
use std::time::Duration;

use bellwether_base::proto::log::{Command, command::Op};
use bellwether_store::Lease;

use super::Session;

/// A renewal waits for at most one part in this many of its lease's age, and of its own timeout.
const DIVISOR: u32 = 10;
/// The age at which a session renews its lease, in percent of the TTL. No other renewal waits.
///
/// A client that renews many leases in turn looks like many sessions, and its waits add up. But each wait makes the
/// remaining leases older, so the waits of one round add up to at most a quarter of the TTL.
const SESSION_AGE_PERCENT: Range<u32> = 25..45;

fn patience(lease: Lease, clock_ms: u64) -> Duration {
    let ttl = Duration::from_secs(lease.ttl_s.unsigned_abs());
    let age = ttl.saturating_sub(Duration::from_millis(lease.deadline_ms.saturating_sub(clock_ms)));
    let usual = ttl / 100 * SESSION_AGE_PERCENT.start..ttl / 100 * SESSION_AGE_PERCENT.end;
    if usual.contains(&age) { age / DIVISOR } else { Duration::ZERO }
}

fn max_patience_ms(timeout: Duration, idle: Duration) -> u32 {
    idle.min(timeout / DIVISOR).as_millis().try_into().unwrap_or(u32::MAX)
}

impl Session {
    /// Returns a session whose renewals may wait for others, for a client that gives up after `timeout`.
    ///
    /// They wait no longer than the client has been `idle` since its last response. So a client that sends each renewal
    /// after the response to the one before is slowed down by no more than its own pauses.
    #[doc(hidden)]
    #[must_use]
    pub fn sharing_renewals(&self, timeout: Duration, idle: Duration) -> Self {
        let mut session = self.clone();
        session.max_patience_ms = max_patience_ms(timeout, idle);
        session
    }

    /// Zero for any command but a renewal.
    pub(super) fn patience_of(&self, command: &Command) -> Duration {
        let Some(Op::LeaseRenew(renewal)) = &command.op else { return Duration::ZERO };
        let store = self.store();
        let Some(lease) = store.lease(renewal.id) else { return Duration::ZERO };
        patience(lease, store.lease_clock_ms()).min(Duration::from_millis(self.max_patience_ms.into()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_renewal_at_the_usual_time_of_a_session_is_patient() {
        let (lease, ms) = (Lease { ttl_s: 10, deadline_ms: 10_000 }, Duration::from_millis);
        for (age_ms, expected_ms, case) in [
            (3_000, 300, "a session"),
            (2_000, 0, "a fresh lease"),
            (4_500, 0, "a late renewal"),
            (10_200, 0, "a renewal in the grace period"),
        ] {
            assert_eq!(patience(lease, age_ms), ms(expected_ms), "{case}");
        }
    }

    #[test]
    fn a_client_in_a_hurry_has_little_patience() {
        let ms = Duration::from_millis;
        for (timeout_ms, idle_ms, expected_ms, case) in [
            (5_000, 3_000, 500, "a session"),
            (200, 3_000, 20, "a short timeout"),
            (5_000, 1, 1, "a loop"),
            (5_000, 0, 0, "a client that does not share"),
        ] {
            assert_eq!(max_patience_ms(ms(timeout_ms), ms(idle_ms)), expected_ms, "{case}");
        }
    }
}
