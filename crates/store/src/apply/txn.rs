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
//! A transaction that only reads is not replicated. [`SharedStore::read_txn`] reads at one revision, in
//! steps.

use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering as AtomicOrdering;

use bytes::Bytes;

use super::apply::{Applier, KEYS_PER_STEP, RevisionBuilder};
use super::index::Latest;
use super::pins::Pin;
use super::range::{Pace, RangeRead};
use super::reply::Reply;
use super::scan::Scan;
use super::state::{SharedStore, StoreState};
use super::types::{KeyRange, KeyValue, RangeQuery, RangeResult, ReadError, RevisionBounds, Sort, SortBy};
use bellwether_base::env::planted::{Bug, is_planted};
use bellwether_base::error::Refusal;
use bellwether_base::proto::log::compare::With;
use bellwether_base::proto::log::txn_op::Op;
use bellwether_base::proto::log::{self as pb, Compare, Delete, Put, Txn};
use bellwether_base::types::Revision;

/// A transaction with its branches chosen.
pub(super) struct Plan<'a> {
    succeeded: bool,
    operations: Vec<PlannedOperation<'a>>,
}

enum PlannedOperation<'a> {
    Range(RangeQuery),
    Put(&'a Put),
    Delete(&'a Delete),
    Txn(Plan<'a>),
}

impl<'a> Plan<'a> {
    /// Chooses the branches. `holds` evaluates a comparison. The transaction is refused if the type
    /// of an operation is unknown.
    fn new(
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
    fn refusal_of_reads(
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
fn holds_for_missing_key(compare: &Compare) -> bool {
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
    /// Chooses the branches on the current state.
    pub(crate) fn plan<'a>(&mut self, txn: &'a Txn) -> io::Result<Result<Plan<'a>, Refusal>> {
        Plan::new(txn, &mut |compare| self.holds(compare))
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
    pub(crate) fn refusal(&self, plan: &Plan<'_>) -> Option<Refusal> {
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
    pub(crate) fn execute(&mut self, plan: &Plan<'_>, builder: &mut RevisionBuilder) -> io::Result<Reply> {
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

fn refusal_of(error: ReadError, at: Option<Revision>) -> Refusal {
    let asked = at.unwrap_or_default();
    match error {
        ReadError::Compacted { oldest } => Refusal::Compacted { asked, oldest },
        ReadError::Future { current } => Refusal::FutureRevision { asked, current },
        ReadError::Failed(_) => Refusal::Invalid("the store cannot be read".into()),
    }
}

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

impl SharedStore {
    /// Executes a transaction that only reads, on one state of the store.
    pub(crate) async fn read_txn(self: &Arc<Self>, txn: &Txn, pace: &impl Pace) -> Result<Reply, ReadError> {
        let read = {
            let state = self.state.read();
            let (at, compacted) = (state.visible, state.compacted);
            let installs = self.installs.load(AtomicOrdering::Acquire);
            TxnRead { shared: self, at, compacted, pace, installs, _pin: Pin::new(self, at) }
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
        let is_pinned = at == self.at && self.installs == self.shared.installs.load(AtomicOrdering::Acquire);
        if at < state.compacted && !is_pinned {
            return Err(ReadError::Compacted { oldest: state.compacted });
        }
        Ok(self.shared.begin_range_at(&state, query, at))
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

/// The properties of an existing key that a comparison can check.
struct Compared<L, V> {
    version: u64,
    create_revision: Revision,
    mod_revision: Revision,
    lease: L,
    value: V,
}

impl<L: FnOnce() -> i64, V: FnOnce() -> io::Result<Bytes>> Compared<L, V> {
    fn admit(self, compare: &Compare) -> io::Result<bool> {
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

/// Whether the comparison holds for a row that was read.
fn compares(compare: &Compare, kv: KeyValue) -> io::Result<bool> {
    let KeyValue { version, create_revision, mod_revision, .. } = kv;
    Compared { version, create_revision, mod_revision, lease: || kv.lease, value: || Ok(kv.value) }
        .admit(compare)
}

impl From<&pb::Range> for RangeQuery {
    fn from(range: &pb::Range) -> Self {
        Self {
            range: KeyRange::of_request(&range.key, &range.range_end),
            at: range.revision,
            limit: usize::try_from(range.limit).unwrap_or(usize::MAX),
            bounds: RevisionBounds {
                min_mod: range.min_mod_revision,
                max_mod: range.max_mod_revision,
                min_create: range.min_create_revision,
                max_create: range.max_create_revision,
            },
            sort: range.sort.as_ref().map(Sort::from),
            keys_only: range.keys_only,
            count_only: range.count_only,
        }
    }
}

impl From<&pb::Sort> for Sort {
    fn from(sort: &pb::Sort) -> Self {
        let by = match sort.by() {
            pb::sort::By::Key => SortBy::Key,
            pb::sort::By::Version => SortBy::Version,
            pb::sort::By::CreateRevision => SortBy::CreateRevision,
            pb::sort::By::ModRevision => SortBy::ModRevision,
            pb::sort::By::Value => SortBy::Value,
        };
        Self { by, descending: sort.descending, after_limit: sort.after_limit }
    }
}

impl From<RangeQuery> for pb::Range {
    fn from(query: RangeQuery) -> Self {
        let RangeQuery { range, at, limit, bounds, sort, keys_only, count_only } = query;
        let (key, range_end) = range.into_request();
        Self {
            key,
            range_end,
            limit: limit as u64,
            revision: at,
            sort: sort.map(pb::Sort::from),
            min_mod_revision: bounds.min_mod,
            max_mod_revision: bounds.max_mod,
            min_create_revision: bounds.min_create,
            max_create_revision: bounds.max_create,
            keys_only,
            count_only,
        }
    }
}

impl From<Sort> for pb::Sort {
    fn from(Sort { by, descending, after_limit }: Sort) -> Self {
        use pb::sort::By;
        let by = match by {
            SortBy::Key => By::Key,
            SortBy::Version => By::Version,
            SortBy::CreateRevision => By::CreateRevision,
            SortBy::ModRevision => By::ModRevision,
            SortBy::Value => By::Value,
        };
        Self { by: by.into(), descending, after_limit }
    }
}
