//! Gives the space of removed rows back to a disk that has no room to `defragment`.
//!
//! The worker punches holes into the pages that are free. But small rows share their pages, and redb merges two pages
//! only when one is less than a third full. For example, deleting every second key frees no page at all. So after a
//! large sweep the worker also *repacks* the small rows: it removes them and inserts them again in order, which fills
//! each page. Each step is a transaction that changes no row, and that needs room only for its own pages.

use std::io;
use std::ops::Bound;
use std::sync::Arc;

use redb::ReadableTable as _;

use super::worker::Flusher;
use crate::database::{PAGE_BYTES, RowsWriter, redb_error};
use crate::model::RowId;
use bellwether_base::free_space;

/// The size of the rows that one step of a repack reads, in bytes.
const STEP_BYTES: usize = if cfg!(test) { 100_000 } else { 1024 * 1024 };
/// A repack rewrites all rows, so it is due only after one row in this many was removed.
const REPACK_DIVISOR: u64 = 16;

/// The space that a release can still gain.
pub(super) struct Reclaimable {
    /// False from a complete release of the free pages until more become free.
    may_have_free_pages: bool,
    /// The rows that were removed since the last repack began.
    removed_rows: u64,
    /// The first row of the next step, during a repack.
    repack_from: Option<RowId>,
}

impl Reclaimable {
    /// For a database whose past is not known.
    pub(super) fn unknown() -> Self {
        Self { may_have_free_pages: true, removed_rows: u64::MAX, repack_from: None }
    }

    /// For a database that was just written in order.
    pub(super) fn packed() -> Self {
        Self { removed_rows: 0, ..Self::unknown() }
    }

    pub(super) fn note_removed(&mut self, rows: usize) {
        self.may_have_free_pages |= rows > 0;
        self.removed_rows = self.removed_rows.saturating_add(rows as u64);
    }
}

impl Flusher {
    /// Releases the free pages, after one step of a repack if that is due. Returns whether another call would continue
    /// the repack.
    pub(super) fn release_space(&mut self) -> io::Result<bool> {
        // While an older view is open, the pages that a commit replaces stay in use, so it would only take space.
        let may_commit = self.has_free(free_space::COMMIT_BYTES) && self.database.view_count() == 1;
        if may_commit && self.has_free(free_space::REPACK_BYTES) {
            self.guarded(Self::advance_repack)?;
        }
        if !self.reclaimable.may_have_free_pages {
            return Ok(false);
        }

        // Replaced pages become free with the first commit after all older views have ended.
        let frees_all = may_commit && self.database.view_count() == 1;
        if frees_all {
            self.guarded(|flusher| flusher.commit_same_state(|_| Ok(())))?;
        }

        // Not guarded, because a file system without holes is no failure of the store. A repack is useless there.
        let is_released = self.database.release_free_pages().inspect_err(|_| {
            self.reclaimable = Reclaimable { may_have_free_pages: false, ..Reclaimable::packed() };
        })?;
        self.reclaimable.may_have_free_pages = !(is_released && frees_all);
        Ok(frees_all && self.reclaimable.repack_from.is_some() && self.has_free(free_space::REPACK_BYTES))
    }

    pub(super) fn has_free(&self, bytes: u64) -> bool {
        self.shared.disk.free_bytes().is_none_or(|free| free >= bytes)
    }

    fn advance_repack(&mut self) -> io::Result<()> {
        if self.reclaimable.repack_from.is_none() && self.is_repack_due()? {
            self.reclaimable = Reclaimable { repack_from: Some(RowId::default()), ..Reclaimable::packed() };
        }
        if let Some(first) = self.reclaimable.repack_from {
            self.reclaimable.repack_from = self.commit_same_state(|rows| repack_step(rows, first))?;
            self.reclaimable.may_have_free_pages = true;
        }
        Ok(())
    }

    /// Never due during a sweep, which would thin out the pages again.
    fn is_repack_due(&self) -> io::Result<bool> {
        let view = self.shared.state.read().view.clone();
        let is_swept = self.shared.sweep_goal(&view.meta).is_none();
        Ok(is_swept && self.reclaimable.removed_rows > view.row_count()? / REPACK_DIVISOR)
    }

    /// Commits a transaction after which the database has the same rows as before.
    fn commit_same_state<T>(
        &mut self,
        work: impl FnOnce(&mut RowsWriter<'_>) -> io::Result<T>,
    ) -> io::Result<T> {
        let before = self.shared.state.read().view.clone();
        let result = self.database.write(|writer| Ok((before.meta.clone(), work(&mut writer.rows)?)))?;
        let after = self.database.view()?;
        assert_eq!(after.row_count()?, before.row_count()?, "no row is lost or added");
        self.publish_view(Arc::new(after), Vec::new(), Vec::new());
        Ok(result)
    }
}

/// Repacks the small rows from `first` on. Returns the first row of the next step, if there is one.
fn repack_step(rows: &mut RowsWriter<'_>, first: RowId) -> io::Result<Option<RowId>> {
    let mut runs = Vec::new();
    let mut run = Vec::new();
    let mut read_bytes = 0;
    let mut next = None;
    for entry in rows.range(first.to_key()..).map_err(redb_error)? {
        let (id, stored) = entry.map_err(redb_error)?;
        let id = RowId::from_key(id.value());
        if read_bytes >= STEP_BYTES {
            next = Some(id);
            break;
        }
        read_bytes += stored.value().len();
        // A large row has pages of its own, so moving it would gain nothing.
        if stored.value().len() as u64 >= PAGE_BYTES {
            runs.push(std::mem::take(&mut run));
        } else {
            run.push((id, stored.value().to_vec()));
        }
    }
    runs.push(run);

    runs.iter().try_for_each(|run| reinsert(rows, run))?;
    Ok(next)
}

/// `run` has all rows between its first and its last one.
fn reinsert(rows: &mut RowsWriter<'_>, run: &[(RowId, Vec<u8>)]) -> io::Result<()> {
    let [(first, _), .., (last, _)] = run else { return Ok(()) };
    rows.retain_in(first.to_key()..=last.to_key(), |_, _| false).map_err(redb_error)?;

    // A cursor fills its pages, whereas single inserts would split each in half.
    let mut gap = rows.upper_bound_mut(Bound::Included(first.to_key())).map_err(redb_error)?;
    for (id, stored) in run {
        gap.insert_before(id.to_key(), stored.as_slice()).map_err(redb_error)?;
    }
    gap.close().map_err(redb_error)
}
