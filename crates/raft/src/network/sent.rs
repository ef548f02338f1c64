//! Counts the messages of each kind that this node has sent to another one. Requests for votes are rare, and
//! each is an event ([`crate::events`]).

use std::sync::atomic::{AtomicU64, Ordering};

/// The kinds of messages, as Raft names them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MessageKind {
    /// Log entries, or the report of a commit.
    Entries,
    Heartbeat,
    Snapshot,
    Transfer,
}

pub const MESSAGE_KINDS: [MessageKind; 4] =
    [MessageKind::Entries, MessageKind::Heartbeat, MessageKind::Snapshot, MessageKind::Transfer];

/// The number of messages of each kind, in the order of [`MESSAGE_KINDS`].
pub type SentCounts = [u64; MESSAGE_KINDS.len()];

/// The messages to one member since the start.
#[derive(Default)]
pub struct Sent([AtomicU64; MESSAGE_KINDS.len()]);

impl Sent {
    pub fn note(&self, kind: MessageKind) {
        self.0[kind as usize].fetch_add(1, Ordering::Relaxed);
    }

    pub fn counts(&self) -> SentCounts {
        std::array::from_fn(|kind| self.0[kind].load(Ordering::Relaxed))
    }
}
