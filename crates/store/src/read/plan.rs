//! Evaluates comparisons and chooses a transaction's branches, for apply and for transactions that only read.

use std::cmp::Ordering;
use std::io;

use bytes::Bytes;

use crate::model::{RangeQuery, ReadError};
use bellwether_base::env::planted::{Bug, is_planted};
use bellwether_base::error::Refusal;
use bellwether_base::proto::log::compare::With;
use bellwether_base::proto::log::txn_op::Op;
use bellwether_base::proto::log::{Compare, Delete, Put, Txn};
use bellwether_base::types::Revision;

/// A transaction with its branches chosen.
pub(crate) struct Plan<'a> {
    pub succeeded: bool,
    pub operations: Vec<PlannedOperation<'a>>,
}

pub(crate) enum PlannedOperation<'a> {
    Range(RangeQuery),
    Put(&'a Put),
    Delete(&'a Delete),
    Txn(Plan<'a>),
}

impl<'a> Plan<'a> {
    /// Chooses the branches. `holds` evaluates a comparison. The transaction is refused if the type
    /// of an operation is unknown.
    pub(crate) fn new(
        txn: &'a Txn,
        holds: &mut impl FnMut(&Compare) -> io::Result<bool>,
    ) -> io::Result<Result<Self, Refusal>> {
        let mut succeeded = true;
        for compare in &txn.compares {
            succeeded = succeeded && holds(compare)?;
            if is_planted(Bug::OnlyFirstComparison) {
                break;
            }
        }
        let mut operations = Vec::new();
        for op in if succeeded { &txn.success } else { &txn.failure } {
            operations.push(match &op.op {
                Some(Op::Range(range)) => PlannedOperation::Range(RangeQuery::from(range)),
                Some(Op::Put(put)) => PlannedOperation::Put(put),
                Some(Op::Delete(delete)) => PlannedOperation::Delete(delete),
                Some(Op::Txn(nested)) => match Plan::new(nested, holds)? {
                    Ok(plan) => PlannedOperation::Txn(plan),
                    Err(refusal) => return Ok(Err(refusal)),
                },
                None => return Ok(Err(Refusal::Invalid("a transaction contains an empty operation".into()))),
            });
        }
        Ok(Ok(Plan { succeeded, operations }))
    }

    /// The reason why one of the reads is impossible, if any is. `check` checks the revision of a
    /// read.
    pub(super) fn refusal_of_reads(
        &self,
        check: &impl Fn(Option<Revision>) -> Result<(), ReadError>,
    ) -> Option<Refusal> {
        self.operations.iter().find_map(|operation| match operation {
            PlannedOperation::Range(query) => check(query.at).err().map(|error| refusal_of(error, query.at)),
            PlannedOperation::Txn(nested) => nested.refusal_of_reads(check),
            PlannedOperation::Put(_) | PlannedOperation::Delete(_) => None,
        })
    }
}

/// Whether a comparison holds if its key does not exist. All numbers of such a key count as 0.
pub(crate) fn holds_for_missing_key(compare: &Compare) -> bool {
    match &compare.with {
        Some(With::Value(_)) => false,
        Some(
            With::Version(number)
            | With::CreateRevision(number)
            | With::ModRevision(number)
            | With::Lease(number),
        ) => compare.comparison().admits(0.cmp(number)),
        None => compare.comparison().admits(Ordering::Equal),
    }
}

pub(crate) fn refusal_of(error: ReadError, at: Option<Revision>) -> Refusal {
    let asked = at.unwrap_or_default();
    match error {
        ReadError::Compacted { oldest } => Refusal::Compacted { asked, oldest },
        ReadError::Future { current } => Refusal::FutureRevision { asked, current },
        ReadError::Failed(_) => Refusal::Invalid("the store cannot be read".into()),
    }
}

/// The properties of an existing key that a comparison can check.
pub(crate) struct Compared<L, V> {
    pub version: u64,
    pub create_revision: Revision,
    pub mod_revision: Revision,
    pub lease: L,
    pub value: V,
}

impl<L: FnOnce() -> i64, V: FnOnce() -> io::Result<Bytes>> Compared<L, V> {
    pub(crate) fn admit(self, compare: &Compare) -> io::Result<bool> {
        let number = |number: u64| number.cast_signed();
        let ordering = match &compare.with {
            Some(With::Version(with)) => number(self.version).cmp(with),
            Some(With::CreateRevision(with)) => number(self.create_revision).cmp(with),
            Some(With::ModRevision(with)) => number(self.mod_revision).cmp(with),
            Some(With::Lease(with)) => (self.lease)().cmp(with),
            Some(With::Value(with)) => (self.value)()?.cmp(with),
            None => number(self.version).cmp(&0),
        };
        Ok(compare.comparison().admits(ordering))
    }
}
