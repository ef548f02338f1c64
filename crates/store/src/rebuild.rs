//! Writes a smaller file for the table, after many rows were removed.
//!
//! redb reuses free pages, but never makes its file smaller. So the rows are copied into a new
//! database beside the old one, in steps. The worker flushes as usual between two steps. At the end
//! the new database replaces the old one, as with a snapshot. No sweep runs meanwhile, so rows are
//! only added at the end. Rows from before the cluster allowed compression get it on the way.

use std::io;

use redb::ReadableTable as _;

use super::compression::{RowBytes, StoredRow};
use super::row::RowId;
use super::table::{Table, View, redb_error};
use bellwether_base::types::Revision;

/// The size of the encoded rows that one step copies, in bytes: some tens of milliseconds of work.
const STEP_BYTES: u64 = if cfg!(test) { 10_000 } else { 4 * 1024 * 1024 };
/// A file smaller than this, in bytes, is left as it is.
const LEAST_BYTES: u64 = if cfg!(test) { 2_000_000 } else { 64 * 1024 * 1024 };
/// A file may be this many times as large as its rows. A new file is up to twice as large.
const MOST_TIMES: u64 = 4;

/// Whether a smaller file is worthwhile, and the disk has room for both files.
pub(super) fn is_due(file_bytes: u64, row_bytes: u64, free_bytes: Option<u64>) -> bool {
    file_bytes > LEAST_BYTES
        && file_bytes / MOST_TIMES > row_bytes
        && free_bytes.is_none_or(|free| free > 2 * MOST_TIMES * row_bytes.max(LEAST_BYTES / MOST_TIMES))
}

/// A table that is being filled.
pub(super) struct Rebuilding {
    table: Table,
    /// The last row that was copied.
    reached: RowId,
    copied: RowBytes,
}

impl Rebuilding {
    pub fn begin(old: &Table) -> io::Result<Self> {
        Ok(Self { table: old.successor()?, reached: RowId::default(), copied: RowBytes::default() })
    }

    /// Copies some rows. Returns true if no rows are left.
    pub fn step(&mut self, view: &View) -> io::Result<bool> {
        let first = RowId { sub: self.reached.sub.saturating_add(1), ..self.reached };
        let (mut copied, mut reached, mut is_whole) = (0, self.reached, true);
        self.copied += self.table.write(|writer| {
            let added = writer.append(view.meta.compresses(), |end| {
                for entry in view.rows_between(first, RowId::last_of(Revision::MAX))? {
                    let (id, encoded) = entry.map_err(redb_error)?;
                    if copied >= STEP_BYTES {
                        is_whole = false;
                        break;
                    }
                    reached = RowId::from_key(id.value());
                    end.add(reached, encoded.value())?;
                    copied += StoredRow::decode(encoded.value())?.bytes().canonical;
                }
                Ok(())
            })?;
            Ok((view.meta.clone(), added))
        })?;
        self.reached = reached;
        Ok(is_whole)
    }

    /// Copies the remaining rows, and replaces the old table. `view` is the newest view of the old
    /// table.
    pub fn finish(mut self, view: &View) -> io::Result<Table> {
        while !self.step(view)? {}
        self.table.write(|writer| {
            for (id, lease) in view.all_leases()? {
                writer.put_lease(id, Some(lease))?;
            }
            for moment in view.times()? {
                writer.put_moment(moment.revision, Some(moment))?;
            }
            for entry in view.answers_from(0)? {
                let (number, stored) = entry.map_err(redb_error)?;
                writer.put_answer(number.value(), stored.value())?;
            }
            debug_assert_eq!(writer.rows.last().map_err(redb_error)?.map(|(id, _)| id.value()), {
                view.last_row()?.map(|(id, _)| id.to_key())
            });
            let mut meta = view.meta.clone().in_new_table();
            meta.set_rows(self.copied);
            Ok((meta, ()))
        })?;
        self.table.publish()?;
        Ok(self.table)
    }
}
