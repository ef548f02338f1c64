//! Gathers writes into batches. A batch of any size needs one append to the log, one message to
//! each follower and one pass through the engine. So larger batches mean more writes a second.
//!
//! All writes on this node wait in one queue. One task on the core thread takes everything that
//! waits and makes a batch of it. While that batch is being written, the next writes arrive and
//! form the next batch. So batches grow with the load.
//!
//! Only a saturated node lets a batch *linger*, that is, wait for the clients that it has just answered. For example,
//! 64 clients that write in a loop would otherwise split into two groups of 32 that always miss each other's batch.
//! A single client gets a batch for each write, at once.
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
use bellwether_base::types::{Ack, Role};
use bellwether_raft::upcoming::{UpcomingWrite, UpcomingWrites};

use super::Writes;
use super::deletions::Reservation;
use super::request::{WriteKind, WriteRequest, WritesDone};

/// The largest batch: its commands, and its bytes of keys and values. The limits keep a follower's
/// fsync and a heartbeat from waiting long behind one batch.
const MAX_BATCH_COMMANDS: usize = 1024;
const MAX_BATCH_BYTES: usize = 1024 * 1024;
/// The next batch gathers writes until the last one is answered, but at most for this time. Waiting for the
/// response makes batches as large as the load allows: at 64 clients a write takes a fifth less CPU time than with
/// four batches at once. The limit matters on a slow network, and [`gather_time`] raises it on slow disks.
const MAX_GATHER: Duration = Duration::from_millis(3);
/// With at most so many unanswered writes, a follower does not gather. So few would hardly share a message, but each
/// would wait for a commit here, and then for another in the leader's queue.
const FEW_WRITES: usize = 3;
/// With so many commands in one batch and behind it, the node counts as saturated. Below that, lingering would add half
/// to the latency of independent clients, and the CPU time that it saves is not needed.
const SATURATED_COMMANDS: usize = 16;
/// The longest time for which a batch lingers.
const MAX_LINGER: Duration = Duration::from_millis(1);
/// A batch with this many commands lingers no longer, because its fixed cost is then small.
const LINGER_UPTO_COMMANDS: usize = 100;
/// The most batches that are being written at the same time, when responses take longer than
/// [`MAX_GATHER`]. That is enough for an RTT of 380 ms.
const MAX_INFLIGHT_BATCHES: usize = 128;
/// With more batches under way than this, beyond those on the network, the disks count as slow.
const USUAL_INFLIGHT_BATCHES: usize = 8;
/// The most writes in the queue. Above this limit, and above that of their bytes, a client is told at
/// once to come back later.
const MAX_QUEUED_WRITES: usize = 16 * 1024;
/// How long a refused client is told to wait.
pub(crate) const RETRY_AFTER: Duration = Duration::from_millis(200);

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
    _room: Option<Reservation>,
}

impl Admission {
    fn try_new(load: &Arc<Load>, writes: usize, bytes: usize, room: Option<Reservation>) -> Option<Self> {
        let others = load.writes.fetch_add(writes, Ordering::Relaxed);
        let queued = load.bytes.fetch_add(bytes, Ordering::Relaxed);
        let admission = Self { load: load.clone(), writes, bytes, _room: room };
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
pub(crate) struct QueuedWrite {
    pub request: WriteRequest,
    asker: AnswerSender<Result<WritesDone>>,
    admission: Admission,
    _upcoming: UpcomingWrite,
}

/// A client or member that waits for its part of a batch.
pub(crate) struct Waiter {
    /// `None`: already answered.
    pub asker: Option<AnswerSender<Result<WritesDone>>>,
    /// How many of the batch's commands belong to this waiter.
    pub commands: usize,
    pub replies_early: bool,
    _admission: Admission,
}

/// Splits a batch into its commands and the waiters for them, in the same order.
pub(crate) fn split(batch: Vec<QueuedWrite>) -> (Vec<Command>, Vec<Waiter>) {
    let mut commands = Vec::with_capacity(batch.len());
    let waiters = batch.into_iter().map(|queued| {
        let QueuedWrite { request, asker, admission, .. } = queued;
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
pub(crate) fn by_kind(batch: Vec<QueuedWrite>) -> impl Iterator<Item = Vec<QueuedWrite>> {
    let mut parts: Vec<(WriteKind, Vec<QueuedWrite>)> = Vec::new();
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
pub(crate) struct WriteQueue {
    queue: mpsc::UnboundedSender<QueuedWrite>,
    waiting: Arc<Semaphore>,
    /// One permit for each batch that may be written at the same time.
    batches: Arc<Semaphore>,
    load: Arc<Load>,
    /// Renewals of leases are counted apart. On a slow disk there are thousands, and neither they nor the other
    /// writes must crowd the others out.
    renewals: Arc<Load>,
    upcoming: UpcomingWrites,
}

impl WriteQueue {
    /// Returns the queue, and its receiving end. The writes in the queue may hold
    /// `max_bytes`.
    pub(crate) fn new(max_bytes: usize, upcoming: UpcomingWrites) -> (Self, Batcher) {
        let (queue, queued) = mpsc::unbounded_channel();
        let waiting = Arc::new(Semaphore::new(0));
        let batcher =
            Batcher { queue: queued, waiting: waiting.clone(), held: None, linger: Timer::default() };
        let batches = Arc::new(Semaphore::new(MAX_INFLIGHT_BATCHES));
        let load = || Arc::new(Load { writes: AtomicUsize::new(0), bytes: AtomicUsize::new(0), max_bytes });
        (Self { queue, waiting, batches, load: load(), renewals: load(), upcoming }, batcher)
    }

    /// Returns when every batch is answered. No other batch starts until the result is dropped.
    /// Then the next batch goes to the node that leads by that time.
    pub(crate) async fn pause(&self) -> Result<OwnedSemaphorePermit> {
        let all = self.batches.clone().acquire_many_owned(MAX_INFLIGHT_BATCHES as u32);
        all.await.map_err(|_| Error::Stopping)
    }

    pub(crate) fn submit(
        &self,
        request: WriteRequest,
        room: Option<Reservation>,
    ) -> Result<oneshot::Receiver<Result<WritesDone>>> {
        let overloaded =
            || Error::Overloaded { why: "too many writes are waiting".to_owned(), retry_after: RETRY_AFTER };
        let load = if request.only_renews() { &self.renewals } else { &self.load };
        let admission =
            Admission::try_new(load, request.commands.len(), request.bytes(), room).ok_or_else(overloaded)?;
        let (asker, answered) = answer_channel();
        let queued = QueuedWrite { request, asker, admission, _upcoming: self.upcoming.announce() };
        // The permits come first, so that the batcher never takes a command that is not counted yet.
        self.waiting.add_permits(queued.request.commands.len());
        self.queue.send(queued).map_err(|_| Error::Stopping)?;
        Ok(answered)
    }

    /// The number of writes that are not answered yet.
    pub(crate) fn unanswered(&self) -> usize {
        self.load.writes.load(Ordering::Relaxed) + self.renewals.writes.load(Ordering::Relaxed)
    }
}

/// The receiving end of the queue, which makes the batches.
pub(crate) struct Batcher {
    queue: mpsc::UnboundedReceiver<QueuedWrite>,
    /// One permit for each command in `queue`. Waiting for many permits wakes the core thread only once.
    waiting: Arc<Semaphore>,
    /// The entry that did not fit into the last batch.
    held: Option<QueuedWrite>,
    linger: Timer,
}

/// The commands that were under way when a batch was answered: its own, and those that waited behind it.
#[derive(Clone, Copy)]
struct Demand {
    commands: usize,
    at: Instant,
}

impl Demand {
    /// The size for which the next batch lingers. It is 0 unless the node was saturated a moment ago.
    fn linger_goal(self) -> usize {
        let is_saturated = self.commands >= SATURATED_COMMANDS && self.at.elapsed() <= MAX_GATHER;
        if is_saturated { self.commands.min(LINGER_UPTO_COMMANDS) } else { 0 }
    }
}

/// Writes that become one log entry, or one message to the leader.
#[derive(Default)]
struct Batch {
    writes: Vec<QueuedWrite>,
    commands: usize,
    bytes: usize,
}

impl Batch {
    fn add(&mut self, queued: QueuedWrite) {
        self.commands += queued.request.commands.len();
        self.bytes += queued.request.bytes();
        self.writes.push(queued);
    }

    fn needs_all_voters(&self) -> bool {
        self.writes.iter().any(|queued| queued.request.options.ack == Ack::All)
    }

    fn has_room_for(&self, next: &QueuedWrite) -> bool {
        self.bytes + next.request.bytes() <= MAX_BATCH_BYTES
    }
}

/// The longest time for which the next batch gathers, while so many `writes` in so many `batches` are unanswered.
///
/// Slow disks need fewer and larger batches, because the engine of a follower takes only 64 messages until its disk
/// has answered. Any further ones would wait for another fsync. The time in `transit` says nothing about disks.
fn gather_time(
    role: Role,
    writes: usize,
    batches: usize,
    transit: impl FnOnce() -> Duration,
) -> Option<Duration> {
    match batches.saturating_sub(USUAL_INFLIGHT_BATCHES) as u32 {
        _ if role != Role::Leader && writes <= FEW_WRITES => None,
        0 => Some(MAX_GATHER),
        unusual => Some((MAX_GATHER * unusual).saturating_sub(transit()).max(MAX_GATHER)),
    }
}

impl Batcher {
    /// Makes one batch after the other and starts writing each. The next batch begins when the last one is
    /// answered, or after its [`gather_time`].
    pub(crate) async fn run(mut self, writes: Arc<Writes>) {
        let mut next_turn = Timer::default();
        let mut demand = Demand { commands: 0, at: Instant::now() };
        // Each unanswered batch has a share. The permits cannot count them, because a pause takes the free ones.
        let inflight = Arc::new(());
        while let Some(batch) = self.next_batch(demand).await {
            debug_assert!(batch.bytes <= MAX_BATCH_BYTES || batch.writes.len() == 1, "{} bytes", batch.bytes);
            let Ok(permit) = writes.queue.batches.clone().acquire_owned().await else { return };
            let has_room = writes.wait_for_disk().await;

            // A forwarded batch with `ack=all` may wait for a voter that is down, rather than for a disk.
            let role = writes.consensus.role();
            let share = (role == Role::Leader || !batch.needs_all_voters()).then(|| inflight.clone());
            let writer = writes.clone();
            let writing = tokio::spawn(async move {
                writer.write_batch(batch.writes, has_room).await;
                drop((permit, share));
            });

            let batches = Arc::strong_count(&inflight) - 1;
            // A forwarded write takes two round trips.
            let transit = || writes.consensus.timing().plus_rtts(Duration::ZERO, 2);
            if let Some(time) = gather_time(role, writes.queue.unanswered(), batches, transit) {
                let _ = next_turn.before(Instant::now() + time, writing).await;
            }
            demand =
                Demand { commands: batch.commands + self.waiting.available_permits(), at: Instant::now() };
        }
    }

    /// Returns the entries that wait, in order and up to the limits. `None`: the queue is closed.
    async fn next_batch(&mut self, demand: Demand) -> Option<Batch> {
        let mut batch = Batch::default();
        match self.held.take() {
            Some(held) => batch.add(held),
            None => {
                let first = self.queue.recv().await?;
                self.uncount(&first);
                batch.add(first);
            }
        }
        self.fill(&mut batch);

        let missing = demand.linger_goal().saturating_sub(batch.commands);
        if missing > 0 && self.held.is_none() {
            // The permits go back at once, and the batch starts whether or not they have come.
            let arrivals = self.waiting.acquire_many(missing as u32);
            drop(self.linger.before(Instant::now() + MAX_LINGER, arrivals).await);
            self.fill(&mut batch);
        }
        Some(batch)
    }

    /// Adds waiting entries to the batch, up to the limits. The next batch gets the entry that does not fit.
    fn fill(&mut self, batch: &mut Batch) {
        while batch.commands < MAX_BATCH_COMMANDS
            && self.held.is_none()
            && let Ok(next) = self.queue.try_recv()
        {
            self.uncount(&next);
            match batch.has_room_for(&next) {
                true => batch.add(next),
                false => self.held = Some(next),
            }
        }
    }

    fn uncount(&self, taken: &QueuedWrite) {
        let commands = taken.request.commands.len();
        let forgotten = self.waiting.forget_permits(commands);
        debug_assert_eq!(forgotten, commands, "each command in the queue has a permit");
    }
}

#[cfg(test)]
mod tests {
    use bellwether_base::proto::log::{LeaseRenew, Put, command::Op};
    use tokio::time::sleep;

    use super::*;
    use crate::writes::WriteOptions;

    fn submit(queue: &WriteQueue, writes: usize) {
        let options = WriteOptions::committed(Duration::from_secs(1));
        for _ in 0..writes {
            let request = WriteRequest { commands: vec![Op::Put(Put::default()).into()], options };
            queue.submit(request, None).expect("the queue has room");
        }
    }

    #[tokio::test]
    async fn renewals_and_other_writes_do_not_crowd_each_other_out() {
        let (put, renewal) = (Op::Put(Put::default()), Op::LeaseRenew(LeaseRenew::default()));
        for (many, other) in [(&put, &renewal), (&renewal, &put)] {
            let (queue, _batcher) = WriteQueue::new(usize::MAX, UpcomingWrites::default());
            let options = WriteOptions::committed(Duration::from_secs(1));
            let is_admitted = |op: &Op| {
                queue.submit(WriteRequest { commands: vec![op.clone().into()], options }, None).is_ok()
            };

            assert!((0..MAX_QUEUED_WRITES).all(|_| is_admitted(many)));
            assert!(!is_admitted(many) && is_admitted(other));
        }
    }

    #[tokio::test]
    async fn a_write_is_upcoming_until_its_batch_is_proposed() {
        let (queue, mut batcher) = WriteQueue::new(usize::MAX, UpcomingWrites::default());
        submit(&queue, 2);
        let batch = batcher.next_batch(Demand { commands: 0, at: Instant::now() }).await;
        assert!(queue.upcoming.any());

        let _proposed = split(batch.expect("the queue is open").writes);
        assert_eq!((queue.upcoming.any(), queue.unanswered()), (false, 2));
    }

    #[test]
    fn slow_disks_get_few_batches_but_a_slow_network_gets_many() {
        let time = |batches, transit| gather_time(Role::Leader, batches, batches, || transit);
        let until_full: Duration = (1..=64).filter_map(|batches| time(batches, Duration::ZERO)).sum();
        assert!(until_full > Duration::from_secs(4), "{until_full:?}");

        assert_eq!(time(USUAL_INFLIGHT_BATCHES, Duration::ZERO), Some(MAX_GATHER));
        assert_eq!(time(100, Duration::from_millis(300)), Some(MAX_GATHER));
    }

    #[test]
    fn only_a_follower_with_few_writes_does_not_gather() {
        let time = |role, writes| gather_time(role, writes, 1, Duration::default);
        assert_eq!(time(Role::Follower, FEW_WRITES), None);
        assert_eq!([time(Role::Follower, FEW_WRITES + 1), time(Role::Leader, 1)], [Some(MAX_GATHER); 2]);
    }

    /// One write arrives after a `pause`, and `followers` more as soon as the batcher waits. Returns the size of
    /// the next batch, and how long it has lingered.
    async fn batch_after(under_way: usize, pause: Duration, followers: usize) -> (usize, Duration) {
        let (queue, mut batcher) = WriteQueue::new(usize::MAX, UpcomingWrites::default());
        let demand = Demand { commands: under_way, at: Instant::now() };
        sleep(pause).await;

        submit(&queue, 1);
        let began = Instant::now();
        let (batch, ()) =
            tokio::join!(biased; batcher.next_batch(demand), async { submit(&queue, followers) });
        let commands = batch.expect("the queue is open").commands;

        assert_eq!(commands + batcher.waiting.available_permits(), 1 + followers, "each write counts once");
        (commands, began.elapsed())
    }

    #[tokio::test(start_paused = true)]
    async fn a_saturated_node_lingers_until_its_clients_are_back() {
        assert_eq!(batch_after(64, Duration::ZERO, 63).await, (64, Duration::ZERO));
        assert_eq!(batch_after(500, Duration::ZERO, 99).await, (100, Duration::ZERO));
    }

    #[tokio::test(start_paused = true)]
    async fn lingering_ends_if_the_clients_do_not_return() {
        assert_eq!(batch_after(64, Duration::ZERO, 9).await, (10, MAX_LINGER));
    }

    #[tokio::test(start_paused = true)]
    async fn a_write_does_not_wait_under_light_load_or_after_a_burst() {
        assert_eq!(batch_after(SATURATED_COMMANDS - 1, Duration::ZERO, 9).await, (1, Duration::ZERO));
        assert_eq!(batch_after(64, 2 * MAX_GATHER, 9).await, (1, Duration::ZERO));
    }
}
