//! Locks and elections, as their holder sees them. `queue` is the way there.
//!
//! A lock is a key of a kept lease. A task watches this key, so a holder also learns at once that
//! somebody has revoked the lease or deleted the key.

use std::time::Duration;

use http::Method;
use serde::Deserialize;
use serde_json::value::RawValue;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use crate::jitter::jittered;
use crate::lock_status::description;
use crate::options::DEFAULT_TIMEOUT;
use crate::queue::{Queue, Turn};
use crate::reply::{found, parse, unexpected_reply};
use crate::requests::{Read, Repeat, Write};
use crate::rows::present;
use crate::value::Encoding;
use crate::{
    Change, Client, Compare, Error, Is, KeptLease, KeyRange, LeaseId, Op, OpReply, ReadOptions, Txn,
    TxnReply, Value, WriteOptions,
};

/// The pause after a failed watch.
const RETRY_INTERVAL: Duration = Duration::from_millis(200);
/// After a longer wait, a holder rewrites its description, so that its age does not include the wait.
const NOTABLE_WAIT: Duration = Duration::from_secs(1);
/// The pause after a refusal that will probably come again, such as a missing permission.
const DENIED_RETRY_INTERVAL: Duration = Duration::from_secs(5);
/// The longest label of a holder.
const MAX_LABEL_BYTES: usize = 256;

/// How to get a lock or the leadership of an election.
#[derive(Clone, Debug)]
pub struct LockOptions {
    /// If this program dies, the lock is free after this time. The shortest one is 2 s.
    pub ttl: Duration,
    /// How long to wait while another client has the lock. `None` waits without a limit.
    pub wait: Option<Duration>,
}

impl Default for LockOptions {
    fn default() -> Self {
        Self { ttl: Duration::from_secs(30), wait: None }
    }
}

/// A lock, or the leadership of an election. Dropping it releases the lock in the background.
///
/// ```compile_fail
/// #![deny(unused_must_use)]
/// async fn mistake(client: &bellwether_client::Client) -> Result<(), bellwether_client::Error> {
///     client.lock("released-at-once", &Default::default()).await?;
///     Ok(())
/// }
/// ```
#[must_use = "dropping a lock releases it, so keep it in a variable while you work"]
pub struct Held {
    key: String,
    fencing_token: u64,
    lease: KeptLease,
    /// The background tasks, which are aborted when this struct is dropped.
    watching: JoinSet<()>,
}

impl Held {
    /// A number that is higher for each later holder. A process that was paused may learn too late that it has
    /// lost its lock. So pass this number to the systems that you change, and let them refuse lower ones.
    pub fn fencing_token(&self) -> u64 {
        self.fencing_token
    }

    /// The key that exists as long as the lock is held. Its create revision is the fencing token. So a
    /// [`crate::Txn`] with [`crate::Compare::create_revision`] changes the cluster only while the lock is held.
    pub fn key(&self) -> &str {
        &self.key
    }

    pub fn lease(&self) -> LeaseId {
        self.lease.id()
    }

    pub fn ttl(&self) -> Duration {
        self.lease.ttl()
    }

    /// See [`KeptLease::time_left`].
    pub fn time_left(&self) -> Duration {
        self.lease.time_left()
    }

    /// Waits until the lock is lost, and returns [`Error::Lost`]. See [`KeptLease::lost`].
    pub async fn lost(&self) -> Error {
        self.lease.lost().await
    }

    /// Stores a value only while the lock is held. Otherwise the error is [`Error::Lost`].
    pub async fn put(&self, key: &str, value: Value) -> Result<TxnReply, Error> {
        self.txn(&Txn::new().then(Op::put(key, value))).await
    }

    /// Deletes a key only while the lock is held. Otherwise the error is [`Error::Lost`].
    pub async fn delete(&self, key: &str) -> Result<TxnReply, Error> {
        self.txn(&Txn::new().then(Op::delete(key))).await
    }

    /// Executes a transaction only while the lock is held. Otherwise the error is [`Error::Lost`]. The cluster checks
    /// that, so it is safe even after a pause. [`Txn::otherwise`] is refused, because it would run without the lock.
    pub async fn txn(&self, txn: &Txn) -> Result<TxnReply, Error> {
        if txn.has_otherwise() {
            return Err(Error::invalid(
                "a transaction under a lock cannot have `otherwise`; check `succeeded` instead",
            ));
        }
        let guard = Compare::create_revision(&self.key, Is::Equal, self.fencing_token);
        let guarded = txn.clone().when(guard).otherwise(Op::get(&self.key));
        let mut reply = self.lease.keeper.client.txn(&guarded, &WriteOptions::default()).await?;
        if reply.succeeded {
            return Ok(reply);
        }

        match reply.results.pop() {
            Some(OpReply::Got(Some(own))) if own.create_revision == self.fencing_token => Ok(reply),
            _ => Err(self.lease.keeper.lose("the cluster has refused a write under it")),
        }
    }

    /// Releases the lock. The error is [`Error::Lost`] if it was lost before.
    pub async fn release(self) -> Result<(), Error> {
        let Self { key, lease, watching, .. } = self;
        // Otherwise the release would look like a loss.
        drop(watching);

        // The watch may not have delivered a deletion yet.
        let timeout = lease.keeper.client.inner.transport.overdue_after();
        let options = ReadOptions { timeout, ..ReadOptions::default() };
        if let Ok(None) = lease.keeper.client.without_queue().get(&key, &options).await {
            lease.keeper.lose("somebody has released it");
        }
        lease.revoke().await
    }
}

/// The leader of an election.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Leader {
    /// The value that the leader proclaims.
    pub value: Value,
    pub fencing_token: u64,
    pub revision: u64,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct LeaderBody<'a> {
    led: bool,
    #[serde(borrow, default, deserialize_with = "present")]
    value: Option<&'a RawValue>,
    encoding: Option<Encoding>,
    #[serde(default)]
    fencing_token: u64,
    #[serde(default)]
    revision: u64,
}

impl Client {
    /// Acquires a lock, and renews it in the background. If another client has it for longer than
    /// [`LockOptions::wait`], the error is [`Error::Conflict`]. Waiters are served in order, and keep their places
    /// through an outage.
    ///
    /// ```no_run
    /// # async fn example(client: &bellwether_client::Client) -> Result<(), bellwether_client::Error> {
    /// let lock = client.lock("reports", &Default::default()).await?;
    /// tokio::select! {
    ///     () = write_reports(lock.fencing_token()) => lock.release().await?,
    ///     error = lock.lost() => return Err(error),
    /// }
    /// # Ok(()) }
    /// # async fn write_reports(_: u64) {}
    /// ```
    pub async fn lock(&self, name: &str, options: &LockOptions) -> Result<Held, Error> {
        self.lock_as(name, None, options).await
    }

    /// Like [`Client::lock`]. Operators see the label beside this machine's name and the id of this process.
    pub async fn lock_with_label(
        &self,
        name: &str,
        label: &str,
        options: &LockOptions,
    ) -> Result<Held, Error> {
        if label.len() > MAX_LABEL_BYTES {
            return Err(Error::invalid(format!("a label has at most {MAX_LABEL_BYTES} bytes")));
        }
        self.lock_as(name, Some(label), options).await
    }

    async fn lock_as(&self, name: &str, label: Option<&str>, options: &LockOptions) -> Result<Held, Error> {
        let began = Instant::now();
        let mut held = self.hold(Queue::Locks, name, description(label), options).await?;
        if began.elapsed() > NOTABLE_WAIT {
            let target = Queue::Locks.target(name)?.with("lease", held.lease());
            let mut write = Write::new(Method::PUT, target, DEFAULT_TIMEOUT);
            write.repeat = Repeat::Idempotent;
            write.set_value(description(label));
            let client = self.clone();
            // If this fails, the holder only looks older than it is.
            held.watching.spawn(async move { drop(client.write(write).await) });
        }
        Ok(held)
    }

    /// Takes part in an election. Returns when this client leads, and proclaims `value` to everybody who asks
    /// for the leader.
    pub async fn elect(&self, name: &str, value: Value, options: &LockOptions) -> Result<Held, Error> {
        self.hold(Queue::Elections, name, value, options).await
    }

    /// Changes the value that the leader of an election proclaims. The error is [`Error::Conflict`] if `held`
    /// is not the leadership of this election.
    pub async fn proclaim(&self, name: &str, held: &Held, value: Value) -> Result<(), Error> {
        let target = Queue::Elections.target(name)?.with("lease", held.lease());
        let mut write = Write::new(Method::PUT, target, DEFAULT_TIMEOUT);
        write.repeat = Repeat::Idempotent;
        write.set_value(value);
        found(self.write(write).await?).map(drop)
    }

    /// The leader of an election, if there is one.
    pub async fn leader(&self, name: &str) -> Result<Option<Leader>, Error> {
        self.read_leader(Read::new(Queue::Elections.target(name)?, DEFAULT_TIMEOUT)).await
    }

    /// Waits until an election has another leader than the one with the fencing token `after`. Returns `None`
    /// if that does not happen in time.
    pub async fn next_leader(&self, name: &str, after: u64, wait: Duration) -> Result<Option<Leader>, Error> {
        let mut read = Read::new(Queue::Elections.target(name)?.with("after", after), DEFAULT_TIMEOUT);
        read.wait_until = Some(Instant::now() + wait);
        let leader = self.read_leader(read).await?;
        Ok(leader.filter(|leader| leader.fencing_token != after))
    }

    async fn read_leader(&self, read: Read) -> Result<Option<Leader>, Error> {
        let Some(response) = self.read(read).await? else { return Ok(None) };
        let body: LeaderBody = parse(&response)?;
        let Some(value) = body.value.filter(|_| body.led) else { return Ok(None) };
        let value =
            Value::from_fields(value, body.encoding).map_err(|why| unexpected_reply(&response, why))?;
        Ok(Some(Leader { value, fencing_token: body.fencing_token, revision: body.revision }))
    }

    async fn hold(
        &self,
        queue: Queue,
        name: &str,
        value: Value,
        options: &LockOptions,
    ) -> Result<Held, Error> {
        let Turn { key, fencing_token, lease } = self.wait_in_queue(queue, name, value, options).await?;
        let keeper = lease.keeper.clone();
        let range = KeyRange::key(&key);
        let mut watching = JoinSet::new();
        watching.spawn(async move {
            keeper.client.until_deleted(range).await;
            keeper.lose("somebody has released it");
        });
        Ok(Held { key, fencing_token, lease, watching })
    }

    /// Waits until a key does not exist. It never gives up, because a permission or a login may come back.
    async fn until_deleted(&self, key: KeyRange) {
        while let Err(error) = self.watch_for_deletion(&key).await {
            let is_denied = matches!(error, Error::Unauthenticated { .. });
            sleep(jittered(if is_denied { DENIED_RETRY_INTERVAL } else { RETRY_INTERVAL })).await;
        }
    }

    async fn watch_for_deletion(&self, key: &KeyRange) -> Result<(), Error> {
        let listing = self.without_queue().list(key, &ReadOptions::default()).await?;
        if listing.entries.is_empty() {
            return Ok(());
        }

        let mut watch = self.watch(key, Some(listing.revision)).await?;
        let is_deletion = |change: &Change| matches!(change, Change::Delete { .. });
        loop {
            match watch.next().await {
                Ok(changes) if changes.changes.iter().any(is_deletion) => return Ok(()),
                Err(error) if !error.is_temporary() => return Err(error),
                _ => {}
            }
        }
    }
}
