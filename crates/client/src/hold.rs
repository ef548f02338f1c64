//! Leases that renew themselves, and the locks and leaderships that depend on them.
//!
//! A task renews the lease after a third of its time. If no node confirms that, the task reports the loss
//! before the lease can end in the cluster, so that the holder stops before somebody else begins:
//!
//! ```text
//! confirmed      renewed      again      reported as lost      the lease ends
//! 0              10 s         ...        24 s                  30 s or later
//! ```
//!
//! These times use a clock that keeps running while this machine is suspended, because the cluster does, too.
//!
//! A lock is a key of such a lease. A second task watches this key, so a holder also learns at once that
//! somebody has revoked the lease or deleted the key.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use http::Method;
use serde::Deserialize;
use serde_json::value::RawValue;
use tokio::sync::{oneshot, watch};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

use crate::boot_clock::{BootInstant, sleep_until};
use crate::client::lock;
use crate::jitter::jittered;
use crate::lock_status::description;
use crate::options::DEFAULT_TIMEOUT;
use crate::reply::{found, parse, unexpected_reply};
use crate::requests::{Read, Repeat, Write};
use crate::rows::present;
use crate::target::Target;
use crate::value::Encoding;
use crate::{Change, Client, Error, KeyRange, Lease, LeaseId, ReadOptions, Value};

/// The pause after a failed renewal or a failed request for a lock.
const RETRY_INTERVAL: Duration = Duration::from_millis(200);
/// The longest wait for a lock in one request. The server allows 60 s.
const MAX_WAIT: Duration = Duration::from_secs(50);
/// The timeout for revoking the lease after a failed attempt to get a lock. After that, the lease expires by itself.
const CLEANUP_TIMEOUT: Duration = Duration::from_secs(1);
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

/// A lease that is renewed in the background until it is revoked or dropped.
pub struct KeptLease {
    client: Client,
    lease: Lease,
    loss: Arc<watch::Sender<Option<Error>>>,
    /// The lease lives at least until then, unless somebody revokes it.
    safe_until: Arc<Mutex<BootInstant>>,
    /// Tells the task to revoke the lease. `None` after that.
    end: Option<oneshot::Sender<RevokeRequest>>,
}

/// The request to revoke a lease.
struct RevokeRequest {
    report: Option<oneshot::Sender<Result<(), Error>>>,
    /// [`Client::settle`] waits until this is dropped.
    _pending_revoke: watch::Receiver<()>,
}

impl KeptLease {
    pub fn id(&self) -> LeaseId {
        self.lease.id
    }

    /// The time after which the lease ends if this program dies.
    pub fn ttl(&self) -> Duration {
        self.lease.ttl
    }

    /// The time for which the lease lives at least without another renewal. It is zero if this process or its
    /// machine has slept for too long, and then the work that depends on the lease must stop at once.
    pub fn time_left(&self) -> Duration {
        lock(&self.safe_until).saturating_duration_since(BootInstant::now())
    }

    /// Waits until the lease is lost, and returns [`Error::Lost`]. This is at the latest when four fifths of
    /// its time are over without a renewal, so a fifth is left to stop the work that depends on the lease.
    pub async fn lost(&self) -> Error {
        let mut loss = self.loss.subscribe();
        let lost = loss.wait_for(Option::is_some).await.map(|loss| loss.clone());
        // This struct keeps the channel open.
        lost.ok().flatten().unwrap_or_else(|| lost_because("the task that renews it has ended"))
    }

    /// Revokes the lease and deletes its keys. The error is [`Error::Lost`] if the lease was lost before.
    pub async fn revoke(mut self) -> Result<(), Error> {
        let lost = self.loss.borrow().clone();
        let (report, revoked) = oneshot::channel();
        self.end(Some(report));
        // The task only disappears when the runtime shuts down.
        let revoked = revoked.await.unwrap_or_else(|_| Err(lost_because("the runtime is shutting down")));
        lost.map_or(revoked, Err)
    }

    fn end(&mut self, report: Option<oneshot::Sender<Result<(), Error>>>) {
        let _pending_revoke = self.client.inner.pending_revokes.subscribe();
        if let Some(end) = self.end.take() {
            let _ = end.send(RevokeRequest { report, _pending_revoke });
        }
    }
}

impl Drop for KeptLease {
    fn drop(&mut self) {
        self.end(None);
    }
}

fn lost_because(why: impl Into<String>) -> Error {
    Error::Lost { why: why.into() }
}

/// Reports a loss, unless an earlier one was reported.
fn report(loss: &watch::Sender<Option<Error>>, error: Error) {
    loss.send_if_modified(|known| {
        let is_first = known.is_none();
        known.get_or_insert(error);
        is_first
    });
}

/// A lock, or the leadership of an election. Dropping it releases the lock in the background.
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

    /// Releases the lock. The error is [`Error::Lost`] if it was lost before.
    pub async fn release(self) -> Result<(), Error> {
        let Self { key, lease, watching, .. } = self;
        // Otherwise the release would look like a loss.
        drop(watching);

        // The watch may not have delivered a deletion yet.
        let options = ReadOptions { linearizable: true, timeout: CLEANUP_TIMEOUT, ..ReadOptions::default() };
        if let Ok(None) = lease.client.get(&key, &options).await {
            report(&lease.loss, lost_because("somebody has released it"));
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
struct HeldBody {
    fencing_token: u64,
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
    pub fn prefix(self, name: &str) -> String {
        format!("{}/{name}/", self.name())
    }

    pub fn target(self, name: &str) -> Result<Target, Error> {
        Target::of(&format!("/v1/{}", self.name()), name)
    }
}

impl Client {
    /// Grants a lease and renews it in the background.
    pub async fn keep_lease(&self, ttl: Duration) -> Result<KeptLease, Error> {
        let asked_at = BootInstant::now();
        let lease = self.grant_lease(ttl).await?;
        let (loss, (end, ended)) = (Arc::new(watch::Sender::new(None)), oneshot::channel());
        let safe_until = Arc::new(Mutex::new(asked_at + lease.ttl));
        tokio::spawn(keep(self.clone(), lease, safe_until.clone(), loss.clone(), ended));
        Ok(KeptLease { client: self.clone(), lease, loss, safe_until, end: Some(end) })
    }

    /// Waits until all leases and locks that were dropped are released. Call this function before the program
    /// ends, or others wait for them as long as their time to live.
    pub async fn settle(&self) {
        self.inner.pending_revokes.closed().await;
    }

    /// Acquires a lock, and renews it in the background. If another client has it for longer than
    /// [`LockOptions::wait`], the error is [`Error::Conflict`].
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
        let target = queue.target(name)?;
        let lease = self.keep_lease(options.ttl).await?;
        let target = target.with("lease", lease.id());
        let acquired = tokio::select! {
            acquired = self.wait_in_queue(&target, value, options.wait) => acquired,
            lost = lease.lost() => Err(lost),
        };
        let fencing_token = match acquired {
            Ok(token) => token,
            Err(error) => {
                // The attempt may have acquired the lock, although no response came.
                let _ = timeout(CLEANUP_TIMEOUT, lease.revoke()).await;
                return Err(error);
            }
        };
        let key = queue.prefix(name) + &lease.id().key_suffix();
        let (client, loss, range) = (self.clone(), lease.loss.clone(), KeyRange::key(&key));
        let mut watching = JoinSet::new();
        watching.spawn(async move {
            client.until_deleted(range).await;
            report(&loss, lost_because("somebody has released it"));
        });
        Ok(Held { key, fencing_token, lease, watching })
    }

    /// Waits in the queue, and returns the fencing token. A lease has one place in the queue, so the request
    /// can be repeated.
    async fn wait_in_queue(
        &self,
        target: &Target,
        value: Value,
        wait: Option<Duration>,
    ) -> Result<u64, Error> {
        let until = wait.map(|wait| Instant::now() + wait);
        loop {
            let longest = Instant::now() + MAX_WAIT;
            let mut write = Write::new(Method::POST, target.clone(), DEFAULT_TIMEOUT);
            write.repeat = Repeat::Idempotent;
            write.wait_until = Some(until.map_or(longest, |until| until.min(longest)));
            write.set_value(value.clone());
            let error = match self.write(write).await {
                Ok(response) => {
                    return parse::<HeldBody>(&found(response)?).map(|body| body.fencing_token);
                }
                Err(error) => error,
            };
            let is_over = until.is_some_and(|until| Instant::now() >= until);
            let is_busy = matches!(error, Error::Conflict { .. });
            if is_over || !(is_busy || error.is_temporary()) {
                return Err(error);
            }
            if !is_busy {
                sleep(jittered(RETRY_INTERVAL)).await;
            }
        }
    }

    /// Waits until a key does not exist. It never gives up, because a permission or a login may come back.
    async fn until_deleted(&self, key: KeyRange) {
        while let Err(error) = self.watch_for_deletion(&key).await {
            let is_denied = matches!(error, Error::Unauthenticated { .. });
            sleep(jittered(if is_denied { DENIED_RETRY_INTERVAL } else { RETRY_INTERVAL })).await;
        }
    }

    async fn watch_for_deletion(&self, key: &KeyRange) -> Result<(), Error> {
        let listing = self.list(key, &ReadOptions { linearizable: true, ..ReadOptions::default() }).await?;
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

/// Renews a lease until the holder ends it, and revokes it then.
async fn keep(
    client: Client,
    lease: Lease,
    safe_until: Arc<Mutex<BootInstant>>,
    loss: Arc<watch::Sender<Option<Error>>>,
    mut ended: oneshot::Receiver<RevokeRequest>,
) {
    let end = tokio::select! {
        end = &mut ended => end,
        error = until_lost(&client, lease, &safe_until) => {
            report(&loss, error);
            ended.await
        }
    };
    let revoked = client.revoke_lease(lease.id).await.map(drop);
    if let Ok(RevokeRequest { report: Some(report), .. }) = end {
        // The caller may have given up.
        let _ = report.send(revoked);
    }
}

/// Renews a lease, and returns when it may expire soon. The TTL is counted from the moment each request was sent,
/// because the client cannot know when the cluster applied the renewal.
async fn until_lost(client: &Client, lease: Lease, safe_until: &Mutex<BootInstant>) -> Error {
    let mut why = "no node has renewed the lease in time".to_owned();
    loop {
        let end = *lock(safe_until);
        let lost_at = end - lease.ttl / 5;
        sleep_until(end - lease.ttl * 2 / 3).await;
        let renewed_until = loop {
            let asked_at = BootInstant::now();
            tokio::select! { biased;
                () = sleep_until(lost_at) => return lost_because(why),
                renewed = client.renew_lease_within(lease.id, lease.ttl / 3) => match renewed {
                    Ok(Some(renewed)) => break asked_at + renewed.ttl,
                    Ok(None) => return lost_because("the lease has ended"),
                    Err(error) => why = format!("the lease could not be renewed: {error}"),
                },
            }
            sleep_until(lost_at.min(BootInstant::now() + jittered(RETRY_INTERVAL))).await;
        };
        *lock(safe_until) = renewed_until;
    }
}
