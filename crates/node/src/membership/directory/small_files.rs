//! Writes the small files of a running member on a worker, so that heartbeats and votes go on while the disk is slow.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use bellwether_base::env::Workers;

/// Runs jobs one at a time, in the order of the calls, so a disk that hangs holds only one thread.
pub(crate) struct SmallFiles {
    workers: Workers,
    /// Held by the job that is running.
    turn: Arc<tokio::sync::Mutex<()>>,
    /// The start of that job.
    since: Arc<Mutex<Option<Instant>>>,
}

impl SmallFiles {
    pub(crate) fn new(workers: Workers) -> Self {
        Self { workers, turn: Arc::default(), since: Arc::default() }
    }

    /// Another queue on the same workers, whose jobs do not wait for these.
    pub(crate) fn separate(&self) -> Self {
        Self::new(self.workers.clone())
    }

    /// A job that has begun is finished even if the caller stops waiting: it must itself publish what it has written.
    pub(crate) async fn write(
        &self,
        job: impl FnOnce() -> io::Result<()> + Send + 'static,
    ) -> io::Result<()> {
        self.run(job).await
    }

    /// Like [`SmallFiles::write`], for a job with a result.
    pub(crate) async fn run<T: Send + 'static>(
        &self,
        job: impl FnOnce() -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        let turn = self.turn.clone().lock_owned().await;
        let since = self.since.clone();
        *since.lock() = Some(Instant::now());

        let in_turn = move || {
            let written = job();
            *since.lock() = None;
            drop(turn);
            written
        };
        self.workers.run("small-file", in_turn).await?
    }

    /// The age of the job that is running.
    pub(crate) fn stalled_for(&self) -> Duration {
        // A job whose thread could not be started has left its time behind.
        let is_running = self.turn.try_lock().is_err();
        self.since.lock().filter(|_| is_running).map_or(Duration::ZERO, |since| since.elapsed())
    }
}
