//! The path of a write, from its admission to its reply. The functions are in the order of that path.
//!
//! 1. [`Writes::submit`] refuses a write that cannot succeed, puts any other into the `queue`, and waits.
//! 2. The queue gathers the waiting writes into a batch, and calls [`Writes::write_batch`].
//! 3. On the leader, [`Writes::propose`] makes the batch one log entry and waits until that is committed and
//!    applied. A follower sends the batch to the leader instead (`forward`), where it enters at step 1.
//! 4. [`send_replies`] gives each write its own part of the result.
//!
//! Before step 3 a refusal means that nothing has changed. From then on, a missing reply means that the outcome is
//! *unknown*, and the write is never repeated. `formats` keeps entries out of the log that a member could not read.

pub(crate) mod batch;
pub(crate) mod command_format;
mod deletions;
pub(crate) mod formats;
mod forward;
mod queue;
mod request;
mod unused_leases;
mod upgrade;

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures::future::{Either, join_all, select};
use tokio::time::{Instant, timeout_at};

use crate::event_log::writes::WriteLog;
use crate::health::{Health, not_leader};
use crate::planted;
use crate::retry::retry_while;
use bellwether_base::env::threads::Answers;
use bellwether_base::error::{Error, Result};
use bellwether_base::metrics::{Metrics, Pending};
use bellwether_base::proto::log::{Caller, Command, caller, command};
use bellwether_base::types::{Ack, LogId, MemberId, MemberName, Role};
use bellwether_raft::election::Leadership;
use bellwether_raft::types::PersistedSlot;
use bellwether_raft::{Consensus, ProposeError};
use bellwether_store::{Reply, Store};

use self::batch::{Clocks, encode};
use self::formats::{LogFormats, Versions};
use self::queue::{QueuedWrite, RETRY_AFTER, Waiter, by_kind, split};
use self::request::{WriteRequest, WritesDone};

pub(crate) use self::deletions::DeletionRoom;
pub(crate) use self::queue::WriteQueue;
pub use self::request::{WriteOptions, Written};
pub(crate) use self::unused_leases::UnusedLeases;

/// How long a leader lets writes wait for its disk. This is less than the default timeout of a
/// request, so clients get the real reason.
const MAX_DISK_WAIT: Duration = Duration::from_secs(4);
/// Pause between two checks. The disk writes some megabytes in this time.
const DISK_POLL_INTERVAL: Duration = Duration::from_millis(5);

/// The service that replicates commands.
pub(crate) struct Writes {
    pub queue: WriteQueue,
    pub consensus: Consensus,
    pub clocks: Clocks,
    /// The name of this node.
    pub name: MemberName,
    pub store: Store,
    pub deletion_room: DeletionRoom,
    pub write_log: WriteLog,
    pub unused_leases: UnusedLeases,
    pub versions: Arc<Versions>,
    pub health: Arc<Health>,
    pub metrics: Arc<Metrics>,
}

impl Writes {
    /// Replicates one command and returns its result. Unless `ack` is [`Ack::Leader`], this node has applied the
    /// command by then. Also returns when the command left the queue.
    ///
    /// The operation `before` is applied directly before the command, in the same entry and for the same caller. Its
    /// reply is dropped.
    pub(crate) fn submit(
        &self,
        before: Option<Box<command::Op>>,
        mut command: Command,
        options: WriteOptions,
    ) -> impl Future<Output = Result<(Written<Reply>, Option<Instant>)>> {
        // Outside the future, which would otherwise keep room for the command.
        planted::check_only_on_arrival(&mut command, self);
        let commands = match before {
            None => vec![command],
            Some(op) => vec![Command { caller: command.caller.clone(), ..(*op).into() }, command],
        };
        self.submit_all(WriteRequest { commands, options })
    }

    async fn submit_all(&self, request: WriteRequest) -> Result<(Written<Reply>, Option<Instant>)> {
        let options = request.options;

        // Checked before this write joins a batch, because the other writes of the batch may fit.
        if request.grows() && !self.health.quota_allows(request.bytes()) {
            return Err(Error::DiskFull);
        }

        // A planned change of the leader must not fail a write that any node may take.
        let expects_leader = || options.awaits_leader || self.consensus.is_transferring();
        let WritesDone { at, mut replies, leader, acked, sent } =
            match options.awaits_leader || options.forward {
                false => self.replicate(request).await?,
                true => {
                    retry_while(expects_leader, options.timeout, |left| self.replicate(request.within(left)))
                        .await?
                }
            };
        debug_assert!(replies.len() <= 2, "at most two commands got {} replies", replies.len());
        let (reply, replayed) = match replies.pop() {
            Some(Reply::Replayed(first)) => (Some(*first), true),
            reply => (reply, false),
        };
        Ok((Written { reply, replayed, at, leader, acked }, sent))
    }

    /// Queues the commands of a client, of this node or of a follower, and waits for their replies.
    async fn replicate(&self, request: WriteRequest) -> Result<WritesDone> {
        let _pending = Pending::new(&self.metrics.counts.proposals_pending);
        let count_failure = |error| {
            self.metrics.counts.proposals_failed.inc();
            error
        };
        let WriteOptions { ack, timeout, .. } = request.options;
        let deadline = Instant::now() + timeout;

        self.versions.wait_for_reports(&request.commands, &self.store, &self.consensus, deadline).await;
        self.check_writable(&request).map_err(count_failure)?;
        let room = match self.deletion_room.is_ample() || self.consensus.leader() != Some(self.consensus.me())
        {
            true => None,
            // Boxed, because it is rare and would enlarge the future of every write.
            false => {
                Box::pin(self.deletion_room.reserve(request.deletions())).await.map_err(count_failure)?
            }
        };
        let reply = self.queue.submit(request, room).map_err(count_failure)?;

        // The write may be in the log by now, so a missing response means an unknown outcome, not a failure.
        let done = match timeout_at(deadline, reply).await {
            Ok(Ok(done)) => done,
            Ok(Err(_)) => Err(Error::Unknown { why: "the node stopped before it answered".to_owned() }),
            Err(_) => Err(Error::Unknown { why: format!("no answer within {timeout:?}") }),
        };
        let mut done = done.map_err(count_failure)?;

        // Another cluster may serve from the moment at which this node is held.
        if let Some(why) = self.health.why_held() {
            return Err(count_failure(Error::Unknown { why }));
        }

        // If another member leads, that member has already waited for all voters.
        if ack == Ack::All && done.leader == self.name {
            done.acked = self.on_every_voter(done.at, deadline).await.map_err(count_failure)?;
        }
        Ok(done)
    }

    /// Refuses writes that cannot succeed. They have changed nothing.
    fn check_writable(&self, request: &WriteRequest) -> Result<()> {
        let Self { consensus, store, versions, .. } = self;
        self.health.require_no_alarm()?;
        self.health.require_not_held()?;
        if self.health.is_draining() {
            return Err(Error::Stopping);
        }

        match consensus.leadership() {
            Leadership::Confirmed | Leadership::JustElected => {}
            // The leader makes the other checks. An older one could not give the reason.
            Leadership::Other(_) if request.options.forward => {
                return versions.require_readable_by_all(&request.commands, store, consensus);
            }
            Leadership::Other(_) | Leadership::Unknown => return Err(not_leader(consensus)),
        }
        self.health.require_open(Role::Leader)?;
        versions.require_readable_by_all(&request.commands, store, consensus)?;
        if self.health.has_no_space() && request.grows() {
            return Err(Error::DiskFull);
        }

        // Apply cannot refuse a write that was answered early, so its checks are made here.
        if request.may_be_answered_early() {
            let alarms = store.applied().alarms;
            if let Some(why) = request.commands.iter().find_map(|command| alarms.refuse(command)) {
                return Err(Error::Refused(why));
            }
            request.commands.iter().try_for_each(|command| store.authorize(command))?;
        }
        Ok(())
    }

    /// Waits until the disk has caught up with the committed writes. The store takes every
    /// committed write, whatever its size, so a leader must stop proposing when the disk falls
    /// behind. Returns false if the wait took too long.
    async fn wait_for_disk(&self) -> bool {
        let began = Instant::now();
        while self.store.is_over_budget(0) && self.consensus.role() == Role::Leader {
            if began.elapsed() > MAX_DISK_WAIT {
                return false;
            }
            tokio::time::sleep(DISK_POLL_INTERVAL).await;
        }
        true
    }

    /// Proposes or forwards a batch, depending on which node leads now. `has_room` is the result of
    /// [`Writes::wait_for_disk`].
    async fn write_batch(&self, batch: Vec<QueuedWrite>, has_room: bool) {
        let refuse = |batch, error| send_replies(split(batch).1, Err(error));
        if !has_room {
            let why = "the disk does not keep up with the writes".to_owned();
            return refuse(batch, Error::Overloaded { why, retry_after: RETRY_AFTER });
        }

        match self.consensus.leadership() {
            Leadership::Other(leader) => {
                let (batch, refused): (_, Vec<_>) =
                    batch.into_iter().partition(|queued| queued.request.options.forward);
                if !refused.is_empty() {
                    refuse(refused, not_leader(&self.consensus));
                }
                join_all(by_kind(batch).map(|part| self.forward(leader, part))).await;
            }
            Leadership::Confirmed | Leadership::JustElected => self.propose(batch).await,
            Leadership::Unknown => refuse(batch, not_leader(&self.consensus)),
        }
    }

    /// Forwards a batch to the leader. All its writes are of the same kind.
    async fn forward(&self, leader: MemberId, batch: Vec<QueuedWrite>) {
        let ack = batch.first().map_or(Ack::Quorum, |first| first.request.options.ack);
        let timeout = batch.iter().map(|queued| queued.request.options.timeout).max().unwrap_or_default();
        let (commands, waiters) = split(batch);
        let request = WriteRequest { commands, options: WriteOptions::as_leader(ack, timeout) };
        let sent = Some(Instant::now());
        let done = forward::send(&self.consensus, leader, request).await;
        send_replies(waiters, done.map(|done| WritesDone { sent, ..done }));
    }

    /// Appends the batch to the log as one entry, and replies when that is committed and applied.
    async fn propose(&self, batch: Vec<QueuedWrite>) {
        let (mut commands, mut waiters) = split(batch);
        self.unused_leases.screen(|| self.consensus.term(), &mut commands);
        let (count, descriptions) = (commands.len(), self.write_log.descriptions(&commands));
        let least_format = self.versions.least_format(&self.store, &self.consensus);
        let entry = encode(commands, least_format, self.clocks.now());
        let (slot, persisted) =
            waiters.iter().any(|waiter| waiter.replies_early).then(PersistedSlot::new).unzip();

        let sent = Some(Instant::now());
        let mut applied = pin!(self.consensus.propose(entry, slot));
        let outcome = match persisted {
            None => applied.await,
            // With `ack=leader`, a client waits only until this node's own disk has the entry.
            Some(persisted) => match select(&mut applied, persisted).await {
                Either::Left((outcome, _)) => outcome,
                Either::Right((persisted, _)) => {
                    persisted.into_iter().for_each(|at| self.reply_early(&mut waiters, at, sent));
                    applied.await
                }
            },
        };

        let done = match outcome {
            Ok((at, replies)) => {
                debug_assert_eq!(replies.len(), count, "each command of entry {at} has one reply");
                if let Some(descriptions) = descriptions {
                    self.write_log.note(descriptions, at, &replies);
                }
                Ok(WritesDone {
                    at,
                    replies,
                    leader: self.name.clone(),
                    acked: self.consensus.holders(at.index),
                    sent,
                })
            }
            Err(error) => Err(self.explain(error)),
        };
        send_replies(waiters, done);
    }

    /// The error that a client gets for a proposal that was not applied here.
    fn explain(&self, error: ProposeError) -> Error {
        match error {
            // Only a change of the membership can be refused.
            ProposeError::NotLeader | ProposeError::Refused(..) => not_leader(&self.consensus),
            ProposeError::Unknown(why) | ProposeError::Stopped(why) => Error::Unknown { why },
        }
    }

    /// Answers the waiters that only need their writes in this node's own log.
    fn reply_early(&self, waiters: &mut [Waiter], at: LogId, sent: Option<Instant>) {
        let leader = self.name.clone();
        let done = WritesDone { at, replies: Vec::new(), acked: Arc::from([leader.clone()]), leader, sent };
        for waiter in waiters.iter_mut().filter(|waiter| waiter.replies_early) {
            if let Some(asker) = waiter.asker.take() {
                asker.answer(Ok(done.clone()));
            }
        }
    }

    /// Waits until every voter has the entry on disk. Returns the members that have it.
    async fn on_every_voter(&self, at: LogId, deadline: Instant) -> Result<Arc<[MemberName]>> {
        let consensus = &self.consensus;
        let everywhere = timeout_at(deadline, consensus.on_every_voter(at.index)).await;
        let acked = consensus.holders(at.index);
        if everywhere.is_ok() {
            return Ok(acked);
        }
        let view = consensus.view();
        let missing = view.voters().map(|voter| &voter.name).filter(|name| !acked.contains(name));
        let missing: Vec<&str> = missing.map(MemberName::as_str).collect();
        let why = format!(
            "the write is committed and applied, but not on the disk of every voter: it is missing on {}",
            missing.join(", ")
        );
        Err(Error::Unknown { why })
    }
}

/// Sends all waiters their parts of the replies.
fn send_replies(waiters: Vec<Waiter>, done: Result<WritesDone>) {
    let mut answers = Answers::default();
    match done {
        Ok(done) => {
            let mut replies = done.replies.into_iter();
            for waiter in waiters {
                let replies = replies.by_ref().take(waiter.commands).collect();
                let (leader, acked) = (done.leader.clone(), done.acked.clone());
                if let Some(asker) = waiter.asker {
                    answers
                        .add(asker, Ok(WritesDone { at: done.at, replies, leader, acked, sent: done.sent }));
                }
            }
        }
        Err(error) => {
            let askers = waiters.into_iter().filter_map(|waiter| waiter.asker);
            askers.for_each(|asker| answers.add(asker, Err(error.clone())));
        }
    }
    answers.send();
}

/// Methods for the node's other services.
impl Writes {
    /// Replicates a command of this node itself. Refused if another member is the leader.
    pub(crate) async fn submit_as_leader(&self, op: command::Op, timeout: Duration) -> Result<Option<Reply>> {
        let command = Command { caller: Some(self.own_caller()), ..op.into() };
        let options = WriteOptions::as_leader(Ack::Quorum, timeout);
        let request = WriteRequest { commands: vec![command], options };
        self.replicate(request).await.map(|mut done| done.replies.pop())
    }

    pub(crate) fn formats(&self) -> LogFormats {
        self.versions.formats(&self.store, &self.consensus)
    }

    /// This member, as the caller of its own commands.
    pub(crate) fn own_caller(&self) -> Caller {
        Caller { who: Some(caller::Who::Member(self.consensus.me().0)), auth_revision: 0 }
    }
}
