//! The memory that clients make a node hold, for both protocols together.
//!
//! A byte of a body counts from its arrival until its request ends, and a byte of a reply from when it is built until it
//! is sent. A body that does not fit is refused, and so is a long read over plain HTTP. All other long replies wait for
//! room before they are built: a write has been done by then, and etcd's clients do not repeat a refused read.
//! [`Memory`](bellwether_node::config::Memory) has the sizes.

use axum::body::Bytes;
use bytes::BytesMut;

use crate::working_memory::WorkingMemory;
use bellwether_base::error::Result;
use bellwether_node::{Budget, Reservation, SMALL_BYTES, Session};

pub struct Budgets {
    pub bodies: Budget,
    /// The first rows of reads that wait for their turn. They have a budget of their own, because the read whose turn it
    /// is may wait for room among the replies.
    pub first_rows: Budget,
    pub replies: Budget,
    /// The messages of watches, and the later parts of other streams.
    pub streams: Budget,
    /// For requests that wait for a quorum while they hold many keys.
    pub with_quorum: WorkingMemory,
    /// For reads that hold many keys of this node's store, and so must not wait for the others.
    pub local: WorkingMemory,
}

impl Budgets {
    pub fn of(session: &Session) -> Self {
        let memory = &session.config().memory;
        let replies = Budget::new(memory.reply_bytes);
        Self {
            bodies: Budget::new(memory.body_bytes),
            first_rows: Budget::new(memory.reply_bytes),
            streams: session.stream_budget().clone(),
            with_quorum: WorkingMemory::new(memory.queue_bytes, replies.clone()),
            local: WorkingMemory::new(memory.queue_bytes, replies.clone()),
            replies,
        }
    }

    /// Whether requests wait because other clients have not read their replies.
    pub fn has_too_many_unread(&self) -> bool {
        self.replies.has_waiters() || self.streams.has_waiters()
    }

    /// Waits until a reply of this size may be built.
    pub async fn room_for_reply(&self, bytes: impl FnOnce() -> usize) {
        if self.replies.is_exceeded() {
            self.replies.room_for(bytes()).await;
        }
    }
}

/// The part of a request's body that has arrived.
#[derive(Default)]
pub struct ArrivingBody {
    /// Most bodies arrive in one piece and need no copy.
    whole: Bytes,
    parts: BytesMut,
    held: Option<Reservation>,
}

impl ArrivingBody {
    pub fn bytes(&self) -> usize {
        self.whole.len() + self.parts.len()
    }

    /// Appends the data, or refuses it if all bodies together take too much memory.
    pub fn push(&mut self, data: Bytes, bodies: &Budget) -> Result<()> {
        let bytes = self.bytes() + data.len();
        if bytes > SMALL_BYTES {
            self.held.get_or_insert_with(|| bodies.empty_reservation()).grow_to(bytes)?;
        }

        if bytes == data.len() {
            self.whole = data;
        } else {
            self.parts.extend_from_slice(&std::mem::take(&mut self.whole));
            self.parts.extend_from_slice(&data);
        }
        Ok(())
    }

    /// The reservation must be kept as long as the body.
    pub fn finish(self) -> (Bytes, Option<Reservation>) {
        (if self.parts.is_empty() { self.whole } else { self.parts.freeze() }, self.held)
    }
}
