//! The replicated log on disk.
//!
//! This crate owns `DATA_DIR/log/`. The log is one sequence of records: entries, the vote, and the
//! marks *purged* and *committed*. Records are stored in the order of the calls that made them. The
//! vote has no file of its own, because consensus counts earlier appends as flushed once a later
//! vote is durable. Only a single sequence guarantees that.
//!
//! An append takes three steps:
//!
//! 1. [`Log::append`] encodes the entries into the open batch and caches them ([`state`], `cache`).
//!    From now on the entries are readable.
//! 2. The flush worker takes the batch, seals it as one frame (`format`) and writes it with one
//!    synced write (`flush`). Changes that arrive during the write form the next batch.
//! 3. The worker calls the callbacks, and the entries count as durable.
//!
//! For example, a new node votes in term 3. Then entry 3.1 arrives, and entries 3.2 to 3.4 arrive
//! during the write of 3.1. The log holds these frames:
//!
//! ```text
//! checkpoint | vote for term 3 | entry 3.1 | entries 3.2, 3.3, 3.4 | zeros
//! ```
//!
//! Frames fill segments (`segment`), which are files of zeros. So an append does not change a file's size, and a
//! sync writes data only. Recovery reads the whole log at boot (`recover`). Old entries are read from disk when they
//! are needed (`read`).
//!
//! An error of a write or a sync is final. The state of the data on disk is then unknown, so the
//! log never retries, and every later change fails. Reads still work.
//!
//! `bellwether_raft` decides what entries mean and when to purge them.
#![cfg_attr(test, allow(clippy::disallowed_methods, clippy::disallowed_types, reason = "tests are real"))]

mod cache;
mod contents;
mod flush;
mod format;
mod read;
mod recover;
pub mod salvage;
mod segment;
mod state;
#[cfg(test)]
mod tests;

use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::oneshot;

use bellwether_base::env::{Disk, Worker, Workers};
use bellwether_base::metrics::Metrics;
use bellwether_base::types::{LogId, LogIndex, Term};
use flush::{Flusher, MakeSpare, Wake};
pub use read::EntryOffset;
use read::ReadPlan;
pub use recover::CheckedLog;
pub use segment::is_own_file;
use segment::{Preallocation, SpareSlot};
use state::{Failure, LogState};

/// How long a committed mark waits for an append that carries the mark to disk. After that time the mark is
/// written alone, without a sync. The wait saves one write per commit when the load is low. After a crash
/// during the wait, the node shows a slightly older state until it hears from a leader.
const COMMITTED_LINGER: Duration = Duration::from_millis(100);

/// The type of an entry's payload. The log does not interpret the payload.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EntryKind {
    Blank,
    /// An encoded `CommandBatch`.
    Batch,
    /// An encoded `Membership`.
    Membership,
}

/// An entry without its payload.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EntryHead {
    pub id: LogId,
    pub kind: EntryKind,
    pub payload_bytes: u32,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    pub id: LogId,
    pub kind: EntryKind,
    pub payload: Bytes,
}

/// The node that this node voted for or, if `committed`, follows as its leader (Raft, section 5.2).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Vote {
    pub term: Term,
    pub voted_for: u64,
    pub committed: bool,
}

#[derive(Clone, Debug)]
pub struct LogOptions {
    pub segment_bytes: u64,
    /// Memory for the newest entries, which apply and replication need. Older entries are read from disk.
    pub cache_bytes: usize,
    /// Free space on the disk that must remain when a segment is made ahead of time.
    pub reserve_bytes: u64,
}

/// A callback that is called once, when a change is on disk or has failed.
pub type Flushed = Box<dyn FnOnce(io::Result<()>) + Send>;

struct LogInner {
    state: Arc<Mutex<LogState>>,
    worker: Worker<Wake>,
    spare: SpareSlot,
}

/// A handle on the log; clones share it.
#[derive(Clone)]
pub struct Log(Arc<LogInner>);

impl Log {
    /// Reads the log from disk. A torn tail is truncated, but corruption is an error.
    pub fn open(
        disk: Arc<dyn Disk>,
        workers: &Workers,
        options: LogOptions,
        metrics: Arc<Metrics>,
    ) -> io::Result<Self> {
        Self::start(CheckedLog::read(&*disk)?, disk, workers, options, metrics)
    }

    /// Continues a log that was read from this disk.
    pub fn start(
        found: CheckedLog,
        disk: Arc<dyn Disk>,
        workers: &Workers,
        options: LogOptions,
        metrics: Arc<Metrics>,
    ) -> io::Result<Self> {
        let LogOptions { segment_bytes, cache_bytes, reserve_bytes } = options;
        let spare = SpareSlot::default();
        let found = found.recover(&*disk, &spare, segment_bytes)?;
        let spare_maker =
            start_spare_maker(&disk, workers, &spare, segment_bytes, reserve_bytes, metrics.clone());
        spare_maker.send(MakeSpare(Preallocation::Zeroed));
        let written = found.contents.checkpoint();
        let state = LogState::new(found.contents, found.frames, found.segments, cache_bytes);
        let state = Arc::new(Mutex::new(state));
        let mut flusher = Flusher {
            state: state.clone(),
            disk,
            metrics,
            active: found.active,
            written,
            provisional: None,
            spare: spare.clone(),
            spare_maker,
            closer: workers.spawn("log-close", Vec::clear),
            segment_bytes,
        };
        let worker = workers.spawn("log-flush", move |wakes: &mut Vec<Wake>| {
            wakes.clear();
            flusher.run();
        });
        Ok(Self(Arc::new(LogInner { state, worker, spare })))
    }

    /// Appends entries. The entries are readable when this function returns, and durable when `flushed` is
    /// called. If this function returns an error, nothing was appended, and `flushed` gets an error too.
    pub fn append(&self, mut entries: Vec<Entry>, flushed: Flushed) -> io::Result<()> {
        let mut waiter = Some(flushed);
        let appended = self.change(|state| state.append(&mut entries, &mut waiter));
        if let (Err(error), Some(flushed)) = (&appended, waiter) {
            flushed(Err(Failure::new(error).to_error()));
        }
        appended
    }

    /// Saves the vote. The vote and everything appended before it are durable when this function returns.
    pub async fn save_vote(&self, vote: Vote) -> io::Result<()> {
        self.change_and_wait(|state, waiter| state.save_vote(vote, waiter)).await
    }

    /// Saves the committed mark with the next change. A mark is ignored if the log neither holds nor has
    /// purged the entry that the mark names.
    pub fn save_committed(&self, committed: Option<LogId>) -> io::Result<()> {
        self.0.state.lock().save_committed(committed)
    }

    /// Writes the committed mark alone, without a sync, unless another change carries it to disk shortly.
    pub fn write_committed_soon(&self) {
        if self.0.state.lock().begin_linger(tokio::time::Instant::now() + COMMITTED_LINGER) {
            self.write_committed_later();
        }
    }

    /// Removes every entry after `last`, or all entries if `last` is `None`. The removal is durable
    /// when this function returns.
    pub async fn truncate_after(&self, last: Option<LogId>) -> io::Result<()> {
        self.change_and_wait(|state, waiter| state.truncate(last, waiter)).await
    }

    /// Removes every entry up to and including `upto`. The segments on disk are removed once the
    /// purge is durable; the caller need not wait for that.
    pub async fn purge(&self, upto: LogId) -> io::Result<()> {
        self.change(|state| state.purge(upto))
    }

    /// Returns when all earlier changes are durable.
    pub async fn flush(&self) -> io::Result<()> {
        self.change_and_wait(LogState::flush).await
    }

    /// Returns when the entry at `index` is durable, or at once if the log does not hold it. Unlike [`Log::flush`],
    /// this causes no write, and waits for no later one.
    pub async fn until_durable(&self, index: LogIndex) -> io::Result<()> {
        let done = {
            let mut state = self.0.state.lock();
            let Some(frame) = state.unwritten_frame(index) else { return Ok(()) };
            let (waiter, done) = waiter();
            state.wait_for_frame(frame, waiter)?;
            done
        };
        done.await
    }

    pub fn vote(&self) -> Option<Vote> {
        self.0.state.lock().contents.vote()
    }

    /// The committed mark, which is never beyond the last entry.
    pub fn committed(&self) -> Option<LogId> {
        self.0.state.lock().contents.committed()
    }

    pub fn last_purged(&self) -> Option<LogId> {
        self.0.state.lock().contents.purged()
    }

    /// The id of the last entry or, if the log holds no entry, of the last purged one.
    pub fn last_id(&self) -> Option<LogId> {
        self.0.state.lock().contents.last_id()
    }

    /// The last entry known to be on disk.
    pub fn durable_id(&self) -> Option<LogId> {
        self.0.state.lock().durable_id()
    }

    /// The entries in `range` that the log holds. The result stops after `max_bytes` of payload,
    /// but has at least one entry.
    pub fn read(&self, range: Range<LogIndex>, max_bytes: usize) -> io::Result<Vec<Entry>> {
        let plan = ReadPlan::new(&self.0.state.lock(), range, max_bytes)?;
        plan.read()
    }

    /// Whether the log holds the entry with this id.
    pub fn holds(&self, id: LogId) -> bool {
        self.0.state.lock().contents.slot(id.index).is_some_and(|slot| slot.term == id.term)
    }

    /// The offset of the last durable entry, which lets a later check detect whether the log was overwritten.
    pub fn entry_offset(&self) -> Option<EntryOffset> {
        EntryOffset::newest(&self.0.state.lock())
    }

    /// The heads of the last `count` entries, or of all entries if the log holds fewer.
    pub fn tail(&self, count: u64) -> Vec<EntryHead> {
        let state = self.0.state.lock();
        let end = state.contents.end();
        let heads = (end.saturating_sub(count)..end).filter_map(|index| {
            let slot = state.contents.slot(index)?;
            let id = LogId { term: slot.term, index };
            Some(EntryHead { id, kind: slot.kind, payload_bytes: slot.payload_bytes })
        });
        heads.collect()
    }

    /// The error that has ended the log, if there is one.
    pub fn failure(&self) -> Option<io::Error> {
        self.0.state.lock().failure.as_ref().map(Failure::to_error)
    }

    /// The bytes that wait for the disk, and those of the committed entries in this range. Both shrink without any
    /// further append, so an append may wait for that.
    pub fn backlog_bytes(&self, unapplied: Range<LogIndex>) -> u64 {
        let state = self.0.state.lock();
        let end = state.contents.committed().map_or(0, |last| last.index + 1).min(unapplied.end);
        let slots = (unapplied.start..end).filter_map(|index| state.contents.slot(index));
        state.pending_bytes() + slots.map(|slot| u64::from(slot.payload_bytes)).sum::<u64>()
    }

    /// The time since the disk last finished a write, if it has one to do.
    pub fn stalled_for(&self) -> Duration {
        self.0.state.lock().busy_since().map_or(Duration::ZERO, |since| since.elapsed())
    }

    /// The entry up to which a purge deletes the oldest segments: enough to free `bytes`, and at least one with entries.
    /// The one that is being written stays.
    pub fn end_of_oldest_segments(&self, bytes: u64) -> Option<LogIndex> {
        let state = self.0.state.lock();
        let mut freed = 0;
        let mut end = None;
        for segment in state.segments.values().take(state.segments.len().saturating_sub(1)) {
            freed += segment.bytes;
            end = end.max(segment.max_index);
            if freed >= bytes && end.is_some() {
                break;
            }
        }
        end
    }

    /// The size of all segments on disk, in bytes, including the spare.
    pub fn disk_bytes(&self) -> u64 {
        let spare = self.0.spare.lock().as_ref().map_or(0, |spare| spare.bytes);
        spare + self.0.state.lock().segments.values().map(|segment| segment.bytes).sum::<u64>()
    }

    /// Makes a change, and wakes the worker if necessary.
    fn change(&self, change: impl FnOnce(&mut LogState) -> io::Result<()>) -> io::Result<()> {
        let mut state = self.0.state.lock();
        change(&mut state)?;
        let wake = state.must_wake();
        drop(state);
        if wake { self.wake() } else { Ok(()) }
    }

    async fn change_and_wait(
        &self,
        change: impl FnOnce(&mut LogState, Flushed) -> io::Result<()>,
    ) -> io::Result<()> {
        let (waiter, done) = waiter();
        self.change(|state| change(state, waiter))?;
        done.await
    }

    fn wake(&self) -> io::Result<()> {
        if self.0.worker.send(Wake) {
            return Ok(());
        }
        let failure = Failure::new(&worker_ended());
        let waiters = self.0.state.lock().fail(failure.clone());
        for waiter in waiters {
            waiter(Err(failure.to_error()));
        }
        Err(failure.to_error())
    }

    /// Writes the committed mark alone after [`COMMITTED_LINGER`]. Without a tokio runtime there is
    /// no timer, and the mark waits for the next change.
    fn write_committed_later(&self) {
        let Ok(runtime) = tokio::runtime::Handle::try_current() else {
            return;
        };
        let shared = Arc::downgrade(&self.0);
        runtime.spawn(async move {
            // Each commit moves the end, so a steady load writes no mark alone.
            while let Some(until) = shared.upgrade().and_then(|log| log.state.lock().lingers_until()) {
                tokio::time::sleep_until(until).await;
            }
            let Some(log) = shared.upgrade().map(Log) else { return };
            let wake = log.0.state.lock().end_linger();
            if wake && let Err(error) = log.wake() {
                tracing::debug!(%error, "the committed mark was not written");
            }
        });
    }
}

/// A callback, and the future of its result.
fn waiter() -> (Flushed, impl Future<Output = io::Result<()>>) {
    let (sender, done) = oneshot::channel();
    // If the caller has stopped waiting, nobody needs the result.
    let waiter: Flushed = Box::new(move |result| drop(sender.send(result)));
    (waiter, async { done.await.unwrap_or_else(|_| Err(worker_ended())) })
}

fn worker_ended() -> io::Error {
    io::Error::other("its flush worker has ended")
}

fn start_spare_maker(
    disk: &Arc<dyn Disk>,
    workers: &Workers,
    spare: &SpareSlot,
    segment_bytes: u64,
    reserve_bytes: u64,
    metrics: Arc<Metrics>,
) -> Worker<MakeSpare> {
    let (disk, spare) = (disk.clone(), spare.clone());
    workers.spawn("log-spare", move |requests: &mut Vec<MakeSpare>| {
        if let Some(MakeSpare(preallocation)) = requests.drain(..).next_back() {
            segment::keep_spare(
                &*disk,
                &spare,
                segment_bytes,
                reserve_bytes,
                preallocation,
                &metrics.background,
            );
        }
    })
}
