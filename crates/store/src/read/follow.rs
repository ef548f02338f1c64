//! Readers that follow the history, page after page, even if compactions happen meanwhile.
//!
//! A reader pins its position (`pins`). So compaction keeps all later changes until the reader has
//! moved on. Only a snapshot from another member can replace the database without those changes.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use crate::Store;
use crate::model::{HistoryPage, HistoryRow, KeyValue, PageLimit, ReadError, RowId};
use crate::state::{Pin, SharedStore, StoreState};
use bellwether_base::types::Revision;

/// A position in the history, from which a client continues to read. While a reader stays at one
/// position, compacted rows stay on the disk.
#[derive(Clone)]
pub struct HistoryReader {
    shared: Arc<SharedStore>,
    /// All changes up to this revision have been read.
    at: Revision,
    /// The next row, if [`HistoryReader::read_part`] has stopped inside a revision.
    rest: Option<RowId>,
    /// The number of snapshots that had been installed when the position was pinned...
    installs: u64,
    /// ...and when the last page was read.
    installs_at_read: u64,
    _pin: Arc<Pin>,
}

impl HistoryReader {
    /// Pins the position. The caller holds the state's lock, or an earlier position is still
    /// pinned.
    fn new(shared: &Arc<SharedStore>, at: Revision, installs: u64) -> Self {
        let pin = Arc::new(Pin::new(shared, at));
        Self { shared: shared.clone(), at, rest: None, installs, installs_at_read: installs, _pin: pin }
    }

    /// The revision up to which all changes have been read.
    pub fn revision(&self) -> Revision {
        self.at
    }

    /// Reads the next changes.
    pub fn read(&mut self, limit: PageLimit) -> Result<HistoryPage, ReadError> {
        let installs = self.shared.installs.load(Ordering::Acquire);
        let page = self.shared.history(self.at, limit, |state| self.oldest(state))?;
        self.installs_at_read = installs;
        Ok(page)
    }

    /// Reads the next changes, and moves the position behind them. Unlike [`HistoryReader::read`], it keeps to the
    /// limit also if one revision has millions of changes. The page with the last part of such a revision ends there.
    pub fn read_part(&mut self, limit: PageLimit) -> Result<HistoryPage, ReadError> {
        let installs = self.shared.installs.load(Ordering::Acquire);
        let start = self.rest.unwrap_or(RowId::first_of(self.at.saturating_add(1)));
        let (page, rest) = self.shared.history_part(start, limit, |state| self.oldest(state))?;
        self.installs_at_read = installs;
        self.move_to(page.upto);
        self.rest = rest;
        Ok(page)
    }

    /// Whether [`HistoryReader::read_part`] has returned some changes of a revision, but not all.
    pub fn is_inside_revision(&self) -> bool {
        self.rest.is_some()
    }

    /// Moves the position. The caller has read all changes up to `revision`, and they may now be
    /// removed.
    pub fn move_to(&mut self, revision: Revision) {
        if revision > self.at {
            *self = Self::new(&self.shared, revision, self.installs_at_read);
        }
    }

    /// Like [`Store::replaced`], for changes that this reader returned.
    pub fn replaced(&self, rows: &[&HistoryRow]) -> Result<Vec<Option<KeyValue>>, ReadError> {
        Ok(self.shared.replaced(rows, |state| self.oldest(state))?)
    }

    /// The oldest revision that this reader can read.
    fn oldest(&self, state: &StoreState) -> Revision {
        let is_replaced = self.installs != self.shared.installs.load(Ordering::Acquire);
        if is_replaced { state.compacted } else { state.compacted.min(self.at) }
    }
}

impl Store {
    /// Follows the changes from now on.
    pub fn follow(&self) -> HistoryReader {
        let shared = &self.inner.shared;
        let state = shared.state.read();
        HistoryReader::new(shared, state.visible, shared.installs.load(Ordering::Acquire))
    }

    /// Follows the changes after this revision. Refused if the oldest of them may be compacted.
    pub fn follow_after(&self, after: Revision) -> Result<HistoryReader, ReadError> {
        let shared = &self.inner.shared;
        let state = shared.state.read();
        if after < state.compacted {
            return Err(ReadError::Compacted { oldest: state.compacted });
        }
        Ok(HistoryReader::new(shared, after, shared.installs.load(Ordering::Acquire)))
    }
}
