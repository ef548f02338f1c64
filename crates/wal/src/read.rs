//! Reads entries: the newest from memory, older ones from their segments.

use std::io;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;

use super::format::{self, ENTRY_HEADER_BYTES};
use super::recover::corrupt;
use super::segment::segment_path;
use super::state::LogState;
use super::{Entry, EntryKind};
use bellwether_base::env::File;
use bellwether_base::types::{LogId, LogIndex};

/// Neighbouring entries on disk are read together up to this size...
const MAX_EXTENT_BYTES: u64 = 1 << 20;
/// ... unless the gap between two of them is larger than this, as after a truncation.
const MAX_GAP_BYTES: u64 = 4096;

/// The entries to read. The plan is made under the log's lock, and the disk is read without the lock.
#[derive(Default)]
pub(super) struct ReadPlan {
    extents: Vec<Extent>,
    /// The entries from memory, which follow those of the extents.
    cached: Vec<Entry>,
}

/// A contiguous range of a segment, whose entries are fetched with a single read.
struct Extent {
    segment: u64,
    file: Arc<dyn File>,
    bytes: Range<u64>,
    wanted: Vec<PlannedEntry>,
}

struct PlannedEntry {
    id: LogId,
    kind: EntryKind,
    record: Range<u64>,
}

impl ReadPlan {
    /// Plans a read. The plan has at least one entry if the log holds the first entry of `range`.
    pub(crate) fn new(state: &LogState, range: Range<LogIndex>, max_bytes: usize) -> io::Result<Self> {
        let contents = &state.contents;
        let range = range.start.max(contents.first())..range.end.min(contents.end());
        let mut plan = Self::default();
        let mut bytes = 0;
        for index in range.clone() {
            let Some(slot) = contents.slot(index) else { break };
            bytes += slot.payload_bytes as usize;
            if bytes > max_bytes && index > range.start {
                break;
            }
            match state.cache.get(index) {
                Some(entry) => plan.cached.push(entry.clone()),
                None => plan.add_from_disk(state, index)?,
            }
        }
        Ok(plan)
    }

    fn add_from_disk(&mut self, state: &LogState, index: LogIndex) -> io::Result<()> {
        let slot = state.contents.slot(index);
        let location = slot.and_then(|slot| state.frames.get(slot.frame));
        let segment = location.and_then(|location| state.segments.get(&location.segment));
        let (Some(slot), Some(location), Some(segment)) = (slot, location, segment) else {
            // The case is impossible, because the cache only drops entries that are on disk.
            return Err(io::Error::other(format!("entry {index} is neither in memory nor on disk")));
        };
        let start = location.offset + u64::from(slot.at);
        let record = start..start + ENTRY_HEADER_BYTES as u64 + u64::from(slot.payload_bytes);
        let id = LogId { term: slot.term, index };
        let wanted = PlannedEntry { id, kind: slot.kind, record: record.clone() };
        match self.extents.last_mut() {
            Some(extent) if extent.segment == location.segment && extent.can_include(&record) => {
                extent.bytes.end = record.end;
                extent.wanted.push(wanted);
            }
            _ => self.extents.push(Extent {
                segment: location.segment,
                file: segment.file.clone(),
                bytes: record,
                wanted: vec![wanted],
            }),
        }
        Ok(())
    }

    pub(crate) fn read(self) -> io::Result<Vec<Entry>> {
        if self.extents.is_empty() {
            return Ok(self.cached);
        }
        let mut entries = Vec::new();
        for extent in self.extents {
            extent.read(&mut entries)?;
        }
        entries.extend(self.cached);
        Ok(entries)
    }
}

/// The location on disk of an entry that was synced.
pub struct EntryOffset {
    id: LogId,
    segment: u64,
    file: Arc<dyn File>,
    offset: u64,
}

impl EntryOffset {
    /// The location of the last durable entry, if the log holds one.
    pub(super) fn newest(state: &LogState) -> Option<Self> {
        let id = state.durable_id()?;
        let slot = state.contents.slot(id.index)?;
        let location = state.frames.get(slot.frame)?;
        let file = state.segments.get(&location.segment)?.file.clone();
        Some(Self { id, segment: location.segment, file, offset: location.offset + u64::from(slot.at) })
    }

    /// Fails if the entry is not there any more, because somebody has written over the segment. The log itself never
    /// does that, not even when it truncates or purges the entry.
    pub fn check(&self) -> io::Result<()> {
        let is_there = || {
            let mut header = [0; ENTRY_HEADER_BYTES];
            match self.file.read_at(self.offset, &mut header) {
                Ok(()) => format::is_entry(&header, self.id),
                // A read that fails proves nothing about the contents.
                Err(error) => error.kind() != io::ErrorKind::UnexpectedEof,
            }
        };
        if is_there() {
            return Ok(());
        }
        // Appends bypass the kernel's cache, so only the disk can prove that the entry is gone.
        self.file.forget_cached(0, self.offset + MAX_EXTENT_BYTES);
        let why = format!("entry {} was written here, and is gone", self.id);
        if is_there() { Ok(()) } else { Err(corrupt(&segment_path(self.segment), self.offset, &why)) }
    }
}

impl Extent {
    fn can_include(&self, record: &Range<u64>) -> bool {
        record.start >= self.bytes.end
            && record.start - self.bytes.end <= MAX_GAP_BYTES
            && record.end - self.bytes.start <= MAX_EXTENT_BYTES
    }

    fn read(self, entries: &mut Vec<Entry>) -> io::Result<()> {
        let mut bytes = vec![0; (self.bytes.end - self.bytes.start) as usize];
        self.file.read_at(self.bytes.start, &mut bytes)?;
        let bytes = Bytes::from(bytes);
        for PlannedEntry { id, kind, record } in self.wanted {
            let at = (record.start - self.bytes.start) as usize;
            let end = (record.end - self.bytes.start) as usize;
            let record_bytes = bytes.slice(at..end);
            if !format::entry_is_intact(&record_bytes, id) {
                let why = format!("entry {id} is not what was written");
                return Err(corrupt(&segment_path(self.segment), record.start, &why));
            }
            entries.push(Entry { id, kind, payload: record_bytes.slice(ENTRY_HEADER_BYTES..) });
        }
        Ok(())
    }
}
