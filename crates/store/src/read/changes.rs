//! Reads the changes of all keys, oldest first, and the values that they replaced.

use std::io;
use std::sync::Arc;

use super::scan::RowLocation;
use crate::Store;
use crate::database::{StoredRow, View, redb_error};
use crate::model::{HistoryPage, HistoryRow, KeyValue, PageLimit, ReadError, RowId};
use crate::state::{SharedStore, StoreState};
use bellwether_base::types::Revision;

impl Store {
    /// One page of the changes after revision `after`, oldest first. The oldest changes available
    /// are those at the compacted revision.
    pub fn history(&self, after: Revision, limit: PageLimit) -> Result<HistoryPage, ReadError> {
        self.inner.shared.history(after, limit, |state| state.compacted)
    }

    /// The value of each key before the revision of its change. `None` if the key did not exist, or
    /// if the old value is compacted.
    pub fn replaced(&self, rows: &[&HistoryRow]) -> Result<Vec<Option<KeyValue>>, ReadError> {
        Ok(self.inner.shared.replaced(rows, |state| state.compacted)?)
    }
}

impl SharedStore {
    /// Reads one page of the history. `oldest` returns the revision since which the reader can have
    /// all changes.
    pub(super) fn history(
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
    pub(super) fn replaced(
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
