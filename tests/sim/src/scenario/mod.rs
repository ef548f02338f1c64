//! Scenarios: scripts that act on a simulated cluster step by step, and check each response.
//!
//! ```text
//! Scenario::new(3).run(|cluster| {
//!     let old = cluster.wait_leader();
//!     cluster.put(old, "/key/a", "1").expect(200);
//!
//!     cluster.kill9(old);
//!     let new = cluster.wait_leader_other_than(old);
//!     cluster.get(new, "/key/a?consistency=linearizable").expect(200);
//! });
//! ```
//!
//! The nodes have the settings that users get. Time passes only inside the methods of [`Cluster`], so a script can
//! check how long a step takes, however busy the machine is. Any scenario also fails if a node exits, a task panics,
//! or a term has two leaders. `docs/internals/simulation.md` lists the variables that choose the seeds.

mod clients;
mod cluster;
mod lab;
mod waits;

use std::cell::Cell;
use std::ops::RangeInclusive;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use bellwether_base::env::planted::Bug;

pub use self::clients::Clients;
pub use self::cluster::{Cluster, Pending};
use crate::cluster::host;
use crate::environment::Environment;
use crate::plan::{Plan, REQUEST_TIMEOUT};
use crate::{runner, trace};

/// The simulated time after which a request or a wait fails.
const WAIT_TIMEOUT: Duration = Duration::from_secs(30);
/// The round trips between the nodes, in milliseconds.
const LAN_MS: RangeInclusive<f64> = 0.1..=1.0;
/// A node zeroes smaller segments of its log on a small disk. Whole ones would take most of a scenario's time.
const DISK_BYTES: u64 = 200 << 20;
/// The end of each node's log that a failure shows, in lines.
const SHOWN_LINES: usize = 15;

thread_local! {
    /// See [`expect_caught`].
    static BUG: Cell<Option<Bug>> = const { Cell::new(None) };
}

/// The cluster with which a script begins.
pub struct Scenario {
    /// The flags of each node.
    flags: Vec<Vec<String>>,
    lab: bool,
    has_latency: bool,
}

impl Scenario {
    /// So many nodes on a LAN. The seed draws its jitter and bandwidth, and the speed of the disks.
    pub fn new(nodes: usize) -> Self {
        Self { flags: vec![Vec::new(); nodes], lab: false, has_latency: true }
    }

    /// Three nodes with `--lab`, whose links can have faults.
    pub fn lab() -> Self {
        Self { lab: true, ..Self::new(3) }
    }

    /// Round trips take 1 ms. Otherwise the steps of the simulation stretch even those of a LAN to several.
    pub fn without_latency(self) -> Self {
        Self { has_latency: false, ..self }
    }

    /// Gives every node a flag of `bellwether serve`, as `--name=value`.
    pub fn with(mut self, flag: &str) -> Self {
        self.flags.iter_mut().for_each(|flags| flags.push(flag.to_owned()));
        self
    }

    /// Like [`Scenario::with`], for one node.
    pub fn with_on(mut self, i: usize, flag: &str) -> Self {
        self.flags[i].push(flag.to_owned());
        self
    }

    /// Starts the nodes and runs the script, once for each seed.
    pub fn run(self, script: impl Fn(&Cluster) + Send + Sync + 'static) {
        let test = std::thread::current().name().unwrap_or_default().to_owned();
        let script = Arc::new(script);
        let (first, seeds) = (number_in("TEST_SEED"), number_in("TEST_SEEDS"));
        assert!(seeds > 0, "TEST_SEEDS must be at least 1");

        for seed in (first..=u64::MAX).take(seeds as usize) {
            let command = format!(
                "reproduce: TEST_SEED={seed} cargo test --workspace --profile dev --test scenarios {test}"
            );
            let (plan, script) = (self.plan(seed), script.clone());
            match runner::in_own_thread(&command, move || play(&plan, &*script)) {
                Ok(hash) => println!("{test}, seed {seed}: trace {hash:016x}"),
                Err(why) => panic!("{why}\n{command}"),
            }
        }
    }

    fn plan(&self, seed: u64) -> Plan {
        let lan = Environment::draw(seed, LAN_MS);
        Plan {
            seed,
            starts: vec![Duration::ZERO; self.flags.len()],
            flags: self.flags.clone(),
            disk_bytes: Some(DISK_BYTES),
            lab: self.lab,
            bug: BUG.get(),
            environment: if self.has_latency { lan } else { lan.without_latency() },
            deadline: REQUEST_TIMEOUT,
            convergence_timeout: WAIT_TIMEOUT,
            ..Plan::default()
        }
    }
}

/// Returns the hash of the trace, or the ends of the nodes' logs and the reason of the failure.
fn play(plan: &Plan, script: &dyn Fn(&Cluster)) -> Result<u64, String> {
    let trace_file = std::env::var_os("SIM_TRACE").map(PathBuf::from);
    let played = runner::simulate(plan, trace_file.as_deref(), |sim| {
        script(&Cluster::started(sim, plan));

        let leaders = trace::leaders().by_term;
        assert!(!leaders.is_empty(), "no log names a leader");
        assert!(leaders.values().all(|names| names.len() == 1), "two leaders in one term: {leaders:?}");
        Ok(())
    });

    let hash = trace::end().hash;
    played.map(|()| hash).map_err(|why| (0..plan.nodes()).map(end_of_log).chain([why]).collect())
}

fn end_of_log(node: usize) -> String {
    let log = trace::log(&host(node));
    let lines: Vec<&str> = log.lines().collect();
    format!("--- {}\n{}\n", host(node), lines[lines.len().saturating_sub(SHOWN_LINES)..].join("\n"))
}

/// The default is 1.
fn number_in(variable: &str) -> u64 {
    let Ok(text) = std::env::var(variable) else { return 1 };
    text.parse().unwrap_or_else(|_| panic!("{variable} must be a number, but is {text:?}"))
}

/// Expects that a test fails with this `symptom` in its message if the nodes have the bug.
pub fn expect_caught(bug: Bug, test: fn(), symptom: &str) {
    BUG.set(Some(bug));
    let outcome = std::panic::catch_unwind(test);
    BUG.set(None);

    let panic = outcome.expect_err("the scenario has passed despite the bug");
    let message = panic.downcast_ref::<String>().and_then(|text| text.rsplit_once("panicked: "));
    assert!(message.is_some_and(|(_, why)| why.contains(symptom)), "it has failed for another reason");
}
