//! A scan executes a range query: it finds the rows and puts them in order.
//!
//! A scan works in steps, so that no other work has to wait for long. [`Scan::search_index`] searches some
//! keys of the index, under the state's lock. [`Scan::read`] reads some of the rows that were
//! found, from a view and without the lock. All steps show the same revision, even if keys change
//! in between: the history of a key tells which row had its value at that revision.
//!
//! If the query does not sort, the rows leave in the order of the index, and the scan ends at the
//! limit. If the query sorts, the scan first visits all rows of the range. The values are read only
//! for the rows that the scan returns (`sort`).
//!
//! The index knows everything about the newest version of a key but its value. So a list of keys, a filter, and the
//! measurement of a reply read the database only for keys that have changed since the scan's revision.

use std::collections::VecDeque;
use std::io;

use bytes::Bytes;

use super::sort::{Sorted, Sorter};
use crate::database::View;
use crate::index::{History, Latest};
use crate::model::{KeyRange, KeyValue, RangeQuery, RevisionBounds, RowId, SortBy};
use crate::state::StoreState;
use bellwether_base::types::Revision;

/// The number of keys that are searched under one lock of the state: about 40 µs.
const KEYS_PER_LOCK: usize = if cfg!(test) { 5 } else { 256 };
/// The most that one step reads, in rows and in bytes of keys and values: about 200 µs.
const STEP_ROWS: usize = if cfg!(test) { 3 } else { 128 };
const STEP_BYTES: usize = 128 * 1024;

/// A row that a scan has found. The row is either in the tail, or must be read from the view.
#[derive(Clone)]
pub(super) enum RowLocation {
    InTail(KeyValue),
    InDatabase(RowId),
    /// Only the value must be read from the view.
    Indexed {
        key: Bytes,
        latest: Latest,
        lease: i64,
    },
}

impl RowLocation {
    pub(super) fn at(state: &StoreState, id: RowId) -> Self {
        match state.tail.get(id) {
            Some(row) => RowLocation::InTail(row.to_key_value(id)),
            None => RowLocation::InDatabase(id),
        }
    }

    /// Like [`RowLocation::at`], with all that the index knows about this version of the key.
    fn described(state: &StoreState, id: RowId, key: &[u8], latest: Latest) -> Self {
        match Self::at(state, id) {
            RowLocation::InDatabase(id) if id == latest.id => RowLocation::Indexed {
                key: Bytes::copy_from_slice(key),
                latest,
                lease: state.leases.of_key(key),
            },
            location => location,
        }
    }

    pub(super) fn read(self, view: &View, keys_only: bool) -> io::Result<KeyValue> {
        match self {
            _ if keys_only => Ok(self.without_value(view)?.0),
            RowLocation::InTail(kv) => Ok(kv),
            RowLocation::InDatabase(id) | RowLocation::Indexed { latest: Latest { id, .. }, .. } => {
                view.key_value(id)
            }
        }
    }

    /// The row with an empty value, and the length of its value.
    pub(super) fn without_value(self, view: &View) -> io::Result<(KeyValue, usize)> {
        match self {
            RowLocation::InTail(mut kv) => {
                let value = std::mem::take(&mut kv.value);
                Ok((kv, value.len()))
            }
            RowLocation::InDatabase(id) => {
                view.stored_row(id, |row| Ok((row.without_value().to_key_value(id), row.value_len())))
            }
            RowLocation::Indexed { key, latest, lease } => {
                let Latest { id, create_revision, version, value_len } = latest;
                let mod_revision = id.revision;
                let kv = KeyValue { key, value: Bytes::new(), create_revision, mod_revision, version, lease };
                Ok((kv, value_len as usize))
            }
        }
    }

    fn id_in_database(&self) -> Option<RowId> {
        match self {
            RowLocation::InDatabase(id) => Some(*id),
            // The scan may never need the value of an indexed row.
            RowLocation::InTail(_) | RowLocation::Indexed { .. } => None,
        }
    }
}

/// The way in which the rows leave the scan.
enum Stage {
    /// The rows leave in the order in which they are found.
    InOrder,
    /// The rows are collected, and will be sorted.
    Gathering(Sorter),
    Sorted(Sorted),
}

pub(crate) struct Scan {
    query: RangeQuery,
    at: Revision,
    /// The part of the range that was not searched yet, or `None` if all of it was.
    left: Option<KeyRange>,
    /// The number of further rows that the search may find.
    wanted: usize,
    /// The number of keys in the range at that revision, if it is known without a search.
    known_count: Option<usize>,
    /// The number of keys that the search has found so far.
    seen: usize,
    found: VecDeque<RowLocation>,
    /// The number of further rows that may be returned.
    room: usize,
    stage: Stage,
    /// True if the limit has left out a row.
    cut: bool,
    /// Whether the scan looks at rows without their values, so that a copy of each key from the index pays off.
    describes: bool,
}

impl Scan {
    /// Begins a query on the state at revision `at`, which must be readable.
    pub(crate) fn new(state: &StoreState, query: RangeQuery, at: Revision) -> Self {
        let known_count = state.is_exactly(at).then(|| state.index.live_in(&query.range));
        let mut scan = Self::begin(query, at, known_count);

        // The queues know only the newest state. The candidates are filtered and sorted like any other rows.
        if let Some(keys) = known_count.and_then(|live| state.leases.queues.candidates(&scan.query, live)) {
            for key in keys {
                let latest = state.index.latest(key).expect("a key with a lease exists");
                scan.found.push_back(RowLocation::described(state, latest.id, key, latest));
            }
            scan.left = None;
        }
        scan
    }

    fn begin(query: RangeQuery, at: Revision, known_count: Option<usize>) -> Self {
        let limit = if query.limit == 0 { usize::MAX } else { query.limit };
        let sort = query.sort.filter(|sort| !sort.is_by_index());
        let filters = query.bounds != RevisionBounds::default();
        let wanted = match sort {
            _ if query.count_only => 0,
            _ if filters => usize::MAX,
            // The scan sorts one row more than the limit. etcd does the same, because it fetches
            // one more row to see whether there are more.
            Some(sort) if sort.after_limit => limit.saturating_add(1),
            Some(_) => usize::MAX,
            None => limit,
        };
        let stage = sort.map_or(Stage::InOrder, |sort| Stage::Gathering(Sorter::new(sort, limit)));
        Self {
            left: Some(query.range.clone()).filter(|_| known_count.is_none() || wanted > 0),
            describes: query.keys_only || filters || sort.is_some_and(|sort| sort.by != SortBy::Value),
            query,
            at,
            wanted,
            known_count,
            seen: 0,
            found: VecDeque::new(),
            room: limit,
            stage,
            cut: false,
        }
    }

    /// A second scan that continues from the same place, or `None` if this scan sorts.
    pub(super) fn fork(&self) -> Option<Self> {
        match self.stage {
            Stage::InOrder => Some(Self {
                query: self.query.clone(),
                left: self.left.clone(),
                found: self.found.clone(),
                stage: Stage::InOrder,
                ..*self
            }),
            Stage::Gathering(_) | Stage::Sorted(_) => None,
        }
    }

    pub(super) fn at(&self) -> Revision {
        self.at
    }

    /// Whether [`Scan::search_index`] must run before the next [`Scan::read`].
    pub(crate) fn needs_search(&self) -> bool {
        self.left.is_some() && self.found.is_empty()
    }

    pub(crate) fn has_ended(&self) -> bool {
        let is_through = self.left.is_none() && self.found.is_empty();
        match &self.stage {
            Stage::InOrder => is_through,
            Stage::Gathering(_) => false,
            Stage::Sorted(sorted) => sorted.is_empty(),
        }
    }

    /// Searches the next keys.
    pub(crate) fn search_index(&mut self, state: &StoreState) {
        let Some(range) = self.left.take() else { return };
        let expected = self.wanted.min(self.known_count.unwrap_or(usize::MAX)).min(KEYS_PER_LOCK);
        if expected > 1 && !matches!(range, KeyRange::One(_)) {
            state.index.prefetch_range(&range, expected);
        }

        if state.is_exactly(self.at) {
            self.walk(state, &range, state.index.live_range(&range));
        } else {
            self.walk(state, &range, state.index.range(&range));
        }
    }

    fn walk<'a>(
        &mut self,
        state: &StoreState,
        range: &KeyRange,
        keys: impl Iterator<Item = (&'a [u8], &'a History)>,
    ) {
        for (looked_at, (key, history)) in keys.enumerate() {
            if self.wanted == 0 && self.known_count.is_some() {
                return;
            }
            if looked_at == KEYS_PER_LOCK {
                self.left = Some(range.starting_at(key));
                return;
            }
            let Some(id) = history.find(Some(self.at)) else { continue };
            self.seen += 1;
            if self.wanted > 0 {
                self.wanted -= 1;
                self.found.push_back(match self.describes {
                    true => RowLocation::described(state, id, key, history.latest()),
                    false => RowLocation::at(state, id),
                });
            }
        }
    }

    /// Reads some of the rows that were found, and gives `take` the rows that are ready.
    pub(crate) fn read(&mut self, view: &View, take: &mut dyn FnMut(KeyValue)) -> io::Result<()> {
        if self.found.len() > 1 && !self.query.keys_only {
            view.recent.prefetch(self.found.iter().take(STEP_ROWS).filter_map(RowLocation::id_in_database));
        }

        let mut bytes = 0;
        for _ in 0..STEP_ROWS {
            let row = match &mut self.stage {
                Stage::Sorted(sorted) => {
                    sorted.pop().map(|found| found.read(view, self.query.keys_only)).transpose()?
                }
                Stage::InOrder | Stage::Gathering(_) => {
                    let Some(found) = self.found.pop_front() else { break };
                    self.admit(found, view)?
                }
            };
            if let Some(row) = row {
                bytes += row.key.len() + row.value.len();
                take(row);
            }
            if bytes >= STEP_BYTES {
                break;
            }
        }
        self.end_gathering();
        Ok(())
    }

    /// Like [`Scan::read`] for a scan that does not sort, but `take` gets the length of each value instead of the value.
    pub(super) fn measure(&mut self, view: &View, take: &mut dyn FnMut(KeyValue, usize)) -> io::Result<()> {
        assert!(matches!(self.stage, Stage::InOrder), "only a fork is measured");
        self.describes = true;
        while let Some(found) = self.found.pop_front() {
            if self.admits_in_order(&found, view)? {
                let (row, value_len) = found.without_value(view)?;
                take(row, if self.query.keys_only { 0 } else { value_len });
            }
        }
        Ok(())
    }

    /// Returns the row if it is ready to leave now.
    fn admit(&mut self, found: RowLocation, view: &View) -> io::Result<Option<KeyValue>> {
        let Stage::Gathering(sorter) = &mut self.stage else {
            let is_admitted = self.admits_in_order(&found, view)?;
            return is_admitted.then(|| found.read(view, self.query.keys_only)).transpose();
        };
        let row = found.clone().read(view, sorter.by() != SortBy::Value)?;
        if self.query.bounds.admit(&row) {
            self.cut |= sorter.add(&row, found);
        }
        Ok(None)
    }

    /// Whether the row passes the filters and fits into the limit, in which it then counts.
    fn admits_in_order(&mut self, found: &RowLocation, view: &View) -> io::Result<bool> {
        let filters = self.query.bounds != RevisionBounds::default();
        if filters && !self.query.bounds.admit(&found.clone().read(view, true)?) {
            return Ok(false);
        }
        if self.room == 0 {
            // This row is the first one above the limit.
            self.only_count();
            return Ok(false);
        }
        self.room -= 1;
        Ok(true)
    }

    /// Returns no more rows, even if there are some. The scan only counts the remaining keys, if
    /// necessary.
    pub(super) fn only_count(&mut self) {
        self.cut = true;
        self.wanted = 0;
        self.found.clear();
        self.left.take_if(|_| self.known_count.is_some());
    }

    fn end_gathering(&mut self) {
        if self.left.is_some() || !self.found.is_empty() {
            return;
        }
        if let Stage::Gathering(sorter) = &mut self.stage {
            self.stage = Stage::Sorted(sorter.finish());
        }
    }

    /// The number of keys in the range. Correct only after the scan has ended.
    pub(crate) fn count(&self) -> usize {
        self.known_count.unwrap_or(self.seen)
    }

    /// Whether the limit left out any rows. Correct only after the scan has ended.
    pub(crate) fn more(&self) -> bool {
        let plain = self.query.bounds == RevisionBounds::default();
        let limit = if self.query.limit == 0 { usize::MAX } else { self.query.limit };
        !self.query.count_only && (self.cut || plain && self.count() > limit)
    }
}

impl RevisionBounds {
    fn admit(&self, kv: &KeyValue) -> bool {
        let within = |revision, min, max| revision >= min && (max == 0 || revision <= max);
        within(kv.mod_revision, self.min_mod, self.max_mod)
            && within(kv.create_revision, self.min_create, self.max_create)
    }
}
