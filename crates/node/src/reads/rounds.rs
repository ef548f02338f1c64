//! Gets the read index for linearizable reads. One round of confirmation serves all reads that wait.
//!
//! A round serves only reads that arrived before it began. Otherwise a read could miss a write that was acknowledged
//! between the leader's response and the read's arrival.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tokio::sync::{Semaphore, mpsc};
use tokio::time::Instant;

use crate::health::Health;
use crate::lease_clock::LeaseClock;
use crate::planted;
use bellwether_base::env::Timer;
use bellwether_base::env::planted::{Bug, is_planted};
use bellwether_base::env::threads::{AnswerSender, Answers, answer_channel};
use bellwether_base::types::{LogIndex, MemberId, Role};
use bellwether_raft::election::Leadership;
use bellwether_raft::network::client::ask_read_index;
use bellwether_raft::types::RaftVote;
use bellwether_raft::{ConfirmError, Consensus};

/// The next round gathers reads until the last one is answered, but at most for this time. On a LAN, rounds
/// are then as large as the load allows. With a high RTT they overlap, so that a read takes one round trip.
const MAX_GATHER: Duration = Duration::from_millis(2);
/// The most rounds at the same time. That is enough for an RTT of half a second.
const MAX_ROUNDS: usize = 256;
/// Pause before the next attempt of a leader that no quorum confirmed, but that still counts as the
/// leader.
const CONFIRM_RETRY_INTERVAL: Duration = Duration::from_millis(10);

/// The reason why there is no read index.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum ReadFailure {
    NotLeader,
    NoQuorum(String),
}

impl ReadFailure {
    fn no_leader() -> Self {
        Self::NoQuorum("no leader is known".to_owned())
    }
}

/// The leader's response to a read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ReadIndex {
    /// The log index that must be applied before the read.
    pub index: LogIndex,
    /// The time on the lease clock.
    pub lease_clock_ms: u64,
}

type ReadOutcome = std::result::Result<ReadIndex, ReadFailure>;

/// The reads of a node that is a member of a cluster. Its rounds may overlap and end in any order.
pub(crate) struct ClusterReads {
    queue: mpsc::UnboundedSender<AnswerSender<ReadOutcome>>,
    pub(super) consensus: Consensus,
    clock: LeaseClock,
    /// Everything applied before the last stop is applied again.
    pub(super) recovered: AtomicBool,
    /// The time from which local reads wait for that.
    pub(super) joined: Instant,
}

impl ClusterReads {
    /// Also returns the task that confirms the rounds. `recovered`: the last boot ended in a clean shutdown, so the
    /// database has everything that was applied.
    pub(crate) fn new(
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
        (Arc::new(reads), run_rounds(consensus, clock, waiting))
    }

    /// Notes when everything applied before the last stop is applied again.
    pub(crate) async fn recover(self: Arc<Self>, health: Arc<Health>) {
        self.consensus.recovered().await;
        self.recovered.store(true, Ordering::Relaxed);

        health.until_open().await;
        // Scripts that start an etcd wait for these words.
        tracing::info!("This node is ready to serve client requests");
    }

    pub(super) fn may_serve(&self) -> bool {
        self.recovered.load(Ordering::Relaxed) || is_planted(Bug::LocalReadBeforeRecovery)
    }

    /// Returns the read index for a read that begins now.
    pub(super) async fn read_index(&self) -> ReadOutcome {
        // A round would say the same, but perhaps after the deadline of a read that has long waited for a leader.
        if self.consensus.leadership() == Leadership::Unknown {
            return Err(ReadFailure::no_leader());
        }

        let stopping = || ReadFailure::NoQuorum("this node is stopping".to_owned());
        let (asker, answer) = answer_channel();
        self.queue.send(asker).map_err(|_| stopping())?;
        answer.await.map_err(|_| stopping())?
    }

    /// Returns the read index for a follower that takes this node for the leader. `its_vote` is the
    /// follower's last vote.
    pub(crate) async fn read_index_for(
        &self,
        asker: MemberId,
        its_vote: Option<RaftVote>,
    ) -> std::result::Result<ReadIndex, String> {
        if matches!(self.consensus.leadership(), Leadership::Other(_)) {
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
        let at = tokio::time::timeout(self.consensus.timing().read_index_timeout(), confirming)
            .await
            .ok()?
            .ok()??;
        Some(ReadIndex { index: at.index, lease_clock_ms: self.clock.now_ms() })
    }
}

async fn run_rounds(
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
        let too_early = planted::confirm_in_advance(|| round(&consensus, &clock)).await;
        readers.extend(std::iter::from_fn(|| waiting.try_recv().ok()));

        let (consensus, clock, readers) = (consensus.clone(), clock.clone(), std::mem::take(&mut readers));
        let confirming = tokio::spawn(async move {
            let outcome =
                if let Some(outcome) = too_early { outcome } else { round(&consensus, &clock).await };
            let mut replies = Answers::default();
            readers.into_iter().for_each(|reader| replies.add(reader, outcome.clone()));
            replies.send();
            drop(permit);
        });
        let _ = next_turn.before(Instant::now() + MAX_GATHER, confirming).await;
    }
}

/// Asks the leader, and asks again if the leader changes before it answers. That is safe, because a read changes
/// nothing.
async fn round(consensus: &Consensus, clock: &LeaseClock) -> ReadOutcome {
    let limit = consensus.timing().read_index_timeout();
    let asking = async {
        loop {
            let next_term = consensus.next_term();
            tokio::select! { biased;
                outcome = ask_leader(consensus, clock) => return outcome,
                () = next_term => consensus.leader_known().await,
            }
        }
    };
    let late = |_| Err(ReadFailure::NoQuorum(format!("no quorum answered within {limit:.1?}")));
    tokio::time::timeout(limit, asking).await.unwrap_or_else(late)
}

/// Gets the read index from the leader, which may be this node.
async fn ask_leader(consensus: &Consensus, clock: &LeaseClock) -> ReadOutcome {
    loop {
        let leadership = consensus.leadership();
        if let Leadership::Other(leader) = leadership {
            let peer = consensus.peer(leader).ok_or(ReadFailure::NotLeader)?;
            let reply = ask_read_index(&peer, consensus.last_vote()).await.map_err(ReadFailure::NoQuorum)?;
            let read =
                reply.read.map(|at| ReadIndex { index: at.index, lease_clock_ms: reply.lease_clock_ms });
            return read.ok_or(ReadFailure::NoQuorum(reply.refused));
        }
        if leadership == Leadership::Unknown {
            return Err(ReadFailure::no_leader());
        }

        match consensus.confirm_leadership().await {
            Ok(at) => return Ok(ReadIndex { index: at.index, lease_clock_ms: clock.now_ms() }),
            Err(ConfirmError::NotLeader) => return Err(ReadFailure::NotLeader),
            // Two connections may break at the same time. Within the lease it becomes clear whether
            // there is a quorum.
            Err(ConfirmError::NoQuorum) if consensus.role() == Role::Leader => {
                tokio::time::sleep(CONFIRM_RETRY_INTERVAL).await;
            }
            Err(error) => return Err(ReadFailure::NoQuorum(error.to_string())),
        }
    }
}
