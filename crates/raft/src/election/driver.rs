//! Connects the [`Election`] to the clock, the random numbers, the engine and the transport. It collects the facts for
//! each event and carries out the result, but decides nothing.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use openraft::async_runtime::WatchReceiver;
use openraft::raft::{VoteRequest, VoteResponse};
use openraft::{Instant as _, ServerState};
use parking_lot::Mutex;
use rand::RngExt;
use tokio::time::Instant;

use bellwether_base::env::random;
use bellwether_base::metrics::Metrics;
use bellwether_base::types::{MemberId, Term};

use super::cluster::{Cluster, Engine, Voter};
use super::standing::Standing;
use super::{Action, Answer, Condition, Election, Policy, PreVote};
use crate::types::{RaftMetrics, RaftVote, TypeConfig, from_raft_id, from_raft_vote};
use crate::view::MemberView;
use crate::{Consensus, Options};

/// A voter that has answered within this number of heartbeats is alive.
const ALIVE_HEARTBEATS: u32 = 3;

/// A node's election. Clones share it.
#[derive(Clone)]
pub(crate) struct SharedElection(Arc<Shared>);

struct Shared {
    election: Mutex<Election>,
    /// A copy for requests, so that they never wait for a decision.
    published: Mutex<Standing>,
}

impl SharedElection {
    pub fn new(options: &Options) -> Self {
        let election = Election::new(options.me, Policy(options.policy), Instant::now());
        Self(Arc::new(Shared { published: Mutex::new(election.standing), election: Mutex::new(election) }))
    }

    pub fn standing(&self) -> Standing {
        *self.0.published.lock()
    }

    /// Passes an event and its time to the election, and publishes the result.
    pub(super) fn tell<T>(&self, event: impl FnOnce(&mut Election, Instant) -> T) -> T {
        let mut election = self.0.election.lock();
        let result = event(&mut election, Instant::now());
        *self.0.published.lock() = election.standing;
        result
    }

    /// Notes a message from the node with this vote. Only a leader's vote is committed.
    pub fn note_message(&self, vote: &RaftVote) {
        if vote.committed {
            let (term, leader) = (vote.leader_id.term, MemberId(vote.leader_id.voted_for));
            self.tell(|election, now| election.on_leader_message(now, term, leader));
        }
    }

    /// See [`Election::on_pre_vote_granted`].
    pub fn counts_pre_vote(&self, term: Term, asked: Instant) -> bool {
        self.tell(|election, _| election.on_pre_vote_granted(term, asked))
    }
}

/// Ticks twice in each heartbeat interval, and at once when the leader's process has ended. Never returns.
pub async fn drive(consensus: Consensus, metrics: Arc<Metrics>) {
    let mut ticks = consensus.ticks(consensus.timing().heartbeat / 2);
    let ticking = async {
        let mut ended = pin!(consensus.leader_ended());
        loop {
            tokio::select! { biased;
                () = &mut ended => ended.set(consensus.leader_ended()),
                _ = ticks.tick() => {}
            }
            tick(&consensus, &metrics).await;
        }
    };
    futures::future::join(consensus.tick_engine_while_leading(), ticking).await;
}

async fn tick(consensus: &Consensus, metrics: &Metrics) {
    let (cluster, random) = (consensus.cluster(), random::rng().random());
    if cluster.engine.leads {
        consensus.inner.log_ends.lock().note(cluster.last_log);
    }

    let actions = consensus.inner.election.tell(|election, now| election.on_tick(now, random, &cluster));
    let name = |id| consensus.view().name_of(id).to_owned();
    for action in actions {
        match action {
            Action::Campaign => {
                metrics.elections_started.inc();
                consensus.campaign().await;
            }
            Action::Transfer(to, why) => {
                consensus.log_event(&format!("Handing over to {}, {why}", name(to)));
                consensus.transfer(to).await;
            }
            Action::AnnounceTurn(of) => {
                consensus.log_event(&format!("Waiting for {} to become leader", name(of)))
            }
            Action::CountLeader => drop(metrics.leader_changes.inc()),
        }
    }
}

/// The events that come from the transport and from the node.
impl Consensus {
    /// The reply to a pre-vote. `None` if a leader is alive.
    pub(crate) async fn answer_pre_vote(
        &self,
        request: VoteRequest<TypeConfig>,
    ) -> Result<Option<VoteResponse<TypeConfig>>, String> {
        // The candidate may have noticed the end of the leader a moment earlier.
        self.probe_leader().await;
        let (asker, its_log) = (request.vote.leader_id, request.last_log_id.map(from_raft_id));
        let response = self.inner.raft.pre_vote(request).await.map_err(|error| error.to_string())?;

        let request = PreVote {
            candidate: MemberId(asker.voted_for),
            term: asker.term,
            is_qualified: response.vote_granted,
            has_same_log: self.inner.log.last_id() == its_log,
        };
        let cluster = self.cluster();
        Ok(match self.inner.election.tell(|election, now| election.on_pre_vote(now, request, &cluster)) {
            Answer::LeaderIsAlive => None,
            answer => Some(VoteResponse { vote_granted: answer == Answer::Grant, ..response }),
        })
    }

    /// The reply to a request for a vote. `None` if a leader is alive.
    pub(crate) async fn answer_vote(
        &self,
        request: VoteRequest<TypeConfig>,
    ) -> Result<Option<VoteResponse<TypeConfig>>, String> {
        let (engine, is_transfer) = (self.engine(), request.leadership_transfer);
        if !self.inner.election.tell(|election, now| election.on_vote(now, is_transfer, &engine)) {
            return Ok(None);
        }
        self.inner.raft.vote(request).await.map(Some).map_err(|error| error.to_string())
    }

    /// Notes whether a condition holds that makes this node a bad leader.
    pub fn set_condition(&self, condition: Condition, holds: bool) {
        self.inner.election.tell(|election, _| election.on_condition(condition, holds));
    }

    pub fn has_condition(&self, condition: Condition) -> bool {
        self.inner.election.standing().conditions.holds(condition)
    }

    /// The voter that should take over from this leader, if one could lead at once.
    pub fn successor(&self) -> Option<MemberId> {
        let cluster = self.cluster();
        self.inner.election.tell(|election, _| election.successor(&cluster))
    }

    /// Whether this voter answers this leader, and has the entries that it can have by now.
    pub fn is_caught_up(&self, id: MemberId) -> bool {
        self.cluster().voters.iter().any(|voter| voter.id == id && voter.is_caught_up)
    }

    /// The reason why an operator cannot move the leadership, if there is one.
    pub fn forbids_transfer(&self) -> Option<&'static str> {
        Policy(self.options().policy).forbids_transfer()
    }
}

/// The facts.
impl Consensus {
    pub(crate) fn engine(&self) -> Engine {
        self.engine_of(&self.inner.raft.metrics().borrow_watched())
    }

    pub(crate) fn engine_of(&self, metrics: &RaftMetrics) -> Engine {
        // Every request needs this, so it does not make the sets of `voter_ids`.
        let (configs, me) = (metrics.membership_config.membership().get_joint_config(), self.me().0);
        let votes = configs.iter().any(|voters| voters.contains(&me));
        Engine {
            term: metrics.current_term,
            vote: from_raft_vote(&metrics.vote),
            leads: metrics.state == ServerState::Leader,
            quorum_acked_ago: metrics.last_quorum_acked.map(|at| at.elapsed()),
            votes,
            is_alone: votes && configs.iter().flatten().all(|id| *id == me),
            timing: self.timing(),
        }
    }

    fn cluster(&self) -> Cluster {
        let (view, engine) = (self.view(), self.engine());
        let leads = view.leader == Some(self.me());
        let alive_for = engine.timing.allow(engine.timing.heartbeat * ALIVE_HEARTBEATS, 1);
        let voter = |member: &MemberView| Voter {
            id: member.id,
            name: member.name.clone(),
            is_fit: !member.draining,
            is_unreachable: member.unreachable,
            is_caught_up: leads && member.matched >= member.due && member.answered_within(alive_for),
        };

        Cluster {
            engine,
            voters: view.voters().map(voter).collect(),
            last_log: view.last_log,
            is_joint: view.joint,
            is_membership_committed: view.membership_committed,
            vote_time: Duration::from_millis(self.inner.vote_ms.load(Ordering::Relaxed)),
        }
    }
}
