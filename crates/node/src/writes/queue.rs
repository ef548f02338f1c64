//! Gathers writes into batches. A batch of any size needs one append to the log, one message to
//! each follower and one pass through the engine. So larger batches mean more writes a second.
//!
//! All writes on this node wait in one queue. One task on the core thread takes everything that
//! waits and makes a batch of it. While that batch is being written, the next writes arrive and
//! form the next batch. So batches grow with the load.
//!
//! A batch never waits for writes that may not come.
//!
//! Example: a single client gets a batch for each write. With 64 clients,
//! about 64 writes arrive while a batch is being written, and all of them share the next one.
//!
//! On the leader a batch becomes one log entry. On another member the batch travels to the leader
//! in one message (`forward`) and waits there in the leader's own queue.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot};
use tokio::time::Instant;

use bellwether_base::env::Timer;
use bellwether_base::env::threads::{AnswerSender, answer_channel};
use bellwether_base::error::{Error, Result};
use bellwether_base::proto::log::Command;

use super::Writes;
use super::request::{WriteKind, WriteRequest, WritesDone};

/// The largest batch: its commands, and its bytes of keys and values. The limits keep a follower's
/// fsync and a heartbeat from waiting long behind one batch.
const MAX_BATCH_COMMANDS: usize = 1024;
const MAX_BATCH_BYTES: usize = 1024 * 1024;
/// The next batch gathers writes until the last one is answered, but at most for this time. Waiting
/// for the answer makes batches as large as the load allows: at 64 clients a write takes a fifth
/// less CPU time than with four batches at once. The limit matters on a slow network or disk.
const MAX_GATHER: Duration = Duration::from_millis(3);
/// The most batches that are being written at the same time, when answers take longer than
/// [`MAX_GATHER`]. They last for a round trip of 380 ms.
const MAX_INFLIGHT_BATCHES: usize = 128;
/// The most writes in the queue. Above this limit, and above that of their bytes, a client is told at
/// once to come back later.
const MAX_QUEUED_WRITES: usize = 16 * 1024;
/// How long a refused client is told to wait.
pub const RETRY_AFTER: Duration = Duration::from_millis(200);

/// Writes that were admitted and are not answered yet.
struct Load {
    writes: AtomicUsize,
    bytes: AtomicUsize,
    max_bytes: usize,
}

/// A share of the queue's limits, which is given back when dropped.
struct Admission {
    load: Arc<Load>,
    writes: usize,
    bytes: usize,
}

impl Admission {
    fn try_new(load: &Arc<Load>, writes: usize, bytes: usize) -> Option<Self> {
        let others = load.writes.fetch_add(writes, Ordering::Relaxed);
        let queued = load.bytes.fetch_add(bytes, Ordering::Relaxed);
        let admission = Self { load: load.clone(), writes, bytes };
        // A write that waits alone is admitted, whatever its size.
        let has_room = others == 0 || queued + bytes <= load.max_bytes;
        (others < MAX_QUEUED_WRITES && has_room).then_some(admission)
    }
}

impl Drop for Admission {
    fn drop(&mut self) {
        self.load.writes.fetch_sub(self.writes, Ordering::Relaxed);
        self.load.bytes.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}

/// An entry of the queue.
pub struct Queued {
    pub request: WriteRequest,
    asker: AnswerSender<Result<WritesDone>>,
    admission: Admission,
}

/// A client or member that waits for its part of a batch.
pub struct Waiter {
    /// `None`: already answered.
    pub asker: Option<AnswerSender<Result<WritesDone>>>,
    /// How many of the batch's commands belong to this waiter.
    pub commands: usize,
    pub replies_early: bool,
    _admission: Admission,
}

/// Splits a batch into its commands and the waiters for them, in the same order.
pub fn split(batch: Vec<Queued>) -> (Vec<Command>, Vec<Waiter>) {
    let mut commands = Vec::with_capacity(batch.len());
    let waiters = batch.into_iter().map(|Queued { request, asker, admission }| {
        let replies_early = request.may_be_answered_early();
        let before = commands.len();
        commands.extend(request.commands);
        let commands = commands.len() - before;
        Waiter { asker: Some(asker), commands, replies_early, _admission: admission }
    });
    let waiters = waiters.collect();
    (commands, waiters)
}

/// Splits a batch into parts that can each be forwarded in one message.
pub fn by_kind(batch: Vec<Queued>) -> impl Iterator<Item = Vec<Queued>> {
    let mut parts: Vec<(WriteKind, Vec<Queued>)> = Vec::new();
    for queued in batch {
        let kind = queued.request.kind();
        match parts.iter_mut().find(|(other, _)| *other == kind) {
            Some((_, part)) => part.push(queued),
            None => parts.push((kind, vec![queued])),
        }
    }
    parts.into_iter().map(|(_, part)| part)
}

/// The sending end of the queue, for all threads.
pub struct WriteQueue {
    queue: mpsc::UnboundedSender<Queued>,
    /// One permit for each batch that may be written at the same time.
    batches: Arc<Semaphore>,
    load: Arc<Load>,
}

impl WriteQueue {
    /// Returns the queue, and its receiving end. The writes in the queue may hold
    /// `max_bytes`.
    pub fn new(max_bytes: usize) -> (Self, Gatherer) {
        let (queue, queued) = mpsc::unbounded_channel();
        let gatherer = Gatherer { queue: queued, held: None };
        let batches = Arc::new(Semaphore::new(MAX_INFLIGHT_BATCHES));
        let load = Arc::new(Load { writes: AtomicUsize::new(0), bytes: AtomicUsize::new(0), max_bytes });
        (Self { queue, batches, load }, gatherer)
    }

    /// Returns when every batch is answered. No other batch starts until the result is dropped.
    /// Then the next batch goes to the node that leads by that time.
    pub async fn pause(&self) -> Result<OwnedSemaphorePermit> {
        let all = self.batches.clone().acquire_many_owned(MAX_INFLIGHT_BATCHES as u32);
        all.await.map_err(|_| Error::Stopping)
    }

    pub fn submit(&self, request: WriteRequest) -> Result<oneshot::Receiver<Result<WritesDone>>> {
        let overloaded =
            || Error::Overloaded { why: "too many writes are waiting".to_owned(), retry_after: RETRY_AFTER };
        let admission = Admission::try_new(&self.load, request.commands.len(), request.bytes());
        let (asker, answered) = answer_channel();
        let queued = Queued { request, asker, admission: admission.ok_or_else(overloaded)? };
        self.queue.send(queued).map_err(|_| Error::Stopping)?;
        Ok(answered)
    }

    /// The number of writes that are not answered yet.
    pub fn unanswered(&self) -> usize {
        self.load.writes.load(Ordering::Relaxed)
    }
}

/// The receiving end of the queue, which makes the batches.
pub struct Gatherer {
    queue: mpsc::UnboundedReceiver<Queued>,
    /// The entry that did not fit into the last batch.
    held: Option<Queued>,
}

/// Writes that become one log entry, or one message to the leader.
#[derive(Default)]
struct Batch {
    writes: Vec<Queued>,
    commands: usize,
    bytes: usize,
}

impl Batch {
    fn add(&mut self, queued: Queued) {
        self.commands += queued.request.commands.len();
        self.bytes += queued.request.bytes();
        self.writes.push(queued);
    }

    fn has_room_for(&self, next: &Queued) -> bool {
        self.bytes + next.request.bytes() <= MAX_BATCH_BYTES
    }
}

impl Gatherer {
    /// Makes one batch after the other and starts writing each. The next batch begins when the last one is
    /// answered, or after [`MAX_GATHER`].
    pub async fn run(mut self, writes: Arc<Writes>) {
        let mut next_turn = Timer::default();
        while let Some(batch) = self.next_batch().await {
            debug_assert!(batch.bytes <= MAX_BATCH_BYTES || batch.writes.len() == 1, "{} bytes", batch.bytes);
            let Ok(permit) = writes.queue.batches.clone().acquire_owned().await else { return };
            let has_room = writes.wait_for_disk().await;

            let writes = writes.clone();
            let writing = tokio::spawn(async move {
                writes.write_batch(batch.writes, has_room).await;
                drop(permit);
            });
            let _ = next_turn.before(Instant::now() + MAX_GATHER, writing).await;
        }
    }

    /// Returns the entries that wait, in order and up to the limits. `None`: the queue is closed.
    async fn next_batch(&mut self) -> Option<Batch> {
        let mut batch = Batch::default();
        match self.held.take() {
            Some(held) => batch.add(held),
            None => batch.add(self.queue.recv().await?),
        }

        while batch.commands < MAX_BATCH_COMMANDS
            && self.held.is_none()
            && let Ok(next) = self.queue.try_recv()
        {
            match batch.has_room_for(&next) {
                true => batch.add(next),
                false => self.held = Some(next),
            }
        }
        Some(batch)
    }
}
