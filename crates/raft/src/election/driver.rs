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
use tokio::sync::mpsc;
use tokio::time::Instant;

use bellwether_base::env::random;
use bellwether_base::metrics::Metrics;
use bellwether_base::proto::peer as pb;
use bellwether_base::types::{MemberId, Term};

use super::cluster::{Cluster, Engine, Voter};
use super::published::PublishedState;
use super::{
    Action, Advantage, Candidacy, Condition, Election, Grant, LeaderTransfer, Policy, PreVote,
    PreVoteDecision, Reason,
};
use crate::timing::Timing;
use crate::types::{RaftMetrics, RaftVote, TypeConfig, from_raft_id, from_raft_vote, to_raft_vote};
use crate::view::MemberView;
use crate::{Consensus, Options};

/// A voter that has answered within this number of heartbeats is alive.
const ALIVE_HEARTBEATS: u32 = 3;
/// A voter keeps up if it lags no more than a follower with this RTT may. It then receives the remaining entries
/// within the time that a leader transfer waits for them.
const MAX_LAG_RTT: Duration = Duration::from_millis(250);

/// A node's election. Clones share it.
#[derive(Clone)]
pub(crate) struct SharedElection(Arc<Shared>);

struct Shared {
    election: Mutex<Election>,
    /// A copy for requests, so that they never wait for a decision.
    published: Mutex<PublishedState>,
}

impl SharedElection {
    pub(crate) fn new(options: &Options) -> Self {
        let election = Election {
            priority: options.priority,
            moves_by_rtt: options.moves_by_rtt,
            ..Election::new(options.me, Policy(options.policy), Instant::now())
        };
        Self(Arc::new(Shared { published: Mutex::new(election.published), election: Mutex::new(election) }))
    }

    pub(crate) fn published(&self) -> PublishedState {
        *self.0.published.lock()
    }

    /// Passes an event and its time to the election, and publishes the result.
    pub(super) fn update<T>(&self, event: impl FnOnce(&mut Election, Instant) -> T) -> T {
        let mut election = self.0.election.lock();
        let result = event(&mut election, Instant::now());
        *self.0.published.lock() = election.published;
        result
    }

    /// Notes a message from the node with this vote. Only a leader's vote is committed.
    pub(crate) fn note_message(&self, vote: &RaftVote) {
        if vote.committed {
            let (term, leader) = (vote.leader_id.term, MemberId(vote.leader_id.voted_for));
            self.update(|election, now| election.on_leader_message(now, term, leader));
        }
    }

    /// Whether the engine may count a pre-vote that a voter has granted.
    pub(crate) fn counts(&self, grant: Grant, timing: Timing) -> bool {
        self.update(|election, now| election.on_grant(now, grant, timing))
    }

    /// Whether an operator requested the transfer that this leader has begun.
    pub(crate) fn is_operators_transfer(&self) -> bool {
        self.update(|election, _| {
            election.last_transfer.is_some_and(|last_transfer| last_transfer.by_operator)
        })
    }
}

/// Ticks twice in each heartbeat interval, less often on a follower with a fresh lease, and at once when the
/// leader's process has ended. Never returns. The receiver of `moves` must pause the writes, and transfer the
/// leadership to each voter that it gets.
pub async fn drive(consensus: Consensus, metrics: Arc<Metrics>, moves: mpsc::Sender<(MemberId, Advantage)>) {
    let heartbeat = consensus.timing().heartbeat;
    let ticking = async {
        let mut ended = pin!(consensus.leader_ended());
        let mut last_log = None;
        loop {
            let changes = consensus.changes();
            tick(&consensus, &metrics, &moves).await;

            // An idle leader learns nothing between two heartbeats.
            let log_end = consensus.inner.log.last_id();
            let is_idle = std::mem::replace(&mut last_log, log_end) == log_end;
            let leads = consensus.leader() == Some(consensus.me());
            let period = if leads && is_idle { heartbeat } else { heartbeat / 2 };
            tokio::select! { biased;
                () = &mut ended => ended.set(consensus.leader_ended()),
                () = changes => {}
                () = consensus.next_check(period) => {}
            }
        }
    };
    futures::future::join(consensus.send_heartbeats(), ticking).await;
}

async fn tick(consensus: &Consensus, metrics: &Metrics, moves: &mpsc::Sender<(MemberId, Advantage)>) {
    let (cluster, random) = (consensus.cluster(), random::rng().random());
    if cluster.engine.leads {
        consensus.inner.log_ends.lock().note(cluster.last_log);
    }

    let actions = consensus.inner.election.update(|election, now| election.on_tick(now, random, &cluster));
    let name = |id| consensus.view().name_of(id).to_owned();
    for action in actions {
        match action {
            Action::Campaign => {
                metrics.elections_started.inc();
                consensus.campaign().await;
            }
            Action::Transfer(to, why) => {
                consensus.log_event(&format!("Handing over to {}, {why}", name(to)));
                consensus.transfer(to, false).await;
            }
            // If the last move is still in flight, the election retries after its backoff.
            Action::Move(to, advantage) => drop(moves.try_send((to, advantage))),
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
    pub(crate) async fn handle_pre_vote(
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
        Ok(match self.inner.election.update(|election, now| election.on_pre_vote(now, request, &cluster)) {
            PreVoteDecision::LeaderIsAlive => None,
            answer => Some(VoteResponse { vote_granted: answer == PreVoteDecision::Grant, ..response }),
        })
    }

    /// The reply to a request for a vote. `None` if a leader is alive.
    pub(crate) async fn handle_vote(
        &self,
        mut request: VoteRequest<TypeConfig>,
        is_transfer: bool,
    ) -> Result<Option<VoteResponse<TypeConfig>>, String> {
        let engine = self.engine();
        if !self.inner.election.update(|election, now| election.on_vote(now, is_transfer, &engine)) {
            return Ok(None);
        }

        // The message does not name the leader that has handed over. That is the one of the term before the
        // candidate's, so this node either follows it, or has an outdated lease, or refuses the term anyway.
        request.leadership_transfer_from = is_transfer.then(|| to_raft_vote(engine.vote));
        self.inner.raft.vote(request).await.map(Some).map_err(|error| error.to_string())
    }

    /// The priority and the RTTs that this node advertises in its pings.
    pub(crate) fn candidacy(&self) -> Option<pb::Candidacy> {
        let rtts = self.pool().rtts().to_answering_voters().into_iter();
        let rtts =
            rtts.map(|(id, time)| pb::Distance { member: id.0, microseconds: time.as_micros() as u64 });
        let candidacy = pb::Candidacy { priority: self.options().priority, distances: rtts.collect() };
        Policy(self.options().policy).uses_placement().then_some(candidacy)
    }

    pub fn note_ping(&self, from: MemberId, ping: pb::Ping) {
        if let Some(peer) = self.peer(from).filter(|_| ping.time_ms != 0) {
            peer.note_applied(ping.applied);
            peer.health().note_clock(ping.time_ms, self.inner.clock.now_ms());
        }
        let candidacy = ping.candidacy.map(|pb::Candidacy { priority, distances }| {
            let rtts =
                distances.iter().map(|it| (MemberId(it.member), Duration::from_micros(it.microseconds)));
            Candidacy { priority, rtts: rtts.collect() }
        });
        self.inner.election.update(|election, now| election.on_ping(now, from, candidacy));
    }

    /// Notes that the leader of `term` has chosen `to` as the next one. One of the two is this node.
    pub(crate) fn note_transfer(&self, term: Term, to: MemberId, by_operator: bool) {
        self.inner
            .election
            .update(|election, _| election.on_transfer(LeaderTransfer { term, to, by_operator }));
    }

    /// Asks `to` to take over. An operator may also choose this node, which then stays the leader.
    pub async fn transfer(&self, to: MemberId, by_operator: bool) {
        self.note_transfer(self.term(), to, by_operator);
        if to != self.me() {
            self.note_transfer_started(self.term());
            // An error means that the engine has stopped, which is handled elsewhere.
            let _ = self.inner.raft.trigger().transfer_leader(to.0).await;
        }
    }

    /// The reason why this node leads. `None` if it does not.
    pub fn reason_to_lead(&self) -> Option<Reason> {
        let cluster = (self.leader() == Some(self.me())).then(|| self.cluster())?;
        Some(self.inner.election.update(|election, now| election.reason(now, &cluster)))
    }

    /// Notes whether a condition holds that makes this node a bad leader.
    pub fn set_condition(&self, condition: Condition, holds: bool) {
        self.inner.election.update(|election, _| election.on_condition(condition, holds));
    }

    pub fn has_condition(&self, condition: Condition) -> bool {
        self.inner.election.published().conditions.holds(condition)
    }

    /// The voter to which this leader should transfer leadership, if one could lead immediately.
    pub fn transferee(&self) -> Option<MemberId> {
        let cluster = self.cluster();
        self.inner.election.update(|election, now| election.transferee(now, &cluster))
    }

    /// The best transferee if writes are paused first, which lets a slightly lagging voter catch up.
    pub fn transferee_after_pause(&self) -> Option<MemberId> {
        let cluster = self.cluster();
        self.inner.election.update(|election, now| election.transferee_after_pause(now, &cluster))
    }

    /// Whether this voter answers this leader, and has the entries that it can have by now.
    pub fn is_caught_up(&self, id: MemberId) -> bool {
        self.cluster().voter(id).is_some_and(|voter| voter.is_caught_up)
    }

    /// The reason why an operator cannot move the leadership, if there is one.
    pub fn forbids_transfer(&self) -> Option<&'static str> {
        Policy(self.options().policy).forbids_transfer()
    }
}

/// The inputs of the decisions.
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
        let alive_for = engine.timing.plus_rtts(engine.timing.heartbeat * ALIVE_HEARTBEATS, 1);
        let long_due = self.inner.log_ends.lock().due(view.last_log, MAX_LAG_RTT);
        let voter = |member: &MemberView| {
            let is_caught_up = leads && member.matched >= member.due && member.answered_within(alive_for);
            let lags_little =
                leads && member.matched >= long_due && member.answered_within(engine.timing.lease());
            Voter {
                id: member.id,
                name: member.name.clone(),
                is_fit: !member.draining,
                is_unreachable: member.unreachable,
                is_caught_up,
                keeps_up: is_caught_up || lags_little,
                min_rtt: self.pool().rtts().shortest(member.id),
                round_trip: member.round_trip,
            }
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
