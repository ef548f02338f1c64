//! Reads the log from disk when the node starts. [`CheckedLog::read`] changes nothing, so that the node can still
//! refuse its directory. [`CheckedLog::recover`] then makes the log ready for appends.
//!
//! Every frame was synced before the next one was written, and a segment gets its name only after
//! its header and checkpoint are on disk. So a crash can leave one bad frame at most: the last one.
//! That frame was never acknowledged, and is cut off.
//!
//! ```text
//! frame 1 | frame 2 | torn frame | zeros       a crash: cut the torn frame, and start
//! frame 1 | bad frame | frame 3 | zeros        corruption: do not start
//! ```
//!
//! Any other defect is corruption, and then the log does not open. A node that starts without an entry that it
//! acknowledged could help to elect a leader that lacks the entry.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use super::contents::Contents;
use super::format::{
    self, Checkpoint, FRAME_ALIGN, FRAME_HEADER_BYTES, Frame, HeaderError, Record, SEGMENT_HEADER_BYTES,
};
use super::segment::{
    self, ActiveSegment, DIRECTORY, Listing, Segment, SegmentStart, SpareSlot, segment_path,
};
use super::state::{FrameLocation, Frames};
use bellwether_base::env::blocks::{BLOCK_BYTES, Blocks};
use bellwether_base::env::{Disk, File};
use bellwether_base::types::LogId;

/// The bytes of a segment that are read at a time. A start must not need the memory of a whole segment:
/// the container may have less.
const WINDOW_BYTES: usize = if cfg!(test) { 1024 } else { 4 << 20 };

/// The log as it is on disk.
pub(super) struct Recovered {
    pub contents: Contents,
    pub frames: Frames,
    pub segments: BTreeMap<u64, Segment>,
    pub active: ActiveSegment,
}

/// A log that was read and checked, and whose files are as they were.
#[derive(Default)]
pub struct CheckedLog {
    scanner: Scanner,
    /// The last segment. `None` if the directory has no log.
    active: Option<ActiveSegment>,
}

impl CheckedLog {
    /// Corruption is an error.
    pub fn read(disk: &dyn Disk) -> io::Result<Self> {
        let Listing { segments, marks, .. } = Listing::read(disk)?;
        let Some((&last, older)) = segments.split_last() else { return Ok(Self::default()) };

        // No segment may be missing. A gap shows in the numbers, but a missing last segment only in the marker file.
        check_numbers(&segments)?;
        if let Some(newest) = marks.into_iter().find(|mark| *mark > last) {
            return Err(corrupt(&segment_path(newest), 0, "it is missing, and was the newest segment"));
        }

        let mut scanner = Scanner::default();
        for number in older {
            scanner.scan_segment(disk, *number, false)?;
        }
        let active = scanner.scan_segment(disk, last, true)?;

        // The oldest segments may be gone only if all their entries were purged.
        if let Some((first, last)) = scanner.contents.missing() {
            let why = format!("entries {first} to {last}, which come before it, are gone");
            return Err(corrupt(&segment_path(segments[0]), 0, &why));
        }
        Ok(Self { scanner, active: Some(active) })
    }

    /// Whether the log has neither a vote nor an entry, and never had one.
    pub fn is_blank(&self) -> bool {
        self.last_id().is_none() && self.scanner.contents.vote().is_none()
    }

    pub fn last_id(&self) -> Option<LogId> {
        self.scanner.contents.last_id()
    }

    pub fn last_purged(&self) -> Option<LogId> {
        self.scanner.contents.purged()
    }

    /// Whether this log proves that the entry with this id is not committed, because another one is.
    pub fn contradicts(&self, id: LogId) -> bool {
        let contents = &self.scanner.contents;
        match contents.committed() {
            None => false,
            // Terms never go down along a log.
            Some(committed) if committed.index < id.index => id.term < committed.term,
            // At or below the commit index, the entry that this log knows is the committed one.
            Some(_) => {
                let purged = contents.purged().filter(|purged| purged.index == id.index);
                let held_term = contents.slot(id.index).map(|slot| slot.term);
                let term = held_term.or(purged.map(|purged| purged.term));
                term.is_some_and(|term| term != id.term)
            }
        }
    }

    /// Zeroes a torn tail, or creates the first segment if the log is missing.
    pub(super) fn recover(
        self,
        disk: &dyn Disk,
        spare: &SpareSlot,
        segment_bytes: u64,
    ) -> io::Result<Recovered> {
        *spare.lock() = segment::adopt_spare(disk, &Listing::read(disk)?, segment_bytes)?;
        let Some(active) = self.active else { return create_first_segment(disk, spare, segment_bytes) };

        let Scanner { contents, frames, segments, torn_bytes, .. } = self.scanner;
        if torn_bytes > 0 {
            tracing::warn!(
                file = segment_path(active.number),
                offset = active.tail,
                bytes = torn_bytes,
                "removed an incomplete write from the end of the log: a crash interrupted it, and it was never acknowledged"
            );
            // Zeros replace the torn frame, so that no later start can mistake its remains for a frame.
            active.file.write_at(active.tail, &vec![0; torn_bytes])?;
        }

        // If the process was killed between a write and its sync, the bytes may still be only in the
        // kernel's memory. From here on they count as durable, so the segment is synced now.
        active.file.sync()?;
        disk.sync_dir(DIRECTORY)?;
        Ok(Recovered { contents, frames, segments, active })
    }
}

/// Creates the log in an empty directory.
fn create_first_segment(disk: &dyn Disk, spare: &SpareSlot, segment_bytes: u64) -> io::Result<Recovered> {
    let beginning = SegmentStart { number: 1, checkpoint: &Checkpoint::default(), previous_crc: 0 };
    let active = segment::begin(disk, spare, &beginning, segment_bytes, 0)?;

    // The log's directory is new too, so its entry in the parent must be synced.
    disk.sync_dir("")?;

    let segment = Segment { file: active.file.clone(), bytes: active.bytes, max_index: None };
    Ok(Recovered {
        contents: Contents::default(),
        frames: Frames::default(),
        segments: BTreeMap::from([(active.number, segment)]),
        active,
    })
}

/// Fails if the ascending segment numbers have a gap.
fn check_numbers(numbers: &[u64]) -> io::Result<()> {
    for pair in numbers.windows(2) {
        if pair[1] != pair[0] + 1 {
            let why = format!("it is missing, although {} exists", segment_path(pair[1]));
            return Err(corrupt(&segment_path(pair[0] + 1), 0, &why));
        }
    }
    Ok(())
}

/// Scans consecutive segments, and accumulates the state of the log from their records.
#[derive(Default)]
pub(super) struct Scanner {
    pub contents: Contents,
    pub frames: Frames,
    pub segments: BTreeMap<u64, Segment>,
    /// Whether purged entries stay readable as long as a segment has them.
    keeps_purged: bool,
    /// The length of the torn frame after the last good one.
    torn_bytes: usize,
    /// The CRC of the last frame that was read, or `None` before the first segment.
    previous_crc: Option<u32>,
    /// The buffer of one segment's [`Window`], reused for the next.
    buffer: Vec<u8>,
}

impl Scanner {
    pub(crate) fn with_purged_entries() -> Self {
        Self { keeps_purged: true, ..Self::default() }
    }

    /// Scans one segment, and returns it ready for appends. Only the last segment may have a torn tail. After an
    /// error, the scanner still holds the frames before the corruption, which `salvage` relies on.
    pub(crate) fn scan_segment(
        &mut self,
        disk: &dyn Disk,
        number: u64,
        is_last: bool,
    ) -> io::Result<ActiveSegment> {
        let path = segment_path(number);
        let file = disk.open(&path, false)?;
        let mut window = Window::new(file.clone(), std::mem::take(&mut self.buffer))?;
        let bytes = window.length as u64;
        let epoch = check_header(&path, number, window.bytes_from(0, SEGMENT_HEADER_BYTES)?)?;

        // The segment is registered first, so that its intact frames stay readable if a later one is corrupt.
        self.segments.insert(number, Segment { file: file.clone(), bytes, max_index: None });
        let frames_before = self.frames.end();
        let tail = self.replay_frames(number, epoch, &mut window)?;
        debug_assert!(
            tail.is_multiple_of(FRAME_ALIGN),
            "the header and all frames are padded to the alignment"
        );
        if tail > window.length {
            return Err(corrupt(
                &path,
                bytes,
                "the file ends inside a frame's padding: it has been cut short",
            ));
        }

        self.torn_bytes = check_rest(&path, &mut window, epoch, tail, is_last)?;
        self.buffer = window.bytes;

        let block = read_partial_block(&*file, tail)?;
        let previous_crc = self.previous_crc.unwrap_or_default();
        let frames = self.frames.end() - frames_before;
        Ok(ActiveSegment { number, epoch, file, bytes, tail: tail as u64, block, previous_crc, frames })
    }

    /// Replays the frames of a segment. Returns the offset after the last good frame.
    fn replay_frames(&mut self, number: u64, epoch: u64, window: &mut Window) -> io::Result<usize> {
        let path = segment_path(number);
        let mut at = SEGMENT_HEADER_BYTES;
        while let Some(frame) = window.frame(at, epoch)? {
            // Each frame stores the CRC of its predecessor, even across segments, which exposes a frame or a segment
            // that is valid in itself but belongs to another history.
            if self.previous_crc.is_some_and(|crc| crc != frame.previous_crc) {
                return Err(corrupt(&path, at as u64, "this frame does not follow the one before it"));
            }

            self.replay_frame(number, at, &frame).map_err(|error| match error.kind() {
                io::ErrorKind::Unsupported => newer(&path, &format!("at byte {at}, {error}")),
                _ => corrupt(&path, at as u64, &error.to_string()),
            })?;
            self.previous_crc = Some(frame.crc);
            at += frame.padded_len();
        }

        if at == SEGMENT_HEADER_BYTES {
            // The first frame was durable before the file got its name, so a crash cannot have torn it.
            return Err(corrupt(&path, at as u64, "its first frame is bad"));
        }
        Ok(at)
    }

    /// Applies the records of one frame, and registers its location.
    fn replay_frame(&mut self, number: u64, offset: usize, frame: &Frame<'_>) -> io::Result<()> {
        let frame_number = self.frames.end();
        let is_first_frame = self.previous_crc.is_none();
        let mut max_index = None;

        format::read_records(frame.bytes, |record| match record {
            // The oldest checkpoint stands in for the removed segments. Later ones are only checked.
            Record::Checkpoint(checkpoint) if is_first_frame => {
                self.contents = Contents::from_checkpoint(&checkpoint);
                Ok(())
            }
            // A salvage skips ordinary purges, to keep their entries readable. But a purge of entry 0, or of an entry
            // that the log lacks, stands for data that arrived as a whole database, so it is still applied.
            Record::Purge(upto)
                if self.keeps_purged
                    && upto.index > 0
                    && self.contents.slot(upto.index).is_some_and(|slot| slot.term == upto.term) =>
            {
                Ok(())
            }
            record => {
                if let Record::Entry { id, .. } = record {
                    max_index = max_index.max(Some(id.index));
                }
                self.contents.replay(record, frame_number)
            }
        })?;

        self.frames.push(FrameLocation { segment: number, offset: offset as u64 });
        if let Some(segment) = self.segments.get_mut(&number) {
            segment.max_index = segment.max_index.max(max_index);
        }
        Ok(())
    }
}

/// Reads the bytes from the start of the tail's block up to the tail. Appends write whole blocks, so the next one
/// must repeat these bytes.
fn read_partial_block(file: &dyn File, tail: usize) -> io::Result<Blocks> {
    let mut bytes = vec![0; tail % BLOCK_BYTES];
    file.read_at((tail - bytes.len()) as u64, &mut bytes)?;

    let mut block = Blocks::default();
    block.extend(&bytes);
    Ok(block)
}

/// The part of a segment that is in memory. It only moves forward.
struct Window {
    file: Arc<dyn File>,
    /// The size of the file.
    length: usize,
    /// The offset of the first byte in `bytes`.
    start: usize,
    bytes: Vec<u8>,
}

impl Window {
    /// Begins at the start of the file, with the memory of `buffer`.
    fn new(file: Arc<dyn File>, mut buffer: Vec<u8>) -> io::Result<Self> {
        buffer.clear();
        Ok(Self { length: file.len()? as usize, file, start: 0, bytes: buffer })
    }

    /// The bytes from `at` on: at least `wanted` of them, unless the file ends before.
    fn bytes_from(&mut self, at: usize, wanted: usize) -> io::Result<&[u8]> {
        debug_assert!(at >= self.start, "the window only moves forward");

        let left = self.length.saturating_sub(at);
        if at + wanted.min(left) > self.start + self.bytes.len() {
            // Slide the window to `at`, keeping the bytes from there on that are already in memory.
            let passed = (at - self.start).min(self.bytes.len());
            self.bytes.drain(..passed);
            self.start = at;

            let held = self.bytes.len();
            self.bytes.resize(wanted.max(WINDOW_BYTES).min(left), 0);
            self.file.read_at((at + held) as u64, &mut self.bytes[held..])?;
        }
        Ok(self.bytes.get(at - self.start..).unwrap_or_default())
    }

    /// The frame at `at`, if it is whole.
    fn frame(&mut self, at: usize, epoch: u64) -> io::Result<Option<Frame<'_>>> {
        let Some(bytes) = format::frame_bytes(self.bytes_from(at, FRAME_HEADER_BYTES)?, at, epoch) else {
            return Ok(None);
        };
        Ok(format::read_frame(self.bytes_from(at, bytes)?, at, epoch))
    }

    /// Whether a frame begins at `at` and ends after the end of the file. The log never begins a frame
    /// that does not fit into the file, so the file was cut short later.
    fn is_cut_off(&mut self, at: usize, epoch: u64) -> io::Result<bool> {
        let left = self.length - at;
        let rest = self.bytes_from(at, FRAME_HEADER_BYTES)?;
        Ok(match left < FRAME_HEADER_BYTES {
            true => rest.iter().any(|byte| *byte != 0),
            false => format::frame_bytes(rest, at, epoch).is_some_and(|bytes| bytes > left),
        })
    }
}

/// Validates the header of segment `number`, and returns its epoch.
fn check_header(path: &str, number: u64, bytes: &[u8]) -> io::Result<u64> {
    match format::read_segment_header(bytes) {
        Ok(header) if header.number == number => Ok(header.epoch),
        Ok(header) => Err(corrupt(path, 0, &format!("it is segment {} by its header", header.number))),
        Err(HeaderError::Corrupt(why)) => Err(corrupt(path, 0, why)),
        Err(HeaderError::Newer(format)) => Err(newer(
            path,
            &format!("it has format {format} and this version reads up to {}", format::FORMAT),
        )),
    }
}

/// Decides what follows the last good frame: zeros, a torn frame, or corruption. Returns the length of the torn
/// frame.
fn check_rest(path: &str, window: &mut Window, epoch: u64, tail: usize, is_last: bool) -> io::Result<usize> {
    let file = window.file.clone();
    let Some(end) = last_written(&*file, tail, window.length)? else { return Ok(0) };

    // A segment is complete before the next one begins, so only the last one can have a torn frame.
    if !is_last {
        return Err(corrupt(path, tail as u64, "a bad frame, and the log goes on in the next segment"));
    }

    // This is evaluated before the search below, because the window cannot move back to the tail.
    let is_cut_off = window.is_cut_off(tail, epoch)?;

    // A later intact frame proves that the bad one had been synced. The length field of the bad frame cannot be
    // trusted, so every aligned offset is tried.
    for at in (tail..=end).step_by(FRAME_ALIGN).skip(1) {
        if window.frame(at, epoch)?.is_some() {
            let why = format!("a bad frame, and a good one after it at byte {at}");
            return Err(corrupt(path, tail as u64, &why));
        }
    }

    if is_cut_off {
        return Err(corrupt(path, tail as u64, "the file ends inside a frame: it has been cut short"));
    }
    Ok(end + 1 - tail)
}

/// The offset of the last byte from `tail` on that is not zero. Most segments end in megabytes of zeros. The
/// search goes block by block, because compilers turn such a loop into one that checks many bytes at a time.
fn last_written(file: &dyn File, tail: usize, length: usize) -> io::Result<Option<usize>> {
    let mut last = None;
    let mut at = tail;
    let mut part = vec![0; WINDOW_BYTES.min(length.saturating_sub(tail))];
    while at < length {
        part.truncate(length - at);
        file.read_at(at as u64, &mut part)?;

        let zeros = part.rchunks(BLOCK_BYTES).take_while(|block| is_all_zeros(block)).map(<[u8]>::len);
        let end = part.len() - zeros.sum::<usize>();
        if let Some(position) = part[..end].iter().rposition(|byte| *byte != 0) {
            last = Some(at + position);
        }
        at += part.len();
    }
    Ok(last)
}

/// Folds all bytes instead of stopping at the first nonzero one, so that the compiler can vectorize the loop.
fn is_all_zeros(block: &[u8]) -> bool {
    block.iter().fold(0, |all, byte| all | byte) == 0
}

pub(super) fn corrupt(path: &str, offset: u64, why: &str) -> io::Error {
    io::Error::new(
        io::ErrorKind::InvalidData,
        format!("the log is corrupt: DATA_DIR/{path} at byte {offset}: {why}"),
    )
}

fn newer(path: &str, why: &str) -> io::Error {
    io::Error::new(
        io::ErrorKind::Unsupported,
        format!("DATA_DIR/{path} was written by a newer version: {why}. Start that version again"),
    )
}
