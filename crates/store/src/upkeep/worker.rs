//! The worker is the only writer of the database.
//!
//! The worker flushes the tail, sweeps compacted rows, writes checkpoints and smaller files, and
//! installs snapshots. The jobs run one after the other, so they need no locks against each other.
//! The `timer` triggers the worker while there is work. On an idle store nothing runs.

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::time::Instant;

use super::defragment::{self, Rebuilder};
use super::jobs::Job;
use super::reclaim::Reclaimable;
use super::sweep::{self, Swept};
use crate::boot::checkpoint::{self, CheckpointWriter};
use crate::database::{Database, Meta, NEW_STATE_FILE, STATE_FILE, View};
use crate::state::{MarkedState, SharedStore, StoreState, TailEntry};
use crate::transfer::ReceivedSnapshot;
use bellwether_base::env::planted::{Bug, is_planted};
use bellwether_base::env::workers::Worker;
use bellwether_base::env::{Workers, fenced_disk};
use bellwether_base::error::invalid;
use bellwether_base::free_space;
use bellwether_base::types::Revision;

/// A tail of this size, in bytes, is flushed at once. One transaction also has at most about this
/// size, unless a single log entry is larger. Larger transactions would delay the log's fsyncs on
/// the same disk.
pub(crate) const FLUSH_EARLY_BYTES: u64 = 8 * 1024 * 1024;
/// A checkpoint is due when the next boot would have to read this many rows, which takes half a
/// second. Each checkpoint writes all versions of all keys. So the new rows must also be at least
/// one part in [`CHECKPOINT_DIVISOR`] of them.
pub(crate) const CHECKPOINT_ROWS: u64 = if cfg!(test) { 50_000 } else { 400_000 };
const CHECKPOINT_DIVISOR: u64 = 8;
/// Like [`CHECKPOINT_DIVISOR`], for the checkpoint when the node stops and has nothing else to do.
const FINAL_CHECKPOINT_DIVISOR: u64 = 64;
/// A checkpoint with fewer swept rows than this costs a boot at most 10 MB of memory for them.
pub(crate) const MIN_OUTDATED_ROWS: u64 = if cfg!(test) { 1_000 } else { 40_000 };
/// A sweep looks at this many rows for each row that is flushed, so that it catches up whatever the load...
const SWEPT_PER_FLUSHED_ROW: u64 = 4;
/// ...unless the flush has taken this long, because a sweep that waits for the disk must not stall the writes.
const MAX_PACED_FLUSH: Duration = Duration::from_millis(500);
/// A node that is short of memory takes as long as these need. Its tail fills meanwhile, and so the writers wait.
const URGENTLY_SWEPT_PER_FLUSHED_ROW: u64 = 16;

/// Starts the worker on `database`.
pub(crate) fn start(workers: &Workers, shared: Arc<SharedStore>, database: Database) -> Worker<Job> {
    let new_rows = shared.state.read().rows_read;
    let mut flusher = Flusher {
        database,
        shared,
        workers: workers.clone(),
        flushed_rows: 0,
        new_rows,
        swept_rows: 0,
        checkpoint_writer: None,
        rebuilding: None,
        reclaimable: Reclaimable::unknown(),
    };
    workers.spawn("state", move |jobs| flusher.run(jobs))
}

pub(super) struct Flusher {
    pub(super) database: Database,
    pub(super) shared: Arc<SharedStore>,
    workers: Workers,
    /// The number of rows that were ever flushed. Unlike `new_rows`, it goes on counting if a rebuild ends.
    flushed_rows: u64,
    /// The number of rows in the database that are in no checkpoint, not even in one that is being
    /// written.
    new_rows: u64,
    /// The number of rows that sweeps have removed since the last checkpoint began.
    swept_rows: u64,
    checkpoint_writer: Option<CheckpointWriter>,
    rebuilding: Option<Rebuilder>,
    pub(super) reclaimable: Reclaimable,
}

impl Flusher {
    fn run(&mut self, jobs: &mut Vec<Job>) {
        // The flush below answers all callers that asked for one before this moment.
        let mut waiting = Vec::new();
        for job in jobs.drain(..) {
            match job {
                Job::Flush(done) => waiting.extend(done),
                Job::Install(snapshot, done) => {
                    let _ = done.send(self.guarded(|flusher| flusher.install(snapshot)));
                }
                Job::Checkpoint(done) => {
                    let _ = done.send(self.final_checkpoint());
                }
                Job::Shrink(done) => drop(done.send(self.shrink())),
                Job::ReleaseSpace(done) => drop(done.send(self.release_space())),
                Job::InjectCorruption(key, done) => drop(done.send(self.inject_corruption(&key))),
            }
        }
        self.shared.schedule.begin_flush();
        let result = self.guarded(Self::flush);
        for done in waiting {
            let _ = done.send(result.as_ref().copied().map_err(clone_error));
        }
    }

    /// Runs `work` unless the store has failed or the database is corrupt. If `work` fails for another reason than
    /// corruption, the store has failed.
    pub(super) fn guarded(&mut self, work: impl FnOnce(&mut Self) -> io::Result<()>) -> io::Result<()> {
        self.shared.check()?;
        let corruption = self.database.corruption.clone();
        if let Some(why) = corruption.get() {
            return Err(invalid(why));
        }
        work(self).map_err(|error| corruption.get().map_or_else(|| self.shared.fail(error), invalid))
    }

    /// Writes all entries that the log has on disk to the database. A mark ends a transaction. So on
    /// every replica there is a view of the database exactly at the mark.
    pub(super) fn flush(&mut self) -> io::Result<()> {
        let (durable, rows_before) = (self.shared.log_durable(), self.flushed_rows);
        let started = Instant::now();
        let mut is_behind = false;
        while !is_behind && self.flush_batch()? {
            // Under a heavy load the tail never runs empty. The callers must get their response anyway, because
            // the log is purged only after it.
            let state = self.shared.state.read();
            is_behind =
                state.view.meta.applied().last.map(|last| last.index) >= durable && !state.tail.is_empty();
        }

        let rows = self.flushed_rows - rows_before;
        self.pace_sweep(rows, started)?;
        self.pace_checkpoint(rows);
        if is_behind {
            self.shared.schedule.skip_pause();
            return Ok(());
        }
        self.advance_rebuild()
    }

    /// Takes further steps of a sweep after a flush of this many rows, which has taken one step itself. Otherwise bulk
    /// writes would fill the index faster than compactions empty it.
    fn pace_sweep(&mut self, rows: u64, started: Instant) -> io::Result<()> {
        let is_urgent = self.shared.is_short_of_memory.load(Ordering::Relaxed);
        if is_urgent {
            self.make_way_for_sweep()?;
        }

        let per_row = if is_urgent { URGENTLY_SWEPT_PER_FLUSHED_ROW } else { SWEPT_PER_FLUSHED_ROW };
        let step_rows = sweep::step_rows(self.shared.state.read().index.size().1) as u64;
        for _ in 1..rows * per_row / step_rows {
            let meta = self.shared.state.read().view.meta.clone();
            let is_out_of_time = !is_urgent && started.elapsed() >= MAX_PACED_FLUSH;
            if is_out_of_time || self.sweep_goal(&meta).is_none() {
                break;
            }
            self.commit(Vec::new(), meta)?;
        }
        Ok(())
    }

    /// Gives up a checkpoint or a smaller file for which a sweep is waiting. Both are begun again when they are due.
    fn make_way_for_sweep(&mut self) -> io::Result<()> {
        if self.shared.sweep_goal(&self.shared.state.read().view.meta).is_none() {
            return Ok(());
        }

        if self.checkpoint_writer.take().is_some() {
            self.shared.checkpointing.store(false, Ordering::Release);
            self.shared.disk.remove(checkpoint::NEW_CHECKPOINT_FILE)?;
        }
        self.abandon_rebuild()
    }

    /// Gives the checkpoint its share of the worker after a flush of this many rows. With [`CHECKPOINT_DIVISOR`]
    /// versions for each row, a checkpoint is complete when the next one is due, whatever the load.
    fn pace_checkpoint(&mut self, rows: u64) {
        let written =
            |flusher: &Self| flusher.checkpoint_writer.as_ref().map_or(0, CheckpointWriter::versions);
        let goal = written(self) + rows * CHECKPOINT_DIVISOR;
        while self.advance_checkpoint(CHECKPOINT_ROWS, CHECKPOINT_DIVISOR) && written(self) < goal {}
    }

    /// Flushes the next entries. Returns true if a mark or the size ended the transaction, so that another one must
    /// follow.
    fn flush_batch(&mut self) -> io::Result<bool> {
        let (entries, meta) = self.next_batch();
        let bytes = entries.iter().map(|entry| entry.bytes).sum();
        let stopped_at_mark = self.commit(entries, meta)?;
        self.pace_rebuild(bytes).map(|()| stopped_at_mark || bytes >= FLUSH_EARLY_BYTES)
    }

    /// How far a sweep may go in the next transaction, or `None` if it must not take a step.
    fn sweep_goal(&self, meta: &Meta) -> Option<Revision> {
        // A checkpoint or a smaller file is being written, and the versions that it still needs
        // must not be removed.
        let may_sweep = self.checkpoint_writer.is_none() && self.rebuilding.is_none();
        // While an older view is open, such as that of a backup, a sweep only takes space.
        let is_affordable = || self.database.view_count() == 1 || self.has_free(free_space::SWEEP_BYTES);
        self.shared.sweep_goal(meta).filter(|_| may_sweep && is_affordable())
    }

    /// Runs one transaction with these entries and one step of a sweep. Returns true if it ends at a mark.
    fn commit(&mut self, entries: Vec<Arc<TailEntry>>, mut meta: Meta) -> io::Result<bool> {
        let started = Instant::now();
        let goal = self.sweep_goal(&meta);
        if entries.is_empty() && goal.is_none() {
            self.schedule_remaining_work();
            return Ok(false);
        }
        let swept = self.database.write(|writer| {
            let mut encoded = Vec::new();
            let added = writer.append(meta.compresses(), |end| {
                entries.iter().flat_map(|entry| &entry.rows).try_for_each(|(id, row)| {
                    encoded.clear();
                    row.as_ref().encode(&mut encoded);
                    end.add(*id, &encoded)
                })
            })?;
            meta.add_rows(added);
            for entry in &entries {
                entry.leases.iter().try_for_each(|(id, lease)| writer.put_lease(*id, *lease))?;
                entry
                    .times
                    .iter()
                    .try_for_each(|(revision, sample)| writer.put_time_sample(*revision, *sample))?;
                entry
                    .responses
                    .added
                    .iter()
                    .try_for_each(|(number, response)| writer.put_response(*number, response))?;
            }
            if let Some(last) = entries.last() {
                writer.evict_responses(last.responses.first)?;
            }
            let swept = match goal {
                Some(goal) => sweep::step(&mut writer.rows, &mut meta, goal, &self.shared)?,
                None => Vec::new(),
            };
            Ok((meta, swept))
        })?;
        let rows = entries.iter().map(|entry| entry.rows.len() as u64).sum::<u64>();
        self.flushed_rows += rows;
        self.new_rows += rows;
        let view = Arc::new(self.database.view()?);
        let marked = entries.last().and_then(|last| MarkedState::of(last, &view));
        self.shared.metrics.counts.compacted_rows.inc_by(swept.len() as u64);
        self.reclaimable.note_removed(swept.len());
        self.note_swept(swept.len() as u64, view.row_count()?);
        self.publish_view(view, entries, swept);
        self.shared.metrics.store_flush_seconds.observe(started.elapsed().as_secs_f64());
        let stopped_at_mark = marked.is_some();
        marked.into_iter().for_each(|marked| self.shared.marks.publish(marked));
        Ok(stopped_at_mark)
    }

    /// Removes the checkpoint once more rows are swept than remain. A boot reads a checkpoint into memory before it can
    /// check it, and would need the memory for keys that are long gone.
    fn note_swept(&mut self, rows: u64, remaining: u64) {
        self.swept_rows += rows;
        if rows > 0 && self.swept_rows > remaining.max(MIN_OUTDATED_ROWS) {
            // Like a checkpoint that cannot be written, one that stays is no reason to stop.
            let _ = checkpoint::remove(&*self.shared.disk);
        }
    }

    /// The next applied entries that the log has on disk, up to a mark, and the database's meta record
    /// after them.
    fn next_batch(&self) -> (Vec<Arc<TailEntry>>, Meta) {
        let state = self.shared.state.read();
        let durable = self.shared.log_durable();
        let entries =
            durable.map_or_else(Vec::new, |index| state.tail.entries_upto(index, FLUSH_EARLY_BYTES));
        let meta = match entries.last() {
            None => state.view.meta.clone(),
            Some(last) => {
                let index = last.applied.last.map(|at| at.index);
                assert!(index <= durable, "the database must not be ahead of the durable log");
                debug_assert!(last.revision >= state.view.meta.revision, "the database only moves forward");
                let says = if is_planted(Bug::AppliedTwice) { entries.iter().rev().nth(1) } else { None };
                let applied = &says.unwrap_or(last).applied;
                let sweep = state.view.meta.sweep();
                let mut meta = Meta::new(applied, last.revision, last.compacted, sweep, last.lease_clock_ms);
                meta.row_bytes = state.view.meta.row_bytes;
                meta.saved_bytes = state.view.meta.saved_bytes;
                meta.in_database(state.view.meta.generation)
            }
        };
        (entries, meta)
    }

    /// Publishes a view of the database to readers after a commit. `flushed` are the entries that are now in the
    /// database. These entries are the first ones of the tail, because only this worker removes entries there.
    pub(super) fn publish_view(&self, view: Arc<View>, flushed: Vec<Arc<TailEntry>>, swept: Vec<Swept>) {
        // No view shows the swept rows to a reader any more, so the index can forget them first.
        for some in swept.chunks(sweep::ROWS_PER_LOCK) {
            let mut state = self.shared.state.write();
            state.index.prefetch(some.iter().map(|(key, _)| key));
            some.iter().for_each(|(key, id)| state.index.forget(key, *id));
        }
        let mut guard = self.shared.state.write();
        let state = &mut *guard;
        let old_view = std::mem::replace(&mut state.view, view);
        let old_entries = state.tail.drop_first(flushed.len());
        self.shared.tail_bytes.store(state.tail.backlog_bytes(), Ordering::Relaxed);
        drop(guard);
        drop((old_view, old_entries, flushed));
        self.schedule_remaining_work();
    }

    /// Leaves the remaining work to the timer, even if the tail is long: entries that the log does
    /// not have on disk yet, and the rest of a sweep.
    fn schedule_remaining_work(&self) {
        let state = self.shared.state.read();
        self.shared.early.store(state.tail.bytes() > FLUSH_EARLY_BYTES, Ordering::Release);
        let has_steps = self.checkpoint_writer.is_some() || self.rebuilding.is_some();
        if has_steps || state.needs_flush_soon() || self.shared.sweep_goal(&state.view.meta).is_some() {
            self.shared.schedule.flush_soon();
        } else if state.tail.has_changes() {
            self.shared.schedule.flush_later();
        }
    }

    /// Continues a checkpoint, or begins one that is due. Returns whether there is more to do. A
    /// checkpoint that fails is abandoned, because it only makes the next boot faster. If the disk
    /// has a problem, the log or the database will fail too.
    fn advance_checkpoint(&mut self, rows: u64, divisor: u64) -> bool {
        let due = self.checkpoint_writer.is_none() && self.is_checkpoint_due(rows, divisor);
        let step = match &mut self.checkpoint_writer {
            Some(checkpoint_writer) => checkpoint_writer.step(&self.shared),
            None if due => self.begin_checkpoint(),
            None => return false,
        };
        if !matches!(step, Ok(false)) {
            self.shared.metrics.background.note("write a checkpoint of its index", &step);
        }
        let ended = step.unwrap_or_else(|error| {
            if error.kind() != fenced_disk::CLOSED {
                tracing::warn!(%error, "cannot write a checkpoint of the index; the next start will take longer");
            }
            true
        });
        if ended {
            self.checkpoint_writer = None;
        }
        self.shared.checkpointing.store(!ended, Ordering::Release);
        self.shared.schedule.flush_soon();
        !ended
    }

    fn is_checkpoint_due(&self, rows: u64, divisor: u64) -> bool {
        let versions = self.shared.state.read().index.size().1;
        let has_room =
            || self.shared.disk.free_bytes().is_none_or(|free| free >= free_space::CHECKPOINT_BYTES);
        self.new_rows > 0 && self.new_rows >= rows.max(versions / divisor) && has_room()
    }

    fn begin_checkpoint(&mut self) -> io::Result<bool> {
        // The count starts again even if this checkpoint fails, so a failed checkpoint is not
        // retried at once.
        self.new_rows = 0;
        self.swept_rows = 0;
        let view = self.shared.state.read().view.clone();
        self.checkpoint_writer = CheckpointWriter::begin(&self.shared.disk, &view)?;
        Ok(self.checkpoint_writer.is_none())
    }

    /// Completes the checkpoint that is being written, and writes another one if many rows came or went
    /// after its beginning.
    fn final_checkpoint(&mut self) -> io::Result<()> {
        self.guarded(Self::flush)?;
        self.new_rows += std::mem::take(&mut self.swept_rows);
        for _ in 0..2 {
            while self.advance_checkpoint(0, FINAL_CHECKPOINT_DIVISOR) {}
        }
        Ok(())
    }

    /// Keeps a rebuild ahead of the writes, of which this many bytes were just flushed. No sweep runs until it ends, so
    /// both files would otherwise grow without a bound.
    fn pace_rebuild(&mut self, flushed_bytes: u64) -> io::Result<()> {
        for _ in 0..defragment::steps_to_outrun(flushed_bytes) {
            if self.rebuilding.is_none() {
                break;
            }
            self.advance_rebuild()?;
        }
        Ok(())
    }

    /// Continues to write a smaller file, or begins if that is worthwhile.
    fn advance_rebuild(&mut self) -> io::Result<()> {
        if self.rebuilding.is_some() && !self.has_free(defragment::MIN_FREE_BYTES) {
            tracing::warn!("Gave up rewriting {STATE_FILE}, because the disk is nearly full");
            return self.abandon_rebuild();
        }

        let view = self.shared.state.read().view.clone();
        let mut rebuilding = match self.rebuilding.take() {
            Some(rebuilding) => rebuilding,
            None if self.is_rebuild_due(&view)? => Rebuilder::begin(&self.database)?,
            None => return Ok(()),
        };
        match rebuilding.step(&view)? {
            true => self.finish_rebuild(rebuilding, &view)?,
            false => self.rebuilding = Some(rebuilding),
        }
        self.shared.rebuilding.store(self.rebuilding.is_some(), Ordering::Release);
        self.shared.schedule.flush_soon();
        Ok(())
    }

    fn abandon_rebuild(&mut self) -> io::Result<()> {
        if self.rebuilding.take().is_some() {
            self.shared.rebuilding.store(false, Ordering::Release);
            self.shared.disk.remove(NEW_STATE_FILE)?;
        }
        Ok(())
    }

    /// Never due while a sweep has rows to remove, because after the sweep the new file would be
    /// too large again.
    fn is_rebuild_due(&self, view: &View) -> io::Result<bool> {
        let is_swept = self.checkpoint_writer.is_none() && self.shared.sweep_goal(&view.meta).is_none();
        let free_bytes = self.shared.disk.free_bytes();
        Ok(is_swept && defragment::is_due(view.disk_bytes()?, view.meta.stored_bytes(), free_bytes))
    }

    fn finish_rebuild(&mut self, rebuilding: Rebuilder, view: &View) -> io::Result<()> {
        let before = view.disk_bytes()?;
        self.discard_checkpoints()?;
        self.new_rows = view.row_count()?;
        self.database = rebuilding.finish(view)?;
        self.reclaimable = Reclaimable::packed();
        let view = Arc::new(self.database.view()?);
        tracing::info!("Rewrote {STATE_FILE}: {} bytes, {before} before", view.disk_bytes()?);
        self.publish_view(view, Vec::new(), Vec::new());
        Ok(())
    }

    /// Makes the file smaller at once, even if little is gained.
    fn shrink(&mut self) -> io::Result<()> {
        let mut has_room = true;
        self.guarded(|flusher| flusher.shrink_if_room().map(|is_done| has_room = is_done))?;
        // Not guarded, because a refusal is no failure of the store.
        let why = "the disk has no room for the second copy of the data that defragmenting needs. Nothing was changed";
        if has_room { Ok(()) } else { Err(io::Error::new(io::ErrorKind::QuotaExceeded, why)) }
    }

    /// Returns false rather than fill the disk, because a failed write would stop the node.
    fn shrink_if_room(&mut self) -> io::Result<bool> {
        self.flush()?;
        let view = self.shared.state.read().view.clone();
        let disk = self.shared.disk.clone();
        let margin = defragment::margin_bytes(&view)?;
        let has_room = |bytes: u64| disk.free_bytes().is_none_or(|free| free >= bytes + margin);
        if !has_room(view.meta.stored_bytes()) {
            return Ok(false);
        }

        // The file is up to twice as large as its rows, which shows only while it is written.
        let mut rebuilding = self.rebuilding.take().map_or_else(|| Rebuilder::begin(&self.database), Ok)?;
        self.shared.rebuilding.store(false, Ordering::Release);
        if rebuilding.copy_all(&view, &self.workers, || has_room(0))? {
            return self.finish_rebuild(rebuilding, &view).map(|()| true);
        }
        drop(rebuilding);
        disk.remove(NEW_STATE_FILE).map(|()| false)
    }

    /// Removes all checkpoints, because another database replaces the one that they belong to.
    fn discard_checkpoints(&mut self) -> io::Result<()> {
        self.checkpoint_writer = None;
        self.shared.checkpointing.store(false, Ordering::Release);
        checkpoint::remove(&*self.shared.disk)
    }

    /// Replaces the database with the snapshot's, and publishes it to readers.
    fn install(&mut self, snapshot: ReceivedSnapshot) -> io::Result<()> {
        self.rebuilding = None;
        let database = snapshot.into_replacement()?;
        let state = StoreState::load(Arc::new(database.view()?), &self.workers)?;
        self.discard_checkpoints()?;
        self.new_rows = state.rows_read;
        database.publish()?;
        self.database = database;
        self.reclaimable = Reclaimable::packed();
        let old = {
            let mut current = self.shared.state.write();
            self.shared.installs.fetch_add(1, Ordering::AcqRel);
            self.shared.tail_bytes.store(0, Ordering::Relaxed);
            self.shared.auth_revision.store(state.applied.users.auth_revision(), Ordering::Release);
            std::mem::replace(&mut *current, state)
        };
        drop(old);
        self.shared.schedule.flush_soon();
        Ok(())
    }
}

/// A copy of the error for one more caller.
fn clone_error(error: &io::Error) -> io::Error {
    io::Error::new(error.kind(), error.to_string())
}
