//! Decides when this node's store may be read. Every read waits in [`Reads::wait_until_readable`].
//!
//! A linearizable read must see every write that was acknowledged before the read began. Any node
//! can serve such a read by ReadIndex (Ongaro's thesis, section 6.4):
//!
//! 1. The node asks the leader for the read index: the log index up to which entries are committed.
//!    Reads that wait at the same time share one request (`rounds`).
//! 2. The leader confirms with a majority that it still leads, and answers.
//! 3. The node waits until it has applied the log up to the read index. Then it reads its own
//!    store.
//!
//! Example: the leader has committed entry 80, and a follower has applied entry 78. A read on the
//! follower waits for entries 79 and 80.
//!
//! A local read skips all three steps. Only after a restart it waits until everything applied
//! before the restart is applied again.

mod rounds;

use std::sync::atomic::Ordering;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use tokio::time::Instant;

use crate::health::{Health, not_leader};
use crate::retry::retry_until_leader;
use bellwether_base::error::{Error, Result};
use bellwether_base::metrics::Metrics;
use bellwether_base::types::{Consistency, Revision};
use bellwether_store::Store;

use self::rounds::ReadFailure;
pub(crate) use self::rounds::{ClusterReads, ReadIndex};

/// How long after a restart local reads wait for recovery. Later they are refused at once, until
/// the node has recovered.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(2);
/// How often a read checks whether a starting node has found its cluster.
const POLL_INTERVAL: Duration = Duration::from_millis(5);
/// The minimum time between two polls of a request that waits for a change. Many such requests must
/// not take CPU time from busy writers.
const MIN_POLL_INTERVAL: Duration = Duration::from_millis(5);

/// How fresh a read must be, and how long it may wait.
#[derive(Clone, Copy, Debug)]
pub struct ReadOptions {
    pub consistency: Consistency,
    /// The read waits until the store has reached this revision.
    pub min_revision: Option<Revision>,
    pub timeout: Duration,
    /// Whether the read waits if there is no leader, or is refused.
    pub awaits_leader: bool,
}

impl ReadOptions {
    /// Reads the newest state or, if `serializable`, the state that this member has.
    pub fn newest(serializable: bool, timeout: Duration) -> Self {
        let consistency = if serializable { Consistency::Serializable } else { Consistency::Linearizable };
        Self { consistency, min_revision: None, timeout, awaits_leader: true }
    }
}

/// The service that lets requests wait for this node's store.
pub(crate) struct Reads {
    store: Store,
    health: Arc<Health>,
    metrics: Arc<Metrics>,
    /// Empty until this node is a member of a cluster.
    cluster: OnceLock<Arc<ClusterReads>>,
}

impl Reads {
    pub(crate) fn new(store: Store, health: Arc<Health>, metrics: Arc<Metrics>) -> Self {
        Self { store, health, metrics, cluster: OnceLock::new() }
    }

    /// From now on, this node is a member of a cluster.
    pub(crate) fn join(&self, cluster: Arc<ClusterReads>) {
        // A node joins a cluster only once.
        let _ = self.cluster.set(cluster);
    }

    /// Whether everything applied before the last stop is applied again.
    pub(crate) fn has_recovered(&self) -> bool {
        self.cluster.get().is_some_and(|cluster| cluster.recovered.load(Ordering::Relaxed))
    }

    /// Returns when the store may be read as the options say.
    pub(crate) async fn wait_until_readable(&self, options: ReadOptions) -> Result<()> {
        if !options.awaits_leader || options.consistency != Consistency::Linearizable {
            return self.wait_once(options).await;
        }
        retry_until_leader(options.timeout, |timeout| self.wait_once(ReadOptions { timeout, ..options }))
            .await
    }

    /// The rare waits are boxed: otherwise the future of every read would be as large as theirs.
    async fn wait_once(&self, options: ReadOptions) -> Result<()> {
        let ReadOptions { consistency, min_revision, timeout, .. } = options;
        self.health.require_no_alarm()?;
        if consistency != Consistency::Stale {
            self.health.require_not_held()?;
        }
        let recovered = self.cluster.get().is_some_and(|cluster| cluster.may_serve());
        let local = matches!(consistency, Consistency::Local | Consistency::Serializable);
        if local && recovered && min_revision.is_none() {
            // Most reads end here, without even reading the clock.
            return Ok(());
        }

        let deadline = Instant::now() + timeout;
        match consistency {
            Consistency::Linearizable => drop(self.wait_for_read_index(deadline).await?),
            Consistency::Local if recovered => {}
            Consistency::Local => Box::pin(self.wait_for_recovery(deadline)).await?,
            Consistency::Serializable if !recovered => {
                if let Err(error) = Box::pin(self.wait_for_recovery(deadline)).await
                    && self.cluster.get().is_none()
                {
                    return Err(error);
                }
            }
            Consistency::Stale | Consistency::Serializable => {}
        }

        if let Some(revision) = min_revision
            && self.store.revision() < revision
        {
            Box::pin(self.wait_for_revision(revision, deadline)).await?;
        }
        Ok(())
    }

    fn cluster(&self) -> Result<&ClusterReads> {
        self.cluster.get().map(|cluster| &**cluster).ok_or_else(|| self.health.no_cluster())
    }

    /// Waits until everything applied before a restart is applied again. Until then, a read could
    /// show an older state than before the restart. A node that has not read its log yet, or that
    /// starts with an empty directory, has the same problem. The wait ends at the request's
    /// deadline, and at [`RECOVERY_TIMEOUT`] after the start.
    async fn wait_for_recovery(&self, deadline: Instant) -> Result<()> {
        let cluster = self.wait_for_cluster(deadline).await?;
        if cluster.may_serve() {
            return Ok(());
        }
        let until = deadline.min(self.recovery_deadline(cluster.joined));
        let recovered = tokio::time::timeout_at(until, cluster.consensus.recovered()).await;
        recovered.map_err(|_| Error::NotReady {
            why: "this node did not shut down cleanly and has not found a leader since the start, so its data may be older than before; to read it anyway, use HTTP: curl 'NODE/key/KEY?consistency=stale', or 'NODE/v1/keys?consistency=stale' for a list".to_owned(),
        })
    }

    /// The time until which requests wait for a node that has `started`, instead of being refused.
    pub(crate) fn recovery_deadline(&self, started: Instant) -> Instant {
        match self.cluster.get() {
            // A node connects, registers and hears its leader in about twenty round trips.
            Some(cluster) => cluster.joined + cluster.consensus.timing().plus_rtts(RECOVERY_TIMEOUT, 20),
            None => started + RECOVERY_TIMEOUT,
        }
    }

    async fn wait_for_cluster(&self, deadline: Instant) -> Result<&ClusterReads> {
        let until = deadline.min(Instant::now() + RECOVERY_TIMEOUT);
        loop {
            match self.cluster() {
                Err(_) if Instant::now() < until => tokio::time::sleep(POLL_INTERVAL).await,
                result => return result,
            }
        }
    }

    /// Returns when every write that was acknowledged before this call is applied on this node. The
    /// result is the time on the lease clock, read after the call began.
    async fn wait_for_read_index(&self, deadline: Instant) -> Result<u64> {
        let cluster = self.cluster()?;
        if !self.health.is_open() {
            self.health.require_open(cluster.consensus.role())?;
        }
        self.catch_up(deadline).await
    }

    /// Like [`Reads::wait_for_read_index`], but also on a node that serves no reads, because an operator must still be
    /// able to repair the cluster through it.
    pub(crate) async fn catch_up(&self, deadline: Instant) -> Result<u64> {
        let cluster = self.cluster()?;
        let timed_out = |why: &str| {
            self.metrics.counts.slow_read_indexes.inc();
            Error::ReadTimeout { why: why.to_owned() }
        };
        let read = match tokio::time::timeout_at(deadline, cluster.read_index()).await {
            Ok(Ok(read)) => Ok(read),
            Ok(Err(ReadFailure::NotLeader)) => Err(not_leader(&cluster.consensus)),
            Ok(Err(ReadFailure::NoQuorum(why))) => {
                Err(Error::NoQuorum { role: cluster.consensus.role(), why })
            }
            Err(_) => Err(timed_out("no quorum confirmed the leader in time")),
        };
        let ReadIndex { index, lease_clock_ms } = read.inspect_err(|_| {
            self.metrics.counts.failed_read_indexes.inc();
        })?;

        let mut applied = cluster.consensus.watch_applied();
        let reached = applied.wait_for(|applied| applied.is_some_and(|at| at.index >= index));
        match tokio::time::timeout_at(deadline, reached).await {
            Ok(Ok(_)) => Ok(lease_clock_ms),
            Ok(Err(_)) => Err(Error::Stopping),
            Err(_) => Err(timed_out("this node lags behind the leader")),
        }
    }

    async fn wait_for_revision(&self, revision: Revision, deadline: Instant) -> Result<()> {
        let mut applied = self.cluster()?.consensus.watch_applied();
        let reached = applied.wait_for(|_| self.store.revision() >= revision);
        match tokio::time::timeout_at(deadline, reached).await {
            Ok(Ok(_)) => Ok(()),
            Ok(Err(_)) => Err(Error::Stopping),
            Err(_) => Err(Error::ReadTimeout {
                why: format!(
                    "revision {revision} has not arrived here; the store is at {}",
                    self.store.revision()
                ),
            }),
        }
    }

    /// Returns the time on the lease clock, when this node's store has all leases that were granted
    /// or renewed before the call. Waits for a leader.
    pub(crate) async fn lease_clock_ms(&self, timeout: Duration) -> Result<u64> {
        retry_until_leader(timeout, |timeout| async move {
            self.health.require_no_alarm()?;
            let clock_ms = self.wait_for_read_index(Instant::now() + timeout).await?;
            // A renewal may have been applied after the leader's response. The time must not be
            // older than that renewal.
            Ok(clock_ms.max(self.store.lease_clock_ms()))
        })
        .await
    }

    /// Calls `check` on this node's store now and after every change, until it returns a value. The
    /// caller sets the time limit.
    pub(crate) async fn poll_until<T>(&self, mut check: impl FnMut(&Store) -> Option<T>) -> Result<T> {
        let mut applied = self.cluster()?.consensus.watch_applied();
        loop {
            let polled_at = Instant::now();
            applied.mark_unchanged();
            if let Some(seen) = check(&self.store) {
                return Ok(seen);
            }
            let stopping = |_| Error::Stopping;
            applied.changed().await.map_err(stopping)?;
            tokio::time::sleep_until(polled_at + MIN_POLL_INTERVAL).await;
        }
    }
}
