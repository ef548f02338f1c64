//! Runs one history, from its plan to the verdict.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::fmt;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::time::Duration;

use bellwether_base::env::fake_disk::DiskStats;
use bellwether_base::env::random;
use bellwether_testkit::coordination::{ROLES, Role};

use crate::cluster::{Cluster, Failures, host};
use crate::coordinators::SimulatedNodes;
use crate::environment::Environment;
use crate::guests::Guests;
use crate::lab::Lab;
use crate::leaks;
use crate::liveness;
use crate::observer::Observer;
use crate::operator;
use crate::placement;
use crate::plan::{Fault, Plan, Removals};
use crate::runner;
use crate::tally::{Counts, Tally};
use crate::trace::{self, Fingerprint};
use crate::watcher::Watches;
use crate::workload::Workload;

/// The time between two restarts of nodes that are down, after everything was healed.
const RESTART_PERIOD: Duration = Duration::from_millis(100);

/// The result of a history.
#[derive(Clone, Debug)]
pub struct Report {
    pub scenario: String,
    pub nodes: usize,
    pub environment: Environment,
    pub seed: u64,
    pub seconds: u64,
    /// Empty if the history passed.
    pub failures: Vec<String>,
    pub fingerprint: Fingerprint,
    pub simulated: Duration,
    pub operations: u64,
    pub acknowledged: u64,
    pub terms: usize,
    /// The number of faults that affected a node, and of other changes, by kind.
    pub fired: Counts,
    pub disk: DiskStats,
    /// The paths of all files in the data directories.
    pub files: BTreeSet<String>,
}

impl Report {
    /// The command that repeats this history.
    pub fn reproduce(&self) -> String {
        reproduce(&self.scenario, self.seed, self.seconds)
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Fingerprint { hash, events } = self.fingerprint;
        write!(
            f,
            "{} seed {}, {} nodes, {}: trace {hash:016x}, {events} events, {:.1} s, {} calls, {} writes acknowledged, {} terms, disk: {} syncs, {} writes lost, {} torn; {:?}",
            self.scenario,
            self.seed,
            self.nodes,
            self.environment,
            self.simulated.as_secs_f64(),
            self.operations,
            self.acknowledged,
            self.terms,
            self.disk.syncs,
            self.disk.lost_writes,
            self.disk.torn_writes,
            self.fired,
        )?;
        for failure in &self.failures {
            write!(f, "\nFAILED: {failure}")?;
        }
        if !self.failures.is_empty() {
            write!(f, "\n{}", self.reproduce())?;
        }
        Ok(())
    }
}

pub fn run(plan: Plan, trace_file: Option<PathBuf>) -> Report {
    let command = reproduce(&plan.scenario, plan.seed, plan.ends.as_secs());
    runner::in_own_thread(&command, move || in_this_thread(&plan, trace_file.as_deref()))
}

/// The command that repeats a history.
fn reproduce(scenario: &str, seed: u64, seconds: u64) -> String {
    format!(
        "reproduce: cargo run --release -p bellwether-sim --example sim -- --seed {seed} --seconds {seconds} {scenario}"
    )
}

fn in_this_thread(plan: &Plan, trace_file: Option<&Path>) -> Report {
    let failures = Failures::default();
    let workload = Rc::new(Workload::new(plan));
    let tally = Tally::default();
    let watches = Rc::new(Watches::new(plan, tally.clone()));
    let stats = Rc::new(RefCell::new(FinalStats::default()));
    let executed = runner::simulate(plan, trace_file, |sim| {
        execute(sim, plan, &workload, &watches, &failures, &tally, &stats)
    });
    failures.borrow_mut().extend(executed.err());
    failures.borrow_mut().extend(workload.verdict());
    failures.borrow_mut().extend(watches.verdict(&workload.facts));
    if let Some(from) = plan.serves_from
        && !workload.acknowledged_within(from..plan.ends)
    {
        failures.borrow_mut().push(format!("no write was acknowledged between {from:?} and the end"));
    }
    if let Some((node, until)) = plan.leads {
        let leaders = trace::leaders().first_seen;
        let early: Vec<&String> =
            leaders.iter().filter(|(at, _)| *at < until).map(|(_, host)| host).collect();
        if early != [&host(node)] {
            let why =
                format!("{} alone should have been elected before {until:?}, not {early:?}", host(node));
            failures.borrow_mut().push(why);
        }
    }
    failures.borrow_mut().extend(placement::verdict(plan, &trace::leaders().first_seen));
    if workload.acknowledged() == 0 {
        failures.borrow_mut().push("no write was ever acknowledged".to_owned());
    }
    report(plan, &workload, failures.take(), stats.take())
}

/// The statistics that remain of a cluster.
#[derive(Clone, Default)]
struct FinalStats {
    fired: Counts,
    disk: DiskStats,
    files: BTreeSet<String>,
    simulated: Duration,
}

fn report(plan: &Plan, workload: &Workload, failures: Vec<String>, stats: FinalStats) -> Report {
    // Includes random numbers and disk calls that caused no other event.
    trace::event(|| format!("end: {:?} {:?}", stats.disk, rand::RngExt::random::<u64>(&mut random::rng())));
    let terms = trace::leaders().by_term.len();
    Report {
        scenario: plan.scenario.clone(),
        nodes: plan.nodes(),
        environment: plan.environment.clone(),
        seed: plan.seed,
        seconds: plan.ends.as_secs(),
        failures,
        fingerprint: trace::end(),
        simulated: stats.simulated,
        operations: workload.issued(),
        acknowledged: workload.acknowledged(),
        terms,
        fired: stats.fired,
        disk: stats.disk,
        files: stats.files,
    }
}

fn execute(
    mut sim: turmoil::Sim<'_>,
    plan: &Plan,
    workload: &Rc<Workload>,
    watches: &Rc<Watches>,
    failures: &Failures,
    tally: &Tally,
    stats: &RefCell<FinalStats>,
) -> Result<(), String> {
    for id in 0..plan.clients {
        add_client(&mut sim, &format!("c{id}"), workload.clone().client(plan.seed, id));
    }
    for id in 0..plan.watchers {
        add_client(&mut sim, &format!("w{id}"), watches.clone().follow(workload.clone(), id));
    }
    // An idempotency key belongs to a user, and the sender becomes another when authentication is enabled.
    let takes_part = |role| plan.coordinates && !(plan.users && role == Role::Counter);
    for (id, role) in (0..).zip(ROLES).filter(|(_, role)| takes_part(*role)) {
        let (nodes, workload, seed) =
            (SimulatedNodes::new(plan, workload.clone()), workload.clone(), plan.seed);
        add_client(&mut sim, &format!("k{id}"), async move {
            workload.coordination.client(&nodes, role, seed ^ (id << 32)).await;
        });
    }
    add_client(&mut sim, "observer", Observer::new(plan).run(workload.clone(), failures.clone()));
    for (i, commits) in plan.commits.iter().enumerate() {
        let (check, failures) = (liveness::check(*commits, plan.nodes()), failures.clone());
        add_client(&mut sim, &format!("liveness{i}"), async move {
            let failure = check.await.err();
            failures.borrow_mut().extend(failure);
        });
    }
    if plan.users {
        let guests = Rc::new(Guests::new(plan, workload.clone(), failures.clone(), tally.clone()));
        let (host, guest) = (guests.clone().host(), guests.guest());
        add_client(&mut sim, "host", host);
        add_client(&mut sim, "guest", guest);
    }
    if plan.removals != Removals::None {
        add_client(&mut sim, "operator", operator::remove_members(plan.clone(), workload.clone()));
    }
    if plan.upgrades {
        add_client(&mut sim, "upgrader", operator::finish_upgrade(plan.nodes(), workload.clone()));
    }
    let lab = Rc::new(Lab::new(plan));
    if plan.lab {
        add_client(&mut sim, "lab", lab.clone().run(workload.clone()));
    }
    let mut cluster = Cluster::new(sim, plan, failures, lab.clone(), tally);
    let mut result = drive(&mut cluster, plan, &plan.faults, workload);
    if result.is_ok() && failures.borrow().is_empty() {
        let (check, failures) = (leaks::check(plan.nodes(), plan.convergence_timeout), failures.clone());
        add_client(&mut cluster.sim, "leaks", async move {
            let failure = check.await.err();
            failures.borrow_mut().extend(failure);
        });
        result = drive(&mut cluster, plan, &[], workload);
    }
    let simulated = cluster.sim.elapsed();
    workload.coordination.kinds().into_iter().for_each(|kind| tally.add(kind));
    if plan.is_short_of_memory && trace::compacted_by_leaders() > 0 {
        tally.add("compaction for memory");
    }
    let mut fired = tally.counts();
    fired.extend(lab.injected());
    *stats.borrow_mut() = FinalStats { fired, disk: cluster.disk_stats(), files: cluster.files(), simulated };
    result
}

/// Runs a client on a host of its own. Clients report through [`Failures`], so turmoil always sees a success.
fn add_client(sim: &mut turmoil::Sim<'_>, name: &str, client: impl Future<Output = ()> + 'static) {
    sim.client(name, async move {
        client.await;
        Ok(())
    });
}

/// Runs the cluster until all clients have ended.
fn drive(
    cluster: &mut Cluster<'_>,
    plan: &Plan,
    faults: &[(Duration, Fault)],
    workload: &Workload,
) -> Result<(), String> {
    let mut faults = faults.iter().peekable();
    let mut restart_at = plan.ends;
    loop {
        let now = cluster.sim.elapsed();
        while let Some((_, fault)) = faults.next_if(|(at, _)| *at <= now && *at < plan.ends) {
            cluster.inject(*fault);
        }
        if plan.interrupts_joins && now < plan.ends {
            cluster.interrupt_joins();
        }
        if now >= plan.ends && !workload.is_stopped() {
            trace::event(|| "the end: everything is healed".to_owned());
            cluster.heal();
            workload.stop();
        }
        if now >= restart_at {
            // Repeated, because a node that drains goes down later.
            cluster.restart();
            restart_at = now + RESTART_PERIOD;
        }
        let ended = runner::step(cluster)?;
        std::thread::sleep(plan.waste);
        if ended {
            return Ok(());
        }
    }
}
