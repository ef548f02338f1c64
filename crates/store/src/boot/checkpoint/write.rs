//! Writes a checkpoint.

use std::io;
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use prost::Message;

use super::{CHECKPOINT_FILE, FORMAT, Footer, Header, NEW_CHECKPOINT_FILE, record};
use crate::database::View;
use crate::index::{History, Latest, Older};
use crate::model::frame::{self, Kind};
use crate::state::{SharedStore, StoreState};
use bellwether_base::env::{Disk, File};
use bellwether_base::types::Revision;

/// The size of a complete part, in raw bytes. One step writes one part, which takes a few
/// milliseconds.
const PART_BYTES: usize = 256 * 1024;
/// The number of keys, and of versions, that are read under one lock of the state. The lock lasts a
/// fraction of a millisecond, during which no entry is applied.
const KEYS_PER_LOCK: usize = 500;
const VERSIONS_PER_LOCK: usize = 5_000;

/// A checkpoint that is being written.
pub(crate) struct CheckpointWriter {
    disk: Arc<dyn Disk>,
    file: Arc<dyn File>,
    written: u64,
    /// The checkpoint has the rows up to this revision.
    upto: Revision,
    /// The last key that was read from the index.
    cursor: Option<Bytes>,
    footer: Footer,
}

/// A key as it was at the checkpoint's revision.
struct KeySnapshot {
    key: Bytes,
    older: Vec<Older>,
    newest: Newest,
}

enum Newest {
    /// The newest version, with the key's lease.
    Known(Latest, i64),
    /// The key has a newer version by now, so the details of this version must be read from the
    /// database.
    InDatabase(Older),
}

#[derive(Default)]
struct KeyBatch {
    found: Vec<KeySnapshot>,
    /// The last key that was read, or `None` if no key is left.
    last: Option<Bytes>,
}

impl CheckpointWriter {
    /// Begins a checkpoint of the rows in the view. Returns `None` if the view has no rows.
    pub(crate) fn begin(disk: &Arc<dyn Disk>, view: &View) -> io::Result<Option<Self>> {
        let Some((last, last_crc)) = view.last_row()? else { return Ok(None) };
        disk.remove(NEW_CHECKPOINT_FILE)?;
        let file = disk.open(NEW_CHECKPOINT_FILE, true)?;
        let upto = view.meta.revision;
        let header = Header {
            format: FORMAT,
            generation: view.meta.generation,
            revision: upto,
            swept: Some(view.meta.sweep().reached.into()),
            last: Some(last.into()),
            last_crc,
        };
        let (written, cursor, footer) = (0, None, Footer::default());
        let mut checkpoint_writer = Self { disk: disk.clone(), file, written, upto, cursor, footer };
        let mut start = BytesMut::from(&frame::CHECKPOINT.magic[..]);
        frame::write(Kind::Header, &header.encode_to_vec(), &mut start)?;
        checkpoint_writer.write(&start)?;
        Ok(Some(checkpoint_writer))
    }

    /// The versions that are written so far.
    pub(crate) fn versions(&self) -> u64 {
        self.footer.versions
    }

    /// Writes the next part. Returns true once the checkpoint is complete and has its final name.
    pub(crate) fn step(&mut self, shared: &SharedStore) -> io::Result<bool> {
        let mut part = Vec::new();
        while part.len() < PART_BYTES {
            let (batch, view) = {
                let state = shared.state.read();
                (self.read_keys(&state), state.view.clone())
            };
            for found in batch.found {
                self.put(found, &view, &mut part)?;
            }
            match batch.last {
                Some(key) => self.cursor = Some(key),
                None => {
                    self.write_part(&part)?;
                    self.finish()?;
                    return Ok(true);
                }
            }
        }
        self.write_part(&part)?;
        Ok(false)
    }

    /// Reads the next keys, as they were at the checkpoint's revision.
    fn read_keys(&self, state: &StoreState) -> KeyBatch {
        let mut batch = KeyBatch::default();
        let (mut versions, mut last) = (0, None);
        for (key, history) in state.index.after(self.cursor.as_deref()).take(KEYS_PER_LOCK) {
            last = Some(key);
            if let Some(found) = self.find(state, key, history) {
                versions += found.older.len();
                batch.found.push(found);
            }
            if versions >= VERSIONS_PER_LOCK {
                break;
            }
        }
        batch.last = last.map(Bytes::copy_from_slice);
        batch
    }

    /// Returns `None` if all versions of the key are newer than the checkpoint.
    fn find(&self, state: &StoreState, key: &[u8], history: &History) -> Option<KeySnapshot> {
        let latest = history.latest();
        let mut older: Vec<Older> =
            history.older().take_while(|version| version.id().revision <= self.upto).collect();
        let newest = match latest.id.revision <= self.upto {
            true => Newest::Known(latest, state.leases.of_key(key)),
            false => Newest::InDatabase(older.pop()?),
        };
        Some(KeySnapshot { key: Bytes::copy_from_slice(key), older, newest })
    }

    fn put(&mut self, found: KeySnapshot, view: &View, part: &mut Vec<u8>) -> io::Result<()> {
        let KeySnapshot { key, older, newest } = found;
        let (latest, lease) = match newest {
            Newest::Known(latest, lease) => (latest, lease),
            Newest::InDatabase(version) if version.is_live() => {
                let id = version.id();
                view.stored_row(id, |row| Ok((Latest::of(id, &row), row.without_value().lease)))?
            }
            Newest::InDatabase(version) => (Latest::tombstone(version.id()), 0),
        };
        self.footer.keys += 1;
        self.footer.versions += 1 + older.len() as u64;
        record::put(&key, lease, &older, latest, part);
        Ok(())
    }

    fn write_part(&mut self, part: &[u8]) -> io::Result<()> {
        let mut frame = BytesMut::new();
        if !part.is_empty() {
            frame::write(Kind::Keys, part, &mut frame)?;
        }
        self.write(&frame)
    }

    /// Writes and syncs `bytes`. Many small syncs are better than a single one at the end, because
    /// the log's next sync would have to wait for that one.
    fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.file.write_synced(self.written, bytes)?;
        self.written += bytes.len() as u64;
        Ok(())
    }

    fn finish(&mut self) -> io::Result<()> {
        let mut frame = BytesMut::new();
        frame::write(Kind::Footer, &self.footer.encode_to_vec(), &mut frame)?;
        self.write(&frame)?;
        self.disk.rename(NEW_CHECKPOINT_FILE, CHECKPOINT_FILE)?;
        self.disk.sync_dir("")
    }
}
