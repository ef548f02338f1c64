//! Receives a snapshot.

use std::io;
use std::sync::Arc;

use prost::Message;

use crate::compression;
use crate::database::{Database, invalid};
use crate::frame::{self, Footer, Kind};
use crate::idempotency::ResponseHeader;
use crate::meta::Meta;
use crate::part::{BulkLoader, Part};
use crate::row::{RowId, RowRef};
use crate::times;
use crate::types::{AppliedState, Lease};
use bellwether_base::env::{Disk, File};

/// The file for the received bytes. A restart removes it, and the snapshot is sent again.
pub(crate) const INCOMING_FILE: &str = "snapshot.incoming";

/// The number of responses that are copied into a database at once.
const RESPONSES_PER_BATCH: usize = 1000;

/// The room for the smallest database, and for what the log writes meanwhile, in bytes.
const SPARE_BYTES: u64 = 2 * 1024 * 1024;

/// A snapshot that is being received: written to disk, checked, and then installed.
pub struct SnapshotWriter {
    disk: Arc<dyn Disk>,
    file: Arc<dyn File>,
    written: u64,
    /// The size of the sender's rows, once the header has arrived.
    row_bytes: Option<u64>,
}

impl SnapshotWriter {
    /// Makes a new file. An earlier writer may still use the old file, which has no name any more.
    pub(crate) fn new(disk: Arc<dyn Disk>) -> io::Result<Self> {
        disk.remove(INCOMING_FILE)?;
        Ok(Self { file: disk.open(INCOMING_FILE, true)?, disk, written: 0, row_bytes: None })
    }

    /// Fails with `StorageFull` as soon as the disk may not hold the new database, and frees the file's space. Only at
    /// this point is that harmless: an install that fails stops the node.
    pub fn write(&mut self, chunk: &[u8]) -> io::Result<()> {
        let needed = room_to_install(self.row_bytes.unwrap_or(0), self.written + chunk.len() as u64);
        let room = self.disk.free_bytes().map(|free| free.saturating_add(self.written));
        if let Some(room) = room.filter(|room| *room < needed) {
            self.file.set_len(0)?;
            let why = format!(
                "the disk has no room for a snapshot: it needs {} MiB, and {} MiB are free. Free some space outside of \
                 DATA_DIR, or enlarge the disk",
                needed.div_ceil(1 << 20),
                room >> 20,
            );
            return Err(io::Error::new(io::ErrorKind::StorageFull, why));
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

    /// Checks the complete snapshot and makes it durable. Readers do not see it yet.
    pub fn finish(self) -> io::Result<ReceivedSnapshot> {
        let meta = for_each(&self.file, AfterReading::Keep, |item| match item {
            Item::Row(_, encoded) => RowRef::decode(encoded).map(drop),
            Item::Response(_, stored) => ResponseHeader::decode(stored).map(drop),
            Item::Lease(..) => Ok(()),
        })?;
        times::unpack(&meta.packed_times)?;
        self.file.sync()?;
        Ok(ReceivedSnapshot { applied: meta.applied(), file: self.file })
    }
}

/// The most bytes that the snapshot's file and the new database take together.
///
/// A row that is just over half a page takes a whole one, so the database is up to twice as large as its rows, plus its
/// inner pages. The file gives its space back while the database grows.
fn room_to_install(row_bytes: u64, file_bytes: u64) -> u64 {
    let rows_and_slack = row_bytes.saturating_add(row_bytes.max(file_bytes));
    rows_and_slack.saturating_add(row_bytes / 8 + SPARE_BYTES)
}

/// A complete and checked snapshot on disk, ready for
/// [`Store::install`](super::super::Store::install).
pub struct ReceivedSnapshot {
    pub applied: AppliedState,
    file: Arc<dyn File>,
}

impl ReceivedSnapshot {
    /// Copies the snapshot into a new database, and checks it again on the way. This uses the file up.
    pub(crate) fn copy_into(self, database: &Database) -> io::Result<()> {
        let mut loader = BulkLoader::of(database, compression::is_allowed(self.applied.format));
        let (mut part, mut leases, mut responses) = (Part::default(), Vec::new(), Vec::new());
        let mut meta = for_each(&self.file, AfterReading::Release, |item| {
            match item {
                Item::Lease(id, lease) => leases.push((id, lease)),
                Item::Response(number, stored) => {
                    responses.push((number, stored.to_vec()));
                    if responses.len() >= RESPONSES_PER_BATCH {
                        database.bulk_load_responses(&std::mem::take(&mut responses))?;
                    }
                }
                Item::Row(id, encoded) => {
                    let full = part.add(id, |part| part.extend_from_slice(encoded));
                    if full.map_or(Ok(false), |full| loader.add(&full))? {
                        database.sync()?;
                    }
                }
            }
            Ok(())
        })?;
        loader.add(&part)?;
        meta.set_rows(loader.row_bytes());
        let times = times::unpack(&std::mem::take(&mut meta.packed_times))?;
        meta.has_times = true;
        database.write(|writer| {
            leases.into_iter().try_for_each(|(id, lease)| writer.put_lease(id, Some(lease)))?;
            responses.iter().try_for_each(|(number, stored)| writer.put_response(*number, stored))?;
            times.into_iter().try_for_each(|sample| writer.put_time_sample(sample.revision, Some(sample)))?;
            meta.is_received = true;
            Ok((meta.in_new_database(), ()))
        })
    }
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
