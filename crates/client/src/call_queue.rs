//! Bounds the connections of a client whose calls keep arriving during an outage.
//!
//! Each running call has a connection, and a few more while nodes are silent. Without a limit, a busy program would run
//! out of descriptors within a second of a failover, and then fail calls that the cluster could serve. So only some
//! calls run at a time, and the others wait in order. Renewals, watches and lock waiters do not wait here.

use std::time::Duration;

use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::{Instant, timeout};

use crate::{Client, Error};

/// With up to four connections for each, both queues of a client fit into the usual 1,024 descriptors.
const MAX_ORDINARY: usize = 128;
const MAX_GRANTS: usize = 32;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum CallQueue {
    Ordinary,
    /// Each lock begins with a grant, and a program may take a lock for each of its requests.
    Grants,
}

pub(crate) struct CallQueues {
    ordinary: Semaphore,
    grants: Semaphore,
}

impl Default for CallQueues {
    fn default() -> Self {
        Self { ordinary: Semaphore::new(MAX_ORDINARY), grants: Semaphore::new(MAX_GRANTS) }
    }
}

/// The right of a call to run, until this is dropped.
pub(crate) struct Turn<'a> {
    _permit: Option<SemaphorePermit<'a>>,
    /// The part of the call's timeout that the wait has left.
    pub time_left: Duration,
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
        let queue = match queue {
            Some(CallQueue::Grants) => &self.inner.queues.grants,
            Some(CallQueue::Ordinary) if !self.skips_queue => &self.inner.queues.ordinary,
            _ => return Ok(Turn { _permit: None, time_left: limit }),
        };
        if let Ok(permit) = queue.try_acquire() {
            return Ok(Turn { _permit: Some(permit), time_left: limit });
        }

        // Without a rest of their time, the oldest calls of a backlog would only make attempts that cannot succeed.
        let began = Instant::now();
        let permit = timeout(limit - limit / 10, queue.acquire()).await;
        let permit = permit
            .map_err(|_| Error::Timeout { why: "too many earlier calls are not finished".to_owned() })?;
        let permit = permit.expect("nobody closes the semaphore");
        Ok(Turn { _permit: Some(permit), time_left: limit.saturating_sub(began.elapsed()) })
    }
}
