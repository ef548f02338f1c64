//! Decides which node campaigns, and when. A policy is a pure function of a view, and one driver acts on it.
//!
//! A policy never decides an election, because votes do (Raft, section 5.2). It decides whose turn it is to
//! ask for votes, and whether a leader should hand over. A leader is lost when its lease has run out, or when
//! its process has ended (`detector`).
//!
//! An election reads from top to bottom in `driver`: it looks at the cluster, calls [`decide`], and campaigns or
//! hands over. Each policy is one type in `policies`, and `ranked` has the turns that they share. The first election
//! of a new cluster belongs to the first rank.

mod driver;
mod election_time;
mod policies;
mod ranked;
#[cfg(test)]
#[path = "tests/traces.rs"]
mod traces;

use std::time::Duration;

use bellwether_base::types::{ElectionPolicy, MemberId, MemberName};

pub use driver::{drive, transfer_view};
pub use policies::{Policy, policy};

/// The facts for a policy.
#[derive(Clone, Debug)]
pub struct ElectionView {
    pub me: MemberId,
    pub voters: Vec<Voter>,
    pub fitness: Fitness,
    /// True if this node leads and a quorum acknowledges it.
    pub leads: bool,
    /// True if a leader is alive, as far as this node knows.
    pub leader_alive: bool,
    /// The last leader from which this node has heard since its start.
    pub last_leader: Option<MemberId>,
    /// True if the leader's process has ended, so that this node need not wait for the lease.
    pub leader_gone: bool,
    /// The time since the latest of these events: the start, a message of a leader, a change of this node's
    /// vote, the end of the leader's process.
    pub quiet_for: Duration,
    /// True if the cluster is new and has had no vote yet.
    pub fresh: bool,
    /// True if the cluster is new and has had no leader yet, as far as this node knows.
    pub never_led: bool,
    pub lease: Duration,
    /// The time of `quiet_for` at which this node campaigns under `raft`. The driver draws it at random.
    pub timeout: Duration,
    /// The time between the turns of two ranks. It is longer than a pre-vote.
    pub step: Duration,
}

/// Whether this node should lead.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fitness {
    Able,
    /// Its disk is nearly full. As the leader it would refuse writes for which other nodes have room.
    DiskLow,
    /// Its disk leaves a write unfinished, and another node's does not. As the leader it would answer no writes.
    DiskStalled,
    /// Its large packets do not reach a majority. As the leader it would commit no large entry.
    LosesLargePackets,
    /// Its state differs from the other nodes' state.
    StateDiffers,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Voter {
    pub id: MemberId,
    pub name: MemberName,
    /// True if it declines the leadership.
    pub draining: bool,
    /// True if the last message to it failed.
    pub unreachable: bool,
    /// On the leader: true if it answers and has the whole log, except for entries that are on their way.
    pub caught_up: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Decision {
    Wait,
    /// Ask for votes, with a pre-vote round first.
    Campaign,
    /// Hand the leadership to this voter.
    TransferTo(MemberId),
}

/// Decides this node's next step. The rules for unfit nodes and for new clusters come before any policy.
pub fn decide(name: ElectionPolicy, view: &ElectionView) -> Decision {
    match view.fitness {
        Fitness::Able => first_election(policy(name), view).unwrap_or_else(|| policy(name).decide(view)),
        Fitness::StateDiffers => last_resort(view, STATE_DIFFERS_LEASES),
        _ if view.leads => successor(name, view).map_or(Decision::Wait, Decision::TransferTo),
        _ => last_resort(view, DISK_LEASES),
    }
}

/// The silence, in leases, after which even a node asks for votes whose state differs from the others. Its
/// log may be the only complete one. Then it leads until another node has the whole log.
const STATE_DIFFERS_LEASES: u32 = 20;
/// The silence, in leases, after which a node asks for votes whose disk is nearly full or does not answer. It
/// gives the other nodes enough time for an election.
const DISK_LEASES: u32 = 4;
/// The time for which the other nodes leave the first election to the first rank. That node needs a moment on
/// an idle machine, but seconds on a busy one.
const FIRST_ELECTION: Duration = Duration::from_secs(10);

fn last_resort(view: &ElectionView, leases: u32) -> Decision {
    match !view.leader_alive && view.quiet_for > view.lease * leases {
        true => Decision::Campaign,
        false => Decision::Wait,
    }
}

/// The voter that should take over from a leader that should not lead. Of the voters that could lead at once,
/// the policy chooses one.
pub fn successor(name: ElectionPolicy, view: &ElectionView) -> Option<MemberId> {
    ranked::best_other(policy(name), view).map(|voter| voter.id)
}

/// In a new cluster, the first rank campaigns at once. The other nodes wait for it as long as they reach it, so
/// the first leader does not depend on which process is faster. `None` leaves the decision to the policy.
fn first_election(policy: &dyn Policy, view: &ElectionView) -> Option<Decision> {
    if !view.never_led || view.leader_alive {
        return None;
    }
    let first = *ranked::ranking(policy, view).first()?;
    match first.id == view.me {
        true => view.fresh.then_some(Decision::Campaign),
        false => (!first.unreachable && view.quiet_for < FIRST_ELECTION).then_some(Decision::Wait),
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    pub(crate) const LEASE: Duration = Duration::from_millis(300);
    pub(crate) const STEP: Duration = Duration::from_millis(100);

    /// The view of the node `me` in a cluster of node-1 to node-3, whose ids are 1 to 3.
    pub(crate) fn view(me: u64) -> ElectionView {
        let voter = |id: u64| Voter {
            id: MemberId(id),
            name: MemberName::parse(&format!("node-{id}")).expect("name"),
            draining: false,
            unreachable: false,
            caught_up: false,
        };
        ElectionView {
            me: MemberId(me),
            voters: vec![voter(1), voter(2), voter(3)],
            fitness: Fitness::Able,
            leads: false,
            leader_alive: false,
            last_leader: None,
            leader_gone: false,
            quiet_for: Duration::ZERO,
            fresh: false,
            never_led: false,
            lease: LEASE,
            timeout: LEASE * 2,
            step: STEP,
        }
    }

    #[test]
    fn a_new_cluster_waits_for_its_first_rank_unless_that_is_unreachable_or_takes_too_long() {
        use ElectionPolicy::{HighestId, LowestId, Raft};
        for (policy, first) in [(Raft, 1), (LowestId, 1), (HighestId, 3)] {
            let new = |me| ElectionView { fresh: true, never_led: true, ..view(me) };
            assert_eq!(decide(policy, &new(first)), Decision::Campaign, "{policy:?}");

            let campaigns = |view: &ElectionView, from: Duration| {
                let at = |step| ElectionView { quiet_for: from + STEP * step, ..view.clone() };
                (0..30).any(|step| decide(policy, &at(step)) == Decision::Campaign)
            };
            // The second view is that of a node that has voted for the first rank.
            for mut other in [new(2), ElectionView { fresh: false, ..new(2) }] {
                assert!(
                    !campaigns(&other, Duration::ZERO) && campaigns(&other, FIRST_ELECTION),
                    "{policy:?}"
                );
                other.voters[first as usize - 1].unreachable = true;
                assert!(campaigns(&other, Duration::ZERO), "{policy:?}");
            }
        }
    }

    #[test]
    fn under_raft_a_node_campaigns_after_its_timeout() {
        let due = ElectionView { quiet_for: LEASE * 2, ..view(3) };
        assert_eq!(decide(ElectionPolicy::Raft, &due), Decision::Campaign);
        assert_eq!(
            decide(ElectionPolicy::Raft, &ElectionView { quiet_for: LEASE, ..view(3) }),
            Decision::Wait
        );
        assert_eq!(decide(ElectionPolicy::Raft, &ElectionView { leader_alive: true, ..due }), Decision::Wait);
    }

    #[test]
    fn a_node_with_a_different_state_asks_for_votes_only_as_a_last_resort() {
        for policy in [ElectionPolicy::Raft, ElectionPolicy::LowestId, ElectionPolicy::HighestId] {
            let turn = ElectionView { fitness: Fitness::StateDiffers, quiet_for: LEASE * 5, ..view(1) };
            let turns =
                (0..30).map(|step| ElectionView { quiet_for: LEASE * 2 + STEP * step, ..turn.clone() });
            assert!(turns.into_iter().all(|view| decide(policy, &view) == Decision::Wait), "{policy:?}");
            let long = ElectionView { quiet_for: LEASE * (STATE_DIFFERS_LEASES + 1), ..turn };
            assert_eq!(decide(policy, &long), Decision::Campaign, "{policy:?}");
            let led = ElectionView { leader_alive: true, ..long };
            assert_eq!(decide(policy, &led), Decision::Wait, "{policy:?}");
        }
    }

    #[test]
    fn a_leader_whose_disk_is_nearly_full_or_stalled_hands_over_and_asks_for_votes_last() {
        let policies = [ElectionPolicy::Raft, ElectionPolicy::LowestId, ElectionPolicy::HighestId];
        let both = [Fitness::DiskLow, Fitness::DiskStalled];
        for (policy, fitness) in policies.into_iter().flat_map(|policy| both.map(|fitness| (policy, fitness)))
        {
            let mut leading = ElectionView { fitness, leads: true, leader_alive: true, ..view(3) };
            assert_eq!(decide(policy, &leading), Decision::Wait, "{policy:?}: no disk is better");
            leading.voters[1].caught_up = true;
            assert_eq!(decide(policy, &leading), Decision::TransferTo(MemberId(2)), "{policy:?}");
            leading.voters[1].draining = true;
            assert_eq!(decide(policy, &leading), Decision::Wait, "{policy:?}: its disk is no better");
            // The other nodes have had time for an election before this one asks for votes.
            let turns = (0..6).map(|step| LEASE * 2 + STEP * step);
            let asks = |quiet_for| {
                let view = ElectionView { fitness, quiet_for, ..view(1) };
                decide(policy, &view) == Decision::Campaign
            };
            assert!(!turns.into_iter().any(asks) && asks(LEASE * (DISK_LEASES + 1)), "{policy:?}");
        }
    }

    #[test]
    fn a_successor_is_alive_caught_up_and_not_stopping() {
        let mut leading = ElectionView { leads: true, ..view(1) };
        assert_eq!(successor(ElectionPolicy::Raft, &leading), None);
        leading.voters[1].caught_up = true;
        leading.voters[2].caught_up = true;
        assert_eq!(successor(ElectionPolicy::LowestId, &leading), Some(MemberId(2)));
        assert_eq!(successor(ElectionPolicy::HighestId, &leading), Some(MemberId(3)));
        leading.voters[1].draining = true;
        assert_eq!(successor(ElectionPolicy::Raft, &leading), Some(MemberId(3)));
    }
}
