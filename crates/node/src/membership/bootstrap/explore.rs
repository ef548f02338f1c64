//! Every interleaving of three nodes that find each other, with one of them killed or
//! wiped at any step: an exhaustive walk over [`super::decide`].
#![cfg(test)]

use std::cell::RefCell;
use std::collections::BTreeSet;

// Without optimisation, the walk would take twice as long with the hash of the standard library.
use hashbrown::{HashMap, HashSet};

use super::decide::{
    BootstrappedCluster, DiscoveredPeer, LocalState, NoResponse, PeerResponse, Step, decide, must_abandon,
};
use super::initial_cluster::InitialCluster;
use bellwether_base::types::{ClusterId, Incarnation, MemberName};

const NODES: usize = 3;

#[derive(Clone, PartialEq, Eq, Hash, Default)]
struct NodeState {
    /// How often its disk was wiped.
    generation: u8,
    recorded: Option<Set>,
    refused: BTreeSet<Set>,
    bootstrapped: bool,
    /// Its log holds more than the seed.
    took_part: bool,
    rejoins: bool,
    /// The discovered peers. Like `before` and `round`, this is only in memory, and is lost with the process.
    found: [Option<u8>; NODES],
    /// The peers that were discovered before this round.
    before: [Option<u8>; NODES],
    round: [Option<ModelResponse>; NODES],
}

/// An initial cluster in the model: the incarnation number of each node.
type Set = [u8; NODES];

/// A node's response to a hello.
#[derive(Clone, PartialEq, Eq, Hash)]
struct ModelResponse {
    generation: u8,
    recorded: Option<Set>,
    refused: BTreeSet<Set>,
    bootstrapped: bool,
    found: [Option<u8>; NODES],
}

#[derive(Clone, PartialEq, Eq, Hash, Default)]
struct World {
    nodes: [NodeState; NODES],
    /// The set under which a leader was elected.
    elected: Option<Set>,
    /// Faults that may still come.
    kills: u8,
    wipes: u8,
}

fn name(node: usize) -> MemberName {
    MemberName::parse(&format!("node-{}", node + 1)).expect("name")
}

fn incarnation(node: usize, generation: u8) -> Incarnation {
    Incarnation(uuid::Uuid::from_u128((node as u128 + 1) << 8 | u128::from(generation)))
}

fn url(node: usize) -> String {
    format!("http://node-{}:4000", node + 1)
}

thread_local! {
    static INITIAL_CLUSTERS: RefCell<HashMap<Set, InitialCluster>> = RefCell::default();
}

/// The real initial cluster and its id, cached because the search needs it millions of times.
fn initial_members(set: &Set) -> InitialCluster {
    INITIAL_CLUSTERS
        .with_borrow_mut(|known| known.entry(*set).or_insert_with(|| make_initial_members(set)).clone())
}

fn make_initial_members(set: &Set) -> InitialCluster {
    let initial_member = |node: usize| super::initial_cluster::InitialMember {
        name: name(node),
        incarnation: incarnation(node, set[node]),
        url: url(node),
    };
    InitialCluster::new((0..NODES).map(initial_member).collect())
}

fn clusters(sets: &BTreeSet<Set>) -> BTreeSet<ClusterId> {
    sets.iter().map(|set| initial_members(set).cluster()).collect()
}

/// Converts a real initial cluster to the model's.
fn model(set: &InitialCluster) -> Set {
    let mut generations =
        set.iter().map(|initial_member| (initial_member.incarnation.0.as_u128() & 0xff) as u8);
    std::array::from_fn(|_| generations.next().expect("three initial members"))
}

fn me(node: usize, state: &NodeState) -> LocalState {
    LocalState {
        name: name(node),
        incarnation: incarnation(node, state.generation),
        advertise: None,
        recorded: state.recorded.as_ref().map(initial_members),
        refused: clusters(&state.refused),
        known_before: (0..NODES).filter_map(|peer| Some(incarnation(peer, state.before[peer]?))).collect(),
        own_url: url(node),
        joins: false,
        may_be_new: false,
    }
}

fn hello_answer(node: usize, response: &ModelResponse) -> PeerResponse {
    let known = |(other, generation): (usize, &Option<u8>)| {
        generation.map(|generation| DiscoveredPeer {
            url: url(other),
            name: name(other),
            incarnation: incarnation(other, generation),
        })
    };
    let bootstrapped = response.bootstrapped.then(|| {
        let set = response.recorded.as_ref().expect("a bootstrapped node has an initial cluster");
        BootstrappedCluster {
            cluster: initial_members(set).cluster(),
            members: (0..NODES).map(|node| (name(node), incarnation(node, set[node]))).collect(),
        }
    });
    PeerResponse {
        name: name(node),
        incarnation: incarnation(node, response.generation),
        advertise: None,
        peers: NODES - 1,
        knows: response.found.iter().enumerate().filter_map(known).collect(),
        recorded: response.recorded.as_ref().map(initial_members),
        refused: clusters(&response.refused),
        bootstrapped,
    }
}

/// `node` asks `peer`.
fn ask(world: &World, node: usize, peer: usize) -> World {
    let mut next = world.clone();
    let asked = &world.nodes[peer];
    let response = ModelResponse {
        generation: asked.generation,
        recorded: asked.recorded,
        refused: asked.refused.clone(),
        bootstrapped: asked.bootstrapped,
        found: asked.found,
    };
    next.nodes[node].found[peer] = Some(response.generation);
    next.nodes[node].round[peer] = Some(response);
    next
}

/// The decision of a node after a round.
#[derive(Clone)]
enum Decision {
    Stay,
    /// The node leaves the cluster that it had bootstrapped.
    Abandon,
    Record {
        set: Set,
        refuses: bool,
    },
    Bootstrap,
    Join(ClusterId),
}

thread_local! {
    /// The real decisions. The walk needs each of them thousands of times.
    static DECISIONS: RefCell<HashMap<(usize, NodeState), Decision>> = RefCell::default();
}

fn decision(node: usize, state: &NodeState) -> Decision {
    DECISIONS.with_borrow_mut(|known| {
        known.entry((node, state.clone())).or_insert_with(|| decide_uncached(node, state)).clone()
    })
}

fn decide_uncached(node: usize, state: &NodeState) -> Decision {
    let peers = (0..NODES).filter(|peer| *peer != node);
    let responded = |peer: usize| {
        state.round[peer].as_ref().map(|response| hello_answer(peer, response)).ok_or(NoResponse::Silent)
    };
    let responses: Vec<_> = peers.map(|peer| (url(peer), responded(peer))).collect();
    let me = me(node, state);
    if state.bootstrapped {
        let set = initial_members(&state.recorded.expect("bootstrapped"));
        let leaves = !state.took_part && must_abandon(&me, &set, &responses);
        return if leaves { Decision::Abandon } else { Decision::Stay };
    }
    match decide(&me, &responses) {
        Step::Wait(_) => Decision::Stay,
        Step::Record { set, refuse } => Decision::Record { set: model(&set), refuses: refuse.is_some() },
        Step::Bootstrap => Decision::Bootstrap,
        Step::Join(cluster) => Decision::Join(cluster),
        Step::Fail(why) => panic!("no setting is wrong here: {why}"),
    }
}

/// `node` acts on this round's responses.
fn act(world: &World, node: usize) -> World {
    let mut next = world.clone();
    let decided = decision(node, &world.nodes[node]);
    let state = &mut next.nodes[node];
    state.round = Default::default();
    state.before = state.found;
    let recorded = state.recorded;
    match decided {
        Decision::Stay => {}
        Decision::Abandon => {
            state.refused.extend(recorded);
            state.recorded = None;
            state.bootstrapped = false;
        }
        Decision::Record { set, refuses } => {
            state.refused.extend(recorded.filter(|_| refuses));
            state.recorded = Some(set);
        }
        Decision::Bootstrap => state.bootstrapped = true,
        // Only a leader can accept a join.
        Decision::Join(cluster) => {
            if world.elected.is_some_and(|set| initial_members(&set).cluster() == cluster) {
                state.refused.extend(recorded);
                state.recorded = None;
                state.rejoins = true;
            }
        }
    }
    next
}

fn holders(world: &World, set: &Set) -> Vec<usize> {
    let holds = |node: &usize| {
        let state = &world.nodes[*node];
        state.bootstrapped && state.recorded.as_ref() == Some(set) && set[*node] == state.generation
    };
    (0..NODES).filter(holds).collect()
}

/// Elects a leader if a majority has bootstrapped this initial cluster, and replicates its first entry to them.
fn elect(world: &World, set: Set) -> Option<World> {
    let voters = holders(world, &set);
    (voters.len() > NODES / 2 && world.elected.is_none()).then(|| {
        let mut next = world.clone();
        next.elected = Some(set);
        voters.into_iter().for_each(|node| next.nodes[node].took_part = true);
        next
    })
}

/// Every step that could happen next, faults included.
fn successors(world: &World) -> Vec<World> {
    let mut next = Vec::new();
    for node in 0..NODES {
        let state = &world.nodes[node];
        let done = state.rejoins || (state.bootstrapped && state.took_part);
        if !done {
            // Peers are asked concurrently. Only the time of each response matters, so one order is enough.
            match (0..NODES).find(|peer| *peer != node && state.round[*peer].is_none()) {
                Some(peer) => next.push(ask(world, node, peer)),
                None => next.push(act(world, node)),
            }
            // A partial round matters only if a peer reports that it has bootstrapped.
            if state.round.iter().flatten().any(|response| response.bootstrapped) {
                next.push(act(world, node));
            }
        }
        next.extend(state.recorded.and_then(|set| elect(world, set)));
        if world.kills > 0 {
            let mut killed = world.clone();
            killed.kills -= 1;
            let memory = &mut killed.nodes[node];
            memory.found = Default::default();
            memory.before = Default::default();
            memory.round = Default::default();
            next.push(killed);
        }
        if world.wipes > 0 {
            let mut wiped = world.clone();
            wiped.wipes -= 1;
            wiped.nodes[node] = NodeState { generation: state.generation + 1, ..Default::default() };
            next.push(wiped);
        }
    }
    next
}

/// Two initial clusters must never both have a majority, and the first to elect a leader stays the only one.
fn check_safety(world: &World) {
    let sets: BTreeSet<Set> =
        world.nodes.iter().filter(|node| node.bootstrapped).filter_map(|node| node.recorded).collect();
    let able: Vec<&Set> = sets.iter().filter(|set| holders(world, set).len() > NODES / 2).collect();
    assert!(able.len() <= 1, "two clusters could elect");
    if let (Some(elected), Some(other)) = (&world.elected, able.first()) {
        assert_eq!(elected, *other, "a second cluster could elect after the first");
    }
}

/// Without further faults, a majority ends up in one cluster and the rest asks to join it.
/// `live` caches the states for which that is already proven.
fn check_liveness(world: &World, live: &mut HashSet<World>) {
    let mut world = world.clone();
    let mut path = Vec::new();
    for _ in 0..20 {
        if live.contains(&world) {
            live.extend(path);
            return;
        }
        path.push(world.clone());
        for node in 0..NODES {
            if world.nodes[node].rejoins {
                continue;
            }
            for peer in (0..NODES).filter(|peer| *peer != node) {
                world = ask(&world, node, peer);
            }
            world = act(&world, node);
        }
        for node in 0..NODES {
            if let Some(set) = world.nodes[node].recorded {
                world = elect(&world, set).unwrap_or(world);
            }
        }
        let settled = world.nodes.iter().all(|node| node.rejoins || node.bootstrapped);
        if settled && world.elected.is_some_and(|set| holders(&world, &set).len() > NODES / 2) {
            live.extend(path);
            return;
        }
    }
    // Reached only by a bug: say where it is stuck.
    panic!(
        "no cluster was bootstrapped: {:?}",
        world.nodes.each_ref().map(|node| (node.generation, node.recorded, node.bootstrapped, node.rejoins))
    );
}

/// Explores all reachable states, and returns their number.
fn walk(start: World) -> usize {
    let mut seen: HashSet<World> = [start.clone()].into();
    let mut frontier = vec![start];
    let mut live = HashSet::new();
    while let Some(world) = frontier.pop() {
        check_safety(&world);
        // Responses of an unfinished round add nothing to where a state can lead.
        let mut settled = world.clone();
        settled.nodes.iter_mut().for_each(|node| node.round = Default::default());
        check_liveness(&settled, &mut live);
        for next in successors(&world) {
            if seen.insert(next.clone()) {
                frontier.push(next);
            }
        }
    }
    seen.len()
}

#[test]
fn one_cluster_is_bootstrapped_in_any_order_with_any_node_killed() {
    let states = walk(World { kills: 1, ..World::default() });
    println!("{states} states");
    assert!(states > 1_000, "the walk saw only {states} states");
}

#[test]
#[ignore = "long: .ci/full long"]
fn one_cluster_is_bootstrapped_with_any_node_wiped() {
    let states = walk(World { wipes: 1, ..World::default() });
    println!("{states} states");
    assert!(states > 10_000, "the walk saw only {states} states");
}
