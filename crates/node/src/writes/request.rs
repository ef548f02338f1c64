//! A write on its way: its options, its commands and its result.

use std::sync::Arc;
use std::time::Duration;

use prost::Message;
use tokio::time::Instant;

use bellwether_base::env::planted::{Bug, is_planted};
use bellwether_base::error::{Error, Result};
use bellwether_base::proto::log::{Command, command};
use bellwether_base::types::{Ack, LogId, MemberName};
use bellwether_store::{Deletion, KeyRange, Reply, grows};

use super::command_format::format_of;

/// Options of a write.
#[derive(Clone, Copy, Debug)]
pub struct WriteOptions {
    pub ack: Ack,
    /// After this time without a response, the outcome is *unknown*.
    pub timeout: Duration,
    /// Whether a follower forwards the write to the leader or refuses it.
    pub forward: bool,
    /// Whether the write waits if there is no leader, or is refused.
    pub awaits_leader: bool,
}

impl WriteOptions {
    /// The options that etcd's clients expect: the write waits for a leader, and is committed and
    /// applied when it is answered.
    pub fn committed(timeout: Duration) -> Self {
        Self { ack: Ack::Quorum, timeout, forward: true, awaits_leader: true }
    }

    /// Options of a write that only this node may propose, as the leader.
    pub(crate) fn as_leader(ack: Ack, timeout: Duration) -> Self {
        Self { ack, timeout, forward: false, awaits_leader: false }
    }
}

/// The result of a write.
#[derive(Clone, Debug)]
pub struct Written<T> {
    /// `None` with `Ack::Leader`: the response came before apply, so there is no reply.
    pub reply: Option<T>,
    /// Whether an earlier request with the same idempotency key made the change. Then `reply` is the response to
    /// that request, and this one has changed nothing.
    pub replayed: bool,
    pub at: LogId,
    pub leader: MemberName,
    /// The members that had the write on disk, as far as the leader knew when it answered.
    pub acked: Arc<[MemberName]>,
}

impl<T> Written<T> {
    /// Returns the reply to a write whose options ask for a response after apply.
    pub fn applied(self) -> Result<(T, LogId)> {
        let early = || Error::Unknown { why: "a write was answered before it was applied".to_owned() };
        Ok((self.reply.ok_or_else(early)?, self.at))
    }
}

/// Commands that are written in one log entry and answered together: the one command of a client,
/// or a batch that another member has forwarded.
#[derive(Clone, Debug)]
pub(crate) struct WriteRequest {
    pub commands: Vec<Command>,
    pub options: WriteOptions,
}

/// The response to a [`WriteRequest`].
#[derive(Clone, Debug)]
pub(crate) struct WritesDone {
    pub at: LogId,
    /// One reply for each command. Empty if the response came before apply.
    pub replies: Vec<Reply>,
    pub leader: MemberName,
    /// See [`Written::acked`].
    pub acked: Arc<[MemberName]>,
    /// When the batch left this node's queue.
    pub sent: Option<Instant>,
}

/// The properties that writes must share to be forwarded in one message. The leader answers or
/// refuses the message as a whole.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct WriteKind {
    ack: Ack,
    grows: bool,
    /// `None` if the write deletes nothing.
    deletes_many: Option<bool>,
    only_renews: bool,
    answered_early: bool,
    /// An older leader refuses a message if it cannot read one of the commands.
    format: u32,
}

impl WriteRequest {
    /// A copy for another attempt, which has this much time.
    pub(crate) fn within(&self, timeout: Duration) -> Self {
        Self { commands: self.commands.clone(), options: WriteOptions { timeout, ..self.options } }
    }

    /// Bytes of keys and values. For transactions, the size of the whole command.
    pub(crate) fn bytes(&self) -> usize {
        self.commands.iter().map(payload_bytes).sum()
    }

    /// Whether the store may need more space afterwards.
    pub(crate) fn grows(&self) -> bool {
        self.commands.iter().any(grows)
    }

    pub(super) fn deletions(&self) -> Vec<Deletion> {
        Deletion::all_of(&self.commands)
    }

    pub(super) fn only_renews(&self) -> bool {
        self.commands.iter().all(|command| matches!(command.op, Some(command::Op::LeaseRenew(_))))
    }

    /// Whether the leader may answer before the commit. This holds only for unconditional puts
    /// without an idempotency key: other replies contain results of apply.
    pub(crate) fn may_be_answered_early(&self) -> bool {
        let is_plain = |command: &Command| {
            let is_put = matches!(command.op, Some(command::Op::Put(_)));
            is_put && command.precondition.is_none() && command.idempotency.is_none()
        };
        let early = self.options.ack == Ack::Leader || is_planted(Bug::AcknowledgedBeforeCommit);
        early && self.commands.iter().all(is_plain)
    }

    pub(crate) fn kind(&self) -> WriteKind {
        WriteKind {
            ack: self.options.ack,
            grows: self.grows(),
            deletes_many: self
                .deletions()
                .iter()
                .map(|it| !matches!(it, Deletion::Range(KeyRange::One(_))))
                .max(),
            only_renews: self.only_renews(),
            answered_early: self.may_be_answered_early(),
            format: format_of(&self.commands),
        }
    }
}

fn payload_bytes(command: &Command) -> usize {
    match &command.op {
        Some(command::Op::Put(put)) => put.key.len() + put.value.len(),
        Some(command::Op::Increment(increment)) => increment.key.len(),
        Some(command::Op::Delete(delete)) => delete.key.len() + delete.range_end.len(),
        // The encoded size is close enough. A walk through keys, values and comparisons would cost
        // as much.
        Some(command::Op::Txn(txn)) => txn.encoded_len(),
        _ => 0,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use bellwether_base::proto::log::{ChangeUsers, Put, command::Op};

    #[test]
    fn a_write_is_not_forwarded_with_one_that_an_older_leader_cannot_read() {
        let options = WriteOptions::committed(Duration::from_secs(1));
        let write = |op: Op| WriteRequest { commands: vec![op.into()], options };
        let (put, users) = (write(Op::Put(Put::default())), write(Op::ChangeUsers(ChangeUsers::default())));
        assert!(put.kind() == put.clone().kind());
        assert!(put.kind() != users.kind());
    }
}
