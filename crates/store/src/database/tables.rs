//! Reads and writes the database through redb, on our own disk interface.
//!
//! The database has these redb tables: the rows, the leases, the responses to commands with idempotency
//! keys, the times of the revisions, and one record that says which state they belong to. All of them
//! always change in the same transaction. A [`View`] is one read transaction over all of them.

use std::io;
use std::ops::Bound;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use prost::Message;
use redb::{CursorMut, Durability, OwnedRange, ReadOnlyTable, ReadableDatabase, TableDefinition};
use redb::{ReadableTable as _, ReadableTableMetadata as _, TableHandle as _};

use super::backend::{Backend, CorruptionFlag};
use super::bulk_load::Part;
use super::compression::{RowBytes, RowCompressor, StoredRow};
use super::meta::{FORMAT, Meta};
use super::pages::{Header, Table};
use super::row_cache::RowCache;
use super::sweep_progress::Sweep;
use super::verified_file::VerifiedFile;
use super::{NEW_STATE_FILE, STATE_FILE, free_pages};
use crate::model::{AppliedState, KeyValue, Lease, ResponseHeader, RowId, RowRef, TimeSample, share_row};
use bellwether_base::env::{Disk, File};
use bellwether_base::error::invalid;
use bellwether_base::types::Revision;

/// The size of redb's page cache, in bytes. The cache holds the upper levels of the tree for tens
/// of millions of rows, and the operating system caches the rest. An idle node may use 25 MB in
/// all.
const CACHE_BYTES: usize = 8 * 1024 * 1024;

const ROWS: TableDefinition<(u64, u32), &[u8]> = TableDefinition::new("rows");
const LEASES: TableDefinition<i64, &[u8]> = TableDefinition::new("leases");
/// The stored responses to commands with idempotency keys, by number.
const RESPONSES: TableDefinition<u64, &[u8]> = TableDefinition::new("answers");
/// The times by revision: the fields of a [`TimeSample`], in their order.
const TIMES: TableDefinition<u64, (u64, u64, u64)> = TableDefinition::new("times");
const META: TableDefinition<&str, &[u8]> = TableDefinition::new("meta");
const META_KEY: &str = "state";

pub(crate) type RowsWriter<'txn> = redb::Table<'txn, (u64, u32), &'static [u8]>;

/// The redb tables that a transaction writes to.
pub(crate) struct Writer<'txn> {
    pub rows: RowsWriter<'txn>,
    leases: redb::Table<'txn, i64, &'static [u8]>,
    responses: redb::Table<'txn, u64, &'static [u8]>,
    times: redb::Table<'txn, u64, (u64, u64, u64)>,
}

/// Adds rows after the last row of the database.
pub(crate) struct Appender<'a> {
    end: CursorMut<'a, (u64, u32), &'static [u8]>,
    /// `None` if this database must not have compressed rows.
    compressor: Option<RowCompressor>,
    added: RowBytes,
}

impl Appender<'_> {
    /// Takes a canonical encoding, or a row as another database has it.
    pub(crate) fn add(&mut self, id: RowId, row: &[u8]) -> io::Result<()> {
        let stored = match &mut self.compressor {
            Some(compressor) => compressor.compress(row)?,
            None => row,
        };
        self.end.insert_before(id.to_key(), stored).map_err(redb_error)?;
        self.added += StoredRow::decode(stored)?.bytes();
        Ok(())
    }
}

/// Adds rows after all others, and returns their size. Inserts would be slower, because each insert searches
/// for its place.
fn append(
    rows: &mut RowsWriter<'_>,
    compresses: bool,
    add: impl FnOnce(&mut Appender<'_>) -> io::Result<()>,
) -> io::Result<RowBytes> {
    let end = rows.upper_bound_mut(Bound::<(u64, u32)>::Unbounded).map_err(redb_error)?;
    let compressor = compresses.then(RowCompressor::default);
    let mut appender = Appender { end, compressor, added: RowBytes::default() };
    add(&mut appender)?;
    appender.end.close().map_err(redb_error)?;
    Ok(appender.added)
}

impl Writer<'_> {
    /// See [`append`].
    pub(crate) fn append(
        &mut self,
        compresses: bool,
        add: impl FnOnce(&mut Appender<'_>) -> io::Result<()>,
    ) -> io::Result<RowBytes> {
        append(&mut self.rows, compresses, add)
    }

    /// Adds or replaces a lease, or removes it if `lease` is `None`.
    pub(crate) fn put_lease(&mut self, id: i64, lease: Option<Lease>) -> io::Result<()> {
        match lease {
            Some(lease) => self.leases.insert(id, lease.encode().as_slice()).map_err(redb_error)?,
            None => self.leases.remove(id).map_err(redb_error)?,
        };
        Ok(())
    }

    pub(crate) fn put_response(&mut self, number: u64, stored: &[u8]) -> io::Result<()> {
        self.responses.insert(number, stored).map(drop).map_err(redb_error)
    }

    /// Removes the responses with numbers below `first`.
    pub(crate) fn evict_responses(&mut self, first: u64) -> io::Result<()> {
        let oldest = self.responses.first().map_err(redb_error)?.map(|(number, _)| number.value());
        if oldest.is_some_and(|oldest| oldest < first) {
            self.responses.retain_in(..first, |_, _| false).map_err(redb_error)?;
        }
        Ok(())
    }

    /// Adds a time sample, or removes it if `sample` is `None`.
    pub(crate) fn put_time_sample(
        &mut self,
        revision: Revision,
        sample: Option<TimeSample>,
    ) -> io::Result<()> {
        match sample {
            Some(TimeSample { time_ms, clock_ms, written_bytes, .. }) => {
                self.times.insert(revision, (time_ms, clock_ms, written_bytes)).map_err(redb_error)?
            }
            None => self.times.remove(revision).map_err(redb_error)?,
        };
        Ok(())
    }
}

pub(crate) type RowsRange = OwnedRange<(u64, u32), &'static [u8]>;
pub(crate) type ResponsesRange = OwnedRange<u64, &'static [u8]>;

/// Converts an error of redb. An I/O error stays as it was.
pub(crate) fn redb_error(error: impl Into<redb::Error>) -> io::Error {
    match error.into() {
        redb::Error::Io(error) => error,
        redb::Error::PreviousIo => {
            io::Error::other(format!("an earlier read or write of {STATE_FILE} has failed"))
        }
        other => io::Error::other(format!("{STATE_FILE}: {other}")),
    }
}

/// The open database. Only the store's worker writes to it.
pub(crate) struct Database {
    db: Arc<redb::Database>,
    file: Arc<VerifiedFile>,
    /// Shared with the databases that replace this one.
    pub corruption: CorruptionFlag,
    is_bulk_loading: Arc<AtomicBool>,
    recent: Arc<RowCache>,
    /// Dropped after `db`: a database writes when it closes, and the disk may hold the lock against
    /// a second process.
    disk: Arc<dyn Disk>,
}

pub(crate) fn builder(cache_bytes: usize) -> redb::Builder {
    let mut builder = redb::Builder::new();
    builder.set_cache_size(cache_bytes);
    builder
}

impl Database {
    /// Opens `state.redb`, which `check` has read through `checked`, or makes it if it does not exist. Removes the
    /// leftovers of a crash. `recent_bytes` is the memory for rows that were read recently.
    pub(crate) fn open(
        disk: &Arc<dyn Disk>,
        checked: Option<Arc<VerifiedFile>>,
        recent_bytes: u64,
    ) -> io::Result<Self> {
        if let Some(file) = checked {
            disk.remove(NEW_STATE_FILE)?;
            let database = Self::with_file(disk, file, recent_bytes, CorruptionFlag::default())?;
            database.upgrade()?;
            return Ok(database);
        }

        // An empty store is at revision 1, as in etcd.
        let database = Self::create_first(disk, recent_bytes)?;
        let empty = Meta::new(&AppliedState::default(), 1, 0, Sweep::default(), 0);
        database.write(|_| Ok((empty.in_new_database(), ())))?;
        database.publish()?;
        Ok(database)
    }

    /// Makes the first database of a directory. The database is invisible until [`Database::publish`].
    pub(crate) fn create_first(disk: &Arc<dyn Disk>, recent_bytes: u64) -> io::Result<Self> {
        match disk.list("")?.iter().any(|name| name == STATE_FILE) {
            true => Err(io::Error::new(io::ErrorKind::AlreadyExists, "the directory already contains data")),
            false => Self::create_new(disk, recent_bytes, CorruptionFlag::default()),
        }
    }

    /// Updates a database that an older version wrote: writes the meta record again, and adds missing redb tables.
    fn upgrade(&self) -> io::Result<()> {
        let mut meta = read_meta(&self.db.begin_read().map_err(redb_error)?)?;
        if !meta.has_times {
            // An older version may have added revisions without times. The remaining samples would date those
            // revisions wrongly, so they are all dropped.
            meta.has_times = true;
            self.write(|writer| {
                writer.times.retain(|_, _| false).map_err(redb_error)?;
                Ok((meta.clone(), ()))
            })?;
        }

        let view = self.view()?;
        let is_counted = meta.row_bytes > 0 || view.row_count()? == 0;
        if meta.format >= FORMAT && meta.generation != 0 && is_counted {
            return Ok(());
        }

        let mut rows = RowBytes::default();
        for entry in view.all_rows()? {
            rows += StoredRow::decode(entry.map_err(redb_error)?.1.value())?.bytes();
        }
        meta.format = meta.format.max(FORMAT);
        meta.set_rows(rows);
        self.write(|_| Ok((meta.in_new_database(), ())))
    }

    /// Makes an empty database beside the current one. The new one is invisible until
    /// [`Database::publish`].
    pub(crate) fn create_new(
        disk: &Arc<dyn Disk>,
        recent_bytes: u64,
        corruption: CorruptionFlag,
    ) -> io::Result<Self> {
        disk.remove(NEW_STATE_FILE)?;
        Self::create_named(disk, NEW_STATE_FILE, recent_bytes, corruption)
    }

    /// Makes an empty database in a file that does not exist yet.
    pub(crate) fn create_named(
        disk: &Arc<dyn Disk>,
        name: &str,
        recent_bytes: u64,
        corruption: CorruptionFlag,
    ) -> io::Result<Self> {
        Self::with_file(disk, Arc::new(VerifiedFile::new(disk.open(name, true)?)), recent_bytes, corruption)
    }

    /// Makes an empty database that will replace this one.
    pub(crate) fn create_replacement(&self) -> io::Result<Self> {
        Self::create_new(&self.disk, self.recent.capacity(), self.corruption.clone())
    }

    /// Replaces the old database with this new one, which must be committed.
    pub(crate) fn publish(&self) -> io::Result<()> {
        self.disk.rename(NEW_STATE_FILE, STATE_FILE)?;
        self.disk.sync_dir("")
    }

    fn with_file(
        disk: &Arc<dyn Disk>,
        file: Arc<VerifiedFile>,
        recent_bytes: u64,
        corruption: CorruptionFlag,
    ) -> io::Result<Self> {
        let is_bulk_loading = Arc::new(AtomicBool::new(false));
        let backend = Backend {
            file: file.clone(),
            corruption: corruption.clone(),
            is_bulk_loading: is_bulk_loading.clone(),
        };
        let db = Arc::new(builder(CACHE_BYTES).create_with_backend(backend).map_err(redb_error)?);
        let recent = Arc::new(RowCache::new(recent_bytes));
        Ok(Self { db, file, corruption, is_bulk_loading, recent, disk: disk.clone() })
    }

    /// Removes a row from the cache, so that the next read takes it from the database.
    pub(crate) fn evict_cached_row(&self, id: RowId) {
        self.recent.remove(id);
    }

    /// Runs one transaction: the changes that `work` makes, and the meta record that it returns.
    /// Everything is on disk when this function returns. If it fails, nothing has changed.
    pub(crate) fn write<T>(
        &self,
        work: impl FnOnce(&mut Writer<'_>) -> io::Result<(Meta, T)>,
    ) -> io::Result<T> {
        self.is_bulk_loading.store(false, Ordering::Release);
        let mut txn = self.db.begin_write().map_err(redb_error)?;
        txn.set_durability(Durability::Immediate).map_err(redb_error)?;
        // With quick repair, redb opens quickly after a crash, whatever the size of the file.
        txn.set_quick_repair(true);

        let rows = txn.open_table(ROWS).map_err(redb_error)?;
        let leases = txn.open_table(LEASES).map_err(redb_error)?;
        let responses = txn.open_table(RESPONSES).map_err(redb_error)?;
        let times = txn.open_table(TIMES).map_err(redb_error)?;
        let mut writer = Writer { rows, leases, responses, times };
        let (meta, result) = work(&mut writer)?;
        drop(writer);

        let mut record = txn.open_table(META).map_err(redb_error)?;
        record.insert(META_KEY, meta.encode_to_vec().as_slice()).map_err(redb_error)?;
        drop(record);
        txn.commit().map_err(redb_error)?;
        Ok(result)
    }

    /// Adds a part of the rows to a database that no reader sees yet, and returns the size of these
    /// rows. The rows are on disk after the next [`Database::write`].
    ///
    /// Each part has its own transaction. A single transaction for all parts would write each page
    /// twice and read it in between. For the checksum, redb reads a page again that has left the
    /// cache before the commit.
    pub(crate) fn bulk_load(&self, part: &Part, compresses: bool) -> io::Result<RowBytes> {
        self.bulk_transaction(|txn| {
            let mut rows = txn.open_table(ROWS).map_err(redb_error)?;
            append(&mut rows, compresses, |end| part.rows().try_for_each(|(id, row)| end.add(id, row)))
        })
    }

    /// Adds responses, with their numbers, to a database that no reader sees yet.
    pub(crate) fn bulk_load_responses(&self, some: &[(u64, Vec<u8>)]) -> io::Result<()> {
        self.bulk_transaction(|txn| {
            let mut responses = txn.open_table(RESPONSES).map_err(redb_error)?;
            some.iter().try_for_each(|(number, stored)| {
                responses.insert(number, stored.as_slice()).map(drop).map_err(redb_error)
            })
        })
    }

    fn bulk_transaction<T>(
        &self,
        work: impl FnOnce(&redb::WriteTransaction) -> io::Result<T>,
    ) -> io::Result<T> {
        self.is_bulk_loading.store(true, Ordering::Release);
        let mut txn = self.db.begin_write().map_err(redb_error)?;
        txn.set_durability(Durability::None).map_err(redb_error)?;
        let result = work(&txn)?;
        txn.commit().map_err(redb_error)?;
        Ok(result)
    }

    /// Writes the pages that a bulk load has left in the cache, so that the disk's free space shows them.
    pub(crate) fn write_cached_pages(&self) -> io::Result<()> {
        self.db.begin_write().map_err(redb_error)?.commit().map_err(redb_error)
    }

    /// Syncs the rows that [`Database::bulk_load`] has written, so that the last commit takes less time.
    pub(crate) fn sync(&self) -> io::Result<()> {
        self.file.sync()
    }

    /// The number of open views. Each one keeps the pages that were freed after it began.
    pub(crate) fn view_count(&self) -> usize {
        Arc::strong_count(&self.db) - 1
    }

    /// Returns the free pages to the file system. Returns false if that must wait for another commit.
    pub(crate) fn release_free_pages(&self) -> io::Result<bool> {
        self.file.verify_header()?;
        self.file.release(&free_pages::find(&*self.file)?)
    }

    /// The last commit, which must not be one of a bulk load.
    pub(crate) fn view(&self) -> io::Result<View> {
        let txn = self.db.begin_read().map_err(redb_error)?;
        let meta = read_meta(&txn)?;
        let rows = txn.open_table(ROWS).map_err(redb_error)?;
        let leases = txn.open_table(LEASES).map_err(redb_error)?;
        let responses = txn.open_table(RESPONSES).map_err(redb_error)?;
        let times = txn.open_table(TIMES).map_err(redb_error)?;

        Ok(View {
            rows,
            leases,
            responses,
            times,
            meta,
            header: self.file.header()?,
            recent: self.recent.clone(),
            file: self.file.clone(),
            corruption: self.corruption.clone(),
            _db: self.db.clone(),
            _disk: self.disk.clone(),
        })
    }
}

pub(crate) fn read_meta(txn: &redb::ReadTransaction) -> io::Result<Meta> {
    let record = txn.open_table(META).map_err(redb_error)?;
    let meta = record.get(META_KEY).map_err(redb_error)?;
    Meta::read(meta.ok_or_else(|| invalid("state.redb lacks its meta record"))?.value())
}

/// A consistent state of the database. redb keeps the old pages while a view exists, and the database
/// stays open even after another one has replaced it.
pub(crate) struct View {
    rows: ReadOnlyTable<(u64, u32), &'static [u8]>,
    leases: ReadOnlyTable<i64, &'static [u8]>,
    responses: ReadOnlyTable<u64, &'static [u8]>,
    times: ReadOnlyTable<u64, (u64, u64, u64)>,
    pub meta: Meta,
    /// Leads to the pages of this state, whatever is committed later.
    header: Header,
    pub recent: Arc<RowCache>,
    pub file: Arc<VerifiedFile>,
    pub corruption: CorruptionFlag,
    /// Dropped after `rows`: the transaction must end before its database closes, and the database
    /// must close before the disk is released.
    _db: Arc<redb::Database>,
    _disk: Arc<dyn Disk>,
}

impl View {
    /// Reads a row with an empty value.
    pub(crate) fn row_without_value<T>(
        &self,
        id: RowId,
        read: impl FnOnce(RowRef<'_>) -> T,
    ) -> io::Result<T> {
        self.stored_row(id, |row| Ok(read(row.without_value())))
    }

    /// The row must exist, because the index and the view always match.
    pub(crate) fn stored_row<T>(
        &self,
        id: RowId,
        read: impl FnOnce(StoredRow<'_>) -> io::Result<T>,
    ) -> io::Result<T> {
        let stored = self.rows.get(id.to_key()).map_err(redb_error)?;
        let stored = stored.ok_or_else(|| {
            invalid(format!("{STATE_FILE} lacks row {}.{}, which the index names", id.revision, id.sub))
        })?;
        read(StoredRow::decode(stored.value())?)
    }

    /// Reads a row as a client sees it.
    pub(crate) fn key_value(&self, id: RowId) -> io::Result<KeyValue> {
        if let Some(encoded) = self.recent.get(id) {
            return share_row(encoded, id);
        }
        let encoded = self.stored_row(id, |row| Ok(Bytes::from(row.expand()?.into_owned())))?;
        self.recent.add(id, encoded.clone());
        share_row(encoded, id)
    }

    /// The [`StoredRow`]s from `start` to `end`, both included, in order. `rev` reverses the order.
    pub(crate) fn rows_between(&self, start: RowId, end: RowId) -> io::Result<RowsRange> {
        self.rows.range_owned(start.to_key()..=end.to_key()).map_err(redb_error)
    }

    pub(crate) fn all_rows(&self) -> io::Result<RowsRange> {
        self.rows_between(RowId::default(), RowId::last_of(Revision::MAX))
    }

    /// See [`Table::open`]. The view must outlive the table.
    pub(super) fn table_of_rows(&self, is_wanted: &dyn Fn(&[u8]) -> bool) -> io::Result<Table> {
        Table::open(self.file.unverified(), &self.header, ROWS.name(), is_wanted)
    }

    /// All leases, in order of their ids.
    pub(crate) fn all_leases(&self) -> io::Result<Vec<(i64, Lease)>> {
        let leases = self.leases.iter().map_err(redb_error)?;
        let read = leases.map(|entry| {
            let (id, encoded) = entry.map_err(redb_error)?;
            Ok((id.value(), Lease::decode(encoded.value())?))
        });
        read.collect()
    }

    /// Reads the stored response with this number, which must exist.
    pub(crate) fn response<T>(
        &self,
        number: u64,
        read: impl FnOnce(&[u8]) -> io::Result<T>,
    ) -> io::Result<T> {
        let stored = self.responses.get(number).map_err(redb_error)?;
        read(stored.ok_or_else(|| invalid(format!("{STATE_FILE} lacks stored response {number}")))?.value())
    }

    /// The stored responses from this number on, in order.
    pub(crate) fn responses_from(&self, number: u64) -> io::Result<ResponsesRange> {
        self.responses.range_owned(number..).map_err(redb_error)
    }

    /// The headers of all stored responses, with their numbers.
    pub(crate) fn response_headers(
        &self,
    ) -> io::Result<impl Iterator<Item = io::Result<(u64, ResponseHeader)>> + use<>> {
        Ok(self.responses_from(0)?.map(|entry| {
            let (number, stored) = entry.map_err(redb_error)?;
            Ok((number.value(), ResponseHeader::decode(stored.value())?))
        }))
    }

    /// The times of the revisions, oldest first.
    pub(crate) fn times(&self) -> io::Result<Vec<TimeSample>> {
        let times = self.times.iter().map_err(redb_error)?;
        let read = times.map(|entry| {
            let (revision, fields) = entry.map_err(redb_error)?;
            let (time_ms, clock_ms, written_bytes) = fields.value();
            Ok(TimeSample { revision: revision.value(), time_ms, clock_ms, written_bytes })
        });
        read.collect()
    }

    /// The number of rows. redb knows this number without counting.
    pub(crate) fn row_count(&self) -> io::Result<u64> {
        self.rows.len().map_err(redb_error)
    }

    /// Fails unless a reader has found all rows. No checksum would show one that it has skipped.
    pub(crate) fn require_row_count(&self, read: u64) -> io::Result<()> {
        let count = self.row_count()?;
        if read == count { Ok(()) } else { Err(invalid(format!("{read} of {count} rows were read"))) }
    }

    /// The CRC32C of a row's encoding, or `None` if the row does not exist.
    pub(crate) fn row_crc(&self, id: RowId) -> io::Result<Option<u32>> {
        let encoded = self.rows.get(id.to_key()).map_err(redb_error)?;
        Ok(encoded.map(|encoded| crc32c::crc32c(encoded.value())))
    }

    /// The last row, and the CRC32C of its encoding.
    pub(crate) fn last_row(&self) -> io::Result<Option<(RowId, u32)>> {
        let last = self.rows.last().map_err(redb_error)?;
        Ok(last.map(|(id, encoded)| (RowId::from_key(id.value()), crc32c::crc32c(encoded.value()))))
    }

    pub(crate) fn disk_bytes(&self) -> io::Result<u64> {
        self.file.len()
    }
}
