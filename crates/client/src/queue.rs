//! The wait for a lock or an election.
//!
//! A waiter writes the key `locks/NAME/LEASE`, and the oldest such key holds the lock. So a place lasts as long as its
//! lease, whatever happens to nodes and connections. For example, of keys that were created at revisions 5, 6 and 9, the
//! last one's owner follows only the key from 6, and reads the queue again when that has changed.
//!
//! It follows that key with short linearizable polls, so that a node that is frozen, cut off or behind cannot keep the
//! turn from it. `_locks.py` of the Python client does the same.

use std::time::Duration;

use http::Method;
use serde::Deserialize;
use serde::de::IgnoredAny;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use crate::jitter::jittered;
use crate::options::DEFAULT_TIMEOUT;
use crate::password::should_retry;
use crate::reply::{Cluster, found, parse};
use crate::requests::{Read, Repeat, Write};
use crate::target::Target;
use crate::{
    Ack, Cause, Client, Condition, Error, KeptLease, Key, KeyRange, LockOptions, ReadOptions, Reason, Ttl,
    Value, WriteOptions,
};

/// The time for which a node holds a poll back, and the time for its response. Together they are less than the five
/// seconds in which a waiter learns of its turn.
const POLL_WAIT: Duration = Duration::from_millis(1500);
const POLL_TIMEOUT: Duration = Duration::from_secs(3);
const RETRY_INTERVAL: Duration = Duration::from_millis(200);
/// The time for which a waiter that gives up in an outage waits until its place is gone.
const CLEANUP_TIMEOUT: Duration = Duration::from_secs(1);
/// After this many renewals that were too slow for its TTL, a waiter lets the others go first.
const MAX_SLOW_RENEWALS: u32 = 3;
/// The longest name that the routes of locks and elections accept.
const MAX_NAME_BYTES: usize = 255;

/// The two kinds of queues.
#[derive(Clone, Copy)]
pub(crate) enum Queue {
    Locks,
    Elections,
}

impl Queue {
    fn name(self) -> &'static str {
        match self {
            Queue::Locks => "locks",
            Queue::Elections => "elections",
        }
    }

    /// The key prefix of all contenders.
    pub(crate) fn prefix(self, name: &str) -> String {
        format!("{}/{name}/", self.name())
    }

    pub(crate) fn target(self, name: &str) -> Result<Target, Error> {
        Target::of(&format!("/v1/{}", self.name()), name)
    }
}

/// A place at the head of its queue.
pub(crate) struct Turn {
    pub key: String,
    pub fencing_token: u64,
    pub lease: KeptLease,
}

impl Client {
    /// A write of a key in a queue. As on the routes of locks, any node takes it, and a quorum is enough.
    pub(crate) fn queue_write(
        &self,
        method: Method,
        key: &str,
        condition: Condition,
        ttl: Ttl,
    ) -> Result<Write, Error> {
        let options = WriteOptions { condition, ttl, ack: Some(Ack::Quorum), ..WriteOptions::default() };
        Ok(Write {
            forwards: true,
            queue: None,
            ..self.key_write(method, Target::of("/key", key)?, &options)
        })
    }

    /// Only the first request must succeed. From then on, the waiter outlasts any outage.
    pub(crate) async fn wait_in_queue(
        &self,
        queue: Queue,
        name: &str,
        value: Value,
        options: &LockOptions,
    ) -> Result<Turn, Error> {
        queue.target(name)?;
        check_name(name)?;
        let deadline = options.wait.and_then(|wait| Instant::now().checked_add(wait));
        let lease = self.keep_lease_for_waiter(options.ttl).await?;
        let mut waiter = Waiter {
            client: self,
            prefix: queue.prefix(name),
            value,
            deadline,
            lease,
            next: Step::Join,
            slow_renewals: 0,
        };

        match waiter.until_first().await {
            Ok(fencing_token) => Ok(Turn { key: waiter.key(), fencing_token, lease: waiter.lease }),
            Err(error) => {
                let limit = if error.is_temporary() { CLEANUP_TIMEOUT } else { DEFAULT_TIMEOUT };
                let _ = timeout(limit, waiter.lease.revoke()).await;
                Err(error)
            }
        }
    }
}

fn check_name(name: &str) -> Result<(), Error> {
    if name.contains('/') {
        let hint = "write a-b instead of a/b: a client that waits for a would also wait for a/b";
        return Err(Error::Invalid { message: "a name has no slash".into(), hint: Some(hint.to_owned()) });
    }
    match name.len() {
        1..=MAX_NAME_BYTES => Ok(()),
        bytes => Err(Error::invalid(format!("a name has 1 to {MAX_NAME_BYTES} bytes, and this one {bytes}"))),
    }
}

struct Waiter<'a> {
    client: &'a Client,
    prefix: String,
    value: Value,
    deadline: Option<Instant>,
    lease: KeptLease,
    /// A step that fails is repeated.
    next: Step,
    slow_renewals: u32,
}

enum Step {
    /// Replaces the lease, for example one that has ended while this process was paused.
    Grant,
    Join,
    Look,
    Hold {
        fencing_token: u64,
    },
}

#[derive(Deserialize)]
struct ChangesBody {
    revision: u64,
    next: u64,
    changes: Vec<IgnoredAny>,
}

impl Waiter<'_> {
    fn key(&self) -> String {
        format!("{}{}", self.prefix, self.lease.id().key_suffix())
    }

    /// Returns the fencing token.
    async fn until_first(&mut self) -> Result<u64, Error> {
        loop {
            let next = match self.next {
                Step::Grant => self.grant().await,
                Step::Join => self.join().await,
                Step::Look => self.look().await,
                Step::Hold { fencing_token } => return Ok(fencing_token),
            };

            let is_over = self.deadline.is_some_and(|deadline| Instant::now() >= deadline);
            match next {
                Ok(next) => self.next = next,
                Err(Error::Lost { .. }) if !is_over => self.next = Step::Grant,
                Err(Error::Compacted { .. }) if !is_over => sleep(jittered(RETRY_INTERVAL)).await,
                Err(error) if should_retry(self.client, &error) && !is_over => {
                    sleep(jittered(RETRY_INTERVAL)).await;
                }
                Err(
                    outage @ (Error::Unreachable { .. } | Error::NoLeader { .. } | Error::NotSent { .. }),
                ) => {
                    return Err(Error::Timeout {
                        why: Reason::new(format!("not acquired: {outage}"), outage.cause()),
                    });
                }
                Err(error) => return Err(error),
            }
        }
    }

    async fn grant(&mut self) -> Result<Step, Error> {
        self.lease = self.client.keep_lease_for_waiter(self.lease.ttl()).await?;
        self.slow_renewals = 0;
        Ok(Step::Join)
    }

    async fn join(&self) -> Result<Step, Error> {
        let mut write = self.client.queue_write(
            Method::PUT,
            &self.key(),
            Condition::IfAbsent,
            Ttl::Lease(self.lease.id()),
        )?;
        write.repeat = Repeat::Idempotent;
        write.set_value(self.value.clone());

        match self.client.write(write).await {
            Ok(Some(_)) | Err(Error::PreconditionFailed { .. }) => Ok(Step::Look),
            Ok(None) => Err(self.lease.keeper.lose("the lease has ended")),
            Err(error) => Err(error),
        }
    }

    /// Reads the queue, and waits until it may have moved. This adds no data, so it works on a full store, too.
    async fn look(&mut self) -> Result<Step, Error> {
        let options = ReadOptions::default();
        let queue = self
            .client
            .without_queue()
            .pages(&KeyRange::prefix(&self.prefix), &options)
            .keys_only()
            .read_all()
            .await?;
        let key = self.key();
        let Some(own) = queue.entries.iter().find(|place| place.key == key.as_str()) else {
            return Ok(Step::Join);
        };

        let ahead = queue.entries.iter().filter(|place| place.create_revision < own.create_revision);
        let Some(before) = ahead.max_by_key(|place| place.create_revision) else {
            return self.take_turn(own.create_revision).await;
        };

        let moved = self.until_moved(&before.key, queue.revision);
        let held = |_| Error::Conflict { message: "Held by another client".to_owned(), hint: None };
        match self.deadline {
            Some(deadline) => timeout_at(deadline, moved).await.map_err(held)??,
            None => moved.await?,
        }
        Ok(Step::Look)
    }

    async fn take_turn(&mut self, fencing_token: u64) -> Result<Step, Error> {
        if self.lease.rely_on().await? {
            return Ok(Step::Hold { fencing_token });
        }
        self.slow_renewals += 1;
        if self.slow_renewals == MAX_SLOW_RENEWALS {
            self.next = Step::Grant;
        }
        Err(Error::Timeout { why: Reason::new("renewals are too slow for this TTL", Cause::SlowRenewals) })
    }

    /// Returns when the key `before` has changed, or this waiter's own is gone.
    async fn until_moved(&self, before: &Key, mut since: u64) -> Result<(), Error> {
        let range = before.as_str().map_or_else(|| KeyRange::prefix(&self.prefix), KeyRange::key);
        let options = ReadOptions { timeout: POLL_TIMEOUT, ..ReadOptions::default() };
        let mut cluster = Cluster::default();
        loop {
            let read = Read {
                target: options
                    .on(Target::new("/v1/changes").with("consistency", "linearizable"))
                    .with_range(&range)
                    .with("since", since),
                headers: cluster.headers(),
                timeout: POLL_TIMEOUT,
                wait_until: Some(Instant::now() + POLL_WAIT),
                queue: None,
            };
            let response = found(self.client.read(read).await?)?;
            cluster.learn(response.headers());

            // The revision goes back if the cluster is put back from a copy of its files.
            let page: ChangesBody = parse(&response)?;
            if !page.changes.is_empty()
                || page.revision < since
                || self.client.without_queue().get(&self.key(), &options).await?.is_none()
            {
                return Ok(());
            }
            since = page.next;
        }
    }
}
