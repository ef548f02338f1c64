//! Segment files: their names, and how a new segment is made.
//!
//! A segment has its size, and zeros in all of it, before the first append. The zeros are written
//! ahead of time by a separate worker, so that no append waits for them. Such a prepared file is a
//! *spare*. To become a segment, a spare gets a header and a checkpoint. The file is renamed only
//! after both are durable, so every file with a segment's name has them:
//!
//! ```text
//! 5f0c93a1b2d4e687.filling   zeros are being written
//! 5f0c93a1b2d4e687.spare     all zeros are on disk
//! 00000007.seg               header and checkpoint are on disk
//! ```
//!
//! The names of spares are random. So a worker that outlives its log cannot write to a file that a
//! later log has taken over.

use std::io;
use std::sync::Arc;

use parking_lot::Mutex;
use rand::Rng;

use super::format::{self, Checkpoint, SegmentHeader};
use bellwether_base::env::blocks::{BLOCK_BYTES, Blocks};
use bellwether_base::env::{Disk, File, fenced_disk};
use bellwether_base::metrics::background::BackgroundWork;
use bellwether_base::types::LogIndex;

pub(super) const DIRECTORY: &str = "log";
const SEGMENT_SUFFIX: &str = ".seg";
/// A file of zeros that is complete and synced.
const SPARE_SUFFIX: &str = ".spare";
/// A file of zeros that may be incomplete.
const FILLING_SUFFIX: &str = ".filling";

/// An empty file whose name has the number of the newest segment. Nothing else shows that the last segment is
/// missing, because the segments before it look like a complete log.
const NEWEST_SUFFIX: &str = ".newest";

/// How many zeros are written and synced at a time. An append's sync may have to wait for this one,
/// so the number is small enough for a few milliseconds.
const FILL_CHUNK_BYTES: usize = 1 << 20;

/// The largest buffer that is kept for the next write, in bytes.
const MAX_KEPT_BYTES: usize = 4 << 20;

/// The size of a segment that is needed at once: at the first start, or when appends were faster
/// than the worker that makes spares. Zeros for this size take a few milliseconds.
const ON_DEMAND_SEGMENT_BYTES: u64 = 1 << 20;

/// A spare takes at most one part in this many of the free space beyond the reserve. So spares are
/// smaller on a small disk.
const SPARE_SHARE: u64 = 16;

/// For frames of this size, in bytes, zeroing a segment does not pay off. The zeros would double the bytes written,
/// and the file system's bookkeeping costs next to nothing compared with so much data.
const LARGE_FRAME_BYTES: u64 = 256 << 10;

/// How the blocks of a new segment are prepared.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Preallocation {
    /// Zeros are written to the file. Later writes to such blocks are the fastest.
    Zeroed,
    /// The file system only reserves the space, so the file is ready soonest.
    Allocated,
}

impl Preallocation {
    /// The preparation that suits frames of about this size.
    pub(crate) fn for_frames_of(bytes: u64) -> Self {
        if bytes >= LARGE_FRAME_BYTES { Self::Allocated } else { Self::Zeroed }
    }

    /// Extends an empty file to `bytes` zeros, durably.
    pub(crate) fn prepare(self, file: &dyn File, bytes: u64) -> io::Result<()> {
        match self {
            Self::Zeroed => write_zeros(file, bytes),
            Self::Allocated => match file.allocate(bytes) {
                Err(error) if error.kind() == io::ErrorKind::Unsupported => write_zeros(file, bytes),
                allocated => allocated,
            },
        }
    }
}

/// A segment that the log reads from.
#[derive(Clone, Debug)]
pub(super) struct Segment {
    pub file: Arc<dyn File>,
    pub bytes: u64,
    /// The highest index of all entries in the segment, including truncated ones. The file can be
    /// removed once everything up to this index is purged.
    pub max_index: Option<LogIndex>,
}

/// The segment that is written to. Only one thread writes at a time.
#[derive(Debug)]
pub(super) struct ActiveSegment {
    pub number: u64,
    pub epoch: u64,
    pub file: Arc<dyn File>,
    pub bytes: u64,
    /// The offset of the next frame.
    pub tail: u64,
    /// The bytes between the start of the tail's block and the tail. The next frame's write repeats them.
    pub block: Blocks,
    /// The CRC of the last frame before the tail.
    pub previous_crc: u32,
    /// The number of frames in the segment.
    pub frames: u64,
}

impl ActiveSegment {
    /// The average size of the segment's frames.
    pub(crate) fn mean_frame_bytes(&self) -> u64 {
        self.tail / self.frames.max(1)
    }

    /// Appends `bytes` at the tail. The bytes are on disk when this function returns.
    ///
    /// [`File::write_synced`] bypasses the kernel's page cache if it gets whole blocks. So the write begins
    /// with the tail's block, which is unchanged up to the tail, and zeros fill the last block. A crash
    /// during the write does not harm older bytes, because a disk writes the 512 bytes of a sector completely
    /// or not at all. The kernel relies on the same when it writes a page.
    pub(crate) fn append(&mut self, bytes: &[u8]) -> io::Result<()> {
        let from = self.tail - self.block.as_slice().len() as u64;
        self.block.extend(bytes);
        let end = self.block.as_slice().len();
        if from + end.next_multiple_of(BLOCK_BYTES) as u64 <= self.bytes {
            self.block.pad();
        }
        self.file.write_synced(from, self.block.as_slice())?;
        self.block.keep(end / BLOCK_BYTES * BLOCK_BYTES..end);
        self.block.shrink(MAX_KEPT_BYTES);
        self.tail += bytes.len() as u64;
        self.frames += 1;
        Ok(())
    }

    /// Moves the tail over bytes that were written without [`ActiveSegment::append`]. The next append then
    /// starts at the tail, not at the start of the tail's block.
    pub(crate) fn skip(&mut self, bytes: u64) {
        self.tail += bytes;
        self.block.keep(0..0);
    }
}

/// A file of zeros that can become a segment.
#[derive(Debug)]
pub(super) struct Spare {
    pub name: String,
    pub file: Arc<dyn File>,
    pub bytes: u64,
}

/// The one spare, handed from the worker that fills it to the one that uses it.
pub(super) type SpareSlot = Arc<Mutex<Option<Spare>>>;

pub(super) fn path(name: &str) -> String {
    format!("{DIRECTORY}/{name}")
}

pub(super) fn segment_path(number: u64) -> String {
    format!("{DIRECTORY}/{number:08}{SEGMENT_SUFFIX}")
}

/// The files in the log's directory, by kind.
#[derive(Debug, Default)]
pub(super) struct Listing {
    /// The numbers of the segments, ascending.
    pub segments: Vec<u64>,
    pub spares: Vec<String>,
    pub leftovers: Vec<String>,
    /// The log has reached these segments. Older versions do not update the mark, so there may be newer ones.
    pub marks: Vec<u64>,
}

impl Listing {
    pub(crate) fn read(disk: &dyn Disk) -> io::Result<Self> {
        let mut listing = Self::default();
        for name in disk.list(DIRECTORY)? {
            if let Some(number) = name.strip_suffix(SEGMENT_SUFFIX) {
                listing.segments.push(segment_number(number, &name)?);
            } else if name.ends_with(SPARE_SUFFIX) {
                listing.spares.push(name);
            } else if name.ends_with(FILLING_SUFFIX) {
                listing.leftovers.push(name);
            } else if let Some(number) = name.strip_suffix(NEWEST_SUFFIX) {
                listing.marks.extend(number.parse::<u64>());
            }
        }
        listing.segments.sort_unstable();
        Ok(listing)
    }
}

/// Whether the log has made a file with this name.
pub fn is_own_file(name: &str) -> bool {
    let suffixes = [SEGMENT_SUFFIX, SPARE_SUFFIX, FILLING_SUFFIX, NEWEST_SUFFIX];
    let mut stems = suffixes.into_iter().filter_map(|suffix| name.strip_suffix(suffix));
    stems.any(|stem| u64::from_str_radix(stem, 16).is_ok())
}

/// Records that the log has reached this segment, whose name must be durable. The mark needs no sync: without it,
/// recovery merely cannot detect a missing last segment.
pub(super) fn mark_newest(disk: &dyn Disk, number: u64) -> io::Result<()> {
    let mark = |number: u64| path(&format!("{number:08}{NEWEST_SUFFIX}"));
    let older = Listing::read(disk)?.marks;
    disk.open(&mark(number), true)?;
    older.into_iter().filter(|older| *older != number).try_for_each(|older| disk.remove(&mark(older)))
}

fn segment_number(digits: &str, name: &str) -> io::Result<u64> {
    let number = digits.parse().ok().filter(|number| segment_path(*number) == path(name));
    number.ok_or_else(|| {
        io::Error::new(
            io::ErrorKind::InvalidData,
            format!("DATA_DIR/{DIRECTORY}/{name} does not have the name of a log segment: move it to another directory"),
        )
    })
}

/// Takes over a spare from an earlier boot, and removes the other files that are not segments.
pub(super) fn adopt_spare(disk: &dyn Disk, listing: &Listing, bytes: u64) -> io::Result<Option<Spare>> {
    let mut adopted = None;
    for name in &listing.spares {
        let file = disk.open(&path(name), false)?;
        let len = file.len()?;
        if adopted.is_none() && (bytes.min(ON_DEMAND_SEGMENT_BYTES)..=bytes).contains(&len) {
            adopted = Some(Spare { name: name.clone(), file, bytes: len });
        } else {
            disk.remove(&path(name))?;
        }
    }
    for name in &listing.leftovers {
        disk.remove(&path(name))?;
    }
    Ok(adopted)
}

/// Makes a file of zeros. Everything but its directory entry is durable when this function returns.
fn fill(disk: &dyn Disk, bytes: u64, preallocation: Preallocation) -> io::Result<Spare> {
    let random = bellwether_base::env::random::rng().next_u64();
    let filling = path(&format!("{random:016x}{FILLING_SUFFIX}"));
    let name = format!("{random:016x}{SPARE_SUFFIX}");
    let file = disk.open(&filling, true)?;
    match preallocation.prepare(&*file, bytes).and_then(|()| disk.rename(&filling, &path(&name))) {
        Ok(()) => Ok(Spare { name, file, bytes }),
        Err(error) => {
            // The unfinished file is removed at once to free its space. If that fails, the next
            // start removes it.
            let _ = disk.remove(&filling);
            Err(error)
        }
    }
}

fn write_zeros(file: &dyn File, bytes: u64) -> io::Result<()> {
    let zeros = Blocks::zeros(FILL_CHUNK_BYTES.min(bytes as usize));
    let mut at = 0;
    while at < bytes {
        let chunk = zeros.as_slice().len().min((bytes - at) as usize);
        file.write_synced(at, &zeros.as_slice()[..chunk])?;
        at += chunk as u64;
    }
    Ok(())
}

/// Makes a spare if the slot is empty and the disk has room beyond the reserve. Without a spare the
/// log continues with small segments, so a failure is only a warning. If the disk is really broken
/// or full, the next append fails.
pub(super) fn keep_spare(
    disk: &dyn Disk,
    slot: &SpareSlot,
    bytes: u64,
    reserve: u64,
    preallocation: Preallocation,
    background: &BackgroundWork,
) {
    if slot.lock().is_some() {
        return;
    }
    // The reserve is for operations that must work when writes are refused: deletes, votes, purges.
    let room = disk.free_bytes().map_or(u64::MAX, |free| free.saturating_sub(reserve));
    let most =
        (room / SPARE_SHARE / FILL_CHUNK_BYTES as u64 * FILL_CHUNK_BYTES as u64).max(ON_DEMAND_SEGMENT_BYTES);
    let bytes = bytes.min(most);
    if room < bytes {
        tracing::debug!("too little free space to prepare the next log segment");
        return;
    }
    let made = fill(disk, bytes, preallocation).and_then(|spare| disk.sync_dir(DIRECTORY).map(|()| spare));
    // This worker has outlived its log: the next log has removed the unfinished file, or will.
    if made.as_ref().is_err_and(|error| matches!(error.kind(), io::ErrorKind::NotFound | fenced_disk::CLOSED))
    {
        return;
    }
    background.note("prepare its next log segment", &made);
    match made {
        Ok(spare) => *slot.lock() = Some(spare),
        Err(error) => tracing::warn!(%error, "cannot prepare the next log segment; continuing without it"),
    }
}

/// The data at the beginning of a new segment.
pub(super) struct SegmentStart<'a> {
    pub number: u64,
    pub checkpoint: &'a Checkpoint,
    pub previous_crc: u32,
}

/// Makes the next active segment from the spare. If the spare is missing or cannot hold a frame of
/// `frame_bytes`, a new file is made now. The segment and its name are durable when this function returns.
pub(super) fn begin(
    disk: &dyn Disk,
    spare: &SpareSlot,
    beginning: &SegmentStart<'_>,
    segment_bytes: u64,
    frame_bytes: u64,
) -> io::Result<ActiveSegment> {
    let overhead = format::SEGMENT_HEADER_BYTES + format::checkpoint_frame_bytes();
    let needed = overhead as u64 + frame_bytes;
    let ready = spare.lock().take_if(|spare| spare.bytes >= needed);
    let spare = match ready {
        Some(spare) => spare,
        None => {
            let bytes = needed.max(segment_bytes.min(ON_DEMAND_SEGMENT_BYTES));
            fill(disk, bytes, Preallocation::for_frames_of(frame_bytes))?
        }
    };
    let header =
        SegmentHeader { number: beginning.number, epoch: bellwether_base::env::random::rng().next_u64() };
    let mut start = format::segment_header(header);
    let mut frame = Vec::new();
    format::start_frame(&mut frame);
    format::put_checkpoint(&mut frame, beginning.checkpoint);
    let crc = format::seal(&mut frame, header.epoch, start.len() as u64, beginning.previous_crc);
    start.extend_from_slice(&frame);
    let mut active = ActiveSegment {
        number: header.number,
        epoch: header.epoch,
        file: spare.file,
        bytes: spare.bytes,
        tail: 0,
        block: Blocks::default(),
        previous_crc: crc,
        frames: 0,
    };
    active.append(&start)?;
    disk.rename(&path(&spare.name), &segment_path(header.number))?;
    disk.sync_dir(DIRECTORY)?;
    Ok(active)
}
