//! Reads of a single key, of its history, and of the history of all keys. A read takes the lock once, to find its
//! rows and to get the view that holds them. The database is read without the lock. The module `range` reads
//! ranges.

use std::io;
use std::sync::Arc;

use super::compression::StoredRow;
use super::database::{View, redb_error};
use super::row::RowId;
use super::scan::RowLocation;
use super::state::{SharedStore, StoreState};
use super::types::{HistoryPage, HistoryRow, KeyHistory, KeyValue, KeyVersion, PageLimit, ReadError};
use bellwether_base::types::Revision;

impl SharedStore {
    pub(crate) fn get(&self, key: &[u8], at: Option<Revision>) -> Result<Option<KeyValue>, ReadError> {
        let (found, view) = {
            let state = self.state.read();
            let at = state.readable(at)?;
            let Some(id) = state.index.find(key, Some(at)) else { return Ok(None) };
            match RowLocation::at(&state, id) {
                RowLocation::InTail(kv) => return Ok(Some(kv)),
                found => (found, state.view.clone()),
            }
        };
        Ok(Some(found.read(&view, false)?))
    }

    /// Reads the versions of one key before revision `before`, newest first: as many as fit `limit`, but
    /// at least one.
    pub(crate) fn key_history(
        &self,
        key: &[u8],
        before: Option<Revision>,
        limit: PageLimit,
    ) -> Result<KeyHistory, ReadError> {
        let (mut page, found, view) = {
            let state = self.state.read();
            let page =
                KeyHistory { revision: state.visible, oldest: state.compacted, ..KeyHistory::default() };
            // The index may already have versions that readers must not see yet.
            let before = before.unwrap_or(Revision::MAX).min(state.visible.saturating_add(1));
            let versions =
                state.index.history(key).into_iter().flat_map(|history| history.newest_before(before));
            let mut found: Vec<(KeyVersion, Option<RowLocation>)> = Vec::new();
            for version in versions {
                let (id, is_live) = (version.id(), version.is_live());
                let revision = id.revision;
                if found.last().is_some_and(|(newer, _)| newer.revision == revision) {
                    continue;
                }
                let is_forgotten = revision < state.compacted && !is_live;
                if is_forgotten || found.len() > limit.rows {
                    break;
                }
                let row = KeyVersion { revision, time_ms: state.times.of(revision), kv: None };
                found.push((row, is_live.then(|| RowLocation::at(&state, id))));
                if revision <= state.compacted {
                    break;
                }
            }
            (page, found, state.view.clone())
        };
        let mut bytes = 0;
        for (version, row) in found {
            if page.versions.len() == limit.rows || bytes > limit.bytes {
                page.more = true;
                break;
            }
            let kv = row.map(|row| row.read(&view, false)).transpose()?;
            bytes += kv.as_ref().map_or(0, |kv| kv.value.len());
            page.versions.push(KeyVersion { kv, ..version });
        }
        Ok(page)
    }

    /// Reads one page of the history. `oldest` returns the revision since which the reader can have
    /// all changes.
    pub(crate) fn history(
        &self,
        after: Revision,
        limit: PageLimit,
        oldest: impl FnOnce(&StoreState) -> Revision,
    ) -> Result<HistoryPage, ReadError> {
        let start = RowId::first_of(after.saturating_add(1));
        Ok(self.fill(Page::new(start, limit), oldest)?.0)
    }

    /// Like [`SharedStore::history`], but the page may begin or end inside a revision. If it ends there, the second
    /// result is the next row.
    pub(super) fn history_part(
        &self,
        start: RowId,
        limit: PageLimit,
        oldest: impl FnOnce(&StoreState) -> Revision,
    ) -> Result<(HistoryPage, Option<RowId>), ReadError> {
        self.fill(Page { may_split: true, ..Page::new(start, limit) }, oldest)
    }

    fn fill(
        &self,
        mut page: Page,
        oldest: impl FnOnce(&StoreState) -> Revision,
    ) -> Result<(HistoryPage, Option<RowId>), ReadError> {
        let start = page.start;
        let ((tail, tail_has_more), view, revision) = {
            let state = self.state.read();
            // The changes at the compacted revision itself are kept.
            if start.revision < oldest(&state) {
                return Err(ReadError::Compacted { oldest: state.compacted });
            }
            let view_has_some = start.revision <= state.view.meta.revision;
            let view = view_has_some.then(|| state.view.clone());
            (state.tail.entries_from(start, page.limit.rows), view, state.visible)
        };
        if let Some(view) = view
            && !page.fill_from_database(&view)?
        {
            return Ok(page.cut());
        }
        for (id, row) in tail.iter().flat_map(|entry| entry.rows_from(start)) {
            if !page.push(*id, || row.to_history(*id)) {
                return Ok(page.cut());
            }
        }
        if tail_has_more {
            return Ok(page.cut());
        }
        Ok((HistoryPage { rows: page.rows, upto: revision.max(start.revision - 1) }, None))
    }

    /// The value of each key before the revision of its change. `None` if the key did not exist, or
    /// if the old value was replaced at or before the revision that `oldest` returns.
    pub(crate) fn replaced(
        &self,
        rows: &[&HistoryRow],
        oldest: impl FnOnce(&StoreState) -> Revision,
    ) -> io::Result<Vec<Option<KeyValue>>> {
        let (found, view) = {
            let state = self.state.read();
            let oldest = oldest(&state);
            let found: Vec<_> = rows.iter().map(|row| find_replaced(&state, row, oldest)).collect();
            (found, state.view.clone())
        };
        let read = |(row, found): (&&HistoryRow, Option<RowLocation>)| match found {
            Some(RowLocation::InDatabase(id)) => {
                let before = before_revision(&view, row.change.revision(), id)?;
                before.map(|id| RowLocation::InDatabase(id).read(&view, false)).transpose()
            }
            found => found.map(|found| found.read(&view, false)).transpose(),
        };
        rows.iter().zip(found).map(read).collect()
    }
}

/// The row before the change's revision, as far as the tail can tell. The rows of a transaction are
/// either all in the tail or all in the database.
fn find_replaced(state: &StoreState, row: &HistoryRow, oldest: Revision) -> Option<RowLocation> {
    let revision = row.change.revision();
    let mut id = row.replaced.filter(|_| revision > oldest)?;
    while id.revision == revision
        && let Some(earlier) = state.tail.get(id)
    {
        id = earlier.as_ref().previous?;
    }
    Some(RowLocation::at(state, id))
}

/// Follows the replaced rows in the database until a row is older than `revision`.
fn before_revision(view: &View, revision: Revision, id: RowId) -> io::Result<Option<RowId>> {
    let mut before = Some(id);
    while let Some(id) = before.filter(|id| id.revision == revision) {
        before = view.row_without_value(id, |row| row.previous)?;
    }
    Ok(before)
}

/// A page of rows, in order. The page ends with a whole revision, unless it may split its first one.
struct Page {
    start: RowId,
    rows: Vec<HistoryRow>,
    bytes: usize,
    limit: PageLimit,
    /// The revision of the last row, and the number of rows before that revision.
    last: Revision,
    before_last: usize,
    may_split: bool,
    /// The next row, if the page has ended inside a revision.
    rest: Option<RowId>,
}

impl Page {
    fn new(start: RowId, limit: PageLimit) -> Self {
        let rows = if limit.rows == 0 { usize::MAX } else { limit.rows };
        let limit = PageLimit { rows, ..limit };
        Self {
            start,
            rows: Vec::new(),
            bytes: 0,
            limit,
            last: 0,
            before_last: 0,
            may_split: false,
            rest: None,
        }
    }

    fn is_full(&self) -> bool {
        self.rows.len() >= self.limit.rows || self.bytes >= self.limit.bytes
    }

    /// Adds a row. Returns false if the page is full. A first revision that exceeds the limit is
    /// split or taken whole. Otherwise a reader could never continue after that revision.
    fn push(&mut self, id: RowId, row: impl FnOnce() -> HistoryRow) -> bool {
        if id.revision != self.last {
            // The rest of a split revision is a page of its own, so that the caller can stop after that revision.
            let has_finished_split = self.start.sub > 0 && !self.rows.is_empty();
            if self.is_full() || has_finished_split {
                return false;
            }
            self.last = id.revision;
            self.before_last = self.rows.len();
        } else if self.is_full() && self.before_last > 0 {
            self.rows.truncate(self.before_last);
            return false;
        } else if self.is_full() && self.may_split {
            self.rest = Some(id);
            return false;
        }
        let row = row();
        self.bytes += row.bytes();
        self.rows.push(row);
        true
    }

    /// Ends a page that has no room for the next row.
    fn cut(self) -> (HistoryPage, Option<RowId>) {
        let last = self.rows.last().map_or(0, |row| row.change.revision());
        let upto = if self.rest.is_some() { last - 1 } else { last };
        (HistoryPage { rows: self.rows, upto }, self.rest)
    }

    /// Adds rows from the database. Returns false if the page is full.
    fn fill_from_database(&mut self, view: &Arc<View>) -> io::Result<bool> {
        for entry in view.rows_between(self.start, RowId::last_of(Revision::MAX))? {
            let (id, encoded) = entry.map_err(redb_error)?;
            let id = RowId::from_key(id.value());
            let row = StoredRow::decode(encoded.value())?;
            if !row.read(|row| self.push(id, || row.to_row().to_history(id)))? {
                return Ok(false);
            }
        }
        Ok(true)
    }
}
