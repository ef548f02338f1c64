//! Clients' requests for leases. [`crate::leases`] decides when a lease ends.

use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use rand::Rng;
use tokio::time::Instant;

use bellwether_base::env::random::rng;
use bellwether_base::error::{Error, Result};
use bellwether_base::proto::log::{LeaseGrant, LeaseRenew, LeaseRevoke, command::Op};
use bellwether_base::types::{Revision, Role};
use bellwether_store::{Access, Lease, implicit_lease_id};

use super::ops::{Done, Granted, KeyRange, Pace};
use super::{ReadOptions, Session, WriteOptions, Written};

const MS_PER_SECOND: u64 = 1000;
/// Leases, or keys of one lease, that are read in one step. A step takes some ten microseconds.
const ITEMS_PER_STEP: usize = 1000;
/// A renewal is late after this many election timeouts.
const RENEWAL_TIMEOUTS: u32 = 2;
/// Pause before the next attempt: an overloaded leader refuses at once.
const RENEWAL_RETRY_INTERVAL: Duration = Duration::from_millis(50);
/// The longest timeout that a request over HTTP can have.
const MAX_RENEWAL_TIMEOUT: Duration = Duration::from_secs(60);

/// The state of a lease.
#[derive(Clone, Debug)]
pub struct LeaseState {
    /// The remaining time, and the time that the lease was granted.
    pub left_s: i64,
    pub ttl_s: i64,
    /// The keys that are deleted with the lease, if the caller asked for them.
    pub keys: Vec<Bytes>,
}

impl LeaseState {
    /// The state when the clock of the leases shows `clock_ms`, without the keys.
    fn at(clock_ms: u64, lease: &Lease) -> Self {
        let left_s = lease.deadline_ms.saturating_sub(clock_ms) / MS_PER_SECOND;
        Self { left_s: left_s.cast_signed().min(lease.ttl_s), ttl_s: lease.ttl_s, keys: Vec::new() }
    }
}

/// Returns a positive id, like the ones that etcd makes. Clients may choose negative ones.
fn random_id() -> i64 {
    (rng().next_u64() >> 1).max(1).cast_signed()
}

impl Session {
    /// Grants a lease and returns its id. `None`: this node chooses the id. With an idempotency key, a
    /// repetition gets the id of the first request.
    pub async fn grant_lease(
        &self,
        id: Option<i64>,
        ttl_s: i64,
        options: WriteOptions,
    ) -> Result<(i64, Written<Granted>)> {
        let id = id.or_else(|| self.id_by_idempotency_key()).unwrap_or_else(random_id);
        let written = self.write(Op::LeaseGrant(LeaseGrant { id, ttl_s }), None, options).await?;
        self.note_lease_owner(id);
        Ok((id, written))
    }

    /// Grants a lease for the time to live of this key. It may end early once it has had the key, and has none any more.
    pub async fn grant_implicit_lease(
        &self,
        key: &[u8],
        ttl_s: i64,
        options: WriteOptions,
    ) -> Result<(i64, Written<Granted>)> {
        let random = self.id_by_idempotency_key().unwrap_or_else(random_id);
        self.grant_lease(Some(implicit_lease_id(key, random)), ttl_s, options).await
    }

    /// Ends the lease and deletes its keys.
    pub async fn revoke_lease(&self, id: i64, options: WriteOptions) -> Result<Written<Done>> {
        self.write(Op::LeaseRevoke(LeaseRevoke { id }), None, options).await
    }

    /// Resets the lease to its full TTL. Returns that TTL in seconds.
    ///
    /// A renewal is the only write that is repeated although it may have been applied, because a second one does no
    /// harm. Each attempt has all of the remaining time, in case the disks are slow. In case its message to the leader
    /// was lost, a follower starts another attempt beside one that is late.
    pub async fn renew_lease(&self, id: i64, timeout: Duration) -> Result<i64> {
        let deadline = Instant::now() + timeout;
        // A renewal travels to the leader, and from there to a quorum.
        let timing = self.running().map_or_else(|| self.node().local.timing(), |it| it.consensus.timing());
        let mut patience = timing.plus_rtts(timing.lease() * RENEWAL_TIMEOUTS, 2);
        let mut attempts = FuturesUnordered::new();
        loop {
            let options = WriteOptions::committed(deadline.saturating_duration_since(Instant::now()));
            attempts.push(self.write::<Granted>(Op::LeaseRenew(LeaseRenew { id }), None, options));
            let written = tokio::select! { biased;
                written = attempts.select_next_some() => written,
                () = self.wait_as_follower(patience) => {
                    patience *= 2;
                    continue;
                }
            };

            match written.and_then(Written::applied) {
                Ok((Granted { ttl_s, .. }, _)) => return Ok(ttl_s),
                Err(error)
                    if !error.is_temporary() || Instant::now() + RENEWAL_RETRY_INTERVAL >= deadline =>
                {
                    return Err(error);
                }
                Err(_) => tokio::time::sleep(RENEWAL_RETRY_INTERVAL).await,
            }
        }
    }

    fn is_leading(&self) -> bool {
        self.running().is_some_and(|it| it.consensus.role() == Role::Leader)
    }

    /// Waits for this time, and then for as long as this node leads.
    async fn wait_as_follower(&self, time: Duration) {
        tokio::time::sleep(time).await;
        while self.is_leading() {
            tokio::time::sleep(RENEWAL_RETRY_INTERVAL).await;
        }
    }

    /// Renews a lease for a client that has set no deadline. An error sends such a client to another node, which cannot
    /// be faster than the leader. So the leader goes on after `timeout`, for as long as the response is of any use.
    pub async fn keep_lease_alive(&self, id: i64, timeout: Duration) -> Result<i64> {
        let ttl = self.node().store.lease(id).map(|lease| Duration::from_secs(lease.ttl_s.unsigned_abs()));
        let Some(ttl) = ttl.filter(|ttl| *ttl > timeout && self.is_leading()) else {
            return self.renew_lease(id, timeout).await;
        };

        tokio::select! { biased;
            renewed = self.renew_lease(id, ttl.min(MAX_RENEWAL_TIMEOUT.max(timeout))) => renewed,
            () = self.wait_as_follower(timeout) => Err(Error::Unknown { why: format!("no answer within {timeout:?}") }),
        }
    }

    /// Returns the state of a lease, if it exists, and the revision at which it was read.
    pub async fn lease(
        &self,
        id: i64,
        with_keys: bool,
        pace: &impl Pace,
        timeout: Duration,
    ) -> Result<(Revision, Option<LeaseState>)> {
        let clock_ms = self.node().reads.lease_clock_ms(timeout).await?;
        let revision = self.revision();
        let lease = self.read_authorized("lease-get", Access::Login, |node| node.store.lease(id))?;
        let Some(lease) = lease else { return Ok((revision, None)) };
        let keys = if with_keys { self.keys_of_lease(id, pace).await? } else { Vec::new() };
        Ok((revision, Some(LeaseState { keys, ..LeaseState::at(clock_ms, &lease) })))
    }

    /// The states of these leases, without their keys. Leases that have ended are left out.
    pub async fn lease_states(&self, ids: Vec<i64>, timeout: Duration) -> Result<Vec<(i64, LeaseState)>> {
        let clock_ms = self.node().reads.lease_clock_ms(timeout).await?;
        self.read_authorized("lease-list", Access::Login, |node| {
            let state = |id| Some((id, LeaseState::at(clock_ms, &node.store.lease(id)?)));
            ids.into_iter().filter_map(state).collect()
        })
    }

    /// Returns all keys of a lease if the caller may read all of them, otherwise an error.
    async fn keys_of_lease(&self, id: i64, pace: &impl Pace) -> Result<Vec<Bytes>> {
        let mut keys: Vec<Bytes> = Vec::new();
        loop {
            let some = self.read_authorized("lease-get", Access::Login, |node| {
                node.store.lease_keys(id, keys.last(), ITEMS_PER_STEP)
            })?;
            self.may_read_each(&some)?;
            let are_last = some.len() < ITEMS_PER_STEP;
            keys.extend(some);
            if are_last {
                return Ok(keys);
            }
            pace.next_step().await;
        }
    }

    fn may_read_each(&self, keys: &[Bytes]) -> Result<()> {
        if self.may(Access::Read(&KeyRange::default())) {
            return Ok(());
        }
        keys.iter().try_for_each(|key| self.authorize_key_of_lease(key))
    }

    /// Returns the ids of all leases, in the order in which they end, and the revision.
    pub async fn leases(&self, pace: &impl Pace, options: ReadOptions) -> Result<(Revision, Vec<i64>)> {
        self.readable(options).await?;
        let revision = self.revision();
        let (mut ids, mut last) = (Vec::new(), None);
        loop {
            let some = self.read_authorized("lease-list", Access::Login, |node| {
                node.store.leases_by_deadline(last, ITEMS_PER_STEP)
            })?;
            last = some.last().copied();
            if !self.may(Access::Read(&KeyRange::default())) {
                // As in etcd: a caller who may not read the keys of some lease gets no list at all.
                for (id, _) in &some {
                    self.keys_of_lease(*id, pace).await?;
                }
            }
            ids.extend(some.iter().map(|(id, _)| *id));
            if some.len() < ITEMS_PER_STEP {
                return Ok((revision, ids));
            }
            pace.next_step().await;
        }
    }
}
