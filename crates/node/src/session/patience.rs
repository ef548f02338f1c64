//! Decides how long the renewal of a lease may wait for others, with which it then shares a log entry.
//!
//! Each entry costs a block on every disk, so a thousand sessions would write gigabytes a day for a few bytes each. But
//! a session does not care whether its renewal is answered now or in a moment. That moment is the renewal's *patience*,
//! which the queue of writes uses only while renewals are frequent (docs/adr/0075).
//!
//! For example, a lease of 10 s is renewed after 3 s, on a connection whose last renewal was answered 200 ms ago. The
//! lease allows 300 ms and the connection 400 ms, so the patience is 300 ms. A client that renews one lease in a loop
//! has none, because that lease is fresh. Neither has one that renews many leases one after the other, because each of
//! its requests has already waited for the last response.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use bellwether_base::proto::log::{Command, command::Op};
use bellwether_store::Lease;

use super::Session;

/// A renewal waits for at most one part in this many of its lease's age, of the time left, and of its own timeout.
const DIVISOR: u32 = 10;
/// A renewal waits at most this many times as long as its connection has been idle. etcd's client renews twice a second,
/// so its connection is idle for only 200 ms after the longest wait.
const IDLE_FACTOR: u32 = 2;
/// A shorter wait would gather too few renewals.
const MIN_PATIENCE: Duration = Duration::from_millis(10);
/// A connection is remembered for at least this time, which is several renewals of a lease with the default TTL.
const MEMORY: Duration = Duration::from_secs(60);
/// Unless this many others have renewed since, which take about 5 MB.
const MAX_CONNECTIONS: usize = 50_000;

/// The time at which each connection got the last response to a renewal.
#[derive(Default)]
pub struct RenewalTimes(Mutex<Generations>);

#[derive(Default)]
struct Generations {
    newer: BTreeMap<SocketAddr, Instant>,
    older: BTreeMap<SocketAddr, Instant>,
    /// The first time in `newer`.
    since: Option<Instant>,
}

impl RenewalTimes {
    fn note(&self, connection: SocketAddr, now: Instant) {
        let mut known = self.0.lock();
        if known.since.is_none_or(|since| now - since > MEMORY) || known.newer.len() >= MAX_CONNECTIONS {
            known.older = std::mem::take(&mut known.newer);
            known.since = Some(now);
        }
        known.newer.insert(connection, now);
    }

    /// Zero for a new connection, whose client may have waited for a response on another one.
    fn idle_for(&self, connection: SocketAddr, now: Instant) -> Duration {
        let known = self.0.lock();
        let answered = known.newer.get(&connection).or(known.older.get(&connection));
        // The port of a connection that has long been closed may belong to a new one.
        answered.map(|at| now - *at).filter(|idle| *idle <= MEMORY).unwrap_or_default()
    }
}

fn patience(lease: Lease, clock_ms: u64, idle: Duration, timeout: Duration) -> Duration {
    let left = Duration::from_millis(lease.deadline_ms.saturating_sub(clock_ms));
    let age = Duration::from_secs(lease.ttl_s.unsigned_abs()).saturating_sub(left);
    let patience = (age.min(left).min(timeout) / DIVISOR).min(idle * IDLE_FACTOR);
    if patience < MIN_PATIENCE { Duration::ZERO } else { patience }
}

impl Session {
    /// Returns a session whose renewals may wait for others, for a client that gives up after `timeout`.
    #[doc(hidden)]
    #[must_use]
    pub fn sharing_renewals(&self, timeout: Duration) -> Self {
        let mut session = self.clone();
        session.sharing_timeout_ms = timeout.as_millis().try_into().unwrap_or(u32::MAX);
        session
    }

    fn sharing_connection(&self) -> Option<SocketAddr> {
        self.remote.as_ref().filter(|_| self.sharing_timeout_ms > 0).map(|remote| remote.address)
    }

    /// Zero for any command but a renewal.
    pub(super) fn patience_of(&self, command: &Command) -> Duration {
        let Some(Op::LeaseRenew(renewal)) = &command.op else { return Duration::ZERO };
        let store = self.store();
        let (Some(connection), Some(lease)) = (self.sharing_connection(), store.lease(renewal.id)) else {
            return Duration::ZERO;
        };
        let idle = self.node().renewal_times.idle_for(connection, Instant::now());
        patience(lease, store.lease_clock_ms(), idle, Duration::from_millis(self.sharing_timeout_ms.into()))
    }

    pub(super) fn note_renewal_answered(&self) {
        if let Some(connection) = self.sharing_connection() {
            self.node().renewal_times.note(connection, Instant::now());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn ms(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    #[test]
    fn only_a_leisurely_renewal_far_from_its_deadline_is_patient() {
        let lease = Lease { ttl_s: 10, deadline_ms: 10_000 };
        for (age_ms, idle_ms, timeout_ms, expected_ms, case) in [
            (3_000, 200, 5_000, 300, "a session"),
            (2, 2, 5_000, 0, "one lease in a loop"),
            (50, 50, 5_000, 0, "the same with pauses"),
            (3_000, 1, 5_000, 0, "many leases, one after the other"),
            (3_000, 20, 5_000, 40, "the same with pauses"),
            (9_500, 9_500, 5_000, 50, "a late renewal"),
            (10_200, 10_200, 5_000, 0, "a renewal in the grace period"),
            (3_000, 3_000, 200, 20, "a short timeout"),
        ] {
            assert_eq!(patience(lease, age_ms, ms(idle_ms), ms(timeout_ms)), ms(expected_ms), "{case}");
        }
    }

    #[test]
    fn connections_are_remembered_for_a_limited_time_and_number() {
        let (times, began) = (RenewalTimes::default(), Instant::now());
        let connection = |number: u32| SocketAddr::from((number.to_be_bytes(), 1));
        times.note(connection(0), began);
        assert_eq!(times.idle_for(connection(0), began + ms(70)), ms(70));
        assert_eq!(times.idle_for(connection(1), began + ms(70)), Duration::ZERO);
        assert_eq!(times.idle_for(connection(0), began + 2 * MEMORY), Duration::ZERO);

        (1..=2 * MAX_CONNECTIONS as u32).for_each(|number| times.note(connection(number), began));
        assert_eq!(times.idle_for(connection(0), began + ms(70)), Duration::ZERO);
    }
}
