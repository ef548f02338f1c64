//! The multi-version store: the keys and their history, built by applying log entries.
//!
//! This crate owns the keys with all their readable versions, the applied position, the applied
//! membership, and the file `state.redb` that holds them. The crate knows log ids, but not consensus,
//! and takes values as bytes. Only an increment reads a value, as a JSON integer.
//!
//! Revisions work as in etcd. An empty store is at revision 1, and every command that changes
//! something makes the next revision. A change is a *row* with the id `(revision, sub)`. A delete
//! is a row too: a *tombstone*. A command that changes several keys numbers their rows with `sub`:
//!
//! ```text
//! 2.0  a = 1
//! 3.0  b = 1      one transaction
//! 3.1  c = 1      with two puts
//! 4.0  a deleted  a tombstone
//! ```
//!
//! A reader at revision 3 sees `a`, `b` and `c`; a reader at revision 4 sees only `b` and `c`.
//! After a compaction at 4, reads below 4 are refused, and row 2.0 can be removed.
//!
//! A row takes these steps:
//!
//! 1. `apply` decides what a command means. The key `index` alone is enough for most commands.
//! 2. The row is added to the `tail`, in memory. Readers see the row when the whole log entry is
//!    applied.
//! 3. The `worker` copies the tail to the `database`, with `compression` of large values, when the `schedule`
//!    says so. It never copies an entry that the log does not have on disk, because after a crash the
//!    log brings the tail back.
//! 4. `read` finds rows through the index, and takes them from the tail or the database.
//! 5. A compaction first discards rows logically: `apply` refuses older reads at once. The worker
//!    removes the rows from the database later, step by step.
//!
//! On open, `load` rebuilds the index from the database, or from a `checkpoint` and the rows after it.
//!
//! Every page that is read from the database is `verified`, and a `scrub` reads the pages that no request touches.
//! A store that has found [corruption](Store::corruption_found) stops writing, and the next boot can [`repair`] the
//! database.
//!
//! `times` records when each revision was created, and `timeline` maps a time to a revision.
//!
//! A `snapshot` is the database after one flush, as a stream of bytes for another member. A `backup`
//! has the same content in the format of etcd's tools. Both read all `rows` past redb. The state `hash`
//! compares replicas, no matter how much each replica has flushed or removed.
//!
//! Five modules help to apply commands. `leases` tracks the keys that are attached to each lease. `txn`
//! chooses a transaction's branches before the transaction changes anything. `idempotency` deduplicates retried
//! commands. `alarms` refuses what an operator has forbidden, and `users` refuses what the caller has no permission
//! for.
//!
//! Callers decide which entries are committed, when a read may be served, and when to flush or to compact.
//! The store accepts every committed entry, whatever its size. So callers must keep to its `budget`.
#![cfg_attr(test, allow(clippy::disallowed_methods, clippy::disallowed_types, reason = "tests are real"))]

#[path = "model/alarms.rs"]
mod alarms;
#[path = "apply/commands.rs"]
mod apply;
#[path = "model/author.rs"]
mod author;
#[path = "database/backend.rs"]
mod backend;
#[path = "transfer/backup/mod.rs"]
mod backup;
#[path = "upkeep/budget.rs"]
mod budget;
#[path = "database/check.rs"]
mod check;
#[path = "boot/checkpoint/mod.rs"]
mod checkpoint;
#[path = "database/compression.rs"]
mod compression;
#[path = "database/tables.rs"]
mod database;
#[path = "read/follow.rs"]
mod follow;
#[path = "model/frame.rs"]
mod frame;
#[path = "database/free_pages.rs"]
mod free_pages;
#[path = "transfer/hash.rs"]
mod hash;
#[path = "index/histories.rs"]
mod histories;
#[path = "state/responses.rs"]
mod idempotency;
mod index;
#[path = "upkeep/inject_corruption.rs"]
mod inject;
#[path = "state/leases.rs"]
mod leases;
#[path = "boot/load.rs"]
mod load;
#[path = "database/meta.rs"]
mod meta;
#[path = "index/order.rs"]
mod order;
#[path = "database/pages/mod.rs"]
mod pages;
#[path = "database/bulk_load.rs"]
mod part;
#[path = "state/pins.rs"]
mod pins;
#[path = "boot/preflight.rs"]
mod preflight;
#[path = "state/queues.rs"]
mod queues;
#[path = "read/range.rs"]
mod range;
#[path = "read/range_history.rs"]
mod range_history;
#[path = "read/changes.rs"]
mod read;
#[path = "upkeep/defragment.rs"]
mod rebuild;
#[path = "database/row_cache.rs"]
mod recent;
#[path = "upkeep/reclaim.rs"]
mod release;
#[path = "transfer/relink.rs"]
mod relink;
#[path = "transfer/repair.rs"]
pub mod repair;
#[path = "model/reply.rs"]
mod reply;
#[path = "model/row.rs"]
mod row;
#[path = "database/all_rows.rs"]
mod rows;
#[path = "transfer/salvage.rs"]
mod salvage;
#[path = "read/scan.rs"]
mod scan;
#[path = "upkeep/timer.rs"]
mod schedule;
#[path = "upkeep/scrub.rs"]
mod scrub;
#[path = "transfer/snapshot/mod.rs"]
mod snapshot;
#[path = "read/sort.rs"]
mod sort;
#[path = "state/shared.rs"]
mod state;
#[path = "upkeep/sweep.rs"]
mod sweep;
#[path = "state/tail.rs"]
mod tail;
#[cfg(any(test, feature = "testing"))]
pub mod testing;
#[path = "state/timeline.rs"]
mod timeline;
#[path = "state/times.rs"]
mod times;
#[path = "upkeep/deletions.rs"]
mod tombstones;
#[path = "apply/txn.rs"]
mod txn;
#[path = "model/types.rs"]
mod types;
#[path = "model/users/mod.rs"]
mod users;
#[path = "database/verified_file.rs"]
mod verified;
#[path = "model/wire.rs"]
mod wire;
#[path = "upkeep/worker.rs"]
mod worker;

#[cfg(test)]
mod tests;

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::{mpsc, oneshot};
use tokio::task::AbortHandle;
use tokio::time::Instant;

pub use alarms::{RaisedAlarm, grows};
pub use author::Author;
pub use backup::{
    BACKUP_VERSION, Backup, BackupFile, BackupSource, ChangePage, ChangePageEncoder, HashCheck,
    IncrementalChanges, Restored, RevisionTime,
};
pub use follow::HistoryReader;
pub use hash::{KeysHash, MarkedState, STATE_HASH_FORMAT, StateHash, StateHasher};
pub use index::IndexMemory;
pub use leases::{implicit_lease_id, is_implicit_lease};
pub use preflight::{CheckedDatabase, CorruptDatabase};
pub use queues::queue_of;
pub use range::{Pace, RangeRead};
pub use range_history::{FoundChange, RangeHistory};
pub use reply::{AlarmSet, Deleted, Done, Granted, Incremented, PutDone, Reply, TxnDone, TxnReply};
pub use salvage::{LostRows, Salvaged, salvage};
pub use scrub::Scrub;
pub use snapshot::{ReceivedSnapshot, SnapshotImage, SnapshotWriter};
pub use tail::written_bytes;
pub use timeline::{MAX_CLOCK_SKEW_MS, NoRevision, TimelineContext};
pub use times::Times;
pub use tombstones::Deletion;
pub use types::{
    AppliedMembership, AppliedState, Change, HistoryPage, HistoryRow, KeyHistory, KeyRange, KeyValue,
    KeyVersion, Lease, PageLimit, RangeQuery, RangeResult, ReadError, RevisionBounds, Sort, SortBy,
    StoreStats,
};
pub use users::{Access, Principal, ROOT, Users};

use apply::Applier;
use bellwether_base::env::workers::Worker;
use bellwether_base::env::{Disk, Workers};
use bellwether_base::metrics::Metrics;
use bellwether_base::metrics::Pending;
use bellwether_base::proto::log::{Command, CommandBatch, Txn, command::Op};
use bellwether_base::types::{LogId, LogIndex, Revision};
use database::Database;
use state::{SharedStore, StoreState};
use worker::{FLUSH_EARLY_BYTES, Job};

/// An entry that takes longer is counted as slow. etcd uses the same number.
const SLOW_APPLY: Duration = Duration::from_millis(100);

/// A handle on the store; clones share the store. When the last handle is dropped, the worker ends.
/// The log restores the changes that were not flushed.
#[derive(Clone)]
pub struct Store {
    inner: Arc<Inner>,
}

struct Inner {
    shared: Arc<SharedStore>,
    worker: Worker<Job>,
    timer: AbortHandle,
}

impl Drop for Inner {
    fn drop(&mut self) {
        self.timer.abort();
    }
}

impl Store {
    /// Opens the database and rebuilds the index. Makes an empty database if the directory has none. Up
    /// to `recent_bytes` of the rows that are read stay in memory. Needs a tokio runtime for the
    /// timer.
    pub fn open(
        disk: Arc<dyn Disk>,
        workers: &Workers,
        recent_bytes: u64,
        metrics: Arc<Metrics>,
    ) -> io::Result<Self> {
        Self::start(CheckedDatabase::read(&*disk, workers)?, disk, workers, recent_bytes, metrics)
    }

    /// Like [`Store::open`], for a database that was already read from this disk.
    pub fn start(
        found: Option<CheckedDatabase>,
        disk: Arc<dyn Disk>,
        workers: &Workers,
        recent_bytes: u64,
        metrics: Arc<Metrics>,
    ) -> io::Result<Self> {
        snapshot::remove_leftovers(&*disk)?;
        disk.remove(checkpoint::NEW_CHECKPOINT_FILE)?;

        let (checkpoint, file) = found.map_or((Ok(None), None), |found| (found.checkpoint, Some(found.file)));
        let database = Database::open(&disk, file, recent_bytes)?;
        let state = StoreState::open(Arc::new(database.view()?), checkpoint, workers)?;
        checkpoint::remove_if_unused(&*disk, &state)?;
        let shared = Arc::new(SharedStore::new(state, disk, database.corruption.clone(), metrics));
        #[cfg(any(test, feature = "testing"))]
        testing::register(&shared);

        // Resume a sweep that the last shutdown interrupted.
        if shared.state.read().view.meta.needs_sweep() {
            shared.schedule.flush_soon();
        }

        let worker = worker::start(workers, shared.clone(), database);
        let timer = tokio::spawn(schedule::trigger(shared.clone(), worker.clone())).abort_handle();
        Ok(Self { inner: Arc::new(Inner { shared, worker, timer }) })
    }

    /// Applies the commands of one log entry. Readers see the changes when this function returns.
    /// After a crash, either all of the commands are applied or none. An error is final: the store
    /// accepts no more entries. If `needs_replies` is false, no client waits for the replies, so they omit the rows
    /// that were only read.
    pub fn apply(&self, at: LogId, batch: &CommandBatch, needs_replies: bool) -> io::Result<Vec<Reply>> {
        batch.commands.iter().for_each(|command| self.count(command));
        self.apply_entry(at, !batch.only_keeps_time(), |state| {
            state.needs_replies = needs_replies;
            state.leases.fit_kept(self.inner.shared.tail_budget.load(Ordering::Relaxed));
            state.apply_batch(batch)
        })
    }

    /// Whether [`Store::apply`] would block the calling thread for too long. If so, apply the entry
    /// on a worker. Readers can continue during the work.
    pub fn is_long(&self, batch: &CommandBatch) -> bool {
        self.inner.shared.state.read().is_long(batch)
    }

    pub fn apply_blank(&self, at: LogId) -> io::Result<()> {
        self.apply_entry(at, true, |_| Ok(()))
    }

    pub fn apply_membership(&self, at: LogId, bytes: Bytes) -> io::Result<()> {
        self.apply_entry(at, true, |state| {
            state.applied.membership = AppliedMembership { at: Some(at), bytes };
            Ok(())
        })
    }

    fn apply_entry<T>(
        &self,
        at: LogId,
        needs_flush: bool,
        work: impl FnOnce(&mut Applier<'_>) -> io::Result<T>,
    ) -> io::Result<T> {
        let started = Instant::now();
        let shared = &self.inner.shared;
        shared.check()?;

        let (reply, tail_bytes, is_urgent) = {
            let mut state = Applier::new(shared.state.write());
            // An entry that fails half way does not reach `end_entry`, so none of its changes can
            // be flushed.
            let result = state.check_order(at).and_then(|()| work(&mut state));
            let reply = result.map_err(|error| shared.fail(error))?;
            state.end_entry(at);
            if needs_flush {
                state.tail.note_change(at.index);
            }

            // These copies are published under the lock, so that requests can read them without it.
            shared.auth_revision.store(state.applied.users.auth_revision(), Ordering::Release);
            shared.tail_bytes.store(state.tail.backlog_bytes(), Ordering::Relaxed);
            (reply, state.tail.bytes(), state.needs_flush_soon())
        };

        if is_urgent {
            shared.schedule.flush_soon();
        } else if needs_flush {
            shared.schedule.flush_later();
        }
        // A large tail is flushed without waiting for the timer. `early` prevents one job for every further entry.
        if tail_bytes > FLUSH_EARLY_BYTES && !shared.early.swap(true, Ordering::AcqRel) {
            self.inner.worker.send(Job::Flush(None));
        }

        let took = started.elapsed();
        shared.metrics.apply_seconds.observe(took.as_secs_f64());
        if took > SLOW_APPLY {
            shared.metrics.counts.slow_applies.inc();
        }
        Ok(reply)
    }

    fn count(&self, command: &Command) {
        let metrics = &self.inner.shared.metrics.counts;
        match &command.op {
            Some(Op::Put(_) | Op::Increment(_)) => metrics.puts.inc(),
            Some(Op::Delete(_)) => metrics.deletes.inc(),
            Some(Op::Txn(_)) => metrics.txns.inc(),
            Some(Op::LeaseGrant(_)) => metrics.leases_granted.inc(),
            Some(Op::LeaseRenew(_)) => metrics.leases_renewed.inc(),
            Some(Op::LeaseRevoke(_)) => metrics.leases_revoked.inc(),
            Some(Op::LeaseExpire(expire)) => {
                metrics.leases_expired.inc_by(expire.ids.len() as u64);
                metrics.leases_revoked.inc_by(expire.ids.len() as u64)
            }
            Some(
                Op::Compact(_) | Op::LeaseTick(_) | Op::SetAlarm(_) | Op::ChangeUsers(_) | Op::StateCheck(_),
            )
            | None => 0,
        };
    }

    /// The fatal error that stopped the store, if there is one.
    pub fn failure(&self) -> Option<io::Error> {
        self.inner.shared.check().err()
    }

    pub fn applied(&self) -> AppliedState {
        self.inner.shared.state.read().applied.clone()
    }

    /// The applied state that the database has on disk.
    pub fn durable(&self) -> AppliedState {
        self.inner.shared.state.read().view.meta.applied()
    }

    /// Tells the store how far the log is durable. No later entry may reach the database. `index` can
    /// go back when the log is truncated.
    pub fn log_is_durable_upto(&self, index: LogIndex) {
        self.inner.shared.set_log_durable(index);
    }

    /// Writes everything that is applied, and durable in the log, to the database on disk.
    pub async fn flush(&self) -> io::Result<()> {
        self.ask_worker(|done| Job::Flush(Some(done))).await
    }

    /// Makes sure that the next boot finds a checkpoint of the index. A node calls this function
    /// last, before it closes its store.
    pub async fn checkpoint(&self) -> io::Result<()> {
        self.ask_worker(Job::Checkpoint).await
    }

    async fn ask_worker<T>(&self, job: impl FnOnce(oneshot::Sender<io::Result<T>>) -> Job) -> io::Result<T> {
        let (done, receiver) = oneshot::channel();
        let sent = self.inner.worker.send(job(done));
        match receiver.await {
            Ok(result) if sent => result,
            _ => Err(self.inner.shared.fail(worker::worker_ended())),
        }
    }

    pub fn revision(&self) -> Revision {
        self.revisions().0
    }

    /// The newest revision and the oldest readable one. The oldest is 0 if nothing was compacted.
    pub fn revisions(&self) -> (Revision, Revision) {
        let state = self.inner.shared.state.read();
        (state.visible, state.compacted)
    }

    pub fn get(&self, key: &[u8], at: Option<Revision>) -> Result<Option<KeyValue>, ReadError> {
        self.inner.shared.get(key, at)
    }

    /// The versions of one key before revision `before`, newest first. `None` begins with the newest.
    pub fn key_history(
        &self,
        key: &[u8],
        before: Option<Revision>,
        limit: PageLimit,
    ) -> Result<KeyHistory, ReadError> {
        self.inner.shared.key_history(key, before, limit)
    }

    /// The leader's time when the revision was made, in milliseconds since 1970. `None` if there is no
    /// such revision yet, or if an older version of this program made it.
    pub fn time_of(&self, revision: Revision) -> Option<u64> {
        let state = self.inner.shared.state.read();
        state.times.of(revision).filter(|_| revision <= state.visible)
    }

    /// Calls `read` with the times of all revisions. `read` must be quick, because writes wait for it.
    pub fn with_times<T>(&self, read: impl FnOnce(&Times) -> T) -> T {
        read(&self.inner.shared.state.read().times)
    }

    /// Reads all rows of a range at once, for short ranges. Use [`Store::begin_range`] for ranges
    /// that may be long.
    pub fn range(&self, query: &RangeQuery) -> Result<RangeResult, ReadError> {
        self.begin_range(query.clone())?.collect_at_once()
    }

    /// Begins to read a range at one revision. The caller reads the rows in steps.
    pub fn begin_range(&self, query: RangeQuery) -> Result<RangeRead, ReadError> {
        self.inner.shared.begin_range(query)
    }

    /// Executes a transaction that only reads, on one state and in steps. The reply is
    /// [`Reply::Txn`] or [`Reply::Refused`].
    pub async fn read_txn(&self, txn: &Txn, pace: &impl Pace) -> Result<Reply, ReadError> {
        self.inner.shared.read_txn(txn, pace).await
    }

    /// Whether authentication is on.
    pub fn auth_enabled(&self) -> bool {
        self.auth_revision() != 0
    }

    /// A number that changes whenever users or their permissions change, or 0 while authentication
    /// is off.
    pub fn auth_revision(&self) -> u64 {
        self.inner.shared.auth_revision.load(Ordering::Acquire)
    }

    /// The newest format of all log entries that were applied.
    pub fn newest_format(&self) -> u32 {
        self.inner.shared.state.read().applied.format
    }

    pub fn users(&self) -> Users {
        self.inner.shared.state.read().applied.users.clone()
    }

    /// The lease clock in milliseconds, as of the last applied entry.
    pub fn lease_clock_ms(&self) -> u64 {
        self.inner.shared.state.read().leases.clock_ms()
    }

    pub fn lease(&self, id: i64) -> Option<Lease> {
        self.inner.shared.state.read().leases.get(id)
    }

    /// The first keys of the lease after `after`, in order. `None` starts at the first key.
    pub fn lease_keys(&self, id: i64, after: Option<&Bytes>, limit: usize) -> Vec<Bytes> {
        self.inner.shared.state.read().leases.keys_after(id, after).take(limit).cloned().collect()
    }

    /// Leases and their deadlines, ordered by deadline. The result starts after `after`, or with
    /// the first lease if `after` is `None`.
    pub fn leases_by_deadline(&self, after: Option<(i64, u64)>, limit: usize) -> Vec<(i64, u64)> {
        let state = self.inner.shared.state.read();
        let after = after.map(|(id, deadline_ms)| (deadline_ms, id));
        state.leases.by_deadline(after).take(limit).map(|(deadline_ms, id)| (id, deadline_ms)).collect()
    }

    /// Leases that were granted for the time to live of keys, and that no revert needs.
    pub fn unused_leases(&self, limit: usize) -> Vec<i64> {
        self.inner.shared.state.read().leases.unused().take(limit).collect()
    }

    /// Follows the changes from now on.
    pub fn follow(&self) -> HistoryReader {
        self.inner.shared.follow()
    }

    /// Follows the changes after this revision. Refused if the oldest of them may be compacted.
    pub fn follow_after(&self, after: Revision) -> Result<HistoryReader, ReadError> {
        self.inner.shared.follow_after(after)
    }

    /// One page of the changes after revision `after`, oldest first. The oldest changes available
    /// are those at the compacted revision.
    pub fn history(&self, after: Revision, limit: PageLimit) -> Result<HistoryPage, ReadError> {
        self.inner.shared.history(after, limit, |state| state.compacted)
    }

    /// The value of each key before the revision of its change. `None` if the key did not exist, or
    /// if the old value is compacted.
    pub fn replaced(&self, rows: &[&HistoryRow]) -> Result<Vec<Option<KeyValue>>, ReadError> {
        Ok(self.inner.shared.replaced(rows, |state| state.compacted)?)
    }

    /// Returns when all rows that compactions up to `revision` discarded are removed from the disk.
    /// Also returns when the store has failed.
    pub async fn swept(&self, revision: Revision) {
        let goal = row::RowId::last_of(revision);
        let shared = &self.inner.shared;
        let reached = || shared.state.read().view.meta.sweep().reached;
        let mut before = reached();
        while before < goal && self.flush().await.is_ok() {
            let now = reached();
            if now == before {
                // A reader holds the sweep back.
                tokio::time::sleep(schedule::STEP_PAUSE).await;
            }
            before = now;
        }
    }

    pub fn stats(&self) -> StoreStats {
        let state = self.inner.shared.state.read();
        StoreStats {
            keys: state.index.live(),
            revision: state.visible,
            compacted: state.compacted,
            tail_rows: state.tail.rows(),
            tail_bytes: state.tail.bytes(),
            disk_bytes: state.view.disk_bytes().unwrap_or(0),
            row_bytes: state.view.meta.row_bytes + state.tail.change_bytes(),
        }
    }

    /// The part of [`StoreStats::row_bytes`] that compression saves in this node's database.
    pub fn saved_bytes(&self) -> u64 {
        self.inner.shared.state.read().view.meta.saved_bytes
    }

    /// The number of rows that hold no current value: replaced values and deletions.
    pub fn old_versions(&self) -> u64 {
        let state = self.inner.shared.state.read();
        state.index.size().1.saturating_sub(state.index.live())
    }

    /// The hash of the whole state, without logically compacted rows. Reads every row.
    pub fn state_hash(&self) -> io::Result<(Option<LogId>, StateHash)> {
        self.inner.shared.state_hash()
    }

    /// The hash of the keys and their history up to `at`, without leases and membership. Reads
    /// every row.
    pub fn hash_of_keys(&self, at: Option<Revision>) -> Result<KeysHash, ReadError> {
        self.inner.shared.hash_of_keys(at)
    }

    /// Returns the database's state at each mark that is applied from now on. Marks are skipped while
    /// the receiver is busy. Only the last caller of this function receives states.
    pub fn follow_marks(&self) -> mpsc::Receiver<MarkedState> {
        self.inner.shared.marks.follow()
    }

    /// Makes the database's file as small as possible. The store also does that by itself after many
    /// removals.
    pub async fn shrink(&self) -> io::Result<()> {
        self.ask_worker(Job::Shrink).await
    }

    /// Returns some space of removed rows to the file system, without the second copy that [`Store::shrink`] needs.
    /// Returns whether another call can gain more at once. Space that a reader still holds is left for a later one.
    pub async fn release_space(&self) -> io::Result<bool> {
        self.ask_worker(Job::ReleaseSpace).await
    }

    /// Flips a bit of the key's value in this node's database, leaving all checksums valid. Meant for the
    /// lab. Returns `NotFound` if the key is not in the database.
    pub async fn inject_corruption(&self, key: Bytes) -> io::Result<()> {
        self.ask_worker(|done| Job::InjectCorruption(key, done)).await
    }

    /// The store as of its last flush, for backups.
    pub fn backup_source(&self) -> io::Result<BackupSource> {
        self.inner.shared.check()?;
        Ok(BackupSource {
            view: self.inner.shared.state.read().view.clone(),
            read_ahead: self.inner.shared.read_ahead.clone(),
            is_possibly_stale: false,
            is_partial: false,
            root_hash_for_etcd: None,
        })
    }

    /// The store as of its last flush. Call [`Store::flush`] first to include all changes.
    pub fn image(&self) -> io::Result<SnapshotImage> {
        let shared = &self.inner.shared;
        shared.check()?;
        let view = shared.state.read().view.clone();
        SnapshotImage::new(view, shared.read_ahead.clone())
    }

    pub fn receive(&self) -> io::Result<SnapshotWriter> {
        let shared = &self.inner.shared;
        shared.check()?;
        let recent_bytes = shared.state.read().view.recent.capacity();
        SnapshotWriter::new(shared.disk.clone(), recent_bytes, shared.corruption.clone())
    }

    /// Replaces the whole state, which is durable when this function returns. Apply no entries
    /// meanwhile: they would be replaced too.
    pub async fn install(&self, snapshot: ReceivedSnapshot) -> io::Result<()> {
        let _installing = Pending::new(&self.inner.shared.metrics.counts.snapshots_installing);
        self.ask_worker(|done| Job::Install(snapshot, done)).await
    }
}
