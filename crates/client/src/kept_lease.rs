//! Leases that renew themselves.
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
//! A waiter has no work to stop, so its lease is lost only when the cluster says so.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::sync::{Notify, oneshot, watch};

use crate::boot_clock::{BootInstant, sleep_until};
use crate::client::lock;
use crate::jitter::jittered;
use crate::options::DEFAULT_TIMEOUT;
use crate::{Client, Error, Lease, LeaseId};

/// The pause after a failed renewal.
const RETRY_INTERVAL: Duration = Duration::from_millis(200);
/// The pause after a failed revocation.
const REVOKE_INTERVAL: Duration = Duration::from_secs(1);

/// A lease that is renewed in the background until it is revoked or dropped.
#[must_use = "dropping a lease revokes it"]
pub struct KeptLease {
    pub(crate) keeper: Arc<Keeper>,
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
        self.keeper.lease.id
    }

    /// The time after which the lease ends if this program dies.
    pub fn ttl(&self) -> Duration {
        self.keeper.lease.ttl
    }

    /// The time for which the lease lives at least without another renewal. It is zero if this process or its
    /// machine has slept for too long, and then the work that depends on the lease must stop at once.
    pub fn time_left(&self) -> Duration {
        lock(&self.keeper.safe_until).saturating_duration_since(BootInstant::now())
    }

    /// Waits until the lease is lost, and returns [`Error::Lost`]. This is at the latest when four fifths of
    /// its time are over without a renewal, so a fifth is left to stop the work that depends on the lease.
    pub async fn lost(&self) -> Error {
        let mut loss = self.keeper.loss.subscribe();
        let lost = loss.wait_for(Option::is_some).await.map(|loss| loss.clone());
        // This struct keeps the channel open.
        lost.ok().flatten().unwrap_or_else(|| lost_because("the task that renews it has ended"))
    }

    /// Revokes the lease and deletes its keys. The error is [`Error::Lost`] if the lease was lost before.
    pub async fn revoke(mut self) -> Result<(), Error> {
        let lost = self.keeper.loss.borrow().clone();
        let (report, revoked) = oneshot::channel();
        self.end(Some(report));
        // The task only disappears when the runtime shuts down.
        let revoked = revoked.await.unwrap_or_else(|_| Err(lost_because("the runtime is shutting down")));
        lost.map_or(revoked, Err)
    }

    /// Makes sure that the lease has time left, and reports it as lost from now on whenever that runs short. Returns
    /// false if renewals are too slow for that.
    pub(crate) async fn rely_on(&self) -> Result<bool, Error> {
        // If a renewal takes more than the rest, the next one would come too late.
        let enough = self.ttl() * 3 / 5;
        if self.time_left() < enough {
            // A renewal is overdue, perhaps because the last known leader is frozen.
            self.keeper.client.remember(None);
            self.keeper.renew(DEFAULT_TIMEOUT.max(self.ttl() / 2)).await?;
        }
        if self.time_left() < enough {
            return Ok(false);
        }

        self.keeper.is_relied_on.notify_one();
        Ok(true)
    }

    fn end(&mut self, report: Option<oneshot::Sender<Result<(), Error>>>) {
        let _pending_revoke = self.keeper.client.inner.pending_revokes.subscribe();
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

impl Client {
    /// Grants a lease and renews it in the background.
    pub async fn keep_lease(&self, ttl: Duration) -> Result<KeptLease, Error> {
        let lease = self.keep_lease_for_waiter(ttl).await?;
        lease.keeper.is_relied_on.notify_one();
        Ok(lease)
    }

    /// Grants a lease that outlasts any outage, until [`KeptLease::rely_on`].
    pub(crate) async fn keep_lease_for_waiter(&self, ttl: Duration) -> Result<KeptLease, Error> {
        let asked_at = BootInstant::now();
        let lease = self.grant_lease(ttl).await?;
        let keeper = Arc::new(Keeper {
            client: self.clone(),
            lease,
            loss: watch::Sender::new(None),
            safe_until: Mutex::new(asked_at + lease.ttl),
            failure: Mutex::default(),
            is_relied_on: Notify::new(),
        });
        let (end, ended) = oneshot::channel();
        tokio::spawn(keeper.clone().run(ended));
        Ok(KeptLease { keeper, end: Some(end) })
    }

    /// Waits until all leases and locks that were dropped are released. Call this function before the program
    /// ends, or others wait for them as long as their time to live.
    pub async fn settle(&self) {
        self.inner.pending_revokes.closed().await;
    }
}

/// The state that a lease shares with its tasks.
pub(crate) struct Keeper {
    pub client: Client,
    lease: Lease,
    loss: watch::Sender<Option<Error>>,
    /// The lease lives at least until then, unless somebody revokes it. It never goes back.
    safe_until: Mutex<BootInstant>,
    /// The error of the last renewal.
    failure: Mutex<Option<Error>>,
    /// Notified once, when work begins to depend on the lease.
    is_relied_on: Notify,
}

impl Keeper {
    /// Reports a loss, unless an earlier one was reported.
    pub(crate) fn lose(&self, why: impl Into<String>) -> Error {
        let error = lost_because(why);
        self.loss.send_if_modified(|known| {
            let is_first = known.is_none();
            known.get_or_insert_with(|| error.clone());
            is_first
        });
        error
    }

    /// Renews the lease until its owner ends it, and revokes it then.
    async fn run(self: Arc<Self>, mut ended: oneshot::Receiver<RevokeRequest>) {
        let end = tokio::select! { biased;
            end = &mut ended => end,
            () = self.until_unsafe() => ended.await,
            () = self.renew_until_gone() => ended.await,
        };

        let mut revoked = self.client.revoke_lease(self.lease.id).await.map(drop);
        if let Some(report) = end.ok().and_then(|request| request.report) {
            // The caller may have given up.
            let _ = report.send(revoked.clone());
        }
        // Leases do not age in an outage, so this one would block its queue for a whole TTL afterwards.
        while revoked.as_ref().is_err_and(Error::is_temporary) {
            tokio::time::sleep(jittered(REVOKE_INTERVAL)).await;
            revoked = self.client.revoke_lease(self.lease.id).await.map(drop);
        }
    }

    /// Waits until the lease has no more than this time left.
    async fn until_left(&self, left: Duration) {
        let due = || *lock(&self.safe_until) - left;
        while BootInstant::now() < due() {
            sleep_until(due()).await;
        }
    }

    async fn until_unsafe(&self) {
        self.is_relied_on.notified().await;
        self.until_left(self.lease.ttl / 5).await;
        self.lose(match &*lock(&self.failure) {
            Some(error) => format!("the lease could not be renewed: {error}"),
            None => "no node has renewed the lease in time".to_owned(),
        });
    }

    async fn renew_until_gone(&self) {
        loop {
            self.until_left(self.lease.ttl * 2 / 3).await;
            match self.renew(self.lease.ttl / 2).await {
                Ok(()) => {}
                Err(Error::Lost { .. }) => return,
                Err(_) => tokio::time::sleep(jittered(RETRY_INTERVAL)).await,
            }
        }
    }

    /// The TTL counts from the request, because the client cannot know when the cluster applied the renewal.
    async fn renew(&self, timeout: Duration) -> Result<(), Error> {
        let asked_at = BootInstant::now();
        let renewed = self.client.renew_lease_within(self.lease.id, timeout).await;
        *lock(&self.failure) = renewed.clone().err();

        let renewed = renewed?.ok_or_else(|| self.lose("the lease has ended"))?;
        let mut safe_until = lock(&self.safe_until);
        *safe_until = (*safe_until).max(asked_at + renewed.ttl);
        Ok(())
    }
}
