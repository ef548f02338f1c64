//! Transactions: each is checked as a whole, and then executed as a whole.
//!
//! A transaction goes through three steps:
//!
//! 1. All comparisons are evaluated on the state before the transaction, as in etcd. The
//!    comparisons of nested transactions are included. The result is a [`Plan`]: the transaction
//!    with its branches chosen.
//! 2. If any operation of the plan is impossible, the whole transaction is refused.
//! 3. The operations are executed, and all changes get the same revision.
//!
//! A transaction that only reads is not replicated, and goes to [`crate::Store::read_txn`] instead.

use std::io;

use super::commands::{Applier, KEYS_PER_STEP, RevisionBuilder};
use crate::index::Latest;
use crate::model::{KeyRange, RangeQuery, RangeResult, Reply};
use crate::read::{Compared, Plan, PlannedOperation, Scan, holds_for_missing_key, refusal_of};
use crate::state::StoreState;
use bellwether_base::error::Refusal;
use bellwether_base::proto::log::{Compare, Txn};

impl StoreState {
    /// Whether the comparison holds for this key. False if the key does not exist.
    fn compares(&self, compare: &Compare, key: &[u8]) -> io::Result<bool> {
        let Some(latest) = self.index.latest(key) else { return Ok(false) };
        let Latest { id, create_revision, version, .. } = latest;
        let lease = || self.leases.of_key(key);
        let value = || Ok(self.key_value(id)?.value);
        Compared { version, create_revision, mod_revision: id.revision, lease, value }.admit(compare)
    }

    /// Compares the first keys of the range. Returns whether the comparison holds for all of them,
    /// their number, and the rest of the range.
    fn compare_some(
        &self,
        compare: &Compare,
        range: &KeyRange,
    ) -> io::Result<(bool, usize, Option<KeyRange>)> {
        let mut keys = 0;
        let mut last = None;
        for key in self.index.live_keys(range).take(KEYS_PER_STEP) {
            keys += 1;
            last = Some(key);
            if !self.compares(compare, key)? {
                return Ok((false, keys, None));
            }
        }
        let left = last.filter(|_| keys == KEYS_PER_STEP).map(|key| range.after(key));
        Ok((true, keys, left))
    }
}

impl Applier<'_> {
    pub(super) fn txn(&mut self, txn: &Txn, builder: &mut RevisionBuilder) -> io::Result<Reply> {
        let plan = match Plan::new(txn, &mut |compare| self.holds(compare))? {
            Ok(plan) => plan,
            Err(why) => return Ok(Reply::Refused { why }),
        };

        // Nothing is rolled back, so every operation is checked before the first one is executed.
        match self.refusal(&plan) {
            Some(why) => Ok(Reply::Refused { why }),
            None => self.execute(&plan, builder),
        }
    }

    fn holds(&mut self, compare: &Compare) -> io::Result<bool> {
        let mut exists = false;
        let mut left = Some(KeyRange::of_request(&compare.key, &compare.range_end));
        while let Some(range) = left.take() {
            let (holds, keys, rest) = self.compare_some(compare, &range)?;
            if !holds {
                return Ok(false);
            }
            exists |= keys > 0;
            left = rest;
            self.count_and_yield(keys);
        }
        Ok(exists || holds_for_missing_key(compare))
    }

    /// The reason why the plan is impossible, from the first operation that is.
    fn refusal(&self, plan: &Plan<'_>) -> Option<Refusal> {
        plan.operations.iter().find_map(|operation| match operation {
            PlannedOperation::Range(query) => {
                let unreadable = self.check_readable(query.at, self.revision).err();
                unreadable.map(|error| refusal_of(error, query.at))
            }
            PlannedOperation::Put(put) => self.lacks_lease(put).or_else(|| self.lacks_kept_key(put)),
            PlannedOperation::Delete(_) => None,
            PlannedOperation::Txn(nested) => self.refusal(nested),
        })
    }

    /// Executes a plan for which [`Applier::refusal`] found no reason.
    fn execute(&mut self, plan: &Plan<'_>, builder: &mut RevisionBuilder) -> io::Result<Reply> {
        let mut replies = Vec::new();
        for operation in &plan.operations {
            let reply = match operation {
                PlannedOperation::Range(query) => self.read_in_txn(query)?,
                PlannedOperation::Put(put) => self.put(put, None, builder)?,
                PlannedOperation::Delete(delete) => self.delete_range(delete, builder)?,
                PlannedOperation::Txn(nested) => self.execute(nested, builder)?,
            };
            replies.push(reply);
        }
        Ok(Reply::Txn { revision: self.revision, succeeded: plan.succeeded, replies })
    }

    fn read_in_txn(&mut self, query: &RangeQuery) -> io::Result<Reply> {
        if !self.needs_replies {
            return Ok(Reply::Range(RangeResult::default()));
        }
        let mut scan = Scan::new(self, query.clone(), query.at.unwrap_or(self.revision));
        let mut kvs = Vec::new();
        loop {
            if scan.needs_search() {
                scan.search_index(self);
            }
            scan.read(&self.view, &mut |kv| kvs.push(kv))?;
            if scan.has_ended() {
                break;
            }
            self.count_and_yield(KEYS_PER_STEP);
        }
        let (count, more) = (scan.count(), scan.more());
        Ok(Reply::Range(RangeResult { kvs, count, more, revision: self.revision }))
    }
}
