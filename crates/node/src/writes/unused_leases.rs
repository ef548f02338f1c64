//! Keeps the leader from ending an unused lease to which a write has just attached a key.
//!
//! The leader decides from its store, but writes that it has not applied yet may be in the log before its command.
//! Apply cannot check again, because older versions would not. So the leader proceeds in three steps:
//!
//! 1. It marks the unused leases. From then on, a write that names one of them takes the mark away.
//! 2. It waits for an entry of its own, after which its store shows all earlier writes.
//! 3. It ends those that are still unused. The command keeps only the ids that still have the mark when it enters the
//!    log. Any later write finds no lease, and is refused.

use std::collections::BTreeSet;

use parking_lot::Mutex;

use bellwether_base::proto::log::{Command, LeaseExpire, Txn, command, txn_op};
use bellwether_base::types::Term;

#[derive(Default)]
pub(crate) struct UnusedLeases(Mutex<Marks>);

#[derive(Default)]
struct Marks {
    /// The writes of another leader do not pass by here, so marks are good for one term.
    term: Term,
    ids: BTreeSet<i64>,
    /// Whether step 2 is over.
    is_confirmed: bool,
}

impl UnusedLeases {
    pub(crate) fn mark(&self, term: Term, ids: &[i64]) {
        *self.0.lock() = Marks { term, ids: ids.iter().copied().collect(), is_confirmed: false };
    }

    /// Keeps the marks of those leases that are still unused after step 2.
    pub(crate) fn confirm(&self, unused: &[i64]) {
        let mut marks = self.0.lock();
        marks.ids.retain(|id| unused.contains(id));
        marks.is_confirmed = true;
    }

    /// The command of step 3.
    pub(crate) fn command(ids: Vec<i64>) -> command::Op {
        command::Op::LeaseExpire(LeaseExpire { ids, until_ms: u64::MAX })
    }

    /// Must see all commands of this leader, in the order of the log.
    pub(super) fn screen(&self, term: impl Fn() -> Term, commands: &mut [Command]) {
        let Marks { term: marked_in, ids: marked, is_confirmed } = &mut *self.0.lock();
        for command in commands {
            match &mut command.op {
                Some(command::Op::Put(put)) => drop(marked.remove(&put.lease)),
                Some(command::Op::Txn(txn)) if !marked.is_empty() => unmark(marked, txn),
                Some(command::Op::LeaseExpire(expire)) if expire.until_ms == u64::MAX => {
                    // The command of an attempt that has timed out may meet the marks of the next one.
                    let is_current = *is_confirmed && *marked_in == term();
                    expire.ids.retain(|id| is_current && marked.contains(id));
                    marked.clear();
                }
                _ => {}
            }
        }
    }
}

fn unmark(marked: &mut BTreeSet<i64>, txn: &Txn) {
    for operation in txn.success.iter().chain(&txn.failure) {
        match &operation.op {
            Some(txn_op::Op::Put(put)) => drop(marked.remove(&put.lease)),
            Some(txn_op::Op::Txn(inner)) => unmark(marked, inner),
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use bellwether_base::proto::log::{Put, TxnOp};

    use super::*;

    fn ended(unused_leases: &UnusedLeases, term: Term, before: Vec<command::Op>) -> Option<command::Op> {
        let ops = before.into_iter().chain([UnusedLeases::command(vec![1, 2, 3, 4])]);
        let mut commands: Vec<Command> = ops.map(Command::from).collect();
        unused_leases.screen(|| term, &mut commands);
        commands.pop()?.op
    }

    #[test]
    fn a_lease_that_a_write_has_named_since_its_mark_is_not_ended() {
        let put = |lease| Put { lease, ..Put::default() };
        let txn = |op| Txn { failure: vec![TxnOp { op: Some(op) }], ..Txn::default() };
        let nested = txn(txn_op::Op::Txn(txn(txn_op::Op::Put(put(2)))));
        let unused_leases = UnusedLeases::default();

        unused_leases.mark(7, &[1, 2, 3, 4]);
        unused_leases.confirm(&[1, 2, 3]);
        let writes = vec![command::Op::Put(put(1)), command::Op::Txn(nested)];
        assert_eq!(ended(&unused_leases, 7, writes), Some(UnusedLeases::command(vec![3])));
        unused_leases.mark(7, &[1, 2, 3, 4]);
        unused_leases.confirm(&[1, 2, 3]);
        assert_eq!(ended(&unused_leases, 9, Vec::new()), Some(UnusedLeases::command(Vec::new())));
        unused_leases.mark(9, &[1]);
        assert_eq!(ended(&unused_leases, 9, Vec::new()), Some(UnusedLeases::command(Vec::new())));
    }
}
