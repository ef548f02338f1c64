//! Tests of priorities and RTTs. The voters lie on a line, and an RTT is the distance between two positions.

use bellwether_base::types::ElectionPolicy::{self, HighestId, LowestId, Raft};
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};

use super::tests::{LEASE, Node, ms, new_cluster};
use super::*;

/// node-1 is far away, node-2 and node-3 share a region, and node-4 and node-5 another one.
const REGIONS: [u64; 5] = [180, 0, 0, 20, 20];
const LAN: [u64; 3] = [0, 0, 0];

impl Node {
    fn among(me: u64, policy: ElectionPolicy, places: &[u64], priorities: &[u32]) -> Self {
        let mut node = Self { cluster: new_cluster(places.len() as u64), ..Self::new(me, policy) };
        node.election.priority = priorities[me as usize - 1];
        node.measure(priorities, |a, b| ms(places[a].abs_diff(places[b])));
        node
    }

    fn measure(&mut self, priorities: &[u32], mut round_trip: impl FnMut(usize, usize) -> Duration) {
        let (me, id) = (self.election.me.0 as usize - 1, |i: usize| MemberId(i as u64 + 1));
        for (from, priority) in priorities.iter().copied().enumerate() {
            let rtts = (0..priorities.len()).map(|to| (id(to), round_trip(from, to))).collect();
            self.pings.insert(id(from), Some(Candidacy { priority, rtts }));
            let (min_rtt, voter) = (round_trip(me, from), self.voter(from + 1));
            (voter.min_rtt, voter.round_trip) = (Some(min_rtt), (from != me).then_some(min_rtt));
        }
    }

    fn reason(&self) -> Reason {
        self.election.reason(self.now, &self.cluster)
    }
}

/// The node leads, and all voters have its log.
fn leader(me: u64, places: &[u64], priorities: &[u32]) -> Node {
    let mut leader = Node::among(me, Raft, places, priorities).led_by(me);
    (1..=places.len()).for_each(|id| leader.catch_up(id));
    leader
}

#[test]
fn a_leader_transfers_only_to_a_voter_that_is_nearer_by_a_factor_and_by_many_milliseconds() {
    let advantage = Advantage::Distance { its: ms(20), mine: ms(160) };
    let moved = leader(1, &REGIONS, &[1; 5]).acts_within(ms(60_000));
    assert_eq!(moved, Some((ms(10_000), Action::Move(MemberId(2), advantage))));

    for (places, transferee) in
        [([10, 0, 0], Some(2)), ([9, 0, 0], None), ([0, 100, 150], Some(2)), ([0, 100, 151], None)]
    {
        assert_eq!(leader(1, &places, &[1; 3]).transfers_to(), transferee, "{places:?}");
    }
    let mut turned_off = leader(1, &REGIONS, &[1; 5]);
    turned_off.election.moves_by_rtt = false;
    assert_eq!((turned_off.transfers_to(), turned_off.transferee()), (None, Some(2)));
}

#[test]
fn an_advantage_must_last_without_a_break() {
    let mut leader = leader(1, &LAN, &[1, 1, 2]);
    for _ in 0..5 {
        leader.catch_up(3);
        assert_eq!(leader.acts_within(ms(4000)), None, "a node that crashes every four seconds");
        (leader.voter(3).is_caught_up, leader.voter(3).keeps_up) = (false, false);
        assert_eq!(leader.acts_within(ms(100)), None);
    }
    leader.catch_up(3);
    assert_eq!(leader.acts_within(ms(6000)).map(|(waited, _)| waited), Some(ms(5000)));
}

#[test]
fn a_voter_that_fails_again_and_again_waits_longer_each_time() {
    let mut leader = leader(1, &LAN, &[1, 1, 2]);
    let waits = [(); 4].map(|()| {
        leader.cluster.engine.term += 2;
        leader.election.transfer_backoff = Duration::ZERO;
        leader.acts_within(ms(60_000)).expect("a move").0.as_secs()
    });
    assert_eq!(waits, [5, 10, 20, 20]);
}

#[test]
fn an_outdated_rtt_is_no_reason_to_lead() {
    let mut leader = leader(2, &REGIONS, &[1; 5]);
    leader.receive_pings();
    assert_eq!(leader.reason(), Reason::Distance(ms(20)));
    leader.cluster.voters.iter_mut().for_each(|voter| voter.round_trip = voter.round_trip.map(|_| ms(200)));
    assert_eq!(leader.reason(), Reason::Election);
}

#[test]
fn turns_follow_the_names_beside_an_older_version_and_end_after_a_split_vote() {
    let after_a_crash = |is_mixed: bool| {
        let mut node = Node::among(3, Raft, &LAN, &[1, 1, 2]).led_by(1);
        node.pings.entry(MemberId(2)).and_modify(|candidacy| _ = candidacy.take_if(|_| is_mixed));
        node.close_port();
        node
    };
    assert_eq!([false, true].map(|is_mixed| after_a_crash(is_mixed).campaigns_after()), [0, 60].map(ms));

    let mut node = after_a_crash(false);
    node.campaigns_after();
    (node.cluster.engine.term, node.cluster.engine.vote) =
        (2, Vote { term: 2, voted_for: 3, committed: false });
    assert_eq!(node.campaigns_after(), ms(230), "the random wait");
}

#[test]
fn a_priority_wins_over_rtt_unless_that_voter_cannot_lead() {
    let priorities = [5, 1, 1, 1, 1];
    let mut far = leader(1, &REGIONS, &priorities);
    assert_eq!((far.transfers_to(), far.reason()), (None, Reason::Priority(5)));
    assert_eq!(leader(2, &REGIONS, &priorities).transfers_to(), Some(1));

    let flaws: [fn(&mut Node); 3] = [
        |leader| leader.voter(1).is_fit = false,
        |leader| (leader.voter(1).is_caught_up, leader.voter(1).keeps_up) = (false, false),
        |leader| drop(leader.pings.insert(MemberId(1), Some(Candidacy { priority: 5, rtts: [].into() }))),
    ];
    for (number, flaw) in flaws.into_iter().enumerate() {
        let mut near = leader(2, &REGIONS, &priorities);
        flaw(&mut near);
        assert_eq!(near.transfers_to(), None, "flaw {number}");
    }
}

#[test]
fn an_operators_choice_stands_until_another_node_leads_or_it_is_unfit() {
    let chosen = || {
        let mut leader = leader(1, &REGIONS, &[0, 1, 1, 1, 9]);
        leader.election.on_transfer(LeaderTransfer { term: 0, to: MemberId(1), by_operator: true });
        assert_eq!((leader.transfers_to(), leader.reason()), (None, Reason::Operator));
        leader
    };
    assert_eq!(chosen().with(Condition::DiskLow).transfers_to(), Some(5));

    let mut deposed = chosen();
    deposed.election.on_leader_message(deposed.now, 2, MemberId(2));
    (deposed.cluster.engine.term, deposed.cluster.engine.vote.term) = (3, 3);
    assert_eq!(deposed.transfers_to(), Some(5));
}

#[test]
fn a_transferee_is_near_a_majority_and_near_a_well_placed_leader() {
    for (from, to) in [(1, 2), (2, 3), (3, 2), (4, 5), (5, 4)] {
        assert_eq!(leader(from, &REGIONS, &[1; 5]).transferee(), Some(to), "from node-{from}");
    }

    let mut leader = leader(1, &LAN, &[1, 0, 1]);
    leader.voter(3).is_caught_up = false;
    assert_eq!(leader.transferee(), Some(3), "node-2 has priority 0, and only acknowledged sooner");
    leader.voter(3).keeps_up = false;
    assert_eq!(leader.transferee(), Some(2));
}

#[test]
fn a_leader_that_won_in_another_site_transfers_to_a_neighbour_of_the_failed_one() {
    let after = |failed, me, places: &[u64]| {
        let mut leader = leader(me, places, &vec![1; places.len()]);
        leader.election.predecessor = Some(MemberId(failed));
        leader
    };
    assert_eq!(after(2, 4, &REGIONS).transfers_to(), Some(3));
    assert_eq!(after(2, 3, &REGIONS).transfers_to(), None, "it is that neighbour");
    assert_eq!(after(1, 4, &REGIONS).transfers_to(), None, "the failed leader had none");
    assert_eq!(after(1, 2, &[0, 40, 80]).transfers_to(), None);

    // The failed leader stays down, and its neighbour did not answer it at the end.
    let mut lasting = after(2, 4, &REGIONS);
    lasting.receive_pings();
    lasting.pings.get_mut(&MemberId(2)).and_then(Option::as_mut).expect("a ping").rtts.remove(&MemberId(3));
    lasting.receive_pings();
    lasting.pings.remove(&MemberId(2));
    lasting.pings.values_mut().flatten().for_each(|it| _ = it.rtts.remove(&MemberId(2)));
    (lasting.voter(2).round_trip, lasting.voter(2).keeps_up) = (None, false);
    assert_eq!(lasting.transfers_to(), Some(3));

    let mut transferred_back = after(4, 3, &REGIONS);
    transferred_back.election.on_transfer(LeaderTransfer { term: 0, to: MemberId(3), by_operator: false });
    assert_eq!(transferred_back.transfers_to(), None, "it would go back and forth");
}

#[test]
fn only_a_voter_that_is_better_than_others_skips_the_random_wait() {
    let waits = |me, places: &[u64], priorities: &[u32]| {
        Node::among(me, Raft, places, priorities).led_by(2).campaigns_after() - LEASE
    };
    assert_eq!([1, 3, 4, 5].map(|me| waits(me, &REGIONS, &[1; 5])), [230, 50, 230, 230].map(ms));
    assert_eq!([1, 3].map(|me| waits(me, &LAN, &[1; 3])), [230, 230].map(ms));
    assert_eq!([1, 3].map(|me| waits(me, &LAN, &[1, 1, 2])), [230, 50].map(ms));
}

#[test]
fn priority_zero_waits_for_the_others_unless_none_of_them_could_lead() {
    let mut node = Node::among(2, Raft, &LAN, &[1, 0, 1]).led_by(1);
    node.close_port();
    assert!(node.campaigns_after() >= time_for_others(LEASE, node.cluster.engine.timing));
    assert!(node.counts(3, 2, false), "node-3 lacks entries");
    assert!(!node.counts(3, 2, true));
    node.now += time_for_others(LEASE, node.cluster.engine.timing);
    assert!(node.counts(3, 2, true), "node-3 has had its time");

    let mut node = Node::among(2, Raft, &LAN, &[0; 3]).led_by(1);
    node.close_port();
    assert!(node.campaigns_after().is_zero() && node.counts(3, 2, true), "all have priority 0");

    let mut leader = leader(1, &LAN, &[0, 1, 0]);
    leader.voter(2).is_fit = false;
    assert_eq!((leader.transfers_to(), leader.reason()), (None, Reason::LastResort));
}

#[test]
fn the_highest_priority_leads_a_new_cluster_and_rtts_do_not_count() {
    assert!(Node::among(1, Raft, &REGIONS, &[1; 5]).campaigns_after().is_zero());
    assert!(Node::among(3, Raft, &LAN, &[1, 2, 3]).campaigns_after().is_zero());
    assert!(Node::among(1, Raft, &LAN, &[1, 2, 3]).campaigns_after() >= FIRST_ELECTION_TIMEOUT);
}

#[test]
fn the_policies_with_turns_know_only_the_names() {
    for (policy, me, transferee) in [(LowestId, 1, 2), (HighestId, 5, 4)] {
        let mut leader = Node::among(me, policy, &[180, 90, 0, 90, 180], &[0, 0, 9, 0, 0]).led_by(me);
        (1..=5).for_each(|id| leader.catch_up(id));
        assert_eq!((leader.transfers_to(), leader.transferee()), (None, Some(transferee)), "{policy:?}");
    }
}

#[test]
fn an_older_version_has_the_default_priority_and_gets_no_move_for_its_rtt() {
    for (mine, transferee) in [(1, None), (0, Some(2))] {
        let mut leader = leader(1, &REGIONS, &[mine; 5]);
        leader.pings.values_mut().for_each(|candidacy| *candidacy = None);
        assert_eq!(leader.transfers_to(), transferee, "priority {mine}");
    }
}

/// Each move is measured again with up to 20% of jitter, which must never lead back to an earlier leader.
#[test]
fn the_leadership_settles_among_any_places_and_priorities() {
    for seed in 0..40 {
        let mut rng = SmallRng::seed_from_u64(seed);
        let size = [3, 5][rng.random_range(0..2)];
        let places: Vec<u64> = (0..size).map(|_| rng.random_range(0..18u64).pow(2)).collect();
        let priorities: Vec<u32> = (0..size).map(|_| [0, 1, 1, 1, 1, 2][rng.random_range(0..6)]).collect();

        let mut leaders = vec![1];
        loop {
            let mut node = leader(leaders[leaders.len() - 1], &places, &priorities);
            node.measure(&priorities, |a, b| {
                ms(places[a].abs_diff(places[b])).mul_f64(rng.random_range(0.8..1.2))
            });
            let Some((_, Action::Move(next, _))) = node.acts_within(ms(11_000)) else { break };
            assert!(!leaders.contains(&next.0), "seed {seed}: {leaders:?}, then {next}");
            leaders.push(next.0);
        }
        let last = leaders[leaders.len() - 1] as usize - 1;
        assert_eq!(Some(&priorities[last]), priorities.iter().max(), "seed {seed}");
    }
}
