//! The leases that an import has copied. Their owners still talk to etcd, so the import renews the copies.
//!
//! Renewals run beside the import and never wait for etcd. Otherwise a slow or frozen member of etcd would let a copy
//! expire, and with it the keys of a lock that is still held.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use super::cluster::Cluster;
use crate::cli::Failure;

/// The interval at which the copies are searched for those that are due. etcd's shortest TTL is two seconds.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

struct CopiedLease {
    /// A third of the TTL, so that a renewal can fail once.
    interval: Duration,
    renewed_at: Instant,
    /// The last time at which the original existed in etcd.
    confirmed_at: Instant,
}

/// The copies by their id, which is also that of the original. Clones share them.
#[derive(Clone, Default)]
pub(crate) struct Leases(Arc<Mutex<BTreeMap<i64, CopiedLease>>>);

impl Leases {
    /// Copies a lease unless that is done already. Returns false if etcd no longer has it.
    pub(crate) async fn copy(&self, id: i64, from: &mut Cluster, to: &mut Cluster) -> Result<bool, Failure> {
        if self.0.lock().contains_key(&id) {
            return Ok(true);
        }
        let Some(ttl) = from.granted_ttl(id).await? else { return Ok(false) };

        // An earlier import may have copied it.
        let now = Instant::now();
        if let Err(failure) = to.grant(id, ttl).await
            && !matches!(to.keep_alive(id).await, Ok(true))
        {
            return Err(failure);
        }

        let interval = Duration::from_secs(ttl.cast_unsigned()) / 3;
        self.0.lock().insert(id, CopiedLease { interval, renewed_at: now, confirmed_at: now });
        Ok(true)
    }

    /// Revokes the copies whose original is gone. Call it between writes, because a write may still name such a lease.
    pub(crate) async fn revoke_ended(&self, from: &mut Cluster, to: &mut Cluster) -> Result<(), Failure> {
        for id in self.due(|lease| lease.confirmed_at) {
            if from.granted_ttl(id).await?.is_some() {
                self.0.lock().entry(id).and_modify(|lease| lease.confirmed_at = Instant::now());
            } else {
                self.0.lock().remove(&id);
                to.revoke(id).await?;
            }
        }
        Ok(())
    }

    /// Renews the copies until that fails.
    pub(crate) async fn keep_renewing(self, mut to: Cluster) -> Failure {
        loop {
            tokio::time::sleep(POLL_INTERVAL).await;
            for id in self.due(|lease| lease.renewed_at) {
                if let Err(failure) = self.renew(id, &mut to).await {
                    return failure;
                }
            }
        }
    }

    async fn renew(&self, id: i64, to: &mut Cluster) -> Result<(), Failure> {
        let sent_at = Instant::now();
        let exists = to.keep_alive(id).await?;
        match self.0.lock().get_mut(&id) {
            Some(lease) if exists => lease.renewed_at = sent_at,
            Some(_) => {
                let message = format!("the copy of lease {id:x} has ended, and its keys with it");
                return Err(Failure::error(message).hint("start the import again"));
            }
            // `revoke_ended` has revoked it meanwhile.
            None => {}
        }
        Ok(())
    }

    /// The leases whose interval has passed since the time that `last` selects.
    fn due(&self, last: impl Fn(&CopiedLease) -> Instant) -> Vec<i64> {
        let leases = self.0.lock();
        leases.iter().filter(|(_, lease)| last(lease).elapsed() > lease.interval).map(|(id, _)| *id).collect()
    }
}
