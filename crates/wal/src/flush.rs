//! The flush worker writes all pending changes with one synced write.

use std::io;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::time::Instant;

use super::format::{self, Checkpoint};
use super::segment::{self, ActiveSegment, Preallocation, Segment, SegmentStart, SpareSlot};
use super::state::{Failure, FrameLocation, LogBatch, LogState, Work};
use bellwether_base::env::fenced_disk;
use bellwether_base::env::planted::{Bug, is_planted};
use bellwether_base::env::{Disk, Worker};
use bellwether_base::metrics::Metrics;
use bellwether_base::types::LogId;

/// Asks the flush worker to look for batches.
pub(super) struct Wake;
/// Asks the worker that makes spare segments for a new one.
pub(super) struct MakeSpare(pub Preallocation);

pub(super) struct Flusher {
    pub state: Arc<Mutex<LogState>>,
    pub disk: Arc<dyn Disk>,
    pub metrics: Arc<Metrics>,
    pub active: ActiveSegment,
    /// The state of the log after all frames before the tail. The next segment begins with this checkpoint.
    pub written: Checkpoint,
    /// A frame at the tail that holds only a committed mark and is not synced. The next frame
    /// overwrites it, and carries that mark or a newer one.
    pub provisional: Option<Provisional>,
    pub spare: SpareSlot,
    pub spare_maker: Worker<MakeSpare>,
    /// Closes the files of removed segments.
    pub closer: Worker<Segment>,
    pub segment_bytes: u64,
}

pub(super) struct Provisional {
    crc: u32,
    committed: Option<LogId>,
}

impl Flusher {
    /// Writes until no change is pending.
    pub(crate) fn run(&mut self) {
        loop {
            let work = self.state.lock().take_work();
            let done = match work {
                Work::Batch(batch) => self.flush(batch),
                Work::Committed(committed) => self.write_provisional(committed),
                Work::Nothing => return,
            };
            if let Err(error) = done {
                if error.kind() != fenced_disk::CLOSED {
                    tracing::error!(%error, segment = self.active.number, "the log failed and accepts no more entries");
                }
                self.fail(&error, Vec::new());
            }
        }
    }

    fn flush(&mut self, mut batch: LogBatch) -> io::Result<()> {
        let location = match batch.frame {
            None => None,
            Some(_) => match self.write(&mut batch) {
                Ok(location) => Some(location),
                Err(error) => {
                    self.fail(&error, batch.waiters);
                    return Err(error);
                }
            },
        };
        let obsolete = self.state.lock().finish(&mut batch, location);
        for waiter in batch.waiters {
            waiter(Ok(()));
        }
        self.remove(obsolete)
    }

    fn fail(&self, error: &io::Error, waiters: Vec<super::Flushed>) {
        let failure = Failure::new(error);
        let others = self.state.lock().fail(failure.clone());
        for waiter in waiters.into_iter().chain(others) {
            waiter(Err(failure.to_error()));
        }
    }

    fn write(&mut self, batch: &mut LogBatch) -> io::Result<FrameLocation> {
        let bytes = batch.buffer.len().next_multiple_of(format::FRAME_ALIGN) as u64;
        if self.active.tail + bytes > self.active.bytes {
            self.roll(bytes)?;
        }

        let active = &mut self.active;
        assert!(active.tail + bytes <= active.bytes, "a frame must fit into the zeros of its segment");
        debug_assert!(active.tail.is_multiple_of(format::FRAME_ALIGN as u64), "frames are aligned");
        let location = FrameLocation { segment: active.number, offset: active.tail };
        let crc = format::seal(&mut batch.buffer, active.epoch, active.tail, active.previous_crc);
        let begun = Instant::now();
        if is_planted(Bug::LogNotSynced) {
            active.file.write_at(active.tail, &batch.buffer)?;
            active.skip(bytes);
        } else {
            active.append(&batch.buffer)?;
        }

        self.metrics.log_fsync_seconds.observe(begun.elapsed().as_secs_f64());
        self.metrics.log_written_bytes.inc_by(bytes);
        self.metrics.log_appended_entries.inc_by(batch.entries);
        active.previous_crc = crc;
        self.provisional = None;
        self.written = batch.after;
        Ok(location)
    }

    /// Continues in a new segment, which has room for a frame of `frame_bytes`.
    fn roll(&mut self, frame_bytes: u64) -> io::Result<()> {
        if let Some(provisional) = self.provisional.take() {
            // No later frame will overwrite the provisional one, and the next segment is chained to
            // it. So the provisional frame must be durable before the next segment begins.
            self.active.file.sync()?;
            self.active.previous_crc = provisional.crc;
            self.written.committed = provisional.committed;
        }
        let beginning = SegmentStart {
            number: self.active.number + 1,
            checkpoint: &self.written,
            previous_crc: self.active.previous_crc,
        };
        let next = Preallocation::for_frames_of(self.active.mean_frame_bytes());
        self.active = segment::begin(&*self.disk, &self.spare, &beginning, self.segment_bytes, frame_bytes)?;
        let ActiveSegment { number, ref file, bytes, .. } = self.active;
        segment::mark_newest(&*self.disk, number)?;
        self.state.lock().segments.insert(number, Segment { file: file.clone(), bytes, max_index: None });
        self.spare_maker.send(MakeSpare(next));
        Ok(())
    }

    /// Writes the mark without a sync. The mark survives the end of the process, but not always a power cut.
    fn write_provisional(&mut self, committed: Option<LogId>) -> io::Result<()> {
        let mut frame = Vec::new();
        format::start_frame(&mut frame);
        format::put_committed(&mut frame, committed);
        let ActiveSegment { ref file, epoch, tail, previous_crc, bytes, .. } = self.active;
        let crc = format::seal(&mut frame, epoch, tail, previous_crc);
        if tail + frame.len() as u64 > bytes {
            return Ok(());
        }
        file.write_at(tail, &frame)?;
        // This starts the writeback of the page. Otherwise the next direct write would have to wait for that.
        file.forget_cached(tail, frame.len() as u64);
        self.provisional = Some(Provisional { crc, committed });
        Ok(())
    }

    /// Removes the oldest segment first and syncs each removal, so that a crash leaves no gap
    /// between segments.
    fn remove(&self, obsolete: Vec<(u64, Segment)>) -> io::Result<()> {
        for (number, segment) in obsolete {
            self.disk.remove(&segment::segment_path(number))?;
            self.disk.sync_dir(segment::DIRECTORY)?;
            // The file is still open, so only its name is gone. Its blocks are freed when it is closed, which can
            // take tens of milliseconds, and no append should wait for that.
            self.closer.send(segment);
        }
        Ok(())
    }
}
