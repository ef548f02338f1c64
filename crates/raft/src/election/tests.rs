//! Tests of single rules. `traces` has whole elections.

use std::collections::BTreeMap;

use bellwether_base::types::ElectionPolicy::{self, HighestId, LowestId, Raft};
use bellwether_base::types::{MemberName, Role};

use super::*;
use crate::timing::tests::DEFAULTS;

const POLICIES: [ElectionPolicy; 3] = [Raft, LowestId, HighestId];
pub(super) const LEASE: Duration = DEFAULTS.election_timeout;
const TICK: Duration = Duration::from_millis(10);

pub(super) fn ms(ms: u64) -> Duration {
    Duration::from_millis(ms)
}

pub(super) fn voter(id: u64) -> Voter {
    Voter {
        id: MemberId(id),
        name: MemberName::parse(&format!("node-{id}")).expect("a name"),
        is_fit: true,
        is_unreachable: false,
        is_caught_up: false,
        keeps_up: false,
        min_rtt: None,
        round_trip: None,
    }
}

/// A new cluster of node-1 to node-`size`, whose ids are their numbers.
pub(super) fn new_cluster(size: u64) -> Cluster {
    let engine = Engine {
        term: 0,
        vote: Vote { term: 0, voted_for: 0, committed: false },
        leads: false,
        quorum_acked_ago: None,
        votes: true,
        is_alone: size == 1,
        timing: DEFAULTS,
    };
    Cluster {
        engine,
        voters: (1..=size).map(voter).collect(),
        last_log: Some(0),
        is_joint: false,
        is_membership_committed: true,
        vote_time: Duration::ZERO,
    }
}

/// One node, by default of three, and its time.
pub(super) struct Node {
    pub election: Election,
    pub cluster: Cluster,
    pub now: Instant,
    /// The contents of the pings of the running voters.
    pub pings: BTreeMap<MemberId, Option<Candidacy>>,
}

impl Node {
    pub(crate) fn new(me: u64, policy: ElectionPolicy) -> Self {
        let now = Instant::now();
        Self {
            election: Election::new(MemberId(me), Policy(policy), now),
            cluster: new_cluster(3),
            now,
            pings: (1..=3).map(|id| (MemberId(id), None)).collect(),
        }
    }

    /// The node has just heard this leader of term 1, or is that leader.
    pub(crate) fn led_by(mut self, leader: u64) -> Self {
        let (leads, engine) = (self.election.me == MemberId(leader), &mut self.cluster.engine);
        (engine.term, engine.vote) = (1, Vote { term: 1, voted_for: leader, committed: true });
        (engine.leads, engine.quorum_acked_ago) = (leads, leads.then_some(Duration::ZERO));
        self.cluster.last_log = Some(1);
        self.election.on_leader_message(self.now, 1, MemberId(leader));
        assert_eq!(self.election.on_tick(self.now, 0.5, &self.cluster), [Action::CountLeader]);
        self
    }

    pub(crate) fn with(mut self, condition: Condition) -> Self {
        self.election.on_condition(condition, true);
        self
    }

    pub(crate) fn voter(&mut self, id: usize) -> &mut Voter {
        &mut self.cluster.voters[id - 1]
    }

    pub(crate) fn receive_pings(&mut self) {
        for (from, candidacy) in &self.pings {
            self.election.on_ping(self.now, *from, candidacy.clone());
        }
    }

    /// The voter has the leader's whole log.
    pub(crate) fn catch_up(&mut self, id: usize) {
        (self.voter(id).is_caught_up, self.voter(id).keeps_up) = (true, true);
    }

    pub(crate) fn transferee(&mut self) -> Option<u64> {
        self.receive_pings();
        self.election.transferee(self.now, &self.cluster).map(|id| id.0)
    }

    /// Whether the node counts this voter's grant of a pre-vote that it began just now.
    pub(crate) fn counts(&mut self, voter: u64, term: Term, has_same_log: bool) -> bool {
        let grant = Grant { voter: MemberId(voter), term, asked: self.now, has_same_log };
        self.election.on_grant(self.now, grant, DEFAULTS)
    }

    /// Ticks until the node campaigns or transfers leadership, for at most `limit`. Returns the time, and the
    /// action.
    pub(crate) fn acts_within(&mut self, limit: Duration) -> Option<(Duration, Action)> {
        let began = self.now;
        while self.now - began <= limit {
            self.receive_pings();
            let actions = self.election.on_tick(self.now, 0.5, &self.cluster);
            let is_campaign_or_transfer =
                |action: &Action| !matches!(action, Action::AnnounceTurn(_) | Action::CountLeader);
            let waited = self.now - began;
            self.now += TICK;
            if let Some(action) = actions.into_iter().find(is_campaign_or_transfer) {
                return Some((waited, action));
            }
        }
        None
    }

    pub(crate) fn campaigns_after(&mut self) -> Duration {
        let (waited, action) = self.acts_within(ms(60_000)).expect("a campaign");
        assert_eq!(action, Action::Campaign);
        waited
    }

    pub(crate) fn transfers_to(&mut self) -> Option<u64> {
        self.acts_within(ms(60_000)).map(|(_, action)| match action {
            Action::Transfer(to, _) | Action::Move(to, _) => to.0,
            other => panic!("{other:?} is not a leader transfer"),
        })
    }

    pub(crate) fn close_port(&mut self) -> bool {
        self.election.on_port_closed(self.election.published.contact.expect("a leader"))
    }

    fn pre_vote(&mut self, candidate: u64, term: Term) -> PreVoteDecision {
        let request =
            PreVote { candidate: MemberId(candidate), term, is_qualified: true, has_same_log: true };
        self.election.on_pre_vote(self.now, request, &self.cluster)
    }

    fn status(&self) -> (Role, Leadership) {
        let (published, engine) = (self.election.published, &self.cluster.engine);
        (published.role(self.now, engine), published.leadership(self.now, engine))
    }
}

#[test]
fn a_new_cluster_waits_for_its_first_rank_unless_that_is_unreachable_or_takes_too_long() {
    for (policy, first) in [(Raft, 1), (LowestId, 1), (HighestId, 3)] {
        assert_eq!(Node::new(first, policy).campaigns_after(), Duration::ZERO, "{policy:?}");
        assert!(Node::new(2, policy).campaigns_after() >= FIRST_ELECTION_TIMEOUT, "{policy:?}");

        let mut has_voted = Node::new(2, policy);
        (has_voted.cluster.engine.term, has_voted.cluster.engine.vote.term) = (1, 1);
        assert!(has_voted.campaigns_after() >= FIRST_ELECTION_TIMEOUT, "{policy:?}");

        let mut cut_off = Node::new(2, policy);
        cut_off.voter(first as usize).is_unreachable = true;
        assert!(cut_off.campaigns_after() < LEASE, "{policy:?}");
    }
}

#[test]
fn under_raft_a_node_campaigns_after_the_lease_and_a_random_wait() {
    let mut node = Node::new(3, Raft).led_by(1);
    // 350 ms, and half of the way from 105 to 350 ms.
    assert_eq!(node.campaigns_after(), ms(580));
    assert_eq!(node.campaigns_after(), ms(220), "a failed campaign is followed only by the random wait");
}

#[test]
fn the_voters_take_turns_in_rounds_without_the_lost_leader() {
    for (policy, lost, [first, second]) in [(LowestId, 1, [2, 3]), (HighestId, 3, [2, 1])] {
        let mut node = Node::new(first, policy).led_by(lost);
        assert_eq!([node.campaigns_after(), node.campaigns_after()], [LEASE + TICK, ms(100)]);
        assert_eq!(Node::new(second, policy).led_by(lost).campaigns_after(), LEASE + ms(60));
    }
}

#[test]
fn a_closed_port_ends_the_lease_until_the_leader_speaks_again() {
    let mut node = Node::new(2, Raft).led_by(1);
    let first = node.election.published.contact.expect("a leader");
    assert_eq!(node.pre_vote(3, 2), PreVoteDecision::LeaderIsAlive);
    assert!(!node.election.on_vote(node.now, false, &node.cluster.engine));
    assert!(node.election.on_vote(node.now, true, &node.cluster.engine), "a transfer");

    assert!(node.close_port() && !node.close_port());
    assert_eq!((node.pre_vote(3, 2), node.campaigns_after()), (PreVoteDecision::Grant, Duration::ZERO));

    node.election.on_leader_message(node.now, 1, MemberId(1));
    assert!(!node.election.on_port_closed(first), "that probe began before the message");
    assert_eq!(node.pre_vote(3, 2), PreVoteDecision::LeaderIsAlive);
}

#[test]
fn a_campaign_counts_only_for_the_term_for_which_it_was_meant() {
    for policy in POLICIES {
        let mut node = Node::new(2, policy).led_by(1);
        node.campaigns_after();
        assert!(node.counts(3, 2, true) && !node.counts(3, 3, true), "{policy:?}");

        (node.cluster.engine.term, node.cluster.engine.vote) =
            (2, Vote { term: 2, voted_for: 3, committed: false });
        node.campaigns_after();
        assert!(node.counts(3, 3, true), "{policy:?}: node-3 has not won");
    }
}

#[test]
fn a_node_yields_and_objects_once_in_a_term() {
    let mut node = Node::new(2, LowestId);
    for (term, is_first) in [(4, true), (4, false), (5, true)] {
        (node.now, node.election.campaign_term) = (node.now + TICK, term);
        assert!(node.counts(3, term, true), "no pre-vote has crossed this one");
        assert_eq!(node.pre_vote(1, term), PreVoteDecision::Grant);
        assert_eq!(node.counts(3, term, true), !is_first);
        assert_eq!(
            node.pre_vote(3, term),
            if is_first { PreVoteDecision::MyTurnFirst } else { PreVoteDecision::Grant }
        );
    }
    assert_eq!(Node::new(2, Raft).pre_vote(3, 1), PreVoteDecision::Grant);
    assert_eq!(Node::new(2, LowestId).with(Condition::DiskLow).pre_vote(3, 1), PreVoteDecision::Grant);
}

#[test]
fn a_returning_lower_node_deposes_nobody_a_higher_one_takes_over() {
    for (policy, caught_up, is_fit, transferee) in [
        (Raft, 1, true, None),
        (LowestId, 1, true, None),
        (HighestId, 1, true, None),
        (HighestId, 3, false, None),
        (HighestId, 3, true, Some(3)),
    ] {
        let mut leader = Node::new(2, policy).led_by(2);
        leader.catch_up(caught_up);
        leader.voter(caught_up).is_fit = is_fit;
        assert_eq!(leader.transfers_to(), transferee, "{policy:?}, node-{caught_up}");
    }
}

#[test]
fn the_backoff_doubles_after_each_failed_transfer() {
    let mut leader = Node::new(2, HighestId).led_by(2);
    leader.catch_up(3);
    let pauses = [(); 8].map(|()| (leader.acts_within(ms(60_000)).expect("a transfer").0 + TICK).as_secs());
    assert_eq!(pauses, [0, 2, 4, 8, 16, 32, 60, 60]);
}

#[test]
fn a_node_with_a_different_state_asks_for_votes_only_as_a_last_resort() {
    for policy in POLICIES {
        let mut node = Node::new(2, policy).with(Condition::StateDiffers).led_by(1);
        assert_eq!(node.campaigns_after(), LEASE * 20 + TICK, "{policy:?}");
    }
}

#[test]
fn a_leader_whose_disk_is_nearly_full_or_stalled_transfers_leadership_and_asks_for_votes_last() {
    for policy in POLICIES {
        for condition in [Condition::DiskLow, Condition::OnlyDiskStalled] {
            let mut leader = Node::new(3, policy).led_by(3).with(condition);
            assert_eq!(leader.transfers_to(), None, "{policy:?}: no other voter is caught up");
            leader.catch_up(2);
            leader.voter(2).is_fit = false;
            assert_eq!(leader.transfers_to(), None, "{policy:?}: its disk is no better");
            leader.voter(2).is_fit = true;
            assert_eq!(leader.transfers_to(), Some(2), "{policy:?}");

            let mut follower = Node::new(2, policy).with(condition).led_by(1);
            assert_eq!(follower.campaigns_after(), LEASE * 4 + TICK, "{policy:?}");
        }
    }
}

#[test]
fn a_transferee_is_alive_caught_up_and_not_stopping() {
    for (policy, first, second) in [(Raft, 1, 3), (LowestId, 1, 3), (HighestId, 3, 1)] {
        let mut leader = Node::new(2, policy).led_by(2);
        assert_eq!(leader.transferee(), None);
        (1..=3).for_each(|id| leader.catch_up(id));
        assert_eq!(leader.transferee(), Some(first));
        leader.voter(first as usize).is_fit = false;
        assert_eq!(leader.transferee(), Some(second));
    }
}

#[test]
fn a_leader_is_one_only_while_a_quorum_acknowledges_it() {
    let mut leader = Node::new(1, Raft).led_by(1);
    for (acked_ago, status) in [
        (Some(DEFAULTS.quorum_timeout()), (Role::Leader, Leadership::Confirmed)),
        (Some(DEFAULTS.quorum_timeout() + TICK), (Role::Candidate, Leadership::Unknown)),
        (None, (Role::Candidate, Leadership::JustElected)),
    ] {
        leader.cluster.engine.quorum_acked_ago = acked_ago;
        assert_eq!(leader.status(), status);
    }

    // Without responses, a winner protects its term only until it falls silent.
    assert_eq!(leader.pre_vote(2, 2), PreVoteDecision::LeaderIsAlive);
    assert_eq!(leader.acts_within(LEASE * 2), None);
    assert_eq!((leader.election.published.is_silent, leader.pre_vote(2, 2)), (true, PreVoteDecision::Grant));

    (leader.cluster.engine.term, leader.cluster.engine.vote.term) = (3, 3);
    leader.acts_within(Duration::ZERO);
    assert!(!leader.election.published.is_silent, "it has won another term since the last tick");

    leader.cluster.engine.is_alone = true;
    assert_eq!(leader.status(), (Role::Leader, Leadership::Confirmed));
}

#[test]
fn a_new_leader_on_a_long_link_is_not_silenced_by_the_age_of_its_first_answer() {
    let timing = DEFAULTS.at(Some(Duration::from_millis(300)));
    let mut leader = Node::new(1, Raft).led_by(1);
    leader.cluster.engine.timing = timing;
    leader.cluster.engine.quorum_acked_ago = None;
    leader.acts_within(Duration::ZERO);

    // The followers' disks are a little slow, so the first answer is older than the timeout when it arrives.
    let first_answer = timing.quorum_timeout() + TICK;
    leader.acts_within(first_answer);
    leader.cluster.engine.quorum_acked_ago = Some(first_answer);
    leader.acts_within(Duration::ZERO);
    assert!(!leader.election.published.is_silent);

    leader.acts_within(timing.step());
    assert!(leader.election.published.is_silent, "no further answer has come");
}

#[test]
fn a_follower_names_only_a_leader_that_it_heard_lately() {
    let (waits, misses) = ((Role::Follower, Leadership::Unknown), (Role::Candidate, Leadership::Unknown));
    assert_eq!(Node::new(1, Raft).status(), waits, "it has just started");

    let mut node = Node::new(1, Raft).led_by(2);
    node.now += LEASE;
    assert_eq!(node.status(), (Role::Follower, Leadership::Other(MemberId(2))));
    node.now += TICK;
    assert_eq!(node.status(), misses);
    node.cluster.engine.votes = false;
    assert_eq!(node.status(), waits, "a learner never campaigns");
    assert_eq!(node.acts_within(LEASE * 9), None);

    let mut node = Node::new(1, Raft).led_by(2);
    node.close_port();
    assert_eq!(node.status(), misses);
    assert_eq!(node.with(Condition::DiskStalled).status(), waits, "it cannot store a vote");
}
