//! Workers do work that blocks on the disk, away from the threads that serve requests.
//!
//! A worker is a synchronous function over batches of jobs. All jobs that arrive while a batch runs form the
//! next batch, which gives the log its group commit. In production, a thread runs the worker. In a
//! simulation, a task on simulated time does.

use std::time::Duration;
use std::{io, iter};

use futures::FutureExt;
use rand::RngExt as _;
use tokio::sync::{mpsc, oneshot};

use crate::env::random::rng;

/// Limit of jobs in one batch, which bounds the memory of one disk write.
const MAX_BATCH: usize = 4096;

/// Limit of items in a pipe that wait to be used.
const MAX_PIPED: usize = 4;

#[derive(Clone)]
pub enum Workers {
    /// One operating-system thread per worker.
    Threads,
    /// One task per worker. Before each batch, the task sleeps for `delay()`, as a disk would.
    Tasks { delay: fn() -> Duration },
}

/// The sending end of a worker's queue. The worker ends when all of its senders are dropped.
pub struct Worker<J>(mpsc::UnboundedSender<J>);

impl<J> Clone for Worker<J> {
    fn clone(&self) -> Self {
        Self(self.0.clone())
    }
}

impl<J> Worker<J> {
    /// Sends a job. Returns false if the worker has ended; the job is then dropped.
    pub fn send(&self, job: J) -> bool {
        self.0.send(job).is_ok()
    }
}

/// Long work in steps. A worker runs one step for each request.
pub struct Steps<T> {
    name: &'static str,
    worker: Worker<oneshot::Sender<T>>,
}

impl<T> Steps<T> {
    pub async fn next(&self) -> io::Result<T> {
        let (sender, result) = oneshot::channel();
        self.worker.send(sender);
        result.await.map_err(|_| ended(self.name))
    }
}

fn ended(name: &str) -> io::Error {
    io::Error::other(format!("the worker {name} ended without a result"))
}

impl Workers {
    /// Prepares work in steps, away from the threads that serve requests.
    pub fn steps<T: Send + 'static>(
        &self,
        name: &'static str,
        mut step: impl FnMut() -> T + Send + 'static,
    ) -> Steps<T> {
        let worker = self.spawn(name, move |asked: &mut Vec<oneshot::Sender<T>>| {
            // The client may have given up.
            asked.drain(..).for_each(|asker| drop(asker.send(step())));
        });
        Steps { name, worker }
    }

    /// Whether the caller may do short work itself, without a worker. In a simulation, where work takes no
    /// time, the answer is random.
    pub fn may_run_inline(&self) -> bool {
        match self {
            Workers::Threads => true,
            Workers::Tasks { .. } => rng().random(),
        }
    }

    /// Runs a job that blocks for long, away from this thread if possible. The job may start tasks of this
    /// thread's runtime.
    pub async fn run_blocking<T: Send + 'static>(
        &self,
        job: impl FnOnce() -> T + Send + 'static,
    ) -> io::Result<T> {
        match self {
            Workers::Threads => tokio::task::spawn_blocking(job).await.map_err(io::Error::other),
            Workers::Tasks { .. } => Ok(job()),
        }
    }

    /// Runs one long job away from the threads that serve requests, and waits for its result.
    pub async fn run<T: Send + 'static>(
        &self,
        name: &str,
        job: impl FnOnce() -> T + Send + 'static,
    ) -> io::Result<T> {
        let (sender, result) = oneshot::channel();
        let mut job = Some(job);
        let worker = self.spawn(name, move |batch: &mut Vec<oneshot::Sender<T>>| {
            if let (Some(job), Some(sender)) = (job.take(), batch.pop()) {
                // The client may have given up.
                let _ = sender.send(job());
            }
        });
        worker.send(sender);
        result.await.map_err(|_| ended(name))
    }

    /// Runs a job as [`Workers::run`] does, but with low priority. If other work competes for the CPU, the job gets
    /// about a tenth of it.
    pub async fn run_in_background<T: Send + 'static>(
        &self,
        name: &str,
        job: impl FnOnce() -> T + Send + 'static,
    ) -> io::Result<T> {
        let workers = self.clone();
        let low_priority_job = move || {
            workers.lower_priority();
            job()
        };
        self.run(name, low_priority_job).await
    }

    /// Like [`Workers::steps`], but with low priority.
    pub fn steps_in_background<T: Send + 'static>(
        &self,
        name: &'static str,
        mut step: impl FnMut() -> T + Send + 'static,
    ) -> Steps<T> {
        let (workers, mut is_lowered) = (self.clone(), false);
        self.steps(name, move || {
            if !std::mem::replace(&mut is_lowered, true) {
                workers.lower_priority();
            }
            step()
        })
    }

    /// Lowers the priority of the current thread, which must be the worker's own and ends with its work.
    fn lower_priority(&self) {
        if matches!(self, Workers::Threads) {
            super::platform::lower_thread_priority();
        }
    }

    /// Runs two functions, in parallel if possible, and waits for both. The first must not need a runtime.
    pub fn both<A: Send, B>(
        &self,
        name: &str,
        first: impl FnOnce() -> A + Send,
        second: impl FnOnce() -> B,
    ) -> io::Result<(A, B)> {
        match self {
            Workers::Tasks { .. } => Ok((first(), second())),
            Workers::Threads => std::thread::scope(|scope| {
                let thread = std::thread::Builder::new().name(name.to_owned());
                let first = thread.spawn_scoped(scope, first)?;
                let second = second();
                Ok((first.join().map_err(|_| ended(name))?, second))
            }),
        }
    }

    /// Produces items on a separate thread, if possible, while this thread consumes them. Ends when `make` ends or
    /// either side fails.
    pub fn pipe<T: Send, A: Send>(
        &self,
        name: &str,
        make: impl FnOnce(&mut dyn FnMut(T) -> io::Result<()>) -> io::Result<A> + Send,
        mut each: impl FnMut(T) -> io::Result<()>,
    ) -> io::Result<A> {
        if let Workers::Tasks { .. } = self {
            return make(&mut each);
        }
        let (sender, items) = std::sync::mpsc::sync_channel(MAX_PIPED);
        let make = move || make(&mut |item| sender.send(item).map_err(|_| io::ErrorKind::BrokenPipe.into()));
        let (made, used) = self.both(name, make, move || items.into_iter().try_for_each(&mut each))?;
        used.and(made)
    }

    /// Prefetches the items, on a separate thread if possible. If that thread fails, the last item is an error. `items`
    /// is dropped before the returned iterator ends.
    pub fn ahead<T: Send + 'static>(
        &self,
        name: &'static str,
        items: impl Iterator<Item = io::Result<T>> + Send + 'static,
    ) -> io::Result<Box<dyn Iterator<Item = io::Result<T>> + Send>> {
        if let Workers::Tasks { .. } = self {
            return Ok(Box::new(items));
        }
        let (sender, made) = std::sync::mpsc::sync_channel(MAX_PIPED);
        let make = move || {
            for item in items {
                if sender.send(item).is_err() {
                    return;
                }
            }
        };
        let mut thread = Some(std::thread::Builder::new().name(name.to_owned()).spawn(make)?);
        let failure = iter::from_fn(move || thread.take()?.join().err().map(|_| Err(ended(name))));
        Ok(Box::new(made.into_iter().chain(failure)))
    }

    /// Starts a worker with the given name. The kernel cuts names to 15 bytes. `handle` must leave the batch
    /// empty.
    pub fn spawn<J: Send + 'static>(
        &self,
        name: &str,
        mut handle: impl FnMut(&mut Vec<J>) + Send + 'static,
    ) -> Worker<J> {
        let (sender, mut jobs) = mpsc::unbounded_channel();
        match *self {
            Workers::Threads => {
                let run = move || {
                    let mut batch = Vec::new();
                    while jobs.blocking_recv_many(&mut batch, MAX_BATCH) > 0 {
                        handle(&mut batch);
                        batch.clear();
                    }
                };
                let spawned = std::thread::Builder::new().name(name.to_owned()).spawn(run);
                if let Err(error) = spawned {
                    // Without a worker, the queue is closed, which every sender notices.
                    tracing::error!(%error, name, "cannot start a thread");
                }
            }
            Workers::Tasks { delay } => {
                let work = async move {
                    let mut batch = Vec::new();
                    while jobs.recv_many(&mut batch, MAX_BATCH).await > 0 {
                        tokio::time::sleep(delay()).await;
                        handle(&mut batch);
                        batch.clear();
                    }
                };
                // Boxed futures have one type, for which tokio's code is compiled once.
                tokio::spawn(work.boxed());
            }
        }
        Worker(sender)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn work_ahead_that_fails_ends_with_an_error() {
        let items = (0..3).map(|item| {
            assert!(item < 2, "this panic is planted");
            Ok(item)
        });
        let made: Vec<_> = Workers::Threads.ahead("planted", items).expect("a thread").collect();
        assert!(matches!(&made[..], [Ok(0), Ok(1), Err(_)]), "{made:?}");
    }
}
