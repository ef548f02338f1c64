//! Rows that are written to a new database, one part after the other.

use std::io;

use super::compression::RowBytes;
use super::tables::Database;
use crate::model::RowId;

/// The size of a full part. The database's cache is several times as large.
const FULL_BYTES: usize = 1024 * 1024;
/// The database is synced after this many bytes. Small syncs let other writers use the same disk in between.
const SYNC_BYTES: u64 = 16 * 1024 * 1024;

/// Encoded rows, one directly after the other.
#[derive(Default)]
pub(crate) struct Part {
    /// The end of each row in `bytes`.
    ends: Vec<(RowId, usize)>,
    bytes: Vec<u8>,
}

impl Part {
    /// Adds the row that `encode` appends. Returns the part once it is full.
    pub(crate) fn add(&mut self, id: RowId, encode: impl FnOnce(&mut Vec<u8>)) -> Option<Self> {
        encode(&mut self.bytes);
        self.ends.push((id, self.bytes.len()));
        (self.bytes.len() >= FULL_BYTES).then(|| std::mem::take(self))
    }

    pub(crate) fn bytes(&self) -> usize {
        self.bytes.len()
    }

    pub(super) fn rows(&self) -> impl Iterator<Item = (RowId, &[u8])> {
        let mut start = 0;
        self.ends.iter().map(move |(id, end)| (*id, &self.bytes[std::mem::replace(&mut start, *end)..*end]))
    }
}

/// Bulk-loads rows into a new database, part by part.
pub(crate) struct BulkLoader<'a> {
    database: &'a Database,
    compresses: bool,
    added: RowBytes,
    synced_bytes: u64,
}

impl<'a> BulkLoader<'a> {
    pub(crate) fn of(database: &'a Database, compresses: bool) -> Self {
        Self { database, compresses, added: RowBytes::default(), synced_bytes: 0 }
    }

    /// Adds a part. Returns true when a [`Database::sync`] is due.
    pub(crate) fn add(&mut self, part: &Part) -> io::Result<bool> {
        self.added += self.database.bulk_load(part, self.compresses)?;
        let is_due = self.added.canonical - self.synced_bytes >= SYNC_BYTES;
        if is_due {
            self.synced_bytes = self.added.canonical;
        }
        Ok(is_due)
    }

    pub(crate) fn row_bytes(&self) -> RowBytes {
        self.added
    }
}
