//! The rules of a leader: when it stops sending, when it transfers leadership, and to which voter.
//!
//! An unfit leader transfers leadership immediately. A fit one stays, unless another voter has been clearly better
//! for a while (`placement`), or its policy is the bully algorithm. An operator's choice overrules the placement.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use tokio::time::Instant;

use bellwether_base::types::{MemberId, Term};

use super::cluster::{Cluster, Voter};
use super::{Action, Advantage, Condition, Election, Fitness};

/// The backoff after a failed transfer. It doubles up to the maximum, because a transfer stops all writes until a
/// node leads.
pub(super) const TRANSFER_BACKOFF: Duration = Duration::from_secs(2);
const MAX_TRANSFER_BACKOFF: Duration = Duration::from_secs(60);

/// If this node moves leadership to the same voter again within this time, that voter has probably failed in between.
/// Each such repetition doubles its *probation*, the time for which its advantage must last before the next move.
const FLAPPING_WINDOW: Duration = Duration::from_secs(300);

/// The limit of the probation. The backoff therefore stops moves only to a voter that keeps failing within this time,
/// and one that stays up longer becomes leader again after each restart. Each node counts only its own moves, in
/// memory, and the probation does not keep a voter from winning an election.
const MAX_PROBATION: Duration = Duration::from_secs(20);

/// The state of a leader during one term. It exists only if the cluster has other voters.
pub(super) struct LeaderState {
    term: Term,
    since: Instant,
    /// The voters that would be better leaders, each with the time since which it has been better continuously.
    better_voters: BTreeMap<MemberId, Instant>,
}

/// A leader transfer: the leader of `term` has chosen `to` as the transferee.
#[derive(Clone, Copy, Debug)]
pub(super) struct LeaderTransfer {
    pub term: Term,
    pub to: MemberId,
    pub by_operator: bool,
}

/// The reason why this node is the leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reason {
    OnlyVoter,
    Operator,
    HighestName,
    LastResort,
    Priority(u32),
    Distance(Duration),
    Handover,
    Election,
}

impl Reason {
    /// The machine-readable name.
    pub fn as_str(self) -> &'static str {
        match self {
            Reason::OnlyVoter => "only-voter",
            Reason::Operator => "operator",
            Reason::HighestName => "highest-id",
            Reason::LastResort => "last-resort",
            Reason::Priority(_) => "priority",
            Reason::Distance(_) => "distance",
            Reason::Handover => "handover",
            Reason::Election => "election",
        }
    }
}

/// Completes "node-1 leads because ...".
impl fmt::Display for Reason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Reason::OnlyVoter => f.write_str("it is the only voter"),
            Reason::Operator => f.write_str("an operator chose it, which stands until it fails or restarts"),
            Reason::HighestName => f.write_str("it has the highest name of the voters that can lead"),
            Reason::LastResort => f.write_str("no voter with a BELLWETHER_LEADER_PRIORITY above 0 can lead"),
            Reason::Priority(mine) => {
                write!(f, "no voter that can lead has a higher BELLWETHER_LEADER_PRIORITY than its {mine}")
            }
            Reason::Distance(mine) => write!(f, "it is nearest to a majority, at {} ms", mine.as_millis()),
            Reason::Handover => f.write_str("the previous leader handed over to it"),
            Reason::Election => f.write_str("it won the last election"),
        }
    }
}

impl Election {
    /// Silences a leader that no majority answers, so that its followers can elect another (`check_quorum`).
    pub(super) fn check_quorum(&mut self, now: Instant, cluster: &Cluster) {
        let engine = &cluster.engine;
        if engine.leads && engine.vote.committed {
            // A deposed leader must remember itself as the last leader, and not the one before it.
            self.on_leader_message(now, engine.vote.term, MemberId(engine.vote.voted_for));
        }

        // A node can lose one term and win the next between two ticks, and must not stay silent then.
        let leader_state = self.leader_state.take().filter(|leader_state| leader_state.term == engine.term);
        let new = || LeaderState { term: engine.term, since: now, better_voters: BTreeMap::new() };
        self.leader_state = (engine.leads && !engine.is_alone).then(|| leader_state.unwrap_or_else(new));

        let led_for =
            self.leader_state.as_ref().map_or(Duration::ZERO, |leader_state| now - leader_state.since);
        // The followers of a new leader must store its vote before they answer. Their first answer does not end that
        // allowance, because the engine dates it from when its question was sent, a whole round trip ago.
        let overdue = led_for.saturating_sub(engine.timing.plus_rtts(cluster.vote_time, 2));
        let unanswered = engine.quorum_acked_ago.map_or(overdue, |ago| ago.min(overdue));
        // A leader whose large packets are lost cannot transfer leadership, because no follower has its whole log.
        self.published.is_silent = !engine.timing.check_quorum().may_send(unanswered)
            || self.published.conditions.holds(Condition::LosesLargePackets);
    }

    /// Returns a leader transfer if another voter should lead. Called only while a majority follows this node.
    pub(super) fn lead(&mut self, now: Instant, cluster: &Cluster) -> Option<Action> {
        assert!(cluster.engine.leads, "only the engine makes a leader");
        let better_voters = self.better_voters(now, cluster);
        let repeats = |to: MemberId| {
            let recent = self.last_move.filter(|(last, at, _)| *last == to && now - *at < FLAPPING_WINDOW);
            recent.map_or(0, |(.., times)| times)
        };
        let repeats = better_voters.first().map_or(0, |(to, _)| repeats(*to));

        let since = &mut self.leader_state.as_mut()?.better_voters;
        *since = better_voters.iter().map(|(id, _)| (*id, since.get(id).copied().unwrap_or(now))).collect();
        let probation = |it: &Advantage| {
            it.min_duration().saturating_mul(2u32.saturating_pow(repeats)).min(MAX_PROBATION)
        };
        let lasting = better_voters.first().filter(|(id, advantage)| now - since[id] >= probation(advantage));

        let action = match self.published.fitness() {
            Fitness::Fit if self.policy.is_bully() => {
                Action::Transfer(self.bully(now, cluster)?, "which ranks higher")
            }
            Fitness::Fit => lasting.map(|(to, advantage)| Action::Move(*to, *advantage))?,
            unfit => Action::Transfer(self.transferee(now, cluster)?, unfit.reason_to_transfer()?),
        };
        // During a joint change, the transferee may be about to lose its vote.
        if now < self.transfer_after || cluster.is_joint {
            return None;
        }

        if let Action::Move(to, _) = action {
            self.last_move = Some((to, now, repeats + 1));
        }
        self.transfer_after = now + self.transfer_backoff;
        self.transfer_backoff = (self.transfer_backoff * 2).min(MAX_TRANSFER_BACKOFF);
        Some(action)
    }

    /// The voters that should lead instead of this node, the best first.
    fn better_voters(&self, now: Instant, cluster: &Cluster) -> Vec<(MemberId, Advantage)> {
        let Some(placement) = self.placement(now, cluster).filter(|_| !self.is_operators_choice()) else {
            return Vec::new();
        };
        // A leader that received a transfer was chosen deliberately, so the site of its predecessor is irrelevant.
        let failed = self.predecessor.filter(|_| self.last_transfer.is_none_or(|it| it.to != self.me));
        let advantage = |voter: &Voter| {
            let counts = |it: &Advantage| self.moves_by_rtt || matches!(it, Advantage::Priority { .. });
            placement.advantage_of(voter.id, failed).filter(counts)
        };

        let better = self.transfer_candidates(cluster).filter(|voter| advantage(voter).is_some());
        let better = placement.order(self.policy.order(better)).into_iter();
        better.filter_map(|voter| Some((voter.id, advantage(voter)?))).collect()
    }

    /// The other voters that could lead after a short pause of the writes.
    fn transfer_candidates<'a>(&self, cluster: &'a Cluster) -> impl Iterator<Item = &'a Voter> + Clone {
        cluster.voters.iter().filter(|voter| voter.id != self.me && voter.is_fit && voter.keeps_up)
    }

    /// The voter with a higher name that could lead at once.
    fn bully(&self, now: Instant, cluster: &Cluster) -> Option<MemberId> {
        self.transferee(now, cluster)
            .filter(|transferee| self.comes_first(now, cluster, *transferee) == Some(true))
    }

    /// The voter to which this leader should transfer leadership. `None` unless some voter could lead immediately.
    pub(super) fn transferee(&self, now: Instant, cluster: &Cluster) -> Option<MemberId> {
        let first =
            *self.policy.order(self.transfer_candidates(cluster)).iter().find(|voter| voter.is_caught_up)?;
        let Some(placement) = self.placement(now, cluster) else { return Some(first.id) };

        // Chance decides which voter has acknowledged the last entry so far. So a better voter is worth the
        // moment for which the transfer then waits for its entries.
        let best = placement.best(self.policy.order(self.transfer_candidates(cluster)));
        let transferee = best.iter().find(|voter| voter.is_caught_up).or(best.first()).map(|voter| voter.id);
        assert!(
            transferee.is_some_and(|id| id != self.me),
            "{first:?} could lead, but {transferee:?} was chosen"
        );
        transferee
    }

    /// The best transferee if writes are paused first, which lets a slightly lagging voter catch up.
    pub(super) fn transferee_after_pause(&self, now: Instant, cluster: &Cluster) -> Option<MemberId> {
        let transfer_candidates = self.policy.order(self.transfer_candidates(cluster));
        let best = self
            .placement(now, cluster)
            .map_or(transfer_candidates.clone(), |placement| placement.best(transfer_candidates));
        best.first().map(|voter| voter.id)
    }

    /// Records a leader transfer from or to this node.
    pub(super) fn on_transfer(&mut self, last_transfer: LeaderTransfer) {
        self.last_transfer = Some(last_transfer);
    }

    fn is_operators_choice(&self) -> bool {
        self.last_transfer.is_some_and(|it| it.to == self.me && it.by_operator)
    }

    /// The reason why this node leads. The caller has checked that it does.
    pub(super) fn reason(&self, now: Instant, cluster: &Cluster) -> Reason {
        if cluster.engine.is_alone {
            return Reason::OnlyVoter;
        }
        if self.policy.is_bully() && self.bully(now, cluster).is_none() {
            return Reason::HighestName;
        }
        if self.is_operators_choice() {
            return Reason::Operator;
        }

        // While a better voter waits for a transfer, the only reason is how this node became leader.
        if let Some(placement) =
            self.placement(now, cluster).filter(|_| self.better_voters(now, cluster).is_empty())
        {
            let mut others = cluster.voters.iter().filter(|voter| voter.id != self.me);
            if others.clone().any(|voter| placement.defers_to(voter.id)) {
                return Reason::LastResort;
            }
            if others
                .any(|voter| placement.is_present(voter.id) && placement.priority(voter.id) < self.priority)
            {
                return Reason::Priority(self.priority);
            }
            if let Some(min_rtt) = placement.lowest_quorum_rtt() {
                return Reason::Distance(min_rtt);
            }
        }
        if self.last_transfer.is_some_and(|it| it.to == self.me) {
            Reason::Handover
        } else {
            Reason::Election
        }
    }
}
