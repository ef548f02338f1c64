//! Every interleaving of three nodes that find each other, with one of them killed or
//! wiped at any step: an exhaustive walk over [`super::decide`].
#![cfg(test)]

use std::cell::RefCell;
use std::collections::BTreeSet;

// Without optimisation, the walk would take twice as long with the hash of the standard library.
use hashbrown::{HashMap, HashSet};

use super::decide::{Acquaintance, Answer, Begun, Me, NoAnswer, Step, decide, must_abandon};
use super::founding::FoundingSet;
use bellwether_base::types::{ClusterId, Incarnation, MemberName};

const NODES: usize = 3;

#[derive(Clone, PartialEq, Eq, Hash, Default)]
struct NodeState {
    /// How often its disk was wiped.
    life: u8,
    recorded: Option<Set>,
    refused: BTreeSet<Set>,
    begun: bool,
    /// Its log holds more than the seed.
    took_part: bool,
    rejoins: bool,
    /// In memory, lost with the process: whom it found, and this round's answers.
    found: [Option<u8>; NODES],
    /// Whom it had found when this round began.
    before: [Option<u8>; NODES],
    round: [Option<Said>; NODES],
}

/// A founding set in the model: the life of each node's disk.
type Set = [u8; NODES];

/// What a node said when it was asked.
#[derive(Clone, PartialEq, Eq, Hash)]
struct Said {
    life: u8,
    recorded: Option<Set>,
    refused: BTreeSet<Set>,
    begun: bool,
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

fn incarnation(node: usize, life: u8) -> Incarnation {
    Incarnation(uuid::Uuid::from_u128((node as u128 + 1) << 8 | u128::from(life)))
}

fn url(node: usize) -> String {
    format!("http://node-{}:4000", node + 1)
}

thread_local! {
    static FOUNDERS: RefCell<HashMap<Set, FoundingSet>> = RefCell::default();
}

/// The real set and its id; made once, for the walk asks millions of times.
fn founders(set: &Set) -> FoundingSet {
    FOUNDERS.with_borrow_mut(|known| known.entry(*set).or_insert_with(|| make_founders(set)).clone())
}

fn make_founders(set: &Set) -> FoundingSet {
    let founder = |node: usize| super::founding::Founder {
        name: name(node),
        incarnation: incarnation(node, set[node]),
        url: url(node),
    };
    FoundingSet::new((0..NODES).map(founder).collect())
}

fn clusters(sets: &BTreeSet<Set>) -> BTreeSet<ClusterId> {
    sets.iter().map(|set| founders(set).cluster()).collect()
}

/// The model's set of a real one.
fn model(set: &FoundingSet) -> Set {
    let mut lives = set.iter().map(|founder| (founder.incarnation.0.as_u128() & 0xff) as u8);
    std::array::from_fn(|_| lives.next().expect("three founders"))
}

fn me(node: usize, state: &NodeState) -> Me {
    Me {
        name: name(node),
        incarnation: incarnation(node, state.life),
        advertise: None,
        recorded: state.recorded.as_ref().map(founders),
        refused: clusters(&state.refused),
        known_before: (0..NODES).filter_map(|peer| Some(incarnation(peer, state.before[peer]?))).collect(),
        own_url: url(node),
        joins: false,
        may_be_new: false,
    }
}

fn hello_answer(node: usize, said: &Said) -> Answer {
    let known = |(other, life): (usize, &Option<u8>)| {
        life.map(|life| Acquaintance {
            url: url(other),
            name: name(other),
            incarnation: incarnation(other, life),
        })
    };
    let begun = said.begun.then(|| {
        let set = said.recorded.as_ref().expect("a begun node has a set");
        Begun {
            cluster: founders(set).cluster(),
            members: (0..NODES).map(|node| (name(node), incarnation(node, set[node]))).collect(),
        }
    });
    Answer {
        name: name(node),
        incarnation: incarnation(node, said.life),
        advertise: None,
        peers: NODES - 1,
        knows: said.found.iter().enumerate().filter_map(known).collect(),
        recorded: said.recorded.as_ref().map(founders),
        refused: clusters(&said.refused),
        begun,
    }
}

/// `node` asks `peer`.
fn ask(world: &World, node: usize, peer: usize) -> World {
    let mut next = world.clone();
    let asked = &world.nodes[peer];
    let said = Said {
        life: asked.life,
        recorded: asked.recorded,
        refused: asked.refused.clone(),
        begun: asked.begun,
        found: asked.found,
    };
    next.nodes[node].found[peer] = Some(said.life);
    next.nodes[node].round[peer] = Some(said);
    next
}

/// The decision of a node after a round.
#[derive(Clone)]
enum Decided {
    Stay,
    /// It leaves the cluster that it had begun.
    Abandon,
    Record {
        set: Set,
        refuses: bool,
    },
    Begin,
    Join(ClusterId),
}

thread_local! {
    /// The real decisions. The walk needs each of them thousands of times.
    static DECISIONS: RefCell<HashMap<(usize, NodeState), Decided>> = RefCell::default();
}

fn decision(node: usize, state: &NodeState) -> Decided {
    DECISIONS.with_borrow_mut(|known| {
        known.entry((node, state.clone())).or_insert_with(|| ask_the_code(node, state)).clone()
    })
}

fn ask_the_code(node: usize, state: &NodeState) -> Decided {
    let peers = (0..NODES).filter(|peer| *peer != node);
    let heard =
        |peer: usize| state.round[peer].as_ref().map(|said| hello_answer(peer, said)).ok_or(NoAnswer::Silent);
    let answers: Vec<_> = peers.map(|peer| (url(peer), heard(peer))).collect();
    let me = me(node, state);
    if state.begun {
        let set = founders(&state.recorded.expect("begun"));
        let leaves = !state.took_part && must_abandon(&me, &set, &answers);
        return if leaves { Decided::Abandon } else { Decided::Stay };
    }
    match decide(&me, &answers) {
        Step::Wait(_) => Decided::Stay,
        Step::Record { set, refuse } => Decided::Record { set: model(&set), refuses: refuse.is_some() },
        Step::Begin => Decided::Begin,
        Step::Join(cluster) => Decided::Join(cluster),
        Step::Fail(why) => panic!("no setting is wrong here: {why}"),
    }
}

/// `node` acts on this round's answers.
fn act(world: &World, node: usize) -> World {
    let mut next = world.clone();
    let decided = decision(node, &world.nodes[node]);
    let state = &mut next.nodes[node];
    state.round = Default::default();
    state.before = state.found;
    let recorded = state.recorded;
    match decided {
        Decided::Stay => {}
        Decided::Abandon => {
            state.refused.extend(recorded);
            (state.recorded, state.begun) = (None, false);
        }
        Decided::Record { set, refuses } => {
            state.refused.extend(recorded.filter(|_| refuses));
            state.recorded = Some(set);
        }
        Decided::Begin => state.begun = true,
        // Only a leader can let it in.
        Decided::Join(cluster) => {
            if world.elected.is_some_and(|set| founders(&set).cluster() == cluster) {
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
        state.begun && state.recorded.as_ref() == Some(set) && set[*node] == state.life
    };
    (0..NODES).filter(holds).collect()
}

/// A leader is elected where a majority of a set has begun it, and its first entry
/// reaches them.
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
        let done = state.rejoins || (state.begun && state.took_part);
        if !done {
            // Peers are asked at the same time; what differs is when each answer was
            // given, so one order of asking will do.
            match (0..NODES).find(|peer| *peer != node && state.round[*peer].is_none()) {
                Some(peer) => next.push(ask(world, node, peer)),
                None => next.push(act(world, node)),
            }
            // Answers of one peer alone matter only when they say that it has begun.
            if state.round.iter().flatten().any(|said| said.begun) {
                next.push(act(world, node));
            }
        }
        next.extend(state.recorded.and_then(|set| elect(world, set)));
        if world.kills > 0 {
            let mut killed = world.clone();
            killed.kills -= 1;
            let memory = &mut killed.nodes[node];
            (memory.found, memory.before, memory.round) = Default::default();
            next.push(killed);
        }
        if world.wipes > 0 {
            let mut wiped = world.clone();
            wiped.wipes -= 1;
            wiped.nodes[node] = NodeState { life: state.life + 1, ..Default::default() };
            next.push(wiped);
        }
    }
    next
}

/// Two sets must never both have a majority: whoever was elected stays the only one.
fn check_safety(world: &World) {
    let sets: BTreeSet<Set> =
        world.nodes.iter().filter(|node| node.begun).filter_map(|node| node.recorded).collect();
    let able: Vec<&Set> = sets.iter().filter(|set| holders(world, set).len() > NODES / 2).collect();
    assert!(able.len() <= 1, "two clusters could elect");
    if let (Some(elected), Some(other)) = (&world.elected, able.first()) {
        assert_eq!(elected, *other, "a second cluster could elect after the first");
    }
}

/// Without further faults, a majority ends up in one cluster and the rest asks to join it.
/// `live` holds the worlds of which that is known.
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
        let settled = world.nodes.iter().all(|node| node.rejoins || node.begun);
        if settled && world.elected.is_some_and(|set| holders(&world, &set).len() > NODES / 2) {
            live.extend(path);
            return;
        }
    }
    // Reached only by a bug: say where it is stuck.
    panic!(
        "no cluster came to be: {:?}",
        world.nodes.each_ref().map(|node| (node.life, node.recorded, node.begun, node.rejoins))
    );
}

/// Walks through everything that can follow; returns how many states there are.
fn walk(start: World) -> usize {
    let mut seen: HashSet<World> = [start.clone()].into();
    let mut frontier = vec![start];
    let mut live = HashSet::new();
    while let Some(world) = frontier.pop() {
        check_safety(&world);
        // Answers of an unfinished round add nothing to where a state can lead.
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
fn one_cluster_comes_to_be_whatever_the_order_and_whoever_is_killed() {
    let states = walk(World { kills: 1, ..World::default() });
    println!("{states} states");
    assert!(states > 1_000, "the walk saw only {states} states");
}

#[test]
#[ignore = "long: .ci/full long"]
fn one_cluster_comes_to_be_whoever_is_killed_and_wiped() {
    let states = walk(World { wipes: 1, ..World::default() });
    println!("{states} states");
    assert!(states > 10_000, "the walk saw only {states} states");
}
