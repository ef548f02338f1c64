//! Limits the memory of requests that hold many keys at once: releases, reverts, transactions and their previews.
//!
//! A short key takes far more memory than its bytes, and a request of a few bytes can name a whole folder. So each such
//! request estimates its [`Need`] first, and waits until that much is free. A need above the whole budget waits until
//! it is alone. Modest needs have a queue of their own, so that they never wait behind the largest ones.
//!
//! Lists and folders are read through pages instead, so a release that waits for a quorum does not hold them up.

use std::ops::Add;
use std::time::Duration;

use tokio::sync::{Semaphore, SemaphorePermit};

use super::Request;
use crate::reply::error::ApiError;
use crate::reply::memory::SMALL_BYTES;
use bellwether_base::error::Error;
use bellwether_base::types::Revision;
use bellwether_node::session::KeysSize;
use bellwether_node::session::ops::{KeyRange, RangeQuery, Txn, TxnOp};

/// The memory of a key apart from its bytes, on its way from the request through the plan and the log to the reply.
const KEY_BYTES: usize = 500;
/// The number of copies of its name and its value on that way.
const COPIES: usize = 3;
/// So many modest needs fit into their queue at once, which has a quarter of the budget.
const MODEST_AT_ONCE: usize = 4;
const RETRY_AFTER: Duration = Duration::from_secs(1);

/// An estimate of the memory that a request takes, in bytes.
#[derive(Clone, Copy)]
pub(crate) struct Need(usize);

impl Need {
    pub(crate) fn of(KeysSize { keys, bytes }: KeysSize) -> Self {
        Self(keys * KEY_BYTES + bytes * COPIES)
    }
}

impl Add for Need {
    type Output = Self;

    fn add(self, other: Self) -> Self {
        Self(self.0 + other.0)
    }
}

pub(crate) struct WorkingMemory {
    modest: Queue,
    large: Queue,
}

struct Queue {
    /// One permit for each byte.
    free: Semaphore,
    bytes: usize,
}

/// Memory that a request may use until this is dropped.
pub(crate) struct Share<'a>(
    #[expect(dead_code, reason = "held, never looked at")] Option<SemaphorePermit<'a>>,
);

impl WorkingMemory {
    pub(crate) fn new(budget_bytes: usize) -> Self {
        let queue = |bytes| Queue { free: Semaphore::new(bytes), bytes };
        Self { modest: queue(budget_bytes / 4), large: queue(budget_bytes - budget_bytes / 4) }
    }

    /// The queue for a need, and its permits there. A small need is not counted, like a small body.
    fn queue_for(&self, Need(bytes): Need) -> Option<(&Semaphore, u32)> {
        let queue = if bytes <= self.modest.bytes / MODEST_AT_ONCE { &self.modest } else { &self.large };
        let permits = u32::try_from(bytes.min(queue.bytes)).expect("the budget is below 4 GiB");
        (bytes > SMALL_BYTES).then_some((&queue.free, permits))
    }
}

impl<'a> Request<'a> {
    /// The need for the keys of a range at each of these revisions. `None` is the newest.
    pub(crate) fn need_of(
        &self,
        range: &KeyRange,
        revisions: impl IntoIterator<Item = Option<Revision>>,
    ) -> Need {
        let read = |at| RangeQuery { range: range.clone(), at, ..RangeQuery::default() };
        Need::of(self.session.size_of(revisions.into_iter().map(read)))
    }

    /// The need for the operations of a transaction, and for the keys that it reads.
    pub(crate) fn need_of_txn(&self, txn: &Txn, body_bytes: usize) -> Need {
        let operations = || txn.success.iter().chain(&txn.failure);
        let reads = operations().filter_map(|operation| match operation {
            TxnOp::Range(query) => Some(query.clone()),
            _ => None,
        });
        let keys = txn.compares.len() + operations().count();
        Need::of(KeysSize { keys, bytes: body_bytes }) + Need::of(self.session.size_of(reads))
    }

    /// Like [`Request::reserve`], but `None` instead of a wait or a refusal.
    pub(crate) fn try_reserve(&self, need: Need) -> Option<Share<'a>> {
        let Some((queue, permits)) = self.shared.working_memory.queue_for(need) else {
            return Some(Share(None));
        };
        let permit = queue.try_acquire_many(permits).ok()?;
        (!self.shared.replies.is_exceeded()).then_some(Share(Some(permit)))
    }

    /// Waits until this much memory is free. The refusal comes early enough for the client to receive it, and so to
    /// know that nothing was changed.
    pub(crate) async fn reserve(&self, need: Need) -> Result<Share<'a>, ApiError> {
        let Some((queue, permits)) = self.shared.working_memory.queue_for(need) else {
            return Ok(Share(None));
        };
        let refusal = |why: &str| Error::Overloaded { why: why.to_owned(), retry_after: RETRY_AFTER };

        let waited = tokio::time::timeout(self.timeout() / 2, queue.acquire_many(permits)).await;
        let permit = waited.map_err(|_| refusal("too many requests with many keys are waiting"))?;
        // The reply will be long as well, and after a write it is too late to refuse it.
        if self.shared.replies.is_exceeded() {
            return Err(refusal("too many long replies have not been read").into());
        }
        Ok(Share(Some(permit.expect("nobody closes it"))))
    }
}
