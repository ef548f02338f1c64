//! Limits the memory of requests that hold many keys at once: releases, reverts, transactions and sorted ranges.
//!
//! A short key takes far more memory than its bytes, and a request of a few bytes can name a whole folder. So each such
//! request estimates its [`Need`] first, and waits until that much is free. A need above the whole budget waits until
//! it is alone. Modest needs have a queue of their own, so that they never wait behind the largest ones.
//!
//! Lists and folders are read through pages instead, so a release that waits for a quorum does not hold them up.

use std::ops::Add;
use std::time::Duration;

use tokio::sync::{Semaphore, SemaphorePermit};

use crate::long_reads::LongReadQueue;
use bellwether_base::error::{Error, Result};
use bellwether_base::types::Revision;
use bellwether_node::config::Memory;
use bellwether_node::session::KeysSize;
use bellwether_node::session::ops::{KeyRange, RangeQuery, Txn, TxnOp};
use bellwether_node::{Budget, SMALL_BYTES, Session};

/// The memory of a key apart from its bytes, on its way from the request through the plan and the log to the reply.
const KEY_BYTES: usize = 500;
/// The number of copies of its name and its value on that way.
const COPIES: usize = 3;
/// So many modest needs fit into their queue at once, which has a quarter of the budget.
const MODEST_AT_ONCE: usize = 4;
const RETRY_AFTER: Duration = Duration::from_secs(1);

/// An estimate of the memory that a request takes, in bytes.
#[derive(Clone, Copy)]
pub struct Need(usize);

impl Need {
    pub fn of(KeysSize { keys, bytes }: KeysSize) -> Self {
        Self(keys * KEY_BYTES + bytes * COPIES)
    }

    /// The need for the keys of a folder at each of these revisions, as far as a release holds them. `None` is the newest.
    pub async fn of_folder(
        session: &Session,
        range: &KeyRange,
        revisions: [Option<Revision>; 2],
        pace: &LongReadQueue,
    ) -> Self {
        let read = |at| RangeQuery { range: range.clone(), at, ..RangeQuery::default() };
        let distinct = if revisions[0] == revisions[1] { &revisions[..1] } else { &revisions };
        let reads: Vec<_> = distinct.iter().copied().map(read).collect();
        Self::of(session.size_of(reads, pace, KeysSize::exceeds_release).await)
    }

    /// The need for the rows of these reads. It is only counted until it is clear that it no longer [`Need::fits`].
    pub async fn of_reads(session: &Session, reads: Vec<RangeQuery>, pace: &LongReadQueue) -> Self {
        let memory = &session.config().memory;
        let is_enough = |size| match memory.request_bytes {
            // Without a limit, it is enough to know that the request must run alone.
            usize::MAX => Self::of(size).0 > memory.queue_bytes,
            _ => !Self::of(size).fits(memory),
        };
        Self::of(session.size_of(reads, pace, is_enough).await)
    }

    /// The need for the value of one key. Most requests read no more, so it is quick.
    pub fn of_value(session: &Session, key: &[u8]) -> Self {
        Self::of(KeysSize { keys: 0, bytes: session.long_value_bytes(key) })
    }

    /// The need for the operations of a transaction and the rows of its reply.
    pub async fn of_txn(session: &Session, txn: &Txn, pace: &LongReadQueue) -> Self {
        let mut reads = Vec::new();
        let keys = visit(txn, &mut |read| reads.push(read));
        let rows = match &reads[..] {
            [] => Self(0),
            [RangeQuery { range: KeyRange::One(key), .. }] => Self::of_value(session, key),
            _ => Box::pin(Self::of_reads(session, reads, pace)).await,
        };
        Self::of(KeysSize { keys, bytes: 0 }) + rows
    }

    /// Whether rows with this need fit into the node's memory at all. A reply holds its rows at least twice.
    pub fn fits(self, memory: &Memory) -> bool {
        self.0 / COPIES * 2 <= memory.request_bytes
    }
}

/// Reports the keys that the reply may have, and returns the number of comparisons and operations.
fn visit(txn: &Txn, read: &mut impl FnMut(RangeQuery)) -> usize {
    let mut count = txn.compares.len();
    for operation in txn.success.iter().chain(&txn.failure) {
        let of = |range| RangeQuery { range, ..RangeQuery::default() };
        count += 1;
        match operation {
            TxnOp::Range(query) => read(query.clone()),
            TxnOp::Put(put) if put.prev_kv => read(of(KeyRange::One(put.key.clone()))),
            TxnOp::Delete(delete) if delete.prev_kv => read(of(delete.range.clone())),
            TxnOp::Txn(nested) => count += visit(nested, read),
            TxnOp::Put(_) | TxnOp::Delete(_) => {}
        }
    }
    count
}

impl Add for Need {
    type Output = Self;

    fn add(self, other: Self) -> Self {
        Self(self.0 + other.0)
    }
}

pub struct WorkingMemory {
    modest: Queue,
    large: Queue,
    replies: Budget,
}

struct Queue {
    /// One permit for each byte.
    free: Semaphore,
    bytes: usize,
}

/// Memory that a request may use until this is dropped.
pub struct Share<'a>(#[expect(dead_code, reason = "held, never looked at")] Option<SemaphorePermit<'a>>);

impl WorkingMemory {
    pub(crate) fn new(budget_bytes: usize, replies: Budget) -> Self {
        let queue = |bytes| Queue { free: Semaphore::new(bytes), bytes };
        Self { modest: queue(budget_bytes / 4), large: queue(budget_bytes - budget_bytes / 4), replies }
    }

    /// The queue for a need, and its permits there. A small need is not counted, like a small body.
    fn queue_for(&self, Need(bytes): Need) -> Option<(&Semaphore, u32)> {
        let queue = if bytes <= self.modest.bytes / MODEST_AT_ONCE { &self.modest } else { &self.large };
        let permits = u32::try_from(bytes.min(queue.bytes)).expect("the budget is below 4 GiB");
        (bytes > SMALL_BYTES).then_some((&queue.free, permits))
    }

    /// Like [`WorkingMemory::reserve`], but `None` instead of a wait.
    pub fn try_reserve(&self, need: Need) -> Option<Share<'_>> {
        let Some((queue, permits)) = self.queue_for(need) else { return Some(Share(None)) };
        let permit = queue.try_acquire_many(permits).ok()?;
        self.replies.has_room_for(need.0 / COPIES).then_some(Share(Some(permit)))
    }

    /// Waits until this much memory is free, for at most half of the request's `timeout`. So the refusal comes early
    /// enough for the client to receive it, and to know that nothing was changed.
    pub async fn reserve(&self, need: Need, timeout: Duration) -> Result<Share<'_>> {
        let Some((queue, permits)) = self.queue_for(need) else { return Ok(Share(None)) };
        let waiting = async {
            let permit = queue.acquire_many(permits).await.expect("nobody closes it");
            // The reply will be long as well, and after a write it is too late to refuse it.
            self.replies.room_for(need.0 / COPIES).await;
            Share(Some(permit))
        };

        // On the heap, because otherwise every small transaction would carry this state.
        Box::pin(tokio::time::timeout(timeout / 2, waiting)).await.map_err(|_| {
            let why = match self.replies.has_room_for(need.0 / COPIES) {
                true => "too many requests with many keys are waiting",
                false => "too many long replies have not been read",
            };
            Error::Overloaded { why: why.to_owned(), retry_after: RETRY_AFTER }
        })
    }
}
