//! Lease expiry: the clock that leases follow, the leader's part in expiring them, and their remaining TTL.
//!
//! A client that holds a lock attaches the lock's key to a lease, and renews the lease as long as
//! the client runs. If the client dies, the lease ends and its keys are deleted. All replicas must
//! delete the keys at the same log entry, so the end of a lease is a replicated command, not a
//! local timer:
//!
//! 1. Every batch carries the time of the leader's [`LeaseClock`] (`writes/batch.rs`). Apply
//!    computes a lease's deadline from that time, so all replicas have the same deadline.
//! 2. A keep-alive is a replicated command, too. So a new leader knows every renewal that was
//!    answered.
//! 3. Only the leader proposes to end leases: those whose deadline and a grace period have passed
//!    on its clock ([`Leases::run`]). Apply checks the deadline again, so a renewal that came first
//!    wins.
//! 4. If there are leases but no writes, the leader writes the time alone to the log at intervals.
//!    The next leader continues from that time.
//! 5. Any node can tell how much time is left: it takes the deadline from its store, and the time from
//!    the leader together with the read index (`lease_clock_ms` in `reads.rs`).
//! 6. The lease of a write with a time to live ends soon after its keys have a newer one, so heartbeats leave none
//!    behind.
//!
//! Example: a lease of 10 s is granted when the clock shows 50 s, so its deadline is 60 s. With a
//! grace period of 1 s, the leader ends the lease at 61 s.
//!
//! The effect of the commands is in the store's `apply`.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use crate::health::Health;
use crate::lease_clock::LeaseClock;
use crate::requests::{Outcome, Requests, Subject};
use crate::writes::{UnusedLeases, Writes};
use bellwether_base::error::Result;
use bellwether_base::proto::log::command::Op;
use bellwether_base::proto::log::{LeaseExpire, LeaseTick};
use bellwether_raft::Consensus;
use bellwether_store::{Reply, Store};

/// How often a leader reads its clock and checks for expired leases. A lease expires late by this
/// much at most. The interval is a fraction of `MAX_STEP` in `lease_clock.rs`, so that the clock loses no
/// time.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// After this time without a write, the leader writes the clock alone to the log. A change of
/// leader can prolong a lease by this much.
const TICK_INTERVAL_MS: u64 = 2_000;
/// Unused leases are ended this often, so that many heartbeats share the two entries that it takes.
const SWEEP_INTERVAL: Duration = Duration::from_secs(2);
/// Leases that one command ends at most, so that no log entry takes long to apply.
const MAX_EXPIRED_AT_ONCE: usize = 256;
/// Timeout of one command of the leader. It is long, because repeating a command only adds to the work of a slow disk.
const WRITE_TIMEOUT: Duration = Duration::from_secs(10);

/// The command that the leases need from the leader now.
#[derive(Debug, PartialEq)]
enum LeaseAction {
    None,
    Tick,
    Expire(LeaseExpire),
}

impl LeaseAction {
    /// `first`: the leases with the earliest deadlines. `written_ms`: the time on the lease clock
    /// at the last applied entry.
    fn of(first: &[(i64, u64)], clock_ms: u64, written_ms: u64, grace_ms: u64) -> Self {
        let until_ms = clock_ms.saturating_sub(grace_ms);
        let expired = first.iter().filter(|(_, deadline_ms)| *deadline_ms <= until_ms);
        let ids: Vec<i64> = expired.map(|(id, _)| *id).collect();
        match first.is_empty() {
            true => LeaseAction::None,
            false if !ids.is_empty() => LeaseAction::Expire(LeaseExpire { ids, until_ms }),
            false if clock_ms.saturating_sub(written_ms) >= TICK_INTERVAL_MS => LeaseAction::Tick,
            false => LeaseAction::None,
        }
    }

    fn command(self) -> Option<Op> {
        match self {
            LeaseAction::None => None,
            LeaseAction::Tick => Some(Op::LeaseTick(LeaseTick {})),
            LeaseAction::Expire(expire) => Some(Op::LeaseExpire(expire)),
        }
    }
}

/// The leader's work for leases.
pub(crate) struct Leases {
    pub clock: LeaseClock,
    pub store: Store,
    pub writes: Arc<Writes>,
    pub health: Arc<Health>,
    pub consensus: Consensus,
    pub requests: Arc<Requests>,
}

impl Leases {
    pub(crate) async fn run(self) {
        let (mut ticks, mut swept_at) = (self.consensus.ticks(POLL_INTERVAL), Instant::now());
        let mut postponed_upto = None;
        loop {
            ticks.tick().await;
            let mut has_unused = swept_at.elapsed() >= SWEEP_INTERVAL;
            if has_unused {
                swept_at = Instant::now();
            }
            // Expired leases come first, because a client may be waiting for their keys to be deleted.
            loop {
                while self.propose_next_action(&mut postponed_upto).await {}
                has_unused = has_unused && self.expire_unused().await;
                if !has_unused {
                    break;
                }
            }
        }
    }

    /// The lease clock, if this node is responsible for expiring leases now.
    fn clock_if_responsible(&self) -> Option<u64> {
        let (leads, clock_ms) = self.clock.advance();
        let is_able = !self.health.is_draining() && !self.health.is_in_alarm() && self.health.is_open();
        (leads && is_able).then_some(clock_ms)
    }

    /// Ends implicit leases that have lost their keys, in the steps of [`UnusedLeases`]. That deletes nothing, so
    /// it is not in the audit log. Returns true if there may be more.
    async fn expire_unused(&self) -> bool {
        let mut ids = self.store.unused_leases(MAX_EXPIRED_AT_ONCE);
        if ids.is_empty() || self.clock_if_responsible().is_none() {
            return false;
        }
        let (is_full, timeout) =
            (ids.len() == MAX_EXPIRED_AT_ONCE, self.consensus.timing().plus_rtts(WRITE_TIMEOUT, 2));

        self.writes.unused_leases.mark(self.consensus.term(), &ids);
        if self.writes.submit_as_leader(Op::LeaseTick(LeaseTick {}), timeout).await.is_err() {
            return false;
        }
        ids.retain(|id| self.store.lease_keys(*id, None, 1).is_empty());
        self.writes.unused_leases.confirm(&ids);
        self.writes.submit_as_leader(UnusedLeases::command(ids), timeout).await.is_ok() && is_full
    }

    /// Returns true if there may be more to do at once. While a full disk postpones more leases than one command takes,
    /// each call continues after `postponed_upto`, so that a later lease with few keys still gets its turn.
    async fn propose_next_action(&self, postponed_upto: &mut Option<(i64, u64)>) -> bool {
        let Some(clock_ms) = self.clock_if_responsible() else { return false };
        let written_ms = self.store.lease_clock_ms();
        // The response to a keep-alive can be in flight for that long without the election of another leader.
        let grace = self.consensus.timing().lease();
        let grace_ms = u64::try_from(grace.as_millis()).unwrap_or(u64::MAX);

        let after = postponed_upto.take();
        let mut first = self.store.leases_by_deadline(after, MAX_EXPIRED_AT_ONCE);
        let last = first.get(MAX_EXPIRED_AT_ONCE - 1).copied();
        let outcome = self.postpone_without_room(&mut first, clock_ms.saturating_sub(grace_ms)).await;
        if let Err(error) = &outcome {
            *postponed_upto = last;
            // The log limits only repeats of the same line, and each later page would name another lease.
            if after.is_none() {
                tracing::error!("cannot delete the keys of the expired {error}");
            }
        }
        // Later leases say nothing about those before them.
        if outcome.is_err() || after.is_none() {
            self.writes.metrics.background.note("delete the keys of an expired lease", &outcome);
        }

        let action = LeaseAction::of(&first, clock_ms, written_ms, grace_ms);
        let full = matches!(&action, LeaseAction::Expire(expire) if expire.ids.len() == MAX_EXPIRED_AT_ONCE);
        let Some(op) = action.command() else { return false };
        let (began, timeout) = (Instant::now(), self.consensus.timing().plus_rtts(WRITE_TIMEOUT, 2));
        let written = self.writes.submit_as_leader(op.clone(), timeout).await;
        if let Op::LeaseExpire(expire) = op {
            self.note_expiry(expire, began, &written);
        }
        // If the write fails, the next poll finds the same work.
        written.is_ok() && full
    }

    /// Postpones the expired leases for whose tombstones the disk has no room, so that they do not hold up the others.
    async fn postpone_without_room(&self, leases: &mut [(i64, u64)], until_ms: u64) -> Result<(), String> {
        let (mut reservations, mut outcome) = (Vec::new(), Ok(()));
        for (id, deadline_ms) in leases.iter_mut().filter(|(_, deadline_ms)| *deadline_ms <= until_ms) {
            match self.writes.deletion_room.reserve_for_expiry(*id).await {
                Ok(reservation) => reservations.push(reservation),
                Err(_) => {
                    *deadline_ms = u64::MAX;
                    let why = "disk full; free some space, delete the history with `bellwether compact`, or delete \
                        a large lease's keys with `bellwether del --prefix PREFIX --compact`";
                    outcome = outcome.and(Err(format!("lease {id:016x}: {why}")));
                }
            }
        }
        outcome
    }

    /// An expiry deletes keys without a client, so the audit log must explain it, too.
    fn note_expiry(&self, mut expire: LeaseExpire, began: Instant, written: &Result<Option<Reply>>) {
        let outcome = match written {
            Ok(reply) => {
                // A renewal may have come first.
                expire.ids.retain(|id| self.store.lease(*id).is_none());
                reply.as_ref().map_or(Outcome::Done, Outcome::Applied)
            }
            Err(error) => Outcome::Failed(error),
        };
        self.requests.note_internal_write(
            "lease-expire",
            Subject::Command(Op::LeaseExpire(expire)),
            began,
            outcome,
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const GRACE_MS: u64 = 1_000;

    fn action(first: &[(i64, u64)], clock_ms: u64) -> LeaseAction {
        LeaseAction::of(first, clock_ms, 4_000, GRACE_MS)
    }

    #[test]
    fn without_leases_nothing_is_written() {
        assert_eq!(action(&[], 1_000_000), LeaseAction::None);
    }

    #[test]
    fn a_lease_ends_after_its_deadline_and_the_grace() {
        let leases = [(7, 4_000), (8, 5_000), (9, 5_001)];
        assert_eq!(action(&leases, 4_999), LeaseAction::None);
        let expire = |ids, until_ms| LeaseAction::Expire(LeaseExpire { ids, until_ms });
        assert_eq!(action(&leases, 5_000), expire(vec![7], 4_000));
        assert_eq!(action(&leases, 6_000), expire(vec![7, 8], 5_000));
    }

    #[test]
    fn the_clock_is_replicated_when_there_are_no_writes() {
        let leases = [(7, 100_000)];
        assert_eq!(action(&leases, 4_000 + TICK_INTERVAL_MS - 1), LeaseAction::None);
        assert_eq!(action(&leases, 4_000 + TICK_INTERVAL_MS), LeaseAction::Tick);
    }
}
