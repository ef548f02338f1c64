//! A simulated machine, which runs the real node.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bellwether_base::env::fake_disk::{DiskStats, FakeDisk};
use bellwether_base::env::{Security, Threads, Workers, World};
use bellwether_base::types::DEFAULT_LEADER_PRIORITY;
use bellwether_node::config::{Config, Settings};
use clap::Parser;
use tokio::sync::Notify;

use crate::cluster::{Failures, PORT, RESTART_DELAY, authority, host};
use crate::disk_fault::DiskFault;
use crate::environment::Environment;
use crate::operator::add_member;
use crate::plan::Plan;
use crate::tally::Tally;
use crate::trace;
use crate::world::{NodeNet, SimClock, sync_delay};

/// Small values, so that a history includes rotation, purges and snapshots.
const LOG_SEGMENT_BYTES: u64 = 64 * 1024;
const SNAPSHOT_EVERY_ENTRIES: u64 = 150;
const LOG_KEEP_ENTRIES: u64 = 50;
const SCRUB_INTERVAL_MS: u64 = 1000;
/// A node keeps 32 MiB for itself, and gives a seventh of the rest to the history: here about a hundred revisions.
const LITTLE_MEMORY_BYTES: u64 = (32 << 20) + 7 * 2048;
/// The log format of the version to which a history upgrades.
const NEXT_FORMAT: u32 = bellwether_base::proto::BATCH_FORMAT + 1;

/// One machine, with everything that survives the end of its process.
pub struct Machine {
    pub node: usize,
    environment: Environment,
    pub disk: RefCell<FakeDisk>,
    /// The statistics of the disks that this machine has lost.
    pub lost_disks: RefCell<Vec<DiskStats>>,
    pub clock: SimClock,
    /// Sends SIGTERM to the current process.
    pub terminate: RefCell<Arc<Notify>>,
    starts_at: Duration,
    config: Config,
    usable_memory: fn() -> Option<u64>,
    /// True if the machine next boots without a node, and so only refuses connections.
    pub boots_idle: Cell<bool>,
    /// True once the node acts as the next version.
    pub is_upgraded: Cell<bool>,
    /// True after an operator has added or removed the node. From then on it asks to join as a new member.
    joins: Cell<bool>,
    /// The time that a sync takes, from the next boot on.
    pub sync_delay: Cell<fn() -> Duration>,
    pub disk_fault: Cell<DiskFault>,
    /// The message with which the process has just ended, until the supervisor has seen it.
    pub ended_with: RefCell<Option<String>>,
    /// How often a process has ended with an error on this disk.
    pub exits: Cell<u32>,
    failures: Failures,
    tally: Tally,
}

#[derive(Parser)]
struct Serve {
    #[command(flatten)]
    settings: Settings,
}

fn flag((name, value): (&str, String)) -> String {
    format!("--{name}={value}")
}

/// The settings of a real server, read by its own parser.
fn config(node: usize, plan: &Plan) -> Config {
    let url = |node: usize| format!("http://{}", authority(node));
    let peers: Vec<String> = (0..plan.initial_members()).filter(|peer| *peer != node).map(url).collect();
    let addresses = [
        ("node-id", host(node)),
        ("listen", "0.0.0.0".to_owned()),
        ("port", PORT.to_string()),
        ("peers", peers.join(",")),
        // Authentication needs the setting. The file is never read: `Environment` stands for the secret's round trip.
        ("cluster-secret-file", "secret".to_owned()),
    ];
    let settings = [
        ("election", plan.election.to_owned()),
        ("leader-priority", plan.priorities.get(node).unwrap_or(&DEFAULT_LEADER_PRIORITY).to_string()),
        ("leader-placement", (!plan.ignores_rtt).to_string()),
        ("log-segment-bytes", LOG_SEGMENT_BYTES.to_string()),
        ("snapshot-every-entries", SNAPSHOT_EVERY_ENTRIES.to_string()),
        ("log-keep-entries", LOG_KEEP_ENTRIES.to_string()),
        ("scrub-interval-ms", SCRUB_INTERVAL_MS.to_string()),
    ];
    let settings = plan.flags.get(node).cloned().unwrap_or_else(|| settings.map(flag).into());
    let flags = addresses.map(flag).into_iter().chain(settings);
    let lab = plan.lab.then(|| "--lab".to_owned());
    let advertised = (node >= plan.initial_members()).then(|| format!("--advertise-url={}", url(node)));
    let arguments = std::iter::once("serve".to_owned()).chain(flags).chain(lab).chain(advertised);
    let parsed = Serve::try_parse_from(arguments);
    parsed.expect("flags that the server knows").settings.validate().expect("settings that it takes")
}

impl Machine {
    pub fn new(node: usize, plan: &Plan, failures: &Failures, tally: &Tally) -> Self {
        let disk = FakeDisk::new();
        disk.set_capacity(plan.disk_bytes);
        Self {
            node,
            environment: plan.environment.clone(),
            disk: disk.into(),
            lost_disks: RefCell::default(),
            clock: SimClock::default(),
            terminate: RefCell::default(),
            starts_at: plan.starts[node],
            config: config(node, plan),
            usable_memory: if plan.is_short_of_memory { || Some(LITTLE_MEMORY_BYTES) } else { || None },
            // An operator adds only nodes with the newest version.
            is_upgraded: Cell::new(plan.upgrades && node >= plan.initial_members()),
            boots_idle: Cell::default(),
            sync_delay: Cell::new(sync_delay),
            joins: Cell::default(),
            disk_fault: Cell::default(),
            ended_with: RefCell::default(),
            exits: Cell::default(),
            failures: failures.clone(),
            tally: tally.clone(),
        }
    }

    /// Runs the processes of this machine, from the first start to the end.
    pub async fn run(self: Rc<Self>) -> turmoil::Result {
        if self.boots_idle.get() {
            return std::future::pending().await;
        }
        let asleep = self.starts_at.saturating_sub(turmoil::sim_elapsed().unwrap_or_default());
        tokio::time::sleep(asleep).await;
        // Only the nodes that an operator adds advertise their URL.
        if let Some(url) = &self.config.advertise_url
            && !self.joins.get()
        {
            add_member(url, self.config.peers.len()).await;
            self.tally.add("member added");
            self.joins.set(true);
        }
        while self.run_once().await {
            trace::event(|| "removed: it joins with an empty disk".to_owned());
            self.tally.add("member removed");
            self.joins.set(true);
            self.lose_disk();
        }
        Ok(())
    }

    pub fn lose_disk(&self) {
        self.change_disk(FakeDisk::new());
    }

    pub fn change_disk(&self, disk: FakeDisk) {
        let lost = self.disk.replace(disk);
        self.lost_disks.borrow_mut().push(lost.stats());
        self.disk_fault.take();
        self.exits.take();
    }

    /// Runs the node on this disk until it ends, or until `stop` is ready.
    async fn serve(&self, disk: &FakeDisk, stop: impl Future<Output = ()>) -> Result<(), String> {
        let world = World {
            net: Arc::new(NodeNet::new(self.node, self.environment.clone())),
            disk: Arc::new(disk.boot()),
            etcd: None,
            clock: Arc::new(self.clock.clone()),
            usable_memory: self.usable_memory,
            workers: Workers::Tasks { delay: self.sync_delay.get() },
            threads: Threads::default(),
            security: Security::default(),
        };
        let mut config = Config { joins: self.joins.get(), ..self.config.clone() };
        if self.is_upgraded.get() {
            config.newest_format = NEXT_FORMAT;
        }
        let ended =
            bellwether_server::serve::run_in(config, world, stop).await.map_err(|why| format!("{why:#}"));
        ended.inspect_err(|why| trace::event(|| format!("the node ended: {why}")))
    }

    /// Runs one process. Returns true if the node ended because it was removed.
    async fn run_once(&self) -> bool {
        let terminate = Arc::new(Notify::new());
        self.terminate.replace(terminate.clone());
        let disk = self.disk.borrow().clone();
        let Err(why) = self.serve(&disk, terminate.notified()).await else {
            trace::event(|| "the node stopped".to_owned());
            return false;
        };

        // After a power cut, the messages of the process do not count.
        if !disk.stopped() {
            if why.contains("was removed from cluster") {
                return true;
            }
            let failure = format!("{} ended: {why}", self.config.name);
            if !self.disk_fault.get().explains(&why) && !self.failures.borrow().contains(&failure) {
                self.failures.borrow_mut().push(failure);
            }
            self.ended_with.replace(Some(why));
        }
        std::future::pending().await
    }

    /// Runs a forgotten copy of this machine under a supervisor of its own. It must never disturb the original.
    pub async fn run_clone(self: Rc<Self>, disk: FakeDisk) -> turmoil::Result {
        loop {
            let _ = self.serve(&disk, std::future::pending()).await;
            disk.kill();
            tokio::time::sleep(RESTART_DELAY).await;
        }
    }
}
