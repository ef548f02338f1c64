//! Bounds the connections of a client whose calls keep arriving during an outage.
//!
//! Each running call has a connection, and a few more while nodes are silent. Without a limit, a busy program would run
//! out of descriptors within a second of a failover, and then fail calls that the cluster could serve. So only some
//! calls run at a time, and the others wait in order. Renewals, watches and lock waiters do not wait here.

use std::time::Duration;

use tokio::sync::{AcquireError, Semaphore, SemaphorePermit};
use tokio::time::{Instant, timeout};

use crate::{Client, Error};

/// With up to four connections for each, all queues of a client fit into the usual 1,024 descriptors.
const MAX_ORDINARY: usize = 128;
const MAX_GRANTS: usize = 32;
const MAX_LOCAL_READS: usize = 32;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum CallQueue {
    Ordinary,
    /// Each lock begins with a grant, and a program may take a lock for each of its requests.
    Grants,
    /// These need no quorum, so they must not wait behind calls that do. They also take turns that those leave free.
    LocalReads,
}

pub(crate) struct CallQueues {
    ordinary: Semaphore,
    grants: Semaphore,
    local_reads: Semaphore,
}

impl Default for CallQueues {
    fn default() -> Self {
        Self {
            ordinary: Semaphore::new(MAX_ORDINARY),
            grants: Semaphore::new(MAX_GRANTS),
            local_reads: Semaphore::new(MAX_LOCAL_READS),
        }
    }
}

/// The right of a call to run, until this is dropped.
pub(crate) struct Turn<'a> {
    _permit: Option<SemaphorePermit<'a>>,
    /// The part of the call's timeout that the wait has left.
    pub time_left: Duration,
}

async fn acquire_either<'a>(
    own: &'a Semaphore,
    shared: Option<&'a Semaphore>,
) -> Result<SemaphorePermit<'a>, AcquireError> {
    let Some(shared) = shared else { return own.acquire().await };
    tokio::select! { biased;
        permit = own.acquire() => permit,
        permit = shared.acquire() => permit,
    }
}

impl Client {
    /// Returns a clone whose reads and writes skip the queue. Locks, watches and registrations use it.
    pub(crate) fn without_queue(&self) -> Self {
        Self { inner: self.inner.clone(), skips_queue: true }
    }

    pub(crate) async fn wait_for_turn(
        &self,
        queue: Option<CallQueue>,
        limit: Duration,
    ) -> Result<Turn<'_>, Error> {
        let CallQueues { ordinary, grants, local_reads } = &self.inner.queues;
        let (own, shared) = match queue {
            Some(CallQueue::Grants) => (grants, None),
            Some(CallQueue::Ordinary) if !self.skips_queue => (ordinary, None),
            Some(CallQueue::LocalReads) if !self.skips_queue => (local_reads, Some(ordinary)),
            _ => return Ok(Turn { _permit: None, time_left: limit }),
        };
        if let Ok(permit) = own.try_acquire() {
            return Ok(Turn { _permit: Some(permit), time_left: limit });
        }

        // Without a rest of their time, the oldest calls of a backlog would only make attempts that cannot succeed.
        let began = Instant::now();
        let permit = timeout(limit - limit / 10, acquire_either(own, shared)).await;
        let permit =
            permit.map_err(|_| Error::Timeout { why: "too many earlier calls are not finished".into() })?;
        let permit = permit.expect("nobody closes the semaphore");
        Ok(Turn { _permit: Some(permit), time_left: limit.saturating_sub(began.elapsed()) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn local_reads_borrow_the_ordinary_turns_but_do_not_lend_theirs() {
        let client = Client::new(["http://127.0.0.1:1"]).expect("an endpoint");
        let take_all = async |queue| {
            let mut turns = Vec::new();
            while let Ok(turn) = client.wait_for_turn(Some(queue), Duration::from_millis(10)).await {
                turns.push(turn);
            }
            turns
        };

        assert_eq!(take_all(CallQueue::LocalReads).await.len(), MAX_LOCAL_READS + MAX_ORDINARY);

        let ordinary = take_all(CallQueue::Ordinary).await;
        let local_reads = take_all(CallQueue::LocalReads).await;
        assert_eq!((ordinary.len(), local_reads.len()), (MAX_ORDINARY, MAX_LOCAL_READS));
    }
}
