//! The state that the callers and the flush worker share, behind one lock that is held briefly.
//!
//! Callers encode their changes into the open batch and continue. The worker takes the whole batch
//! as one frame. So the bytes of an entry are copied only once, and all changes that arrive during
//! a sync form the next frame (group commit).

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::sync::Arc;

use tokio::time::Instant;

use super::cache::Cache;
use super::contents::{Contents, Slot};
use super::format::{self, Checkpoint};
use super::segment::Segment;
use super::{Entry, Flushed, Vote};
use bellwether_base::types::{LogId, LogIndex};

/// A batch of this size is closed, and the next one is opened. The limit bounds the buffers that
/// are kept, and the size of one write when the disk falls behind.
const FULL_BATCH_BYTES: usize = 8 << 20;

/// The largest buffer that is kept for the next batch, in bytes.
const MAX_RECYCLED_BYTES: usize = 4 << 20;

/// The largest append, in bytes. The length of a frame is a `u32`, which leaves enough room above this limit.
const MAX_APPEND_BYTES: usize = 1 << 30;

/// Changes that will be written as one frame.
pub(super) struct LogBatch {
    /// The number of the frame, set with the first record.
    pub frame: Option<u64>,
    /// Room for the frame's header, then the records.
    pub buffer: Vec<u8>,
    pub waiters: Vec<Flushed>,
    /// The state of the log after this batch.
    pub after: Checkpoint,
    pub entries: u64,
    /// The highest index among the batch's entries.
    pub max_index: Option<LogIndex>,
}

pub(super) enum Work {
    Batch(LogBatch),
    /// The committed mark alone, because no batch came that could carry the mark.
    Committed(Option<LogId>),
    Nothing,
}

/// The location of a durable frame.
#[derive(Clone, Copy, Debug)]
pub(super) struct FrameLocation {
    pub segment: u64,
    pub offset: u64,
}

/// The locations of the durable frames that may still hold entries, by frame number.
#[derive(Debug, Default)]
pub(super) struct Frames {
    first: u64,
    locations: VecDeque<FrameLocation>,
}

impl Frames {
    /// The number of the next durable frame.
    pub(crate) fn end(&self) -> u64 {
        self.first + self.locations.len() as u64
    }

    pub(crate) fn push(&mut self, location: FrameLocation) {
        self.locations.push_back(location);
    }

    pub(crate) fn get(&self, frame: u64) -> Option<FrameLocation> {
        self.locations.get(frame.checked_sub(self.first)? as usize).copied()
    }

    fn forget_before(&mut self, frame: u64) {
        let gone = frame.min(self.end()).saturating_sub(self.first);
        self.locations.drain(..gone as usize);
        self.first += gone;
    }
}

/// The error that ended the log. Every later change fails with the same error.
#[derive(Clone, Debug)]
pub(super) struct Failure {
    kind: io::ErrorKind,
    message: Arc<str>,
}

impl Failure {
    pub(crate) fn new(error: &io::Error) -> Self {
        Self { kind: error.kind(), message: format!("the log failed: {error}").into() }
    }

    pub(crate) fn to_error(&self) -> io::Error {
        io::Error::new(self.kind, self.message.to_string())
    }
}

pub(super) struct LogState {
    pub contents: Contents,
    pub cache: Cache,
    pub frames: Frames,
    pub segments: BTreeMap<u64, Segment>,
    /// The number for the next batch that gets a record.
    next_frame: u64,
    pending: VecDeque<LogBatch>,
    /// Callbacks that wait for one frame, by its number. The worker may have taken that frame's batch already.
    frame_waiters: Vec<(u64, Flushed)>,
    /// True while the newest committed mark is in no batch.
    committed_waits: bool,
    /// The end of the timer for the committed mark, while one runs. If no batch comes in time, the mark is written alone.
    lingers_until: Option<Instant>,
    /// True once the timer has ended and the mark still waits.
    committed_is_due: bool,
    /// While the worker has work: the time of its last finished batch, or of its waking.
    busy_since: Option<Instant>,
    recycled: Vec<u8>,
    pub failure: Option<Failure>,
}

impl LogState {
    pub(crate) fn new(
        contents: Contents,
        frames: Frames,
        segments: BTreeMap<u64, Segment>,
        cache_bytes: usize,
    ) -> Self {
        Self {
            contents,
            cache: Cache::new(cache_bytes),
            next_frame: frames.end(),
            frames,
            segments,
            pending: VecDeque::new(),
            frame_waiters: Vec::new(),
            committed_waits: false,
            lingers_until: None,
            committed_is_due: false,
            busy_since: None,
            recycled: Vec::new(),
            failure: None,
        }
    }

    pub(crate) fn check(&self) -> io::Result<()> {
        self.failure.as_ref().map_or(Ok(()), |failure| Err(failure.to_error()))
    }

    /// Whether the worker sleeps because all work is done.
    #[cfg(test)]
    pub(crate) fn is_idle(&self) -> bool {
        self.busy_since.is_none()
    }

    /// Returns true if the caller must wake the worker. The worker counts as woken from now on.
    pub(crate) fn must_wake(&mut self) -> bool {
        let sleeps = self.busy_since.is_none();
        self.busy_since.get_or_insert_with(Instant::now);
        sleeps
    }

    pub(crate) fn busy_since(&self) -> Option<Instant> {
        self.busy_since
    }

    /// Returns the position of the batch that takes more records. A committed mark that waits for a
    /// batch is added to it.
    fn open_batch(&mut self) -> usize {
        let full = self.pending.back().is_none_or(|batch| batch.buffer.len() >= FULL_BATCH_BYTES);
        if full {
            let mut buffer = std::mem::take(&mut self.recycled);
            format::start_frame(&mut buffer);
            self.pending.push_back(LogBatch {
                frame: None,
                buffer,
                waiters: Vec::new(),
                after: Checkpoint::default(),
                entries: 0,
                max_index: None,
            });
        }
        let position = self.pending.len() - 1;
        if std::mem::take(&mut self.committed_waits) {
            let committed = self.contents.committed();
            self.number_frame(position);
            format::put_committed(&mut self.pending[position].buffer, committed);
        }
        position
    }

    /// Gives the batch its frame number. The caller must then add a record.
    fn number_frame(&mut self, position: usize) -> u64 {
        *self.pending[position].frame.get_or_insert_with(|| {
            self.next_frame += 1;
            self.next_frame - 1
        })
    }

    fn close(&mut self, position: usize, waiter: Option<Flushed>) {
        let batch = &mut self.pending[position];
        batch.after = self.contents.checkpoint();
        batch.waiters.extend(waiter);
    }

    /// Appends entries. On failure the waiter stays in place.
    pub(crate) fn append(
        &mut self,
        entries: &mut Vec<Entry>,
        waiter: &mut Option<Flushed>,
    ) -> io::Result<()> {
        self.check()?;
        check_sizes(entries)?;
        self.contents.check_consecutive(entries.iter().map(|entry| entry.id))?;
        let position = self.open_batch();
        let frame = self.number_frame(position);
        for entry in entries.drain(..) {
            let batch = &mut self.pending[position];
            let slot = Slot {
                term: entry.id.term,
                frame,
                at: batch.buffer.len() as u32,
                payload_bytes: entry.payload.len() as u32,
                kind: entry.kind,
            };
            self.contents.push(entry.id, slot);
            format::put_entry(&mut batch.buffer, entry.id, entry.kind, &entry.payload);
            batch.entries += 1;
            batch.max_index = batch.max_index.max(Some(entry.id.index));
            self.cache.push(entry);
        }
        self.close(position, waiter.take());
        self.evict();
        Ok(())
    }

    pub(crate) fn save_vote(&mut self, vote: Vote, waiter: Flushed) -> io::Result<()> {
        self.check()?;
        self.contents.set_vote(vote);
        self.record(|buffer| format::put_vote(buffer, vote), Some(waiter));
        Ok(())
    }

    pub(crate) fn truncate(&mut self, last: Option<LogId>, waiter: Flushed) -> io::Result<()> {
        self.check()?;
        // Records are stored in the order of the calls, so a committed mark that waits is stored first.
        let position = self.open_batch();
        let truncated = self.contents.truncate(last);
        if truncated.is_ok() {
            self.cache.truncate(self.contents.last_id().map_or(0, |id| id.index + 1));
            self.number_frame(position);
            // The record names the entry that the log held at this index, even if the caller named
            // another term.
            let kept = self.contents.last_id();
            format::put_truncate(&mut self.pending[position].buffer, kept);
        }
        self.close(position, Some(waiter));
        truncated
    }

    pub(crate) fn purge(&mut self, upto: LogId) -> io::Result<()> {
        self.check()?;
        let position = self.open_batch();
        self.contents.purge(upto);
        self.cache.purge(upto.index);
        self.number_frame(position);
        format::put_purge(&mut self.pending[position].buffer, upto);
        self.close(position, None);
        Ok(())
    }

    pub(crate) fn save_committed(&mut self, committed: Option<LogId>) -> io::Result<()> {
        self.check()?;
        if committed != self.contents.committed() && self.contents.set_committed(committed) {
            self.committed_waits = true;
        }
        Ok(())
    }

    /// Moves the end of the timer for the committed mark. Returns true if the caller must start that timer: a mark
    /// waits, and no timer runs.
    pub(crate) fn begin_linger(&mut self, until: Instant) -> bool {
        self.committed_waits && self.lingers_until.replace(until).is_none()
    }

    /// The end of that timer, unless it has passed.
    pub(crate) fn lingers_until(&self) -> Option<Instant> {
        self.lingers_until.filter(|until| *until > Instant::now())
    }

    /// Notes that the timer has ended. Returns true if the mark still waits and the worker must be woken.
    pub(crate) fn end_linger(&mut self) -> bool {
        self.lingers_until = None;
        self.committed_is_due = self.committed_waits;
        self.committed_is_due && self.must_wake()
    }

    pub(crate) fn flush(&mut self, waiter: Flushed) -> io::Result<()> {
        self.check()?;
        let position = self.open_batch();
        self.close(position, Some(waiter));
        Ok(())
    }

    /// The frame of an entry that the log holds, unless that frame is on disk.
    pub(crate) fn unwritten_frame(&self, index: LogIndex) -> Option<u64> {
        self.contents.slot(index).map(|slot| slot.frame).filter(|frame| *frame >= self.frames.end())
    }

    pub(crate) fn wait_for_frame(&mut self, frame: u64, waiter: Flushed) -> io::Result<()> {
        self.check()?;
        debug_assert!(
            (self.frames.end()..self.next_frame).contains(&frame),
            "frame {frame} is not on its way"
        );
        self.frame_waiters.push((frame, waiter));
        Ok(())
    }

    fn record(&mut self, put: impl FnOnce(&mut Vec<u8>), waiter: Option<Flushed>) {
        let position = self.open_batch();
        self.number_frame(position);
        put(&mut self.pending[position].buffer);
        self.close(position, waiter);
    }

    /// The last entry that is on disk.
    pub(crate) fn durable_id(&self) -> Option<LogId> {
        self.contents.last_before_frame(self.frames.end())
    }

    fn evict(&mut self) {
        let (contents, durable) = (&self.contents, self.frames.end());
        let on_disk = |index| contents.slot(index).is_some_and(|slot| slot.frame < durable);
        self.cache.evict(on_disk);
    }

    /// Returns the worker's next job. After [`Work::Nothing`] the worker sleeps until it is woken.
    pub(crate) fn take_work(&mut self) -> Work {
        if self.failure.is_none() {
            if let Some(batch) = self.pending.pop_front() {
                return Work::Batch(batch);
            }
            if std::mem::take(&mut self.committed_is_due) && self.committed_waits {
                // The mark still waits for a batch, because the next frame overwrites this one.
                return Work::Committed(self.contents.committed());
            }
        }
        self.busy_since = None;
        Work::Nothing
    }

    pub(crate) fn pending_bytes(&self) -> u64 {
        self.pending.iter().map(|batch| batch.buffer.len() as u64).sum()
    }

    /// Notes that a batch is durable, and adds the callbacks that wait for its frame to its waiters. Returns the
    /// segments that can be removed, by their numbers.
    pub(crate) fn finish(
        &mut self,
        batch: &mut LogBatch,
        location: Option<FrameLocation>,
    ) -> Vec<(u64, Segment)> {
        self.busy_since = Some(Instant::now());
        if batch.buffer.capacity() <= MAX_RECYCLED_BYTES {
            self.recycled = std::mem::take(&mut batch.buffer);
        }
        let Some(location) = location else { return Vec::new() };
        // Votes and entries are one sequence, so a durable vote proves that everything before it is durable.
        assert_eq!(batch.frame, Some(self.frames.end()), "frames become durable in their order");
        self.frames.push(location);
        let waiters = self.frame_waiters.extract_if(.., |(frame, _)| Some(*frame) == batch.frame);
        batch.waiters.extend(waiters.map(|(_, waiter)| waiter));

        if let Some(segment) = self.segments.get_mut(&location.segment) {
            segment.max_index = segment.max_index.max(batch.max_index);
        }
        self.frames.forget_before(self.contents.first_frame().unwrap_or(self.next_frame));
        self.evict();
        self.take_obsolete(location.segment, batch.after.purged)
    }

    /// Forgets the segments before `active` that hold nothing after `purged`, and returns them.
    fn take_obsolete(&mut self, active: u64, purged: Option<LogId>) -> Vec<(u64, Segment)> {
        let mut gone = Vec::new();
        while let Some((&number, segment)) = self.segments.first_key_value() {
            if number == active || segment.max_index > purged.map(|id| id.index) {
                break;
            }
            gone.extend(self.segments.remove_entry(&number));
        }
        gone
    }

    /// Ends the log. Returns the callbacks of all changes that will never be written.
    pub(crate) fn fail(&mut self, failure: Failure) -> Vec<Flushed> {
        self.failure.get_or_insert(failure);
        let for_frames = self.frame_waiters.drain(..).map(|(_, waiter)| waiter);
        self.pending.drain(..).flat_map(|batch| batch.waiters).chain(for_frames).collect()
    }
}

fn check_sizes(entries: &[Entry]) -> io::Result<()> {
    let bytes: usize = entries.iter().map(|e| format::ENTRY_HEADER_BYTES + e.payload.len()).sum();
    if bytes > MAX_APPEND_BYTES {
        let message = format!("an append of {bytes} bytes is above the limit of {MAX_APPEND_BYTES}");
        return Err(io::Error::new(io::ErrorKind::InvalidInput, message));
    }
    Ok(())
}
