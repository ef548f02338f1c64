//! Defragments the database: rewrites it into a smaller file after many rows were removed.
//!
//! redb reuses free pages, but never makes its file smaller. So the rows are copied into a new
//! database beside the old one, in steps. The worker flushes as usual between two steps. At the end
//! the new database replaces the old one, as with a snapshot. No sweep runs meanwhile, so rows are
//! only added at the end. Rows from before the cluster allowed compression are compressed as they are copied.

use std::io;

use redb::ReadableTable as _;

use crate::database::{Database, Part, RowBytes, StoredRow, View, redb_error};
use crate::model::RowId;
use bellwether_base::env::Workers;
use bellwether_base::free_space;
use bellwether_base::types::Revision;

/// The size of the encoded rows that one step copies, in bytes: some tens of milliseconds of work.
const STEP_BYTES: u64 = if cfg!(test) { 10_000 } else { 4 * 1024 * 1024 };
/// A file smaller than this, in bytes, is left as it is.
const MIN_FILE_BYTES: u64 = if cfg!(test) { 2_000_000 } else { 64 * 1024 * 1024 };
/// A file may be this many times as large as its rows. A new file is up to twice as large.
const MAX_SPACE_AMPLIFICATION: u64 = 4;

/// With less free space, a rebuild that nobody has asked for gives way, before writes would be refused.
pub(crate) const MIN_FREE_BYTES: u64 =
    if cfg!(test) { MIN_FILE_BYTES } else { free_space::RESERVE_BYTES + 4 * STEP_BYTES };

/// The steps that copy twice as much as was written. So a rebuild ends before the rows have doubled.
pub(super) fn steps_to_outrun(written_bytes: u64) -> u64 {
    // Each flush ends with a step anyway, which makes up for the rounding.
    2 * written_bytes / STEP_BYTES
}

/// Whether a smaller file is worthwhile, and the disk has room for both files.
pub(super) fn is_due(file_bytes: u64, row_bytes: u64, free_bytes: Option<u64>) -> bool {
    file_bytes > MIN_FILE_BYTES
        && file_bytes / MAX_SPACE_AMPLIFICATION > row_bytes
        && free_bytes.is_none_or(|free| {
            free > 2 * MAX_SPACE_AMPLIFICATION * row_bytes.max(MIN_FILE_BYTES / MAX_SPACE_AMPLIFICATION)
        })
}

/// The free space that the next step of a rebuild needs, together with its end. Pages may be half empty, and the log
/// goes on growing meanwhile.
pub(super) fn margin_bytes(view: &View) -> io::Result<u64> {
    /// More than a lease or a time takes.
    const RECORD_BYTES: usize = 64;
    let mut at_end = RECORD_BYTES * (view.all_leases()?.len() + view.times()?.len());
    for response in view.responses_from(0)? {
        at_end += RECORD_BYTES + response.map_err(redb_error)?.1.value().len();
    }
    Ok(2 * (at_end as u64 + view.meta.stored_bytes().min(STEP_BYTES)) + STEP_BYTES)
}

/// A rebuild in progress, which owns the new database.
pub(super) struct Rebuilder {
    database: Database,
    /// The first row that is not copied yet.
    next: RowId,
    copied: RowBytes,
}

impl Rebuilder {
    pub(super) fn begin(old: &Database) -> io::Result<Self> {
        Ok(Self { database: old.create_replacement()?, next: RowId::default(), copied: RowBytes::default() })
    }

    /// Copies some rows. Returns true if no rows are left.
    pub(super) fn step(&mut self, view: &View) -> io::Result<bool> {
        let Self { database, next, copied } = self;
        let is_whole = copy_step(view, database, next, copied)?;
        database.sync()?;
        Ok(is_whole)
    }

    /// Copies all rows that are left, while another thread syncs those before. Returns false if `may_go_on` has
    /// stopped it.
    pub(super) fn copy_all(
        &mut self,
        view: &View,
        workers: &Workers,
        may_go_on: impl Fn() -> bool + Send,
    ) -> io::Result<bool> {
        let Self { database, next, copied } = self;
        let database = &*database;
        let copy = move |sync: &mut dyn FnMut(()) -> io::Result<()>| {
            while may_go_on() {
                if copy_step(view, database, next, copied)? {
                    return Ok(true);
                }
                sync(())?;
            }
            Ok(false)
        };
        workers.pipe("rebuild", copy, |()| database.sync())
    }

    /// Copies the remaining rows, and replaces the old database. `view` is the newest view of the old
    /// database.
    pub(super) fn finish(mut self, view: &View) -> io::Result<Database> {
        while !self.step(view)? {}
        self.database.write(|writer| {
            for (id, lease) in view.all_leases()? {
                writer.put_lease(id, Some(lease))?;
            }
            for sample in view.times()? {
                writer.put_time_sample(sample.revision, Some(sample))?;
            }
            for entry in view.responses_from(0)? {
                let (number, stored) = entry.map_err(redb_error)?;
                writer.put_response(number.value(), stored.value())?;
            }
            debug_assert_eq!(writer.rows.last().map_err(redb_error)?.map(|(id, _)| id.value()), {
                view.last_row()?.map(|(id, _)| id.to_key())
            });
            let mut meta = view.meta.clone().in_new_database();
            meta.set_rows(self.copied);
            Ok((meta, ()))
        })?;
        self.database.publish()?;
        Ok(self.database)
    }
}

/// Copies [`STEP_BYTES`] of the rows from `next` on, without a sync, and adds them to `copied`. Returns true if no rows
/// are left.
fn copy_step(view: &View, to: &Database, next: &mut RowId, copied: &mut RowBytes) -> io::Result<bool> {
    let compresses = view.meta.compresses();
    let (mut part, mut bytes) = (Part::default(), 0);
    let mut left_out = None;
    for entry in view.rows_between(*next, RowId::last_of(Revision::MAX))? {
        let (id, stored) = entry.map_err(redb_error)?;
        let id = RowId::from_key(id.value());
        if bytes >= STEP_BYTES {
            left_out = Some(id);
            break;
        }
        bytes += StoredRow::decode(stored.value())?.bytes().canonical;
        if let Some(full) = part.add(id, |part| part.extend_from_slice(stored.value())) {
            *copied += to.bulk_load(&full, compresses)?;
        }
    }
    *copied += to.bulk_load(&part, compresses)?;

    // A later view has only rows of later revisions in addition.
    *next = left_out.unwrap_or(RowId::first_of(view.meta.revision + 1));
    Ok(left_out.is_none())
}
