//! Receives a snapshot.

use std::io;
use std::sync::Arc;

use prost::Message;
use rand::Rng as _;

use crate::Store;
use crate::database::{BulkLoader, CorruptionFlag, Database, Meta, NEW_STATE_FILE, Part, compression};
use crate::model::frame::{self, Footer, Kind};
use crate::model::{AppliedState, Lease, ResponseHeader, RowId, RowRef};
use crate::state::times;
use bellwether_base::env::random::rng;
use bellwether_base::env::{Disk, File};
use bellwether_base::error::invalid;
use bellwether_base::free_space;

/// The file for the received bytes. A restart removes it, and the snapshot is sent again.
const INCOMING_FILE: &str = "snapshot.incoming";

/// The number of responses that are copied into a database at once.
const RESPONSES_PER_BATCH: usize = 1000;

/// A snapshot that is being received: written to disk, checked, and then turned into a database.
///
/// All of that may fail and be repeated, because the engine learns of the snapshot only afterwards.
pub struct SnapshotWriter {
    disk: Arc<dyn Disk>,
    file: Arc<dyn File>,
    written: u64,
    /// The size of the sender's rows, once the header has arrived.
    row_bytes: Option<u64>,
    /// For the new database.
    recent_bytes: u64,
    corruption: CorruptionFlag,
}

impl Store {
    pub fn receive(&self) -> io::Result<SnapshotWriter> {
        let shared = &self.inner.shared;
        shared.check()?;
        let recent_bytes = shared.state.read().view.recent.capacity();
        SnapshotWriter::new(shared.disk.clone(), recent_bytes, shared.corruption.clone())
    }
}

impl SnapshotWriter {
    /// Makes a new file. An earlier writer may still use the old file, which has no name any more.
    pub(crate) fn new(
        disk: Arc<dyn Disk>,
        recent_bytes: u64,
        corruption: CorruptionFlag,
    ) -> io::Result<Self> {
        disk.remove(INCOMING_FILE)?;
        let file = disk.open(INCOMING_FILE, true)?;
        Ok(Self { disk, file, written: 0, row_bytes: None, recent_bytes, corruption })
    }

    /// Fails with `StorageFull`, and frees the file's space, if the disk cannot even hold the bare rows.
    pub fn write(&mut self, chunk: &[u8]) -> io::Result<()> {
        let missing = self.row_bytes.unwrap_or(0).saturating_sub(self.written);
        if let Err(error) = self.require_room(missing.max(chunk.len() as u64)) {
            return self.file.set_len(0).and(Err(error));
        }

        self.file.write_at(self.written, chunk)?;
        self.written += chunk.len() as u64;
        if self.row_bytes.is_none() {
            // The header may still be incomplete. If it is corrupt, `finish` says so.
            let frames = frame::Reader::new(frame::SNAPSHOT, &self.file);
            let header = frames.and_then(|mut frames| Meta::read(&frames.next()?.1));
            self.row_bytes = header.ok().map(|meta| meta.stored_bytes());
        }
        Ok(())
    }

    /// Checks the complete snapshot, and builds a durable database from it, which readers do not see yet. Fails with
    /// `StorageFull` rather than fill the disk. A failure leaves no file behind.
    pub fn finish(self) -> io::Result<ReceivedSnapshot> {
        self.disk.remove(INCOMING_FILE)?;
        let meta = for_each(&self.file, AfterReading::Keep, |item| match item {
            Item::Row(_, encoded) => RowRef::decode(encoded).map(drop),
            Item::Response(_, stored) => ResponseHeader::decode(stored).map(drop),
            Item::Lease(..) => Ok(()),
        })?;
        let applied = meta.applied();

        // The name is unique, because the engine may still hold an earlier snapshot.
        let name = format!("{NEW_STATE_FILE}.{:016x}", rng().next_u64());
        let file = TemporaryFile { disk: self.disk.clone(), name };
        let database =
            Database::create_named(&self.disk, &file.name, self.recent_bytes, self.corruption.clone())?;
        self.copy_into(&database, compression::is_allowed(applied.format))?;
        Ok(ReceivedSnapshot { applied, database, file })
    }

    fn require_room(&self, bytes: u64) -> io::Result<()> {
        if self
            .disk
            .free_bytes()
            .is_none_or(|free| free >= bytes.saturating_add(free_space::SNAPSHOT_SPARE_BYTES))
        {
            return Ok(());
        }
        let why = format!(
            "the disk has no room for a snapshot with {} MiB of data, which can take up to twice that. Free some space \
             outside of DATA_DIR, or enlarge the disk",
            self.row_bytes.unwrap_or(0).div_ceil(1 << 20).max(1),
        );
        Err(io::Error::new(io::ErrorKind::StorageFull, why))
    }

    /// Checks the snapshot again on the way. Its file gives its space back while the database grows.
    fn copy_into(&self, database: &Database, compresses: bool) -> io::Result<()> {
        let require_pages = |bytes: usize| {
            if self.disk.free_bytes().is_some_and(|free| free < free_space::SNAPSHOT_TIGHT_BYTES) {
                database.write_cached_pages()?;
            }
            // Pages may be half empty.
            self.require_room(2 * bytes as u64)
        };
        let size_of = |responses: &[(u64, Vec<u8>)]| responses.iter().map(|(_, it)| it.len()).sum::<usize>();

        let mut loader = BulkLoader::of(database, compresses);
        let (mut part, mut leases, mut responses) = (Part::default(), Vec::new(), Vec::new());
        let mut meta = for_each(&self.file, AfterReading::Release, |item| {
            match item {
                Item::Lease(id, lease) => leases.push((id, lease)),
                Item::Response(number, stored) => {
                    responses.push((number, stored.to_vec()));
                    if responses.len() >= RESPONSES_PER_BATCH {
                        require_pages(size_of(&responses))?;
                        database.bulk_load_responses(&std::mem::take(&mut responses))?;
                    }
                }
                Item::Row(id, encoded) => {
                    if let Some(full) = part.add(id, |part| part.extend_from_slice(encoded)) {
                        require_pages(full.bytes())?;
                        if loader.add(&full)? {
                            database.sync()?;
                        }
                    }
                }
            }
            Ok(())
        })?;

        let times = times::unpack(&std::mem::take(&mut meta.packed_times))?;
        require_pages(
            part.bytes() + size_of(&responses) + size_of_val(&leases[..]) + size_of_val(&times[..]),
        )?;
        loader.add(&part)?;
        meta.set_rows(loader.row_bytes());
        meta.has_times = true;
        meta.is_received = true;
        database.write(|writer| {
            leases.into_iter().try_for_each(|(id, lease)| writer.put_lease(id, Some(lease)))?;
            responses.iter().try_for_each(|(number, stored)| writer.put_response(*number, stored))?;
            times.into_iter().try_for_each(|sample| writer.put_time_sample(sample.revision, Some(sample)))?;
            Ok((meta.in_new_database(), ()))
        })
    }
}

/// The complete database of a snapshot, ready for [`Store::install`].
pub struct ReceivedSnapshot {
    pub applied: AppliedState,
    database: Database,
    file: TemporaryFile,
}

impl ReceivedSnapshot {
    /// The database, ready for [`Database::publish`]. No other replacement may be under way.
    pub(crate) fn into_replacement(self) -> io::Result<Database> {
        self.file.disk.rename(&self.file.name, NEW_STATE_FILE)?;
        Ok(self.database)
    }
}

struct TemporaryFile {
    disk: Arc<dyn Disk>,
    name: String,
}

impl Drop for TemporaryFile {
    fn drop(&mut self) {
        // If this fails, the next start removes the file.
        let _ = self.disk.remove(&self.name);
    }
}

/// Removes the files of snapshots that were never installed.
pub(crate) fn remove_leftovers(disk: &dyn Disk) -> io::Result<()> {
    let mut names = disk.list("")?;
    names.retain(|name| name == INCOMING_FILE || name.starts_with(NEW_STATE_FILE));
    names.iter().try_for_each(|name| disk.remove(name))
}

enum Item<'a> {
    Row(RowId, &'a [u8]),
    Lease(i64, Lease),
    /// The number of a stored response, and the response.
    Response(u64, &'a [u8]),
}

#[derive(Clone, Copy, PartialEq)]
enum AfterReading {
    Keep,
    /// The file system gets the space of the frames back.
    Release,
}

/// Reads a whole stream, and calls `each` for every lease, response and row. The stream must have a
/// header, parts with leases, with responses and with rows in order, and a matching footer. Anything else
/// is an error.
fn for_each(
    file: &Arc<dyn File>,
    after: AfterReading,
    mut each: impl FnMut(Item<'_>) -> io::Result<()>,
) -> io::Result<Meta> {
    let mut frames = frame::Reader::new(frame::SNAPSHOT, file)?;
    let mut hasher = blake3::Hasher::new();
    let (kind, raw) = frames.next()?;
    if kind != Kind::Header {
        return Err(invalid("the snapshot does not begin with its header"));
    }
    let meta = Meta::read(&raw)?;
    hasher.update(&raw);
    let mut last = RowId::default();
    let (mut rows, mut leases, mut responses) = (0, 0, 0);
    let mut next_response = None;
    let footer = loop {
        let (kind, raw) = frames.next()?;
        if after == AfterReading::Release {
            frames.release();
        }
        let mut part = raw.as_slice();
        match kind {
            Kind::Header => return Err(invalid("the snapshot has a second header")),
            Kind::Keys => return Err(invalid("the snapshot has a frame of a checkpoint")),
            Kind::Footer => break Footer::decode(raw.as_slice()).map_err(invalid)?,
            Kind::Rows | Kind::Leases | Kind::Responses => hasher.update(&raw),
        };
        while kind == Kind::Leases && !part.is_empty() {
            let (id, lease) = frame::take_lease(&mut part)?;
            each(Item::Lease(id, lease))?;
            leases += 1;
        }
        while kind == Kind::Responses && !part.is_empty() {
            let (number, stored) = frame::take_response(&mut part)?;
            if next_response.is_some_and(|next| next != number) {
                return Err(invalid(format!("stored response {number} of the snapshot is out of order")));
            }
            next_response = number.checked_add(1);
            each(Item::Response(number, stored))?;
            responses += 1;
        }
        while !part.is_empty() {
            let (id, encoded) = frame::take_row(&mut part)?;
            if id <= last || id.revision > meta.revision {
                return Err(invalid(format!(
                    "row {}.{} of the snapshot is out of place",
                    id.revision, id.sub
                )));
            }
            each(Item::Row(id, encoded))?;
            last = id;
            rows += 1;
        }
    };
    let counted = footer.rows == rows && footer.leases == leases && footer.answers == responses;
    if !counted || footer.hash[..] != hasher.finalize().as_bytes()[..] || !frames.at_end() {
        return Err(invalid("the snapshot does not match its footer"));
    }
    Ok(meta)
}
