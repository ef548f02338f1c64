//! Turns by rank. With `lowest-id`, the node with the lowest name campaigns first. With `highest-id`, it is
//! the node with the highest name, as in the bully algorithm. Votes still decide, so both are safe.
//!
//! The voters are ranked without the lost leader and without nodes that are about to stop. They campaign one
//! after the other, in rounds, until a leader is heard. For example, if node-1 is lost, node-2 campaigns
//! first. If its log is behind, the voters refuse it, and node-3 has the next turn.

use std::time::Duration;

use super::{Decision, ElectionView, Policy, Voter};

/// Campaigns if there is no leader and it is this node's turn.
pub fn take_turns(policy: &dyn Policy, view: &ElectionView) -> Decision {
    match !view.leads && !view.leader_alive && is_my_turn(policy, view) {
        true => Decision::Campaign,
        false => Decision::Wait,
    }
}

/// Hands over to the first rank that could lead at once, if that comes before this node.
pub fn yield_to_better(policy: &dyn Policy, view: &ElectionView) -> Decision {
    let me = view.voters.iter().find(|voter| voter.id == view.me);
    match (best_other(policy, view), me) {
        (Some(best), Some(me)) if policy.rank(&best.name, &me.name).is_lt() => Decision::TransferTo(best.id),
        _ => Decision::Wait,
    }
}

/// The first rank among the other voters that could lead at once.
pub fn best_other<'a>(policy: &dyn Policy, view: &'a ElectionView) -> Option<&'a Voter> {
    let able = view.voters.iter().filter(|voter| voter.id != view.me && voter.caught_up && !voter.draining);
    able.min_by(|a, b| policy.rank(&a.name, &b.name))
}

/// The candidates in the order of their turns.
pub fn ranking<'a>(policy: &dyn Policy, view: &'a ElectionView) -> Vec<&'a Voter> {
    let lost = |voter: &&Voter| view.last_leader == Some(voter.id) && voter.id != view.me;
    let mut ranked: Vec<&Voter> =
        view.voters.iter().filter(|voter| !lost(voter) && !voter.draining).collect();
    ranked.sort_by(|a, b| policy.rank(&a.name, &b.name));
    ranked
}

fn is_my_turn(policy: &dyn Policy, view: &ElectionView) -> bool {
    let ranked = ranking(policy, view);
    let Some(rank) = ranked.iter().position(|voter| voter.id == view.me) else { return false };
    let void = view.fresh || view.leader_gone;
    let lease = if void { Duration::ZERO } else { view.lease };
    let Some(quiet) = view.quiet_for.checked_sub(lease) else { return false };
    let turn = (quiet.as_nanos() / view.step.as_nanos().max(1)) as usize;
    turn % ranked.len() == rank
}

#[cfg(test)]
mod tests {
    use super::super::tests::{LEASE, STEP, view};
    use super::*;
    use bellwether_base::types::ElectionPolicy::{self, HighestId, LowestId};
    use bellwether_base::types::MemberId;

    fn decide(view: &ElectionView, name: ElectionPolicy) -> Decision {
        super::super::policy(name).decide(view)
    }

    /// The nodes that campaign in each step after the end of the lease.
    fn turns(order: ElectionPolicy, lost: Option<u64>, steps: u32) -> Vec<Vec<u64>> {
        let campaigns = |step: u32, me: u64| {
            let quiet_for = LEASE + STEP * step + STEP / 2;
            let view = ElectionView { last_leader: lost.map(MemberId), quiet_for, ..view(me) };
            (Some(me) != lost && decide(&view, order) == Decision::Campaign).then_some(me)
        };
        (0..steps).map(|step| (1..=3).filter_map(|me| campaigns(step, me)).collect()).collect()
    }

    #[test]
    fn one_candidate_a_step_and_round_again() {
        assert_eq!(turns(LowestId, None, 4), [[1], [2], [3], [1]]);
        assert_eq!(turns(HighestId, None, 4), [[3], [2], [1], [3]]);
    }

    #[test]
    fn the_lost_leader_has_no_turn() {
        assert_eq!(turns(LowestId, Some(1), 3), [[2], [3], [2]]);
        assert_eq!(turns(HighestId, Some(3), 3), [[2], [1], [2]]);
    }

    #[test]
    fn nobody_campaigns_within_the_lease_or_under_a_living_leader() {
        let within = ElectionView { quiet_for: LEASE - Duration::from_millis(1), ..view(1) };
        assert_eq!(decide(&within, LowestId), Decision::Wait);
        let led = ElectionView { leader_alive: true, quiet_for: LEASE * 9, ..view(1) };
        assert_eq!(decide(&led, LowestId), Decision::Wait);
    }

    #[test]
    fn a_returning_lower_node_deposes_nobody_a_higher_one_takes_over() {
        let mut leading = ElectionView { leads: true, leader_alive: true, ..view(2) };
        leading.voters[0].caught_up = true;
        assert_eq!(decide(&leading, LowestId), Decision::Wait);
        assert_eq!(decide(&leading, HighestId), Decision::Wait);
        leading.voters[2].caught_up = true;
        assert_eq!(decide(&leading, HighestId), Decision::TransferTo(MemberId(3)));
        leading.voters[2].draining = true;
        assert_eq!(decide(&leading, HighestId), Decision::Wait);
    }
}
