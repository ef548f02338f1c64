//! Writes a batch: as one log entry if this node is the leader, otherwise through the leader.

use std::sync::Arc;
use std::time::Duration;

use futures::future::{Either, join_all};
use tokio::time::Instant;

use crate::event_log::writes::WriteLog;
use crate::health::not_leader;
use bellwether_base::env::threads::{AnswerSender, Answers};
use bellwether_base::error::{Error, Result};
use bellwether_base::proto::log::Command;
use bellwether_base::types::{Ack, LogId, MemberId, MemberName, Role};
use bellwether_raft::types::PersistedSlot;
use bellwether_raft::{Consensus, ProposeError};
use bellwether_store::Store;

use super::batch::{Clocks, encode};
use super::formats::Versions;
use super::forward;
use super::queue::{Admission, Queued, RETRY_AFTER};
use super::request::{WriteKind, WriteOptions, WriteRequest, WritesDone};

/// Writes batches. Each batch gets a clone.
#[derive(Clone)]
pub struct Writer {
    pub consensus: Consensus,
    pub clocks: Clocks,
    /// The name of this node.
    pub name: MemberName,
    pub store: Store,
    /// Above this size of the store's tail, the disk is too slow, and writes wait.
    pub tail_bytes: u64,
    pub story: WriteLog,
    pub versions: Arc<Versions>,
}

/// A client or member that waits for its part of a batch.
struct Waiter {
    /// `None`: already answered.
    asker: Option<AnswerSender<Result<WritesDone>>>,
    /// How many of the batch's commands belong to this waiter.
    commands: usize,
    answered_early: bool,
    _admission: Admission,
}

/// Splits a batch into its commands and the waiters for them, in the same order.
fn split(batch: Vec<Queued>) -> (Vec<Command>, Vec<Waiter>) {
    let mut commands = Vec::with_capacity(batch.len());
    let waiters = batch.into_iter().map(|Queued { request, asker, admission }| {
        let answered_early = request.may_be_answered_early();
        let before = commands.len();
        commands.extend(request.commands);
        let commands = commands.len() - before;
        Waiter { asker: Some(asker), commands, answered_early, _admission: admission }
    });
    let waiters = waiters.collect();
    (commands, waiters)
}

/// How long a leader lets writes wait for its disk. This is less than the default timeout of a
/// request, so clients get the real reason.
const MAX_DISK_WAIT: Duration = Duration::from_secs(4);
/// Pause between two checks. The disk writes some megabytes in this time.
const DISK_POLL: Duration = Duration::from_millis(5);

impl Writer {
    /// Waits until the disk has caught up with the committed writes. The store takes every
    /// committed write, whatever its size, so a leader must stop proposing when the disk falls
    /// behind. Returns false if the wait took too long.
    pub async fn has_room(&self) -> bool {
        let began = Instant::now();
        while self.store.tail_bytes() > self.tail_bytes
            && self.consensus.reported_role().0.role == Role::Leader
        {
            if began.elapsed() > MAX_DISK_WAIT {
                return false;
            }
            tokio::time::sleep(DISK_POLL).await;
        }
        true
    }

    /// Refuses a batch because the disk does not keep up. None of its writes is or will be applied.
    pub fn turn_away(&self, batch: Vec<Queued>) {
        let why = "the disk does not keep up with the writes".to_owned();
        answer(split(batch).1, Err(Error::Overloaded { why, retry_after: RETRY_AFTER }));
    }

    pub async fn write(&self, batch: Vec<Queued>) {
        let (reported, fresh) = self.consensus.reported_role();
        match reported.leader {
            Some(leader) if leader != self.consensus.me() => {
                let (batch, refused) = batch.into_iter().partition(|queued| queued.request.options.forward);
                self.refuse(refused);
                join_all(by_kind(batch).into_iter().map(|(_, batch)| self.forward(leader, batch))).await;
            }
            _ if reported.role == Role::Leader || fresh => self.propose(batch).await,
            _ => self.refuse(batch),
        }
    }

    /// Refuses a batch because this node is not the leader. None of its writes is or will be
    /// applied.
    fn refuse(&self, batch: Vec<Queued>) {
        if !batch.is_empty() {
            answer(split(batch).1, Err(not_leader(&self.consensus)));
        }
    }

    /// Forwards a batch to the leader. All its writes have the same [`WriteKind`].
    async fn forward(&self, leader: MemberId, batch: Vec<Queued>) {
        let ack = batch.first().map_or(Ack::Quorum, |first| first.request.options.ack);
        let timeout = batch.iter().map(|queued| queued.request.options.timeout).max().unwrap_or_default();
        let (commands, waiters) = split(batch);
        let request = WriteRequest { commands, options: WriteOptions::as_leader(ack, timeout) };
        answer(waiters, forward::send(&self.consensus, leader, request).await);
    }

    async fn propose(&self, batch: Vec<Queued>) {
        let (commands, mut waiters) = split(batch);
        let texts = self.story.texts(&commands);
        let least_format = self.versions.least_format(&self.store, &self.consensus);
        let encoded = encode(commands, least_format, self.clocks.now());
        let early = waiters.iter().any(|waiter| waiter.answered_early);
        let (slot, persisted) = early.then(PersistedSlot::new).unzip();
        let proposal = match self.consensus.propose(encoded, slot).await {
            Ok(proposal) => proposal,
            Err(error) => return answer(waiters, Err(self.error(error))),
        };
        let outcome = std::pin::pin!(proposal.outcome());
        let outcome = match persisted {
            None => outcome.await,
            Some(persisted) => match futures::future::select(outcome, persisted).await {
                Either::Left((outcome, _)) => outcome,
                Either::Right((persisted, outcome)) => {
                    if let Ok(at) = persisted {
                        self.answer_early(&mut waiters, at);
                    }
                    outcome.await
                }
            },
        };
        let done = outcome.map_err(|error| self.error(error)).map(|(at, replies)| {
            if let Some(texts) = texts {
                self.story.note(texts, at, &replies);
            }
            let acked = self.consensus.holders(at.index);
            WritesDone { at, replies, leader: self.name.clone(), acked }
        });
        answer(waiters, done);
    }

    /// Answers the waiters that only need their writes in this node's own log.
    fn answer_early(&self, waiters: &mut [Waiter], at: LogId) {
        let leader = self.name.clone();
        let done = WritesDone { at, replies: Vec::new(), acked: Arc::from([leader.clone()]), leader };
        for waiter in waiters.iter_mut().filter(|waiter| waiter.answered_early) {
            if let Some(asker) = waiter.asker.take() {
                asker.answer(Ok(done.clone()));
            }
        }
    }

    fn error(&self, error: ProposeError) -> Error {
        match error {
            // A membership alone is refused.
            ProposeError::NotLeader | ProposeError::Refused(..) => not_leader(&self.consensus),
            ProposeError::Unknown(why) | ProposeError::Stopped(why) => Error::Unknown { why },
        }
    }
}

/// Splits a batch into parts that can each be forwarded in one message.
fn by_kind(batch: Vec<Queued>) -> Vec<(WriteKind, Vec<Queued>)> {
    let mut parts: Vec<(WriteKind, Vec<Queued>)> = Vec::new();
    for queued in batch {
        let kind = queued.request.kind();
        match parts.iter_mut().find(|(other, _)| *other == kind) {
            Some((_, part)) => part.push(queued),
            None => parts.push((kind, vec![queued])),
        }
    }
    parts
}

/// Sends all waiters their parts of the replies.
fn answer(waiters: Vec<Waiter>, done: Result<WritesDone>) {
    let mut answers = Answers::default();
    match done {
        Ok(done) => {
            let mut replies = done.replies.into_iter();
            for waiter in waiters {
                let replies = replies.by_ref().take(waiter.commands).collect();
                let (leader, acked) = (done.leader.clone(), done.acked.clone());
                if let Some(asker) = waiter.asker {
                    answers.add(asker, Ok(WritesDone { at: done.at, replies, leader, acked }));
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
