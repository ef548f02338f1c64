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
//! The folders follow a row's life:
//!
//! 1. [`apply`] decides what a command means, and gives its rows their revision. The key [`index`] alone is enough
//!    for most commands.
//! 2. The row joins the tail, in the shared [`state`]. Readers see it when the whole log entry is applied.
//! 3. The worker in [`upkeep`] copies the tail to the [`database`]. After a crash, the log brings the tail back.
//! 4. [`read`] finds the row through the index, and takes it from the tail or the database, which verifies each page.
//! 5. [`transfer`] copies the row into snapshots and backups, and a [`boot`] finds it again to rebuild the index.
//! 6. A compaction first discards the row logically, so that older reads are refused at once. The sweep in
//!    [`upkeep`] removes it from the database later.
//!
//! [`model`] has the types that all of them use. A folder imports only from those to its right, and the methods of
//! the handle [`Store`] are in the folder that does their work:
//!
//! ```text
//! apply → upkeep → transfer → read → boot → state → index → database → model
//! ```
//!
//! A store that has found [corruption](Store::corruption_found) stops writing to the database, and the next boot can
//! [`repair`] it.
//!
//! Callers decide which entries are committed, when a read may be served, and when to flush or to compact.
//! The store accepts every committed entry, whatever its size. So callers must keep to the budget in [`upkeep`].
#![cfg_attr(test, allow(clippy::disallowed_methods, clippy::disallowed_types, reason = "tests are real"))]

mod apply;
mod boot;
mod database;
mod index;
mod model;
mod read;
mod state;
#[cfg(any(test, feature = "testing"))]
pub mod testing;
mod transfer;
mod upkeep;

#[cfg(test)]
mod tests;

use std::io;
use std::sync::Arc;

use tokio::task::AbortHandle;

pub use boot::{CheckedDatabase, CorruptDatabase};
pub use index::IndexMemory;
pub use model::{
    Access, AlarmSet, AppliedMembership, AppliedState, Author, Change, Deleted, Done, Granted, HistoryPage,
    HistoryRow, Incremented, KeyHistory, KeyRange, KeyValue, KeyVersion, Lease, PageLimit, Principal,
    PutDone, ROOT, RaisedAlarm, RangeQuery, RangeResult, ReadError, Reply, RevisionBounds, Sort, SortBy,
    StoreStats, TxnDone, TxnReply, Users, grows,
};
pub use read::{FoundChange, HistoryReader, Pace, RangeHistory, RangeRead};
pub use state::{
    MAX_CLOCK_SKEW_MS, MarkedState, NoRevision, TimelineContext, Times, implicit_lease_id, is_implicit_lease,
    queue_of, written_bytes,
};
pub use transfer::{
    BACKUP_VERSION, Backup, BackupFile, BackupSource, ChangePage, ChangePageEncoder, HashCheck,
    IncrementalChanges, KeysHash, LostRows, ReceivedSnapshot, Restored, RevisionTime, STATE_HASH_FORMAT,
    Salvaged, SnapshotImage, SnapshotWriter, StateHash, StateHasher, repair, salvage,
};
pub use upkeep::{Deletion, Scrub};

use bellwether_base::env::workers::Worker;
use bellwether_base::env::{Disk, Workers};
use bellwether_base::metrics::Metrics;
use database::Database;
use state::{SharedStore, StoreState};
use upkeep::{Job, timer, worker};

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
        transfer::snapshot::remove_leftovers(&*disk)?;
        disk.remove(boot::checkpoint::NEW_CHECKPOINT_FILE)?;

        let (checkpoint, file) = found.map_or((Ok(None), None), |found| (found.checkpoint, Some(found.file)));
        let database = Database::open(&disk, file, recent_bytes)?;
        let state = StoreState::open(Arc::new(database.view()?), checkpoint, workers)?;
        boot::checkpoint::remove_if_unused(&*disk, &state)?;
        let shared = Arc::new(SharedStore::new(state, disk, database.corruption.clone(), metrics));
        #[cfg(any(test, feature = "testing"))]
        testing::register(&shared);

        // Resume a sweep that the last shutdown interrupted.
        if shared.state.read().view.meta.needs_sweep() {
            shared.schedule.flush_soon();
        }

        let worker = worker::start(workers, shared.clone(), database);
        let timer = tokio::spawn(timer::trigger(shared.clone(), worker.clone())).abort_handle();
        Ok(Self { inner: Arc::new(Inner { shared, worker, timer }) })
    }
}
