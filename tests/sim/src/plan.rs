//! The plan of a history: the faults and their times. It depends only on the seed, and is complete before the
//! history begins.

use std::time::Duration;

use bellwether_base::env::planted::Bug;
use clap::ValueEnum;
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};

use crate::cluster::MAX_CRASH_DELAY;
use crate::disk_fault::{CopyCondition, Files};
use crate::environment::{ANY_NETWORK_MS, Environment};
use crate::liveness::Commits;
use crate::placement::draw_priorities;
use crate::world::SyncTimes;

/// The election policies that the plans draw from, the default first.
const POLICIES: [&str; 3] = ["raft", "lowest-id", "highest-id"];

/// The number of nodes in plans that disrupt the bootstrap at exact steps. Other plans draw the number.
pub const NODES: usize = 3;
/// The possible numbers of nodes in a cluster.
pub(crate) const SIZES: [usize; 3] = [3, 3, 5];
/// The number of nodes that join some clusters of three.
const LATE_NODES: usize = 2;

/// Separates the random numbers of the plan from all others with the same seed.
const PLAN_SALT: u64 = 0x000f_a017;
/// The time without faults at the start of a campaign, because other plans disrupt the bootstrap.
pub(crate) const QUIET_START: Duration = Duration::from_millis(2500);
/// The round trips that the bootstrap takes in addition: five requests on new connections, and an election.
pub(crate) const BOOTSTRAP_ROUND_TRIPS: u32 = 25;
/// The time that clients give a server: an election, and a little more.
pub(crate) const REQUEST_TIMEOUT: Duration = Duration::from_millis(1500);
/// The time between the last healing and a converged cluster. A wiped node catches up and is promoted in this time,
/// and everything else takes a second or two.
const CONVERGENCE_TIMEOUT: Duration = Duration::from_secs(60);
/// The pause between two faults, in milliseconds.
const PAUSE_MS: std::ops::Range<u64> = 150..2500;
/// Enough crashes to hit the bootstrap at several of its steps.
const STORM_CRASHES: usize = 8;
/// The time for which a node sleeps, in milliseconds: between less than one election and several.
const SLEEP_MS: std::ops::Range<u64> = 50..4000;
/// The highest probability of a fault for a message on a bad link, in percent.
const MAX_MESSAGE_FAULT_PERCENT: u8 = 30;
/// The longest additional delay of entries on such a link.
const MAX_MESSAGE_DELAY_MS: u64 = 150;
/// The longest sync of slow disks, in milliseconds: up to as long as an election timeout.
const SLOW_DISK_MS: std::ops::Range<u64> = 20..350;
/// The largest error of a node's wall clock.
const MAX_SKEW_MS: i64 = 3_600_000;

/// The target of a fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Target {
    Node(usize),
    /// The node that last reported itself as the leader.
    Leader,
    /// A node that does not lead. The `usize` selects one of them.
    Follower(usize),
    All,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// Drops all messages between the targets and the other nodes, in both directions.
    Partition(Target),
    /// Drops all messages between the targets and one other node, which the number selects. The cut is
    /// partial, because both sides still reach the other nodes.
    Cut(Target, usize),
    /// Drops the messages that the targets send, but delivers those that they receive.
    Mute(Target),
    /// Drops the messages that the targets should receive, but delivers those that they send.
    Deaf(Target),
    /// Delays all messages from and to the targets until [`Fault::Heal`].
    Hold(Target),
    /// Loses, duplicates, delays or reorders single messages between the targets and all other nodes.
    DegradeLinks(Target, MessageFaults),
    Heal,
    /// The targets do not run for a while, and messages to them wait.
    Pause(Target, Sleep),
    /// Cuts the power, at once or in the middle of the next writes.
    Crash(Target),
    /// A crash after which the node starts with an empty disk.
    Wipe(Target),
    /// SIGTERM: the node drains, transfers leadership, and ends.
    Stop(Target),
    /// SIGTERM, and a start with a newer version.
    Upgrade(Target),
    /// Starts everything that is down.
    Restart,
    /// Makes wall clocks jump. Nothing may depend on them.
    Skew(Target, i64),
    /// From now on, disks report syncs that they do not make. No history survives that. The fault tests
    /// whether the verdict notices it.
    Lie(Target),
    /// Flips bits in the files of this node, whether it runs or not.
    Rot(usize, Files),
    /// The next read of one of these files fails.
    FailRead(usize, Files),
    /// Deletes the directory of a running node.
    Delete(usize),
    /// Copies the directory of a running node, for the next two faults.
    Copy(usize),
    /// Cuts the power of this node, and starts it on the copy.
    RollBack(usize, CopyCondition),
    /// Starts the copy of this node's directory on another machine, again and again.
    Clone(usize, CopyCondition),
}

/// The faults of messages on a bad link, in percent and milliseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MessageFaults {
    pub loss: u8,
    pub duplicate: u8,
    pub reorder: u8,
    pub delay_ms: u64,
}

/// The way in which a node sleeps.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Sleep {
    pub ms: u64,
    /// True for SIGSTOP. False if the clock also stands still, as in a suspended virtual machine.
    pub clock_goes_on: bool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Removals {
    #[default]
    None,
    AnyTime,
    Once {
        at: Duration,
        node: usize,
    },
}

/// A power cut at an exact step of a node's disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PowerCut {
    pub node: usize,
    /// The number of calls that still change the disk and succeed.
    pub after_operations: u64,
    /// True if the disk is lost, too.
    pub wipe: bool,
    pub down_for: Duration,
}

#[derive(Clone, Debug, Default)]
pub struct Plan {
    pub seed: u64,
    /// The name of the history, in reports and in the command that repeats it.
    pub scenario: String,
    /// The time of each node's first start.
    pub starts: Vec<Duration>,
    /// The number of nodes that do not bootstrap the cluster. An operator adds them when they start. They are the
    /// last ones.
    pub late_nodes: usize,
    /// True if each node that joins loses its power before it has caught up, and starts again.
    pub interrupts_joins: bool,
    /// The flags of each node in a scenario. They replace the settings that a history draws.
    pub flags: Vec<Vec<String>>,
    pub election: &'static str,
    /// The `LEADER_PRIORITY` of each node. Empty: all have the default.
    pub priorities: Vec<u32>,
    /// True if `LEADER_PLACEMENT` is off.
    pub ignores_rtt: bool,
    /// From this time until the end, the leader stays, and no voter is clearly better.
    pub settled_from: Option<Duration>,
    pub clients: u32,
    /// The number of clients that follow every change and sometimes compact the history.
    pub watchers: u32,
    /// True if further clients use leases, a lock, an election, repeated writes and transactions.
    pub coordinates: bool,
    /// The time that clients give a server.
    pub deadline: Duration,
    /// True if the nodes support faults of single messages.
    pub lab: bool,
    /// The bug that is planted in all nodes.
    pub bug: Option<Bug>,
    /// True if authentication is on. The permissions of a user then come and go.
    pub users: bool,
    /// True if nodes are upgraded to a version with a newer log format, and an operator keeps trying to adopt that.
    pub upgrades: bool,
    /// The members that an operator removes, and that join again.
    pub removals: Removals,
    /// A majority must acknowledge a write between this time and the end, despite all faults.
    pub serves_from: Option<Duration>,
    /// The moments from which a majority is connected, each with the time in which it must commit.
    pub commits: Vec<Commits>,
    /// This node wins the first election, and there is no other one before this time.
    pub leads: Option<(usize, Duration)>,
    pub environment: Environment,
    /// The size of each node's first disk, if that is limited.
    pub disk_bytes: Option<u64>,
    /// True if the nodes can spare so little memory for their history that the leader keeps compacting it.
    pub is_short_of_memory: bool,
    pub syncs: SyncTimes,
    pub faults: Vec<(Duration, Fault)>,
    pub power_cut: Option<PowerCut>,
    /// The time at which everything is healed and the clients end.
    pub ends: Duration,
    /// The time in which the cluster must then converge.
    pub convergence_timeout: Duration,
    /// Real time that is wasted in each simulated millisecond. This imitates a slower machine, on which the
    /// history must be the same.
    pub waste: Duration,
}

impl Plan {
    pub fn nodes(&self) -> usize {
        self.starts.len()
    }

    /// The number of nodes that bootstrap the cluster.
    pub fn initial_members(&self) -> usize {
        self.nodes() - self.late_nodes
    }

    /// The node whose directory may be rolled back.
    pub fn rolled_back(&self) -> Option<usize> {
        self.faults
            .iter()
            .find_map(|(_, fault)| if let Fault::RollBack(node, _) = fault { Some(*node) } else { None })
    }

    /// Turns the loss of a disk into a crash, because the plan has another use for the failure that a cluster survives.
    fn spare_disks(&mut self) {
        for (_, fault) in &mut self.faults {
            if let Fault::Wipe(target) = *fault {
                *fault = Fault::Crash(target);
            }
        }
    }

    /// A plan without nodes and faults, on the network that belongs to the seed.
    pub(crate) fn on_any_network(seed: u64) -> Self {
        let environment = Environment::draw(seed, ANY_NETWORK_MS);
        Plan {
            seed,
            deadline: REQUEST_TIMEOUT + environment.round_trip() * 2,
            convergence_timeout: CONVERGENCE_TIMEOUT,
            environment,
            ..Plan::default()
        }
    }

    /// Returns `base` plus this number of the longest RTTs.
    pub(crate) fn plus_rtts(&self, base: Duration, round_trips: u32) -> Duration {
        base + self.environment.round_trip() * round_trips
    }

    /// Demands a commit within `base` and this number of round trips after `from`.
    fn must_commit(&mut self, from: Duration, base: Duration, round_trips: u32) {
        let attempt = self.plus_rtts(ms(500 + 2 * self.usual_sync_ms()), 2);
        self.commits.push(Commits { from, within: self.plus_rtts(base, round_trips), attempt });
    }

    /// Demands a commit after everything is healed. A node may still sleep then, and all nodes may have to start,
    /// finish the bootstrap, and elect a leader.
    fn must_recover(mut self) -> Self {
        self.must_commit(self.ends, ms(SLEEP_MS.end + 4000 + 30 * self.usual_sync_ms()), 40);
        self
    }

    fn usual_sync_ms(&self) -> u64 {
        if self.syncs.slow_odds == 1 { *self.syncs.slow_ms.end() } else { self.environment.quick_sync_ms }
    }
}

pub(crate) fn plan_rng(seed: u64) -> SmallRng {
    SmallRng::seed_from_u64(seed ^ PLAN_SALT)
}

pub(crate) fn ms(ms: u64) -> Duration {
    Duration::from_millis(ms)
}

/// A plan with random faults under a random workload.
pub fn campaign(seed: u64, length: Duration) -> Plan {
    let mut rng = plan_rng(seed);
    let nodes = SIZES[rng.random_range(0..SIZES.len())];
    let mut plan = Plan {
        scenario: "campaign".to_owned(),
        starts: vec![Duration::ZERO; nodes],
        lab: rng.random_bool(0.5),
        // The default is twice as likely as the others.
        election: POLICIES[rng.random_range(0..POLICIES.len() + 1).saturating_sub(1)],
        clients: 4,
        watchers: 2,
        coordinates: true,
        ends: length,
        ..Plan::on_any_network(seed)
    };
    for node in 0..nodes {
        let skew = rng.random_range(-MAX_SKEW_MS..MAX_SKEW_MS);
        plan.faults.push((ms(1), Fault::Skew(Target::Node(node), skew)));
    }
    let mut may_wipe = rng.random_bool(0.5);
    let mut at = plan.plus_rtts(QUIET_START, BOOTSTRAP_ROUND_TRIPS);
    while at < length {
        let fault = random_fault(&mut rng, nodes, plan.lab, &mut may_wipe);
        plan.faults.push((at, fault));
        at += ms(rng.random_range(PAUSE_MS));
    }
    plan.users = rng.random_bool(0.3);
    if rng.random_bool(0.3) {
        plan.removals = Removals::AnyTime;
        // A removal leaves only two voters, and neither of them may lose its disk.
        plan.spare_disks();
    }
    if plan.removals == Removals::None && rng.random_bool(0.3) {
        (plan.upgrades, plan.users) = (true, true);
        for node in 0..nodes {
            let at = early(&mut rng, length);
            plan.faults.push((at, Fault::Upgrade(Target::Node(node))));
            plan.faults.push((at + ms(rng.random_range(PAUSE_MS)), Fault::Restart));
        }
        plan.faults.sort_by_key(|(at, _)| *at);
    }
    if rng.random_bool(0.3) {
        plan.syncs = SyncTimes { slow_odds: 1, slow_ms: 0..=rng.random_range(SLOW_DISK_MS) };
    }
    if nodes == NODES && plan.removals == Removals::None && rng.random_bool(0.5) {
        plan.late_nodes = LATE_NODES;
        plan.starts.extend((0..LATE_NODES).map(|_| early(&mut rng, length)));
    }
    plan.interrupts_joins = rng.random_bool(0.7);
    if plan.removals == Removals::None && rng.random_bool(0.6) {
        add_disk_faults(&mut plan, &mut rng);
    }
    plan.priorities = draw_priorities(&mut rng, plan.nodes());
    plan.is_short_of_memory = rng.random_bool(0.3);
    plan.must_recover()
}

/// Adds faults of one node's directory: some that the node must survive by itself, and one that may cost the directory.
fn add_disk_faults(plan: &mut Plan, rng: &mut SmallRng) {
    plan.spare_disks();
    let node = rng.random_range(0..plan.initial_members());
    let bootstrapped = plan.plus_rtts(QUIET_START, BOOTSTRAP_ROUND_TRIPS).min(plan.ends);
    let mut add = |share: f64, fault| {
        plan.faults.push((bootstrapped + (plan.ends - bootstrapped).mul_f64(share), fault))
    };

    // A clean stop leads to a later boot than the copy's, and leaves a checkpoint and cold caches. Both a bootstrap
    // and a stop take seconds on a slow network, and the others must be reachable to learn of that boot.
    add(0.1, Fault::Copy(node));
    add(0.11, Fault::Stop(Target::Node(node)));
    add(0.25, Fault::Restart);
    add(0.25, Fault::Heal);
    add(rng.random_range(0.4..0.7), Fault::Clone(node, CopyCondition::AllSawLaterBoot));
    for _ in 0..4 {
        let files = [Files::Database, Files::Values, Files::Index][rng.random_range(0..3)];
        let fault = if rng.random_bool(0.7) { Fault::Rot } else { Fault::FailRead };
        add(rng.random_range(0.05..1.0), fault(node, files));
    }

    let files = [Files::Log, Files::Small][rng.random_range(0..2)];
    let worst = match rng.random_range(0..8) {
        0..4 => Fault::RollBack(node, CopyCondition::AllSawLaterBoot),
        4..6 => Fault::Rot(node, files),
        6 => Fault::FailRead(node, files),
        _ => Fault::Delete(node),
    };
    let at = rng.random_range(0.5..0.8);
    add(at, worst);
    // Only a boot reads all files.
    add(at + 0.1, Fault::Crash(Target::Node(node)));
    add(at + 0.15, Fault::Restart);
    plan.faults.sort_by_key(|(at, _)| *at);
}

/// A time in the first half of a campaign, after the quiet start.
fn early(rng: &mut SmallRng, length: Duration) -> Duration {
    rng.random_range(QUIET_START..=QUIET_START.max(length / 2))
}

/// A campaign on disks that start to lie when the cluster has been bootstrapped.
pub fn lying_campaign(seed: u64, length: Duration) -> Plan {
    let mut plan = campaign(seed, length);
    plan.scenario = "lying-disks".to_owned();
    plan.faults.push((plan.plus_rtts(QUIET_START, BOOTSTRAP_ROUND_TRIPS), Fault::Lie(Target::All)));
    plan.faults.sort_by_key(|(at, _)| *at);
    plan
}

pub(crate) fn random_fault(rng: &mut SmallRng, nodes: usize, lab: bool, may_wipe: &mut bool) -> Fault {
    let target = one(rng, nodes);
    match rng.random_range(0..110) {
        0..10 => Fault::Partition(target),
        10..16 => Fault::Cut(target, rng.random_range(0..nodes)),
        16..22 => Fault::Mute(target),
        22..28 => Fault::Deaf(target),
        28..34 => Fault::Hold(target),
        34..40 if lab => Fault::DegradeLinks(target, message_faults(rng)),
        34..56 => Fault::Heal,
        56..66 => Fault::Pause(target, sleep(rng)),
        66..70 => Fault::Crash(Target::All),
        70..79 => Fault::Crash(target),
        79..83 => Fault::Stop(target),
        // Only once in a history: if two of three nodes lose their disks, the cluster cannot recover.
        83..87 if *may_wipe => {
            *may_wipe = false;
            Fault::Wipe(target)
        }
        83..88 => Fault::Skew(target, rng.random_range(-MAX_SKEW_MS..MAX_SKEW_MS)),
        _ => Fault::Restart,
    }
}

fn message_faults(rng: &mut SmallRng) -> MessageFaults {
    MessageFaults {
        loss: rng.random_range(0..MAX_MESSAGE_FAULT_PERCENT),
        duplicate: rng.random_range(0..MAX_MESSAGE_FAULT_PERCENT),
        reorder: rng.random_range(0..MAX_MESSAGE_FAULT_PERCENT),
        delay_ms: rng.random_range(0..MAX_MESSAGE_DELAY_MS),
    }
}

fn sleep(rng: &mut SmallRng) -> Sleep {
    Sleep { ms: rng.random_range(SLEEP_MS), clock_goes_on: rng.random_bool(0.5) }
}

fn one(rng: &mut SmallRng, nodes: usize) -> Target {
    match rng.random_range(0..10) {
        0..5 => Target::Leader,
        5..7 => Target::Follower(rng.random_range(0..nodes)),
        _ => Target::Node(rng.random_range(0..nodes)),
    }
}

/// The faults that disrupt a cluster's bootstrap.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum BootstrapFault {
    /// Any order, one node up to half a minute late.
    Order,
    /// A node is killed at a random moment.
    Kill,
    /// A node is killed and its disk wiped at a random moment.
    Wipe,
    /// Crash after crash of random nodes, and one wipe among them.
    Storm,
    /// A follower of a working cluster is wiped.
    LateFollower,
    /// The leader of a working cluster is wiped.
    LateLeader,
}

/// A plan with one disrupted bootstrap.
pub fn bootstrap(seed: u64, kind: BootstrapFault) -> Plan {
    let mut rng = plan_rng(seed);
    let mut plan = Plan {
        scenario: format!("founding --kind {}", name(kind)),
        election: POLICIES[rng.random_range(0..POLICIES.len())],
        clients: 1,
        ends: ms(12_000),
        ..Plan::on_any_network(seed)
    };
    let start_window_ms = [1, 300, 3000][rng.random_range(0..3)];
    let nodes = SIZES[rng.random_range(0..SIZES.len())];
    plan.starts = (0..nodes).map(|_| ms(rng.random_range(0..start_window_ms))).collect();
    let someone = rng.random_range(0..nodes);
    let bootstrapped_ms = plan.plus_rtts(ms(1500), BOOTSTRAP_ROUND_TRIPS).as_millis() as u64;
    let moment = ms(rng.random_range(0..bootstrapped_ms + start_window_ms));
    let down_for = ms(rng.random_range(1..3000));
    match kind {
        BootstrapFault::Order => {
            if rng.random_bool(0.5) {
                plan.starts[someone] = ms(30_000);
                plan.ends = ms(40_000);
            }
        }
        BootstrapFault::Kill => {
            plan.faults =
                vec![(moment, Fault::Crash(Target::Node(someone))), (moment + down_for, Fault::Restart)];
            if rng.random_bool(0.5) {
                let again = moment + ms(rng.random_range(0..3000));
                plan.faults.push((again, Fault::Crash(Target::Node(rng.random_range(0..nodes)))));
                plan.faults.push((again + down_for, Fault::Restart));
                plan.faults.sort_by_key(|(at, _)| *at);
            }
        }
        BootstrapFault::Wipe => {
            plan.faults =
                vec![(moment, Fault::Wipe(Target::Node(someone))), (moment + down_for, Fault::Restart)];
        }
        BootstrapFault::Storm => {
            let wiped = rng.random_range(0..STORM_CRASHES);
            let mut at = Duration::ZERO;
            for crash in 0..STORM_CRASHES {
                at += ms(rng.random_range(0..600));
                let target = Target::Node(rng.random_range(0..nodes));
                let fault = if crash == wiped { Fault::Wipe(target) } else { Fault::Crash(target) };
                plan.faults.push((at, fault));
                at += ms(rng.random_range(0..200));
                plan.faults.push((at, Fault::Restart));
            }
        }
        BootstrapFault::LateFollower | BootstrapFault::LateLeader => {
            let target = if kind == BootstrapFault::LateLeader {
                Target::Leader
            } else {
                Target::Follower(rng.random_range(0..2))
            };
            let moment = ms(6000) + moment;
            plan.faults = vec![(moment, Fault::Wipe(target)), (moment + down_for, Fault::Restart)];
            plan.ends = ms(20_000);
        }
    }
    plan.ends = plan.plus_rtts(plan.ends, BOOTSTRAP_ROUND_TRIPS);
    plan.must_recover()
}

/// A bootstrap during which the power of one node is cut after exactly this number of calls that change its disk.
pub fn bootstrap_power_cut(seed: u64, node: usize, after_operations: u64, wipe: bool) -> Plan {
    let mut rng = plan_rng(seed);
    let wiped = if wipe { " --wipe" } else { "" };
    Plan {
        scenario: format!("power-cut --node {node} --after {after_operations}{wiped}"),
        starts: (0..NODES).map(|_| ms(rng.random_range(0..300))).collect(),
        election: "raft",
        clients: 1,
        power_cut: Some(PowerCut { node, after_operations, wipe, down_for: ms(rng.random_range(1..2000)) }),
        ends: ms(12_000),
        ..Plan::on_any_network(seed)
    }
    .must_recover()
}

/// A cluster that runs undisturbed for a while, and then loses its leader until the end. The first rank must
/// lead it until then, and the other nodes must replace that leader in time.
pub fn outage(seed: u64) -> Plan {
    let mut rng = plan_rng(seed);
    let nodes = SIZES[rng.random_range(0..SIZES.len())];
    let mut plan = Plan {
        scenario: "outage".to_owned(),
        starts: (0..nodes).map(|_| ms(rng.random_range(0..500))).collect(),
        election: POLICIES[rng.random_range(0..POLICIES.len())],
        clients: 4,
        ..Plan::on_any_network(seed)
    };
    let at = plan.plus_rtts(QUIET_START + ms(5000), BOOTSTRAP_ROUND_TRIPS);
    plan.leads = Some((if plan.election == "highest-id" { nodes - 1 } else { 0 }, at));
    // The lease, the longest random wait, and a second election. A deaf leader must first fall silent.
    plan.must_commit(at + MAX_CRASH_DELAY, ms(2000), 12);
    plan.ends = at + MAX_CRASH_DELAY + plan.commits[0].within;
    let sleep = Sleep { ms: (plan.ends - at).as_millis() as u64, clock_goes_on: true };
    let faults = [Fault::Partition, Fault::Hold, Fault::Mute, Fault::Deaf, Fault::Crash, Fault::Stop];
    let fault = faults.get(rng.random_range(0..=faults.len()));
    plan.faults.push((at, fault.map_or(Fault::Pause(Target::Leader, sleep), |fault| fault(Target::Leader))));
    plan
}

/// The name of the value on the command line.
pub fn name(value: impl ValueEnum) -> String {
    value.to_possible_value().map(|value| value.get_name().to_owned()).unwrap_or_default()
}
