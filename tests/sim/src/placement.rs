//! Checks that the leadership ends up on a well-placed node, whatever the priorities, the RTTs and the last faults.

use std::time::Duration;

use bellwether_base::types::DEFAULT_LEADER_PRIORITY;
use rand::RngExt;
use rand::rngs::SmallRng;

use crate::cluster::host;
use crate::plan::{BOOTSTRAP_ROUND_TRIPS, Fault, Plan, QUIET_START, SIZES, ms, plan_rng, random_fault};

const FAULTS: usize = 4;
/// The time from the last healing until the leader is in its place. It is enough for a node that sleeps or stops to
/// return, and for two moves: to the highest priority, and then to the nearest voter of that priority.
const PLACEMENT_TIMEOUT: Duration = Duration::from_secs(30);
/// The time for which the leader must then stay. It is longer than a move takes.
const STABLE_PERIOD: Duration = Duration::from_secs(15);
/// The scheduler adds up to this time to a round trip.
const SCHEDULER_DELAY: Duration = Duration::from_millis(8);

/// In half of the histories, no node has a priority.
pub(crate) fn draw_priorities(rng: &mut SmallRng, nodes: usize) -> Vec<u32> {
    let nodes = if rng.random_bool(0.5) { nodes } else { 0 };
    (0..nodes).map(|_| [0, 1, 1, 2][rng.random_range(0..4)]).collect()
}

/// A few faults, and then a long calm.
pub fn plan(seed: u64) -> Plan {
    let mut rng = plan_rng(seed);
    let nodes = SIZES[rng.random_range(0..SIZES.len())];
    let mut plan = Plan {
        scenario: "placement".to_owned(),
        starts: vec![Duration::ZERO; nodes],
        election: "raft",
        priorities: draw_priorities(&mut rng, nodes),
        clients: 1,
        ..Plan::on_any_network(seed)
    };

    let mut at = plan.plus_rtts(QUIET_START, BOOTSTRAP_ROUND_TRIPS);
    for _ in 0..rng.random_range(0..=FAULTS) {
        plan.faults.push((at, random_fault(&mut rng, nodes, false, &mut false)));
        at += ms(rng.random_range(500..3000));
    }
    // A node that drains ends only after some seconds.
    plan.faults.extend([(at, Fault::Heal), (at, Fault::Restart), (at + ms(6000), Fault::Restart)]);

    plan.settled_from = Some(at + PLACEMENT_TIMEOUT);
    plan.ends = at + PLACEMENT_TIMEOUT + STABLE_PERIOD;
    plan
}

/// The reason why the leadership is not settled, if the plan demands that. `leaders` has each term's first moment.
pub fn verdict(plan: &Plan, leaders: &[(Duration, String)]) -> Option<String> {
    let from = plan.settled_from?;
    let (since, leader) = leaders.iter().rfind(|(at, _)| *at < plan.ends)?;
    if *since > from {
        return Some(format!("the leadership has not settled by {from:?}: {leaders:?}"));
    }

    let leader = (0..plan.nodes()).find(|node| host(*node) == *leader)?;
    let better = (0..plan.nodes()).find(|node| is_clearly_better(plan, *node, leader))?;
    let (priorities, distances) = (&plan.priorities, [leader, better].map(|node| quorum_rtt(plan, node)));
    Some(format!(
        "{} leads instead of {}, with {distances:?} to a majority and priorities {priorities:?}",
        host(leader),
        host(better)
    ))
}

/// The margins are wider than a node's own, because a node sees the round trips with jitter.
pub fn is_clearly_better(plan: &Plan, node: usize, than: usize) -> bool {
    let priority = |node| plan.priorities.get(node).copied().unwrap_or(DEFAULT_LEADER_PRIORITY);
    let is_nearer = (quorum_rtt(plan, node) + SCHEDULER_DELAY) * 5 / 2 < quorum_rtt(plan, than);
    priority(node) > priority(than) || priority(node) == priority(than) && is_nearer
}

fn quorum_rtt(plan: &Plan, node: usize) -> Duration {
    let others = (0..plan.nodes()).filter(|other| *other != node);
    let mut round_trips: Vec<Duration> =
        others.map(|other| plan.environment.latency(node, other) * 2).collect();
    round_trips.sort();
    round_trips[plan.nodes() / 2 - 1]
}
