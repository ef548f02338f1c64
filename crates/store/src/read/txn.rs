//! Transactions that only read. They are not replicated, and read at one revision, in steps.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::plan::{Compared, Plan, PlannedOperation, holds_for_missing_key};
use super::range::{Pace, RangeRead};
use crate::Store;
use crate::model::{KeyRange, KeyValue, RangeQuery, RangeResult, ReadError, Reply};
use crate::state::{Pin, SharedStore};
use bellwether_base::proto::log::compare::With;
use bellwether_base::proto::log::txn_op::Op;
use bellwether_base::proto::log::{Compare, Txn};
use bellwether_base::types::Revision;

/// A transaction that only reads, at the store's revision when the transaction began.
struct TxnRead<'a, P> {
    shared: &'a Arc<SharedStore>,
    at: Revision,
    compacted: Revision,
    pace: &'a P,
    /// The number of snapshots that had been installed at the beginning.
    installs: u64,
    _pin: Pin,
}

impl Store {
    /// Executes a transaction that only reads, on one state and in steps. The reply is
    /// [`Reply::Txn`] or [`Reply::Refused`].
    pub async fn read_txn(&self, txn: &Txn, pace: &impl Pace) -> Result<Reply, ReadError> {
        let shared = &self.inner.shared;
        let read = {
            let state = shared.state.read();
            let (at, compacted) = (state.visible, state.compacted);
            let installs = shared.installs.load(Ordering::Acquire);
            TxnRead { shared, at, compacted, pace, installs, _pin: Pin::new(shared, at) }
        };
        let mut evaluated = BTreeMap::new();
        read.evaluate(txn, &mut evaluated).await?;
        let mut holds = |compare: &Compare| Ok(evaluated.get(&address(compare)).copied().unwrap_or(false));
        let plan = match Plan::new(txn, &mut holds)? {
            Ok(plan) => plan,
            Err(why) => return Ok(Reply::Refused { why }),
        };
        match plan.refusal_of_reads(&|at| read.check_readable(at)) {
            Some(why) => Ok(Reply::Refused { why }),
            None => read.execute(&plan).await,
        }
    }
}

/// An id for a comparison that is unique within its transaction.
fn address(compare: &Compare) -> usize {
    std::ptr::from_ref(compare).addr()
}

impl<P: Pace> TxnRead<'_, P> {
    fn check_readable(&self, at: Option<Revision>) -> Result<(), ReadError> {
        match at {
            Some(at) if at > self.at => Err(ReadError::Future { current: self.at }),
            Some(at) if at < self.compacted => Err(ReadError::Compacted { oldest: self.compacted }),
            _ => Ok(()),
        }
    }

    fn begin(&self, query: RangeQuery) -> Result<RangeRead, ReadError> {
        let state = self.shared.state.read();
        let at = query.at.unwrap_or(self.at);
        // Pinned rows stay, unless a snapshot from another member has replaced the database without
        // them.
        let is_pinned = at == self.at && self.installs == self.shared.installs.load(Ordering::Acquire);
        if at < state.compacted && !is_pinned {
            return Err(ReadError::Compacted { oldest: state.compacted });
        }
        Ok(RangeRead::new(self.shared, &state, query, at))
    }

    /// Evaluates all comparisons, including those in branches that will not be chosen.
    async fn evaluate(&self, txn: &Txn, evaluated: &mut BTreeMap<usize, bool>) -> Result<(), ReadError> {
        for compare in &txn.compares {
            evaluated.insert(address(compare), self.holds(compare).await?);
        }
        for operation in txn.success.iter().chain(&txn.failure) {
            if let Some(Op::Txn(nested)) = &operation.op {
                Box::pin(self.evaluate(nested, evaluated)).await?;
            }
        }
        Ok(())
    }

    async fn holds(&self, compare: &Compare) -> Result<bool, ReadError> {
        let range = KeyRange::of_request(&compare.key, &compare.range_end);
        let keys_only = !matches!(compare.with, Some(With::Value(_)));
        let mut read = self.begin(RangeQuery { range, keys_only, ..RangeQuery::default() })?;
        let (mut exists, mut fails) = (false, false);
        loop {
            let goes_on = read.step(|kv| {
                exists = true;
                // The row is in memory, so the comparison cannot fail with an I/O error.
                fails = fails || !compares(compare, kv).unwrap_or(false);
            })?;
            if !goes_on || fails {
                return Ok(if exists { !fails } else { holds_for_missing_key(compare) });
            }
            self.pace.next_step().await;
        }
    }

    async fn execute(&self, plan: &Plan<'_>) -> Result<Reply, ReadError> {
        let mut replies = Vec::new();
        for operation in &plan.operations {
            replies.push(match operation {
                PlannedOperation::Range(query) => {
                    let found = self.begin(query.clone())?.collect(self.pace).await?;
                    Reply::Range(RangeResult { revision: self.at, ..found })
                }
                PlannedOperation::Txn(nested) => Box::pin(self.execute(nested)).await?,
                PlannedOperation::Put(_) | PlannedOperation::Delete(_) => {
                    return Err(ReadError::Failed("a read that writes".to_owned()));
                }
            });
        }
        Ok(Reply::Txn { revision: self.at, succeeded: plan.succeeded, replies })
    }
}

/// Whether the comparison holds for a row that was read.
fn compares(compare: &Compare, kv: KeyValue) -> io::Result<bool> {
    let KeyValue { version, create_revision, mod_revision, .. } = kv;
    Compared { version, create_revision, mod_revision, lease: || kv.lease, value: || Ok(kv.value) }
        .admit(compare)
}
