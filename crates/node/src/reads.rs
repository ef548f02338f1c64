//! Decides when this node's store may be read. Every read waits in [`Reads::wait_until_readable`].
//!
//! A linearizable read must see every write that was acknowledged before the read began. Any node
//! can serve such a read by ReadIndex (Ongaro's thesis, section 6.4):
//!
//! 1. The node asks the leader for the read index: the log index up to which entries are committed.
//! 2. The leader confirms with a majority that it still leads, and answers.
//! 3. The node waits until it has applied the log up to the read index. Then it reads its own
//!    store.
//!
//! Example: the leader has committed entry 80, and a follower has applied entry 78. A read on the
//! follower waits for entries 79 and 80.
//!
//! A local read skips all three steps. Only after a restart it waits until everything applied
//! before the restart is applied again.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use tokio::sync::{Semaphore, mpsc};
use tokio::time::Instant;

use crate::health::{Health, not_leader};
use crate::lease_clock::LeaseClock;
use crate::retry::retry_until_leader;
use bellwether_base::env::Timer;
use bellwether_base::env::planted::{Bug, is_planted};
use bellwether_base::env::threads::{AnswerSender, Answers, answer_channel};
use bellwether_base::error::{Error, Result};
use bellwether_base::metrics::Metrics;
use bellwether_base::types::{Consistency, LogIndex, MemberId, Revision, Role};
use bellwether_raft::network::client::ask_read_index;
use bellwether_raft::types::RaftVote;
use bellwether_raft::{ConfirmError, Consensus};
use bellwether_store::Store;

/// How long after a restart local reads wait for recovery. Later they are refused at once, until
/// the node has recovered.
const RECOVERY_WAIT: Duration = Duration::from_secs(2);
/// How often a read checks whether a starting node has found its cluster.
const POLL: Duration = Duration::from_millis(5);
/// The least time between two looks of a request that waits for a change. Many such requests must
/// not take the processor from busy writers.
const LOOK_AGAIN: Duration = Duration::from_millis(5);
/// The next round gathers reads until the last one is answered, but at most for this time. On a LAN, rounds
/// are then as large as the load allows. Over a long way they overlap, so that a read takes one round trip.
const MAX_GATHER: Duration = Duration::from_millis(2);
/// The most rounds at the same time. They last for a round trip of half a second.
const MAX_ROUNDS: usize = 256;
/// Pause before the next attempt of a leader that no quorum confirmed, but that still counts as the
/// leader.
const CONFIRM_AGAIN: Duration = Duration::from_millis(10);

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
pub struct Reads {
    store: Store,
    health: Arc<Health>,
    metrics: Arc<Metrics>,
    /// Empty until this node is a member of a cluster.
    cluster: OnceLock<Arc<ClusterReads>>,
}

impl Reads {
    pub fn new(store: Store, health: Arc<Health>, metrics: Arc<Metrics>) -> Self {
        Self { store, health, metrics, cluster: OnceLock::new() }
    }

    /// From now on, this node is a member of a cluster.
    pub fn join(&self, cluster: Arc<ClusterReads>) {
        // A node joins a cluster only once.
        let _ = self.cluster.set(cluster);
    }

    /// Whether everything applied before the last stop is applied again.
    pub fn has_recovered(&self) -> bool {
        self.cluster.get().is_some_and(|cluster| cluster.recovered.load(Ordering::Relaxed))
    }

    /// Returns when the store may be read as the options say.
    pub async fn wait_until_readable(&self, options: ReadOptions) -> Result<()> {
        if !options.awaits_leader || options.consistency != Consistency::Linearizable {
            return self.wait_once(options).await;
        }
        retry_until_leader(options.timeout, |timeout| self.wait_once(ReadOptions { timeout, ..options }))
            .await
    }

    /// The rare waits are boxed: otherwise the future of every read would be as large as theirs.
    async fn wait_once(&self, options: ReadOptions) -> Result<()> {
        let ReadOptions { consistency, min_revision, timeout, .. } = options;
        self.health.require_sound()?;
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
    /// deadline, and at [`RECOVERY_WAIT`] after the start.
    async fn wait_for_recovery(&self, deadline: Instant) -> Result<()> {
        let cluster = self.wait_for_cluster(deadline).await?;
        if cluster.may_serve() {
            return Ok(());
        }
        // A node connects, registers and hears its leader in about twenty round trips.
        let until = deadline.min(cluster.joined + cluster.consensus.timing().allow(RECOVERY_WAIT, 20));
        let recovered = tokio::time::timeout_at(until, cluster.consensus.recovered()).await;
        recovered.map_err(|_| Error::NotReady {
            why: "this node did not shut down cleanly and has not found a leader since the start, so its data may be older than before; use ?consistency=stale to read it anyway".to_owned(),
        })
    }

    async fn wait_for_cluster(&self, deadline: Instant) -> Result<&ClusterReads> {
        let until = deadline.min(Instant::now() + RECOVERY_WAIT);
        loop {
            match self.cluster() {
                Err(_) if Instant::now() < until => tokio::time::sleep(POLL).await,
                result => return result,
            }
        }
    }

    /// Returns when every write that was acknowledged before this call is applied on this node. The
    /// result is the time on the lease clock, read after the call began.
    async fn wait_for_read_index(&self, deadline: Instant) -> Result<u64> {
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
    pub async fn lease_clock_ms(&self, timeout: Duration) -> Result<u64> {
        retry_until_leader(timeout, |timeout| async move {
            self.health.require_sound()?;
            let clock_ms = self.wait_for_read_index(Instant::now() + timeout).await?;
            // A renewal may have been applied after the leader's answer. The time must not be
            // older than that renewal.
            Ok(clock_ms.max(self.store.lease_clock_ms()))
        })
        .await
    }

    /// Calls `look` on this node's store now and after every change, until it returns a value. The
    /// caller sets the time limit.
    pub async fn look_until<T>(&self, mut look: impl FnMut(&Store) -> Option<T>) -> Result<T> {
        let mut applied = self.cluster()?.consensus.watch_applied();
        loop {
            let looked = Instant::now();
            applied.mark_unchanged();
            if let Some(seen) = look(&self.store) {
                return Ok(seen);
            }
            let stopping = |_| Error::Stopping;
            applied.changed().await.map_err(stopping)?;
            tokio::time::sleep_until(looked + LOOK_AGAIN).await;
        }
    }
}

/// The reason why there is no read index.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ReadFailure {
    NotLeader,
    NoQuorum(String),
}

/// The leader's answer to a read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReadIndex {
    /// The log index that must be applied before the read.
    pub index: LogIndex,
    /// The time on the lease clock.
    pub lease_clock_ms: u64,
}

type ReadOutcome = std::result::Result<ReadIndex, ReadFailure>;

/// The reads of a node that is a member of a cluster. Gathers them into rounds of confirmation. A
/// round serves only reads that arrived before it began, so rounds may overlap and end in any order.
pub struct ClusterReads {
    queue: mpsc::UnboundedSender<AnswerSender<ReadOutcome>>,
    consensus: Consensus,
    clock: LeaseClock,
    /// Everything applied before the last stop is applied again.
    recovered: AtomicBool,
    /// The time from which local reads wait for that.
    joined: Instant,
}

impl ClusterReads {
    /// Also returns the task that confirms the rounds. `recovered`: the last run stopped cleanly, so the
    /// table has everything that was applied.
    pub fn new(
        consensus: Consensus,
        clock: LeaseClock,
        recovered: bool,
    ) -> (Arc<Self>, impl Future<Output = ()> + Send + 'static) {
        let (queue, waiting) = mpsc::unbounded_channel();
        let reads = Self {
            queue,
            consensus: consensus.clone(),
            clock: clock.clone(),
            recovered: AtomicBool::new(recovered),
            joined: Instant::now(),
        };
        (Arc::new(reads), rounds(consensus, clock, waiting))
    }

    /// Notes when everything applied before the last stop is applied again.
    pub async fn recover(self: Arc<Self>) {
        self.consensus.recovered().await;
        self.recovered.store(true, Ordering::Relaxed);
        // Scripts that start an etcd wait for these words.
        tracing::info!("This node is ready to serve client requests");
    }

    fn may_serve(&self) -> bool {
        self.recovered.load(Ordering::Relaxed) || is_planted(Bug::LocalReadBeforeRecovery)
    }

    /// Returns the read index for a read that begins now.
    async fn read_index(&self) -> ReadOutcome {
        let stopping = || ReadFailure::NoQuorum("this node is stopping".to_owned());
        let (asker, answer) = answer_channel();
        self.queue.send(asker).map_err(|_| stopping())?;
        answer.await.map_err(|_| stopping())?
    }

    /// Returns the read index for a follower that takes this node for the leader. `its_vote` is the
    /// follower's last vote.
    pub async fn read_index_for(
        &self,
        asker: MemberId,
        its_vote: Option<RaftVote>,
    ) -> std::result::Result<ReadIndex, String> {
        if self.consensus.reported_role().0.leader.is_some_and(|leader| leader != self.consensus.me()) {
            return Err("this node does not lead".to_owned());
        }
        let outcome = match self.confirmed_by_asker(asker, its_vote).await {
            Some(read) => Ok(read),
            None => self.read_index().await,
        };
        outcome.map_err(|failure| match failure {
            ReadFailure::NotLeader => "this node does not lead".to_owned(),
            ReadFailure::NoQuorum(why) => why,
        })
    }

    /// Tries to confirm the leadership by the asker's vote alone. `None`: a round is needed, which
    /// also finds the reason if this node does not lead.
    async fn confirmed_by_asker(&self, asker: MemberId, its_vote: Option<RaftVote>) -> Option<ReadIndex> {
        let confirming = self.consensus.confirmed_by_asker(asker, its_vote.as_ref()?);
        let at =
            tokio::time::timeout(self.consensus.timing().read_round(), confirming).await.ok()?.ok()??;
        Some(ReadIndex { index: at.index, lease_clock_ms: self.clock.now_ms() })
    }
}

async fn rounds(
    consensus: Consensus,
    clock: LeaseClock,
    mut waiting: mpsc::UnboundedReceiver<AnswerSender<ReadOutcome>>,
) {
    let (rounds, mut next_turn) = (Arc::new(Semaphore::new(MAX_ROUNDS)), Timer::default());
    let mut readers = Vec::new();
    while waiting.recv_many(&mut readers, usize::MAX).await > 0 {
        let Ok(permit) = rounds.clone().acquire_owned().await else { return };
        // Let other tasks run first: the reads that they send join this round.
        tokio::task::yield_now().await;
        readers.extend(std::iter::from_fn(|| waiting.try_recv().ok()));
        if is_planted(Bug::ReadJoinsEarlierRound) {
            let outcome = round(&consensus, &clock).await;
            readers.extend(std::iter::from_fn(|| waiting.try_recv().ok()));
            answer(std::mem::take(&mut readers), &outcome);
            continue;
        }

        let (consensus, clock, readers) = (consensus.clone(), clock.clone(), std::mem::take(&mut readers));
        let confirming = tokio::spawn(async move {
            answer(readers, &round(&consensus, &clock).await);
            drop(permit);
        });
        let _ = next_turn.before(Instant::now() + MAX_GATHER, confirming).await;
    }
}

fn answer(readers: Vec<AnswerSender<ReadOutcome>>, outcome: &ReadOutcome) {
    let mut answers = Answers::default();
    readers.into_iter().for_each(|reader| answers.add(reader, outcome.clone()));
    answers.send();
}

async fn round(consensus: &Consensus, clock: &LeaseClock) -> ReadOutcome {
    let limit = consensus.timing().read_round();
    let late = |_| Err(ReadFailure::NoQuorum(format!("no quorum answered within {limit:.1?}")));
    tokio::time::timeout(limit, one_answer(consensus, clock)).await.unwrap_or_else(late)
}

/// Asks again if the leader changes before it answers. That is safe, because a read changes
/// nothing.
async fn one_answer(consensus: &Consensus, clock: &LeaseClock) -> ReadOutcome {
    loop {
        let next_term = consensus.next_term();
        tokio::select! { biased;
            outcome = one_round(consensus, clock) => return outcome,
            () = next_term => consensus.leader_known().await,
        }
    }
}

async fn one_round(consensus: &Consensus, clock: &LeaseClock) -> ReadOutcome {
    loop {
        let (reported, fresh) = consensus.reported_role();
        match reported.leader {
            Some(leader) if leader != consensus.me() => return ask_leader(consensus, leader).await,
            None if !fresh => return Err(ReadFailure::NoQuorum("no leader is known".to_owned())),
            _ => {}
        }
        match consensus.confirm_leadership().await {
            Ok(at) => return Ok(ReadIndex { index: at.index, lease_clock_ms: clock.now_ms() }),
            Err(ConfirmError::NotLeader) => return Err(ReadFailure::NotLeader),
            // Two connections may break at the same time. Within the lease it becomes clear whether
            // there is a quorum.
            Err(ConfirmError::NoQuorum) if consensus.role() == Role::Leader => {
                tokio::time::sleep(CONFIRM_AGAIN).await;
            }
            Err(error) => return Err(ReadFailure::NoQuorum(error.to_string())),
        }
    }
}

async fn ask_leader(consensus: &Consensus, leader: MemberId) -> ReadOutcome {
    let Some(peer) = consensus.peer(leader) else { return Err(ReadFailure::NotLeader) };
    let reply = ask_read_index(&peer, consensus.last_vote()).await.map_err(ReadFailure::NoQuorum)?;
    let lease_clock_ms = reply.lease_clock_ms;
    let read = reply.read.map(|at| ReadIndex { index: at.index, lease_clock_ms });
    read.ok_or(ReadFailure::NoQuorum(reply.refused))
}
