//! Applies one log entry: takes the lock, runs its commands, and schedules the flush.

use std::io;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use tokio::time::Instant;

use super::commands::Applier;
use crate::Store;
use crate::model::{AppliedMembership, Reply};
use crate::upkeep::{FLUSH_EARLY_BYTES, Job};
use bellwether_base::proto::log::command::Op;
use bellwether_base::proto::log::{Command, CommandBatch};
use bellwether_base::types::LogId;

/// An entry that takes longer is counted as slow. etcd uses the same number.
const SLOW_APPLY: Duration = Duration::from_millis(100);

impl Store {
    /// Applies the commands of one log entry. Readers see the changes when this function returns.
    /// After a crash, either all of the commands are applied or none. An error is final: the store
    /// accepts no more entries. If `needs_replies` is false, no client waits for the replies, so they omit the rows
    /// that were only read.
    pub fn apply(&self, at: LogId, batch: &CommandBatch, needs_replies: bool) -> io::Result<Vec<Reply>> {
        batch.commands.iter().for_each(|command| self.count(command));
        self.apply_entry(at, !batch.only_keeps_time(), |state| {
            state.needs_replies = needs_replies;
            state.leases.fit_kept(self.inner.shared.tail_budget.load(Ordering::Relaxed));
            state.apply_batch(batch)
        })
    }

    pub fn apply_blank(&self, at: LogId) -> io::Result<()> {
        self.apply_entry(at, true, |_| Ok(()))
    }

    pub fn apply_membership(&self, at: LogId, bytes: Bytes) -> io::Result<()> {
        self.apply_entry(at, true, |state| {
            state.applied.membership = AppliedMembership { at: Some(at), bytes };
            Ok(())
        })
    }

    fn apply_entry<T>(
        &self,
        at: LogId,
        needs_flush: bool,
        work: impl FnOnce(&mut Applier<'_>) -> io::Result<T>,
    ) -> io::Result<T> {
        let started = Instant::now();
        let shared = &self.inner.shared;
        shared.check()?;

        let (reply, tail_bytes, is_urgent) = {
            let mut state = Applier::new(shared.state.write());
            // An entry that fails half way does not reach `end_entry`, so none of its changes can
            // be flushed.
            let result = state.check_order(at).and_then(|()| work(&mut state));
            let reply = result.map_err(|error| shared.fail(error))?;
            state.end_entry(at);
            if needs_flush {
                state.tail.note_change(at.index);
            }

            // These copies are published under the lock, so that requests can read them without it.
            shared.auth_revision.store(state.applied.users.auth_revision(), Ordering::Release);
            shared.tail_bytes.store(state.tail.backlog_bytes(), Ordering::Relaxed);
            (reply, state.tail.bytes(), state.needs_flush_soon())
        };

        if is_urgent {
            shared.schedule.flush_soon();
        } else if needs_flush {
            shared.schedule.flush_later();
        }
        // A large tail is flushed without waiting for the timer. `early` prevents one job for every further entry.
        if tail_bytes > FLUSH_EARLY_BYTES && !shared.early.swap(true, Ordering::AcqRel) {
            self.inner.worker.send(Job::Flush(None));
        }

        let took = started.elapsed();
        shared.metrics.apply_seconds.observe(took.as_secs_f64());
        if took > SLOW_APPLY {
            shared.metrics.counts.slow_applies.inc();
        }
        Ok(reply)
    }

    fn count(&self, command: &Command) {
        let metrics = &self.inner.shared.metrics.counts;
        match &command.op {
            Some(Op::Put(_) | Op::Increment(_)) => metrics.puts.inc(),
            Some(Op::Delete(_)) => metrics.deletes.inc(),
            Some(Op::Txn(_)) => metrics.txns.inc(),
            Some(Op::LeaseGrant(_)) => metrics.leases_granted.inc(),
            Some(Op::LeaseRenew(_)) => metrics.leases_renewed.inc(),
            Some(Op::LeaseRevoke(_)) => metrics.leases_revoked.inc(),
            Some(Op::LeaseExpire(expire)) => {
                metrics.leases_expired.inc_by(expire.ids.len() as u64);
                metrics.leases_revoked.inc_by(expire.ids.len() as u64)
            }
            Some(
                Op::Compact(_) | Op::LeaseTick(_) | Op::SetAlarm(_) | Op::ChangeUsers(_) | Op::StateCheck(_),
            )
            | None => 0,
        };
    }
}
