//! Reads the changes of a range of keys, newest first.
//!
//! The rows are in the order of their revisions, so a *scan* reads them backwards, and picks those of the range. That
//! is quickest for as long as enough of them belong to the range, but for a quiet folder it would read the changes of
//! all other keys. So once a scan has missed too often, a *pass* visits the range's keys in the index, and keeps the
//! newest of their versions. For example, with `a` at the revisions 2 and 900, and `b` at 5 and 7, a pass for two changes
//! finds 900 and 7. If the reader wants more, the search continues below 7, and the next pass has a larger batch.
//!
//! Both work in short steps, like a range query. The reader pins the compacted revision, so that all steps see the
//! same history.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use parking_lot::RwLockReadGuard;

use super::range::Pace;
use super::scan::RowLocation;
use crate::Store;
use crate::database::{StoredRow, redb_error};
use crate::index::{History, Older};
use crate::model::{KeyRange, KeyValue, ReadError, RowId};
use crate::state::{Pin, SharedStore, StoreState};
use bellwether_base::history::{ChangeId, is_leased};
use bellwether_base::types::Revision;

/// The keys and versions that are visited under one lock of the state: about 50 µs.
const VISITS_PER_LOCK: usize = if cfg!(test) { 3 } else { 512 };
/// The most that one step returns and reads, as in a range query: about 200 µs.
const STEP_CHANGES: usize = 64;
const STEP_BYTES: usize = 128 * 1024;
/// The changes that the first pass finds: enough for a usual page.
const FIRST_BATCH: usize = if cfg!(test) { 2 } else { 128 };
/// The least that a later pass finds, which takes about a megabyte.
const LATER_BATCH: usize = if cfg!(test) { 5 } else { 16_384 };
/// In a large range, a later pass finds one change for this many keys. With a fixed batch, reading the deletion of
/// all keys would take quadratic time.
const KEYS_PER_CHANGE: usize = 8;
/// The rows that a scan reads in one step, which is also how many it may miss before its first hit.
const SCAN_ROWS: usize = if cfg!(test) { 3 } else { 64 };
/// Each hit pays for this many rows, because a pass would have to visit about as many keys for it.
const ROWS_PER_HIT: usize = if cfg!(test) { 2 } else { 16 };
/// A long value counts as one more row for each so many bytes, because the database reads it with its key.
const BYTES_PER_ROW: usize = STEP_BYTES / 64;

/// A change whose rows have not been read yet.
#[derive(Clone, Copy, Debug)]
pub struct FoundChange {
    version: Older,
    /// The key's value before that revision, unless it had none or that is compacted.
    previous: Option<RowId>,
}

impl FoundChange {
    fn new(history: &History, version: Older, compacted: Revision) -> Self {
        let revision = version.id().revision;
        Self { version, previous: if revision > compacted { history.find(Some(revision - 1)) } else { None } }
    }

    pub fn id(&self) -> ChangeId {
        let RowId { revision, sub } = self.version.id();
        ChangeId { revision, sub }
    }

    pub fn is_deletion(&self) -> bool {
        !self.version.is_live()
    }
}

/// A read in progress. It returns the versions that [`crate::Store::key_history`] has for the keys of its range.
pub struct RangeHistory {
    shared: Arc<SharedStore>,
    range: KeyRange,
    /// Only changes after this revision are wanted.
    since: Revision,
    /// The search continues before this row. `None` if there are no more.
    before: Option<RowId>,
    /// The result of the last pass or step of a scan, less what was returned.
    found: BTreeMap<RowId, FoundChange>,
    /// The most changes that the next pass finds.
    batch: usize,
    /// The rows that the scan may still read without a hit. At 0, a pass takes over.
    scan_credit: usize,
    /// The work since the last pause.
    step_changes: usize,
    step_bytes: usize,
    /// The state of the store when the read began.
    revision: Revision,
    compacted: Revision,
    installs: u64,
    _pin: Pin,
    _guard: Option<Box<dyn Send + Sync>>,
}

/// The progress of a pass.
struct Pass {
    before: RowId,
    /// The keys that are left, or `None` at the end.
    left: Option<KeyRange>,
    /// If a step has ended among the versions of a key: that key, and the revision below which they continue.
    unfinished: Option<(Vec<u8>, Revision)>,
    keys: usize,
}

/// One step of a scan.
#[derive(Default)]
struct ScanStep {
    /// The rows that belong to the range, with their keys.
    hits: Vec<(RowId, Vec<u8>)>,
    /// The number of rows, with long ones counted several times.
    cost: usize,
    oldest: Option<RowId>,
}

impl ScanStep {
    /// Returns whether the step has room for another row.
    fn add(&mut self, range: &KeyRange, id: RowId, key: &[u8], value_bytes: usize) -> bool {
        if range.contains(key) {
            self.hits.push((id, key.to_vec()));
        }
        self.cost += 1 + value_bytes / BYTES_PER_ROW;
        self.oldest = Some(id);
        self.cost < SCAN_ROWS
    }
}

impl Store {
    /// Begins to read the changes of a range after the revision `since`, newest first.
    pub fn range_history(&self, range: KeyRange, since: Revision, before: Option<ChangeId>) -> RangeHistory {
        RangeHistory::begin(&self.inner.shared, range, since, before)
    }
}

impl RangeHistory {
    fn begin(shared: &Arc<SharedStore>, range: KeyRange, since: Revision, before: Option<ChangeId>) -> Self {
        let state = shared.state.read();
        // The index may already have versions that readers must not see yet.
        let end = ChangeId::first_of(state.visible + 1);
        let ChangeId { revision, sub } = before.map_or(end, |before| before.min(end));
        Self {
            shared: shared.clone(),
            range,
            since,
            before: Some(RowId { revision, sub }),
            found: BTreeMap::new(),
            batch: FIRST_BATCH,
            scan_credit: SCAN_ROWS,
            step_changes: 0,
            step_bytes: 0,
            revision: state.visible,
            compacted: state.compacted,
            installs: shared.installs.load(Ordering::Acquire),
            _pin: Pin::new(shared, state.compacted),
            _guard: None,
        }
    }

    /// See [`crate::RangeRead::holding`].
    #[must_use]
    pub fn holding(self, guard: Box<dyn Send + Sync>) -> Self {
        Self { _guard: Some(guard), ..self }
    }

    /// The store's revision when the read began.
    pub fn revision(&self) -> Revision {
        self.revision
    }

    /// Of the changes before this revision, only the writes whose values were still current then are left.
    pub fn oldest(&self) -> Revision {
        self.compacted
    }

    /// The number of changes that pay for a pass over this range. A reader that begins anew after fewer of them takes
    /// quadratic time.
    pub fn batch(&self) -> usize {
        self.batch
    }

    /// Finds the next older change.
    pub async fn next(&mut self, pace: &impl Pace) -> Result<Option<FoundChange>, ReadError> {
        self.step_changes += 1;
        if self.step_changes > STEP_CHANGES || self.step_bytes > STEP_BYTES {
            self.step_changes = 0;
            self.step_bytes = 0;
            pace.next_step().await;
        }

        while let Some(before) = self.before.filter(|_| self.found.is_empty()) {
            if self.scan_credit > 0 {
                pace.next_step().await;
                self.scan(before)?;
            } else {
                self.pass(before, pace).await?;
            }
        }
        Ok(self.found.pop_last().map(|(_, change)| change))
    }

    fn scan(&mut self, before: RowId) -> Result<(), ReadError> {
        let step = self.read_rows(before)?;
        self.before = step.oldest.filter(|oldest| oldest.revision > self.since);

        let shared = self.shared.clone();
        let state = self.lock(&shared)?;
        for (id, key) in step.hits {
            // A sweep may have removed a compacted row meanwhile, and a transaction may have changed the key again.
            let Some(history) = state.index.history(&key) else { continue };
            let version = history.newest_before(id.revision + 1).next().filter(|last| last.id() == id);
            if let Some(version) = version.filter(|_| self.is_readable(history, id)) {
                self.found.insert(id, FoundChange::new(history, version, self.compacted));
            }
        }
        self.scan_credit = (self.scan_credit + ROWS_PER_HIT * self.found.len()).saturating_sub(step.cost);
        Ok(())
    }

    /// Reads the keys of the next older rows. After the oldest row, the step is empty.
    fn read_rows(&self, before: RowId) -> Result<ScanStep, ReadError> {
        let mut step = ScanStep::default();
        let state = self.lock(&self.shared)?;
        for (id, row) in state.tail.rows_before(before) {
            if !step.add(&self.range, *id, row.as_ref().key, 0) {
                return Ok(step);
            }
        }

        let view = state.view.clone();
        drop(state);
        for entry in view.rows_between(RowId::default(), before)?.rev() {
            let (id, stored) = entry.map_err(redb_error)?;
            let (id, stored) = (RowId::from_key(id.value()), stored.value());
            let key = StoredRow::decode(stored)?.without_value().key;
            if id < before && !step.add(&self.range, id, key, stored.len()) {
                break;
            }
        }
        Ok(step)
    }

    async fn pass(&mut self, before: RowId, pace: &impl Pace) -> Result<(), ReadError> {
        let mut pass = Pass { before, left: Some(self.range.clone()), unfinished: None, keys: 0 };
        while let Some(range) = pass.left.take() {
            pace.next_step().await;
            self.search_index(&range, &mut pass)?;
        }

        self.before = self.oldest_of_full_batch();
        self.batch = LATER_BATCH.max(pass.keys / KEYS_PER_CHANGE);
        self.scan_credit = SCAN_ROWS;
        Ok(())
    }

    fn search_index(&mut self, range: &KeyRange, pass: &mut Pass) -> Result<(), ReadError> {
        let shared = self.shared.clone();
        let state = self.lock(&shared)?;
        let mut visits = 0;
        for (key, history) in state.index.range(range) {
            // A sweep may have removed the unfinished key meanwhile.
            let resumed = pass.unfinished.take().filter(|(unfinished, _)| unfinished == key);
            let mut below = resumed.map_or(pass.before.revision + 1, |(_, below)| below);
            loop {
                if visits == VISITS_PER_LOCK {
                    pass.left = Some(range.starting_at(key));
                    pass.unfinished = Some((key.to_vec(), below));
                    return Ok(());
                }
                visits += 1;

                // If a transaction has changed the key several times, this is its last change.
                let version = history.newest_before(below).next();
                let Some(version) = version.filter(|version| self.is_wanted(history, *version)) else {
                    break;
                };
                below = version.id().revision;
                if version.id() < pass.before {
                    self.keep(history, version);
                }
            }
            pass.keys += 1;
        }
        Ok(())
    }

    /// If a version is not wanted, then no older version of its key is.
    fn is_wanted(&self, history: &History, version: Older) -> bool {
        let id = version.id();
        self.oldest_of_full_batch().is_none_or(|oldest| id > oldest) && self.is_readable(history, id)
    }

    fn is_readable(&self, history: &History, id: RowId) -> bool {
        // The index has compacted versions until the sweep comes to them.
        id.revision > self.since
            && (id.revision >= self.compacted || history.find(Some(self.compacted)) == Some(id))
    }

    fn keep(&mut self, history: &History, version: Older) {
        let known = self.found.insert(version.id(), FoundChange::new(history, version, self.compacted));
        debug_assert!(known.is_none(), "a pass visits each version once");

        if self.found.len() > self.batch {
            self.found.pop_first();
        }
    }

    fn oldest_of_full_batch(&self) -> Option<RowId> {
        self.found.first_key_value().map(|(id, _)| *id).filter(|_| self.found.len() == self.batch)
    }

    /// Reads the row of a change, and the value that it replaced. The row of a deletion has only the key.
    pub fn read(&mut self, change: FoundChange) -> Result<(KeyValue, Option<KeyValue>), ReadError> {
        let previous = change.previous.map(|id| self.row(id, false)).transpose()?;
        Ok((self.row(change.version.id(), change.is_deletion())?, previous))
    }

    /// See [`is_leased`].
    pub fn is_leased(&mut self, change: FoundChange) -> Result<bool, ReadError> {
        let written = change.version.is_live().then(|| change.version.id());
        Ok(is_leased(self.lease(change.previous)?, self.lease(written)?))
    }

    fn lease(&mut self, id: Option<RowId>) -> Result<Option<i64>, ReadError> {
        id.map(|id| Ok(self.row(id, true)?.lease)).transpose()
    }

    fn row(&mut self, id: RowId, without_value: bool) -> Result<KeyValue, ReadError> {
        let state = self.lock(&self.shared)?;
        let location = RowLocation::at(&state, id);
        let view = state.view.clone();
        drop(state);

        // The database reads the pages of a value even if only the lease is wanted.
        let (row, unused_bytes) =
            if without_value { location.without_value(&view)? } else { (location.read(&view, false)?, 0) };
        self.step_bytes += row.key.len() + row.value.len() + unused_bytes;
        Ok(row)
    }

    fn lock<'a>(&self, shared: &'a SharedStore) -> Result<RwLockReadGuard<'a, StoreState>, ReadError> {
        let state = shared.state.read();
        // The pin does not protect the rows from a snapshot of another member.
        if self.installs != shared.installs.load(Ordering::Acquire) {
            return Err(ReadError::Failed("a snapshot has replaced it during this request".to_owned()));
        }
        Ok(state)
    }
}
