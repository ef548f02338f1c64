//! The jobs of the worker, and the methods of [`Store`] that ask for them.

use std::io;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use tokio::sync::oneshot;

use super::timer::STEP_PAUSE;
use crate::Store;
use crate::model::RowId;
use crate::transfer::ReceivedSnapshot;
use bellwether_base::metrics::Pending;
use bellwether_base::types::{LogIndex, Revision};

type Done = oneshot::Sender<io::Result<()>>;

pub(crate) enum Job {
    /// Flush, and continue a sweep. The timer sends this job too, without a receiver for the
    /// result.
    Flush(Option<Done>),
    Install(ReceivedSnapshot, Done),
    /// Write a checkpoint, if there are many new rows since the last one.
    Checkpoint(Done),
    /// Make the database's file as small as possible.
    Shrink(Done),
    /// Return some space of removed rows to the file system, and say whether there is more.
    ReleaseSpace(oneshot::Sender<io::Result<bool>>),
    /// Corrupt the newest row of this key.
    InjectCorruption(Bytes, Done),
}

impl Store {
    /// Tells the store how far the log is durable. No later entry may reach the database. `index` can
    /// go back when the log is truncated.
    pub fn log_is_durable_upto(&self, index: LogIndex) {
        self.inner.shared.log_durable_end.store(index.saturating_add(1), Ordering::Release);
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

    /// Returns when all rows that compactions up to `revision` discarded are removed from the disk.
    /// Also returns when the store has failed.
    pub async fn swept(&self, revision: Revision) {
        let goal = RowId::last_of(revision);
        let shared = &self.inner.shared;
        let reached = || shared.state.read().view.meta.sweep().reached;
        let mut before = reached();
        while before < goal && self.flush().await.is_ok() {
            let now = reached();
            if now == before {
                // A reader holds the sweep back.
                tokio::time::sleep(STEP_PAUSE).await;
            }
            before = now;
        }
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

    /// Replaces the whole state, which is durable when this function returns. Apply no entries
    /// meanwhile: they would be replaced too.
    pub async fn install(&self, snapshot: ReceivedSnapshot) -> io::Result<()> {
        let _installing = Pending::new(&self.inner.shared.metrics.counts.snapshots_installing);
        self.ask_worker(|done| Job::Install(snapshot, done)).await
    }

    async fn ask_worker<T>(&self, job: impl FnOnce(oneshot::Sender<io::Result<T>>) -> Job) -> io::Result<T> {
        let (done, receiver) = oneshot::channel();
        let sent = self.inner.worker.send(job(done));
        match receiver.await {
            Ok(result) if sent => result,
            _ => Err(self.inner.shared.fail(worker_ended())),
        }
    }
}

pub(super) fn worker_ended() -> io::Error {
    io::Error::other("its worker has ended")
}
