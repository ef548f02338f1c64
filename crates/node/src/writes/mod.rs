//! The way of a write through the cluster.
//!
//! 1. [`Writes::submit`] refuses a write that cannot succeed. Other writes go into the queue, and
//!    wait for their answer.
//! 2. `queue` gathers the writes that wait into a batch.
//! 3. `writer` proposes the batch as one log entry (`batch`) if this node is the leader. Otherwise
//!    `forward` sends the batch to the leader.
//!
//! `formats` keeps entries out of the log that some member could not read.

pub mod batch;
pub mod formats;
mod forward;
mod queue;
mod request;
mod writer;

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::OwnedSemaphorePermit;
use tokio::time::Instant;

use crate::health::{Health, not_leader};
use crate::retry::retry_until_leader;
use bellwether_base::env::planted::{Bug, is_planted};
use bellwether_base::error::{Error, Result};
use bellwether_base::metrics::{Metrics, Pending};
use bellwether_base::proto::log::precondition::Is;
use bellwether_base::proto::log::{Caller, Command, caller, command};
use bellwether_base::types::{Ack, LogId, MemberName, Role};
use bellwether_store::Reply;

use self::formats::LogFormats;
use self::queue::WriteQueue;
use self::request::{WriteRequest, WritesDone};

pub use self::request::{WriteOptions, Written};
pub use self::writer::Writer;

/// The service that replicates commands.
pub struct Writes {
    queue: WriteQueue,
    writer: Writer,
    health: Arc<Health>,
    metrics: Arc<Metrics>,
}

impl Writes {
    /// Also returns the task that writes the queue's batches. The writes in the queue may hold
    /// `queue_bytes`.
    pub fn new(
        writer: Writer,
        health: Arc<Health>,
        metrics: Arc<Metrics>,
        queue_bytes: usize,
    ) -> (Arc<Self>, impl Future<Output = ()> + Send + 'static) {
        let (queue, batches) = WriteQueue::new(writer.clone(), queue_bytes);
        (Arc::new(Self { queue, writer, health, metrics }), batches)
    }

    /// Replicates one command and returns its result. Unless `ack` is [`Ack::Leader`], this node
    /// has applied the command by then.
    pub async fn submit(&self, command: Command, options: WriteOptions) -> Result<Written<Reply>> {
        let commands = vec![command];
        if !options.awaits_leader {
            return self.submit_once(WriteRequest { commands, options }).await;
        }
        let request = |timeout| WriteRequest {
            commands: commands.clone(),
            options: WriteOptions { timeout, ..options },
        };
        retry_until_leader(options.timeout, |timeout| self.submit_once(request(timeout))).await
    }

    /// The request has one command.
    async fn submit_once(&self, mut request: WriteRequest) -> Result<Written<Reply>> {
        for command in &mut request.commands {
            if is_planted(Bug::ConditionJudgedEarly) && self.holds_now(command) {
                command.precondition = None;
            }
            if is_planted(Bug::RightsJudgedEarly) && self.writer.store.authorize(command).is_ok() {
                command.caller = Some(self.own_caller());
            }
        }
        // Checked before this write joins a batch, because the other writes of the batch may fit.
        if request.grows() && !self.health.quota_allows(request.bytes()) {
            return Err(Error::DiskFull);
        }
        let WritesDone { at, mut replies, leader, acked } = self.replicate(request).await?;
        let (reply, replayed) = match replies.pop() {
            Some(Reply::Replayed(first)) => (Some(*first), true),
            reply => (reply, false),
        };
        Ok(Written { reply, replayed, at, leader, acked })
    }

    /// Replicates a command of this node itself. Refused if another member is the leader.
    pub async fn submit_as_leader(&self, op: command::Op, timeout: Duration) -> Result<()> {
        let command = Command { caller: Some(self.own_caller()), ..op.into() };
        let options = WriteOptions::as_leader(Ack::Quorum, timeout);
        self.replicate(WriteRequest { commands: vec![command], options }).await.map(drop)
    }

    pub fn formats(&self) -> LogFormats {
        self.writer.versions.formats(&self.writer.store, &self.writer.consensus)
    }

    /// Returns when every batch is answered. No other batch starts until the result is dropped.
    /// Then the next batch goes to the node that leads by that time.
    pub async fn pause(&self) -> Result<OwnedSemaphorePermit> {
        self.queue.pause().await
    }

    /// The number of writes that are not answered yet.
    pub fn unanswered(&self) -> usize {
        self.queue.unanswered()
    }

    /// This member, as the caller of its own commands.
    fn own_caller(&self) -> Caller {
        Caller { who: Some(caller::Who::Member(self.writer.consensus.me().0)), auth_revision: 0 }
    }

    async fn replicate(&self, request: WriteRequest) -> Result<WritesDone> {
        let _pending = Pending::new(&self.metrics.counts.proposals_pending);
        let done = self.wait_for_answer(request).await;
        if done.is_err() {
            self.metrics.counts.proposals_failed.inc();
        }
        done
    }

    async fn wait_for_answer(&self, request: WriteRequest) -> Result<WritesDone> {
        self.health.require_sound()?;
        self.check_writable(&request)?;
        let WriteOptions { ack, timeout, .. } = request.options;
        let deadline = Instant::now() + timeout;
        let answered = self.queue.submit(request)?;
        let Ok(answered) = tokio::time::timeout_at(deadline, answered).await else {
            return Err(Error::Unknown { why: format!("no answer within {timeout:?}") });
        };
        let stopped = |_| Error::Unknown { why: "the node stopped before it answered".to_owned() };
        let mut done = answered.map_err(stopped)??;
        // If another member leads, that member has already waited for all voters.
        if ack == Ack::All && done.leader == self.writer.name {
            done.acked = self.on_every_voter(done.at, deadline).await?;
        }
        Ok(done)
    }

    /// Refuses writes that cannot succeed. They have changed nothing.
    fn check_writable(&self, request: &WriteRequest) -> Result<()> {
        let Writer { consensus, store, versions, .. } = &self.writer;
        if self.health.is_draining() {
            return Err(Error::Stopping);
        }
        let (reported, fresh) = consensus.reported_role();
        if reported.role != Role::Leader && !fresh {
            return match reported.leader {
                // The leader makes the other checks. An older one could not give the reason.
                Some(_) if request.options.forward => {
                    versions.require_readable_by_all(&request.commands, store, consensus)
                }
                _ => Err(not_leader(consensus)),
            };
        }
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

    /// Whether a put's condition holds already now, before the proposal. Only a planted bug uses
    /// this.
    fn holds_now(&self, command: &Command) -> bool {
        let Some(command::Op::Put(put)) = &command.op else { return false };
        let current = self.writer.store.get(&put.key, None).ok().flatten().map(|found| found.mod_revision);
        match command.precondition.and_then(|condition| condition.is) {
            Some(Is::ModRevision(revision)) => current == Some(revision),
            Some(Is::Exists(exists)) => current.is_some() == exists,
            None => false,
        }
    }

    /// Waits until every voter has the entry on disk. Returns the members that have it.
    async fn on_every_voter(&self, at: LogId, deadline: Instant) -> Result<Arc<[MemberName]>> {
        let consensus = &self.writer.consensus;
        let everywhere = tokio::time::timeout_at(deadline, consensus.on_every_voter(at.index)).await;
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
