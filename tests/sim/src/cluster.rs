//! The simulated machines of a cluster, and the faults that can happen to them.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

use bellwether_base::env::fake_disk::{DiskStats, FakeDisk};
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};
use turmoil::Sim;

use crate::disk_fault::{CopyCondition, DiskFault, knows_later_boot, member_of};
use crate::lab::Lab;
use crate::machine::Machine;
use crate::plan::{Fault, Plan, PowerCut, Sleep, Target, ms};
use crate::tally::Tally;
use crate::trace;

pub(crate) const PORT: u16 = 4000;
/// The time after which a supervisor starts a node again that has ended with an error.
pub(crate) const RESTART_DELAY: Duration = Duration::from_millis(500);
/// The host on which a copy of a node's directory may run.
const CLONE_HOST: &str = "clone";
/// Limit of the operations that a disk still does after its crash was decided: several batches.
const MAX_LAST_OPERATIONS: u64 = 24;
/// The shortest time between a power cut and the restart, if the machine is to be restarted before its power
/// is gone.
const SHORTEST_OUTAGE: Duration = Duration::from_millis(20);
/// The time after which the power is cut in any case, because an idle disk does no operations.
pub(crate) const MAX_CRASH_DELAY: Duration = Duration::from_millis(300);
/// The corresponding delay for a joining node. A leader takes about as long to start catching the node up.
const JOIN_CRASH_DELAY_MS: std::ops::Range<u64> = 1..150;
/// The time for which a node that joins is down.
const JOIN_OUTAGE_MS: std::ops::Range<u64> = 1..1000;
/// The probability that another node goes down at the same time, ...
const SECOND_OUTAGE: f64 = 0.3;
/// ... and for how long: often until the new node has caught up.
const SECOND_OUTAGE_MS: std::ops::Range<u64> = 500..4000;
/// The time by which a message may always be late, because of the scheduler.
const MIN_JITTER: Duration = Duration::from_millis(4);
/// Separates the random numbers of the disks from all others with the same seed.
const DISK_SALT: u64 = 0xd15c;

/// The name of a node's simulated host, which is also its `NODE_ID`.
pub fn host(node: usize) -> String {
    format!("n{}", node + 1)
}

pub fn authority(node: usize) -> String {
    format!("{}:{PORT}", host(node))
}

/// The node that has this address.
pub fn node_at(authority: &str) -> Option<usize> {
    authority.strip_prefix('n')?.split_once(':')?.0.parse::<usize>().ok()?.checked_sub(1)
}

/// The failures of a history, as text.
pub type Failures = Rc<RefCell<Vec<String>>>;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Power {
    On,
    Off,
    /// The node was told to stop, and ends by itself.
    Stopping,
}

/// A machine whose power is cut after its disk has done a given number of operations.
#[derive(Clone, Copy)]
struct PendingCrash {
    /// The time at which the power is cut in any case.
    at_latest: Duration,
    /// True if the disk is lost, too.
    wipe: bool,
    /// The time after which the machine starts again. `None` leaves that to the plan.
    down_for: Option<Duration>,
}

pub struct Cluster<'a> {
    pub sim: Sim<'a>,
    pub(crate) machines: Vec<Rc<Machine>>,
    power: Vec<Power>,
    rng: SmallRng,
    pending_crashes: Vec<Option<PendingCrash>>,
    /// The time at which each sleeping node continues, and whether its clock continued.
    sleepers: Vec<Option<(Duration, bool)>>,
    lab: Rc<Lab>,
    /// The time at which each node starts again by itself.
    returns_at: Vec<Option<Duration>>,
    /// A copy of one node's directory.
    copy: Option<FakeDisk>,
    tally: Tally,
}

impl<'a> Cluster<'a> {
    pub fn new(mut sim: Sim<'a>, plan: &Plan, failures: &Failures, lab: Rc<Lab>, tally: &Tally) -> Self {
        let nodes = plan.nodes();
        let machine = |node| Rc::new(Machine::new(node, plan, failures, tally));
        let machines: Vec<Rc<Machine>> = (0..nodes).map(machine).collect();
        for (node, machine) in machines.iter().enumerate() {
            let machine = machine.clone();
            sim.host(host(node), move || machine.clone().run());
            for other in 0..node {
                let latency = plan.environment.latency(node, other);
                sim.set_link_latency(host(node), host(other), latency);
                // Even on a LAN, messages of different connections overtake each other.
                let min_jitter = if plan.environment.has_latency() { MIN_JITTER } else { Duration::ZERO };
                let late = latency.mul_f64(plan.environment.jitter).max(min_jitter);
                sim.set_link_max_message_latency(host(node), host(other), latency + late);
            }
        }
        let mut cluster = Self {
            sim,
            machines,
            power: vec![Power::On; nodes],
            rng: SmallRng::seed_from_u64(plan.seed ^ DISK_SALT),
            pending_crashes: vec![None; nodes],
            sleepers: vec![None; nodes],
            lab,
            returns_at: vec![None; nodes],
            copy: None,
            tally: tally.clone(),
        };
        if let Some(PowerCut { node, after_operations, wipe, down_for }) = plan.power_cut {
            let pending = PendingCrash { at_latest: Duration::MAX, wipe, down_for: Some(down_for) };
            cluster.schedule_crash(node, after_operations, pending);
        }
        cluster
    }

    pub fn inject(&mut self, fault: Fault) {
        trace::event(|| format!("FAULT {fault:?}"));
        match fault {
            Fault::Partition(target) => self.cut_off(target, "partition", |sim, a, b| sim.partition(a, b)),
            Fault::Mute(target) => self.cut_off(target, "mute", |sim, a, b| sim.partition_oneway(a, b)),
            Fault::Hold(target) => self.cut_off(target, "hold", |sim, a, b| sim.hold(a, b)),
            Fault::Deaf(target) => self.cut_off(target, "deaf", |sim, a, b| sim.partition_oneway(b, a)),
            Fault::Cut(target, other) => self.cut_pair(target, other),
            Fault::DegradeLinks(target, message_faults) => self.each_running(target, "spoil", |me, node| {
                me.lab.degrade(node, message_faults);
            }),
            Fault::Heal => {
                self.tally.add("heal");
                self.heal();
            }
            Fault::Pause(target, sleep) => {
                let kind = if sleep.clock_goes_on { "pause" } else { "suspend" };
                self.each_running(target, kind, |me, node| me.pause(node, sleep));
            }
            Fault::Crash(target) => self.each_running(target, "crash", |me, node| me.crash_soon(node, false)),
            Fault::Wipe(target) => self.each_running(target, "wipe", |me, node| me.crash_soon(node, true)),
            Fault::Stop(target) => self.each_running(target, "stop", Self::terminate),
            Fault::Upgrade(target) => {
                for node in self.targets(target) {
                    self.machines[node].is_upgraded.set(true);
                }
                self.each_running(target, "upgrade", Self::terminate);
            }
            Fault::Restart => self.restart(),
            Fault::Lie(target) => self.each_running(target, "lie", |me, node| {
                me.machines[node].disk.borrow().ignore_syncs(true);
            }),
            Fault::Skew(target, ms) => {
                self.each_running(target, "skew", |me, node| me.machines[node].clock.set_skew_ms(ms));
            }
            Fault::Rot(node, files) => {
                let was_injected = files.rot(&self.machines[node].disk.borrow(), &mut self.rng);
                let kind = if files.disk_fault() == DiskFault::Database {
                    "database rotted"
                } else {
                    "other file rotted"
                };
                self.note_disk_fault(node, files.disk_fault(), was_injected.then_some(kind));
            }
            Fault::FailRead(node, files) => {
                let was_injected = files.fail_read(&self.machines[node].disk.borrow(), &mut self.rng);
                self.note_disk_fault(node, files.disk_fault(), was_injected.then_some("read failed"));
            }
            Fault::Delete(node) => {
                self.machines[node].disk.borrow().delete_all();
                self.note_disk_fault(node, DiskFault::Directory, Some("directory deleted"));
            }
            Fault::Copy(node) => {
                // A node serves local reads from a directory that was stopped cleanly before it asks anybody.
                let copy = self.machines[node].disk.borrow().copy();
                self.copy = copy.contents("AT_REST").is_none().then_some(copy);
            }
            Fault::RollBack(node, when) => self.roll_back(node, when),
            Fault::Clone(node, when) => self.start_clone(node, when),
        }
    }

    /// `kind` is `None` if the fault found no target.
    fn note_disk_fault(&self, node: usize, disk_fault: DiskFault, kind: Option<&'static str>) {
        let Some(kind) = kind else { return };
        self.tally.add(kind);
        // Only a member can fetch a new database. Any other node cannot tell what its own contained, and rejects it.
        let disk_fault = if member_of(&self.machines[node].disk.borrow()).is_some() {
            disk_fault
        } else {
            disk_fault.max(DiskFault::Directory)
        };
        self.machines[node].disk_fault.update(|known| known.max(disk_fault));
    }

    /// A disk with the copy of this node's directory, if there is one that may be used now.
    fn usable_copy(&self, node: usize, when: CopyCondition) -> Option<FakeDisk> {
        let copy = self.copy.as_ref()?;
        let mut others = self.machines.iter().filter(|machine| machine.node != node);
        let is_known = others.all(|machine| knows_later_boot(&machine.disk.borrow(), copy));
        (is_known || when == CopyCondition::Always).then(|| copy.copy())
    }

    fn roll_back(&mut self, node: usize, when: CopyCondition) {
        let Some(copy) = self.usable_copy(node, when) else { return };
        self.crash(node, false);
        self.machines[node].change_disk(copy);
        self.note_disk_fault(node, DiskFault::RolledBack, Some("rolled back"));
        self.returns_at[node] = Some(self.sim.elapsed() + SHORTEST_OUTAGE);
    }

    fn start_clone(&mut self, node: usize, when: CopyCondition) {
        let Some(copy) = self.usable_copy(node, when) else { return };
        self.tally.add("cloned");
        let machine = self.machines[node].clone();
        self.sim.host(CLONE_HOST, move || machine.clone().run_clone(copy.clone()));
    }

    /// Starts each node again that has ended with an error, as systemd and Kubernetes do. An operator steps in if a
    /// faulty directory is rejected repeatedly.
    fn supervise(&mut self) {
        for node in 0..self.nodes() {
            let machine = self.machines[node].clone();
            let Some(why) = machine.ended_with.take() else { continue };
            self.tally.add("supervisor");
            self.kill(node);
            self.returns_at[node] = Some(self.sim.elapsed() + RESTART_DELAY);

            machine.exits.update(|exits| exits + 1);
            if machine.disk_fault.get().needs_operator(machine.exits.get(), &why) {
                trace::event(|| format!("the operator moves the directory of {} aside", host(node)));
                self.tally.add("moved aside");
                machine.lose_disk();
            }
        }
    }

    /// SIGKILL: the process ends, but its disk keeps even the writes that were not synced.
    pub(crate) fn kill(&mut self, node: usize) {
        // The process is gone before anything that it has left running can write.
        self.machines[node].disk.borrow().kill();
        self.sim.crash(host(node));
        self.power[node] = Power::Off;
        self.sleepers[node] = None;

        // A host that turmoil has crashed is silent, but a real one refuses connections.
        self.machines[node].boots_idle.set(true);
        self.sim.bounce(host(node));
    }

    /// Whether the process of a node exists and is not paused.
    pub(crate) fn runs(&self, node: usize) -> bool {
        self.power[node] != Power::Off && self.sleepers[node].is_none()
    }

    fn nodes(&self) -> usize {
        self.machines.len()
    }

    fn targets(&self, target: Target) -> Vec<usize> {
        let leader =
            trace::leaders().last.and_then(|name| (0..self.nodes()).find(|node| host(*node) == name));
        match target {
            Target::Node(node) => vec![node],
            Target::Leader => leader.into_iter().collect(),
            Target::Follower(pick) => {
                let others: Vec<usize> = (0..self.nodes()).filter(|node| Some(*node) != leader).collect();
                vec![others[pick % others.len()]]
            }
            Target::All => (0..self.nodes()).collect(),
        }
    }

    fn each_running(&mut self, target: Target, kind: &'static str, inject: impl Fn(&mut Self, usize)) {
        for node in self.targets(target) {
            if self.power[node] != Power::Off {
                self.tally.add(kind);
                inject(self, node);
            }
        }
    }

    fn cut_off(&mut self, target: Target, kind: &'static str, cut: impl Fn(&Sim<'a>, &str, &str)) {
        let nodes = self.targets(target);
        for node in &nodes {
            self.tally.add(kind);
            for other in (0..self.nodes()).filter(|other| other != node) {
                cut(&self.sim, &host(*node), &host(other));
            }
        }
    }

    /// Cuts the connection between two nodes. `other` selects one of the nodes that the fault does not
    /// target.
    fn cut_pair(&mut self, target: Target, other: usize) {
        for node in self.targets(target) {
            let others: Vec<usize> = (0..self.nodes()).filter(|other| *other != node).collect();
            self.tally.add("cut");
            self.sim.partition(host(node), host(others[other % others.len()]));
        }
    }

    /// Pauses a node. If it already sleeps, it sleeps as long as the first pause said.
    fn pause(&mut self, node: usize, sleep: Sleep) {
        let until = self.sim.elapsed() + Duration::from_millis(sleep.ms);
        self.sim.pause(host(node));
        self.sleepers[node].get_or_insert((until, sleep.clock_goes_on));
    }

    fn wake_if_due(&mut self) {
        for node in 0..self.nodes() {
            if self.sleepers[node].is_some_and(|(until, _)| until <= self.sim.elapsed()) {
                self.wake(node);
            }
        }
    }

    pub(crate) fn wake(&mut self, node: usize) {
        let (_, clock_went_on) = self.sleepers[node].take().expect("a paused node");
        trace::event(|| format!("{} goes on", host(node)));
        self.sim.resume(host(node), clock_went_on);
    }

    pub fn heal(&mut self) {
        self.lab.heal();
        for node in 0..self.nodes() {
            for other in 0..node {
                self.sim.release(host(node), host(other));
                self.sim.repair(host(node), host(other));
            }
        }
    }

    /// Cuts the power after a few more disk operations. Between two turns of the hosts, every batch is
    /// already written and synced, and the power must also fail in the middle of a batch.
    fn crash_soon(&mut self, node: usize, wipe: bool) {
        // An earlier fault may have decided that the disk is lost.
        let wipe = wipe || self.pending_crashes[node].is_some_and(|pending| pending.wipe);
        let operations = self.rng.random_range(0..MAX_LAST_OPERATIONS);
        let at_latest = self.sim.elapsed() + MAX_CRASH_DELAY;
        match operations {
            0 => self.crash(node, wipe),
            _ => self.schedule_crash(node, operations, PendingCrash { at_latest, wipe, down_for: None }),
        }
    }

    /// Cuts the power of each node that a leader has just accepted as a new member, before or while the node catches
    /// up. The node starts again by itself.
    pub fn interrupt_joins(&mut self) {
        for name in trace::take_joining() {
            let joining = (0..self.nodes()).find(|node| host(*node) == name);
            let Some(node) = joining.filter(|node| self.pending_crashes[*node].is_none()) else { continue };
            self.tally.add("join interrupted");
            self.interrupt(node, JOIN_OUTAGE_MS);
            let other = self.rng.random_range(0..self.nodes());
            let may_fall = self.power[other] == Power::On && self.pending_crashes[other].is_none();
            if may_fall && self.rng.random_bool(SECOND_OUTAGE) {
                self.tally.add("crash");
                self.interrupt(other, SECOND_OUTAGE_MS);
            }
        }
    }

    /// Cuts the power of a node soon, for a time within `outage_ms`.
    fn interrupt(&mut self, node: usize, outage_ms: std::ops::Range<u64>) {
        let operations = self.rng.random_range(1..MAX_LAST_OPERATIONS);
        let at_latest = self.sim.elapsed() + ms(self.rng.random_range(JOIN_CRASH_DELAY_MS));
        let down_for = Some(ms(self.rng.random_range(outage_ms)));
        self.schedule_crash(node, operations, PendingCrash { at_latest, wipe: false, down_for });
    }

    fn schedule_crash(&mut self, node: usize, operations: u64, pending: PendingCrash) {
        self.machines[node].disk.borrow().stop_after(operations);
        self.pending_crashes[node] = Some(pending);
    }

    /// Cuts the power. The disk stops first, so that nothing is written while the process is dropped.
    fn crash(&mut self, node: usize, wipe: bool) {
        let machine = self.machines[node].clone();
        machine.disk.borrow().crash(&mut self.rng);
        self.sim.crash(host(node));
        self.sleepers[node] = None;
        self.pending_crashes[node] = None;
        self.power[node] = Power::Off;
        if wipe {
            machine.lose_disk();
        }
    }

    fn terminate(&mut self, node: usize) {
        self.machines[node].terminate.borrow().notify_one();
        self.power[node] = Power::Stopping;
    }

    /// Starts all nodes that are down, and those that ended because they were told to.
    pub fn restart(&mut self) {
        for node in 0..self.nodes() {
            if let Some(pending) = &mut self.pending_crashes[node] {
                // The crash was decided before this call.
                pending.down_for.get_or_insert(SHORTEST_OUTAGE);
            }
            self.start(node);
        }
    }

    /// Starts the node if it is down, or has ended because it was told to.
    pub(crate) fn start(&mut self, node: usize) {
        let ended = self.power[node] == Power::Stopping && !self.sim.is_host_running(host(node));
        if ended || self.power[node] == Power::Off {
            trace::event(|| format!("restart {}", host(node)));
            self.tally.add("restart");
            self.machines[node].boots_idle.set(false);
            self.sim.bounce(host(node));
            self.power[node] = Power::On;
            self.returns_at[node] = None;
        }
    }

    /// Advances the time by a millisecond. Returns true when all clients have ended.
    pub fn step(&mut self) -> Result<bool, String> {
        let ended = self.sim.step().map_err(|error| error.to_string())?;
        self.cut_power_if_due();
        self.supervise();
        self.wake_if_due();
        for node in 0..self.nodes() {
            if self.returns_at[node].is_some_and(|at| at <= self.sim.elapsed()) {
                self.start(node);
            }
        }
        Ok(ended)
    }

    fn cut_power_if_due(&mut self) {
        let now = self.sim.elapsed();
        for node in 0..self.nodes() {
            let Some(pending) = self.pending_crashes[node] else { continue };
            let stopped = self.machines[node].disk.borrow().stopped();
            if stopped || pending.at_latest <= now {
                trace::event(|| format!("the power of {} goes", host(node)));
                self.tally.add(if stopped { "power cut at a step" } else { "power cut between steps" });
                self.crash(node, pending.wipe);
                self.returns_at[node] = pending.down_for.map(|down_for| now + down_for);
            }
        }
    }

    /// The paths of all files that the nodes have made on their present disks.
    pub fn files(&self) -> BTreeSet<String> {
        self.machines.iter().flat_map(|machine| machine.disk.borrow().all_paths()).collect()
    }

    /// The statistics of all disks, including those that were wiped.
    pub fn disk_stats(&self) -> DiskStats {
        let disks = self.machines.iter().flat_map(|machine| {
            let lost = machine.lost_disks.borrow().clone();
            lost.into_iter().chain([machine.disk.borrow().stats()])
        });
        disks.fold(DiskStats::default(), |sum, disk| DiskStats {
            operations: sum.operations + disk.operations,
            writes: sum.writes + disk.writes,
            written_bytes: sum.written_bytes + disk.written_bytes,
            syncs: sum.syncs + disk.syncs,
            crashes: sum.crashes + disk.crashes,
            lost_writes: sum.lost_writes + disk.lost_writes,
            torn_writes: sum.torn_writes + disk.torn_writes,
            refused: sum.refused + disk.refused,
        })
    }
}
