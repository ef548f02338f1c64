//! The sweep removes the rows from the database that compactions have discarded.
//!
//! The sweep works in passes. A pass goes through the rows in order, step by step, up to its
//! *goal*. The goal is the compacted revision at the beginning of the pass, or the lowest revision
//! that a reader had pinned then (`pins`). A pass removes two kinds of rows:
//!
//! - Rows that the pass comes to, if another row replaced them up to the goal. The index knows
//!   that. Such rows are neighbours, so the pages of the database become empty one after the other.
//! - Rows before the beginning of the pass, which the previous pass had to leave. The pass finds
//!   them when it comes to the row that replaced them, because each row names the one that it
//!   replaced. Such rows are scattered, and each costs a page. So passes are long: there is at most
//!   one such row for each key.
//!
//! For example, the database has these rows:
//!
//! ```text
//! 2.0  a = 1
//! 3.0  b = 1
//! 4.0  a = 2      replaces 2.0
//! ```
//!
//! After a compaction at 3, a pass looks at 2.0 and 3.0, and removes neither: both can be read at
//! revision 3. After a compaction at 4, the next pass comes to 4.0, which names 2.0, and removes
//! 2.0.
//!
//! Tombstones are removed too, except those at the goal's own revision, which can still be read. So
//! the next pass begins with that revision. The position of the pass is stored in the database's
//! record, in the same transaction as the removed rows.

use std::io;

use bytes::Bytes;
use redb::{ReadableTable as _, ReadableTableMetadata as _};

use crate::database::{Meta, PAGE_BYTES, RowBytes, RowsWriter, StoredRow, Sweep, redb_error};
use crate::model::RowId;
use crate::state::SharedStore;
use bellwether_base::types::Revision;

/// The least number of rows that one step looks at: about ten milliseconds of work. Tests use short
/// steps, so that a few rows are enough for several steps.
const STEP_ROWS: usize = if cfg!(test) { 100 } else { 4_000 };
/// In a large database, a step scans 1/`STEP_DIVISOR` of all rows. Each commit records the free pages of the whole
/// file, so with steps of a fixed size, a pass would take quadratic time.
const STEP_DIVISOR: u64 = 1_000;
/// The free space that a step needs for each of its rows, in bytes. A scattered row costs a new page, and the old pages
/// stay in use for two more steps.
const ROOM_PER_ROW: u64 = 8 * PAGE_BYTES;
/// The number of rows that are looked up in the index, or removed from it, under one lock of the state. The lock lasts
/// about 40 µs, during which no entry is applied and no reader gets the lock.
pub(super) const ROWS_PER_LOCK: usize = 100;

/// A row that was removed from the database: the key, to find the row in the index, and the id.
pub(super) type Swept = (Bytes, RowId);

/// A row that the current step looks at.
struct ScannedRow {
    id: RowId,
    key: Bytes,
    previous: Option<RowId>,
    is_tombstone: bool,
    bytes: RowBytes,
}

/// Runs one step of the sweep, and records the progress in `meta`. If the step begins a new pass,
/// that pass goes up to `goal`. Returns the removed rows, oldest first.
pub(super) fn step(
    rows: &mut RowsWriter<'_>,
    meta: &mut Meta,
    goal: Revision,
    shared: &SharedStore,
) -> io::Result<Vec<Swept>> {
    let sweep = meta.sweep().toward(goal);
    let (start, end) = (sweep.next_row(), RowId::last_of(sweep.goal));
    let limit = step_rows(rows.len().map_err(redb_error)?);
    let affordable = shared.disk.free_bytes().map_or(usize::MAX, |free| (free / ROOM_PER_ROW) as usize);
    let limit = limit.min(affordable.max(1));
    let scanned = read_rows(rows, start, end, limit)?;
    let reached = if scanned.len() < limit { end } else { scanned.last().map_or(end, |row| row.id) };

    let (mut here, mut before) = (Vec::new(), Vec::new());
    for some in scanned.chunks(ROWS_PER_LOCK) {
        let state = shared.state.read();
        state.index.prefetch(some.iter().filter(|row| !row.is_tombstone).map(|row| &row.key));
        for ScannedRow { id, key, previous, is_tombstone, bytes } in some {
            let is_gone = match is_tombstone {
                true => id.revision < sweep.goal,
                false => state.index.find(key, Some(sweep.goal)) != Some(*id),
            };
            if is_gone {
                here.push((key.clone(), *id));
                meta.remove_rows(*bytes);
            }
            before.extend(previous.filter(|id| *id < sweep.began).map(|id| (key.clone(), id)));
        }
    }

    let mut gone = here.iter().map(|(_, id)| *id).peekable();
    if gone.peek().is_some() {
        let range = start.to_key()..=reached.to_key();
        rows.retain_in(range, |id, _| gone.next_if_eq(&RowId::from_key(id)).is_none()).map_err(redb_error)?;
    }
    before.sort_unstable_by_key(|(_, id)| *id);
    for (_, id) in &before {
        if let Some(removed) = rows.remove(id.to_key()).map_err(redb_error)? {
            meta.remove_rows(StoredRow::decode(removed.value())?.bytes());
        }
    }
    meta.set_sweep(Sweep { reached, ..sweep });

    // The index must forget a key's value before its tombstone.
    before.append(&mut here);
    Ok(before)
}

/// The number of rows that a step looks at in a database with this many, unless the disk is nearly full.
pub(super) fn step_rows(rows: u64) -> usize {
    STEP_ROWS.max((rows / STEP_DIVISOR) as usize)
}

fn read_rows(rows: &RowsWriter<'_>, start: RowId, end: RowId, limit: usize) -> io::Result<Vec<ScannedRow>> {
    let mut scanned = Vec::new();
    for entry in rows.range(start.to_key()..=end.to_key()).map_err(redb_error)?.take(limit) {
        let (id, encoded) = entry.map_err(redb_error)?;
        let stored = StoredRow::decode(encoded.value())?;
        let row = stored.without_value();
        let (key, previous) = (Bytes::copy_from_slice(row.key), row.previous);
        let is_tombstone = row.is_tombstone();
        scanned.push(ScannedRow {
            id: RowId::from_key(id.value()),
            key,
            previous,
            is_tombstone,
            bytes: stored.bytes(),
        });
    }
    Ok(scanned)
}
