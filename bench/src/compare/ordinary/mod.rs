//! The main comparison: latency, throughput, CPU time, failover and memory, with the usual Go clients (`bench/client`).
//!
//! A round starts a cluster of every system, and runs each workload on all of them before the next workload. The
//! speed of a shared machine drifts within minutes, so ratios are taken within a round, and each round begins with
//! another system.

mod outages;
mod report;

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use bellwether_load::probe::process::CpuTime;
use bellwether_testkit::etcd_version;
use serde::Serialize;
use tokio::time::sleep;

use super::client::Measured;
use super::page::RunInfo;
use super::ratios::Results;
use super::round;
use super::system::Kind;
use super::{Compare, zookeeper};
use crate::probe::memory::memory_mib;

use outages::OUTAGES;

const CLIENTS: usize = 64;
const VALUE_BYTES: usize = 256;
/// The time for a system to write what it has buffered, before the next one is measured.
const QUIET_PERIOD: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, Debug, Serialize)]
struct Workload {
    title: &'static str,
    /// The name in `bench/client`.
    request: &'static str,
    clients: usize,
    connections: usize,
    value_bytes: usize,
    /// Requests per second that arrive at random. With 0, each client sends its next request after a response.
    rate: u32,
}

const fn workload(title: &'static str, request: &'static str, clients: usize) -> Workload {
    Workload { title, request, clients, connections: clients, value_bytes: VALUE_BYTES, rate: 0 }
}

const fn at_rate(title: &'static str, request: &'static str, rate: u32) -> Workload {
    Workload { rate, ..workload(title, request, CLIENTS) }
}

impl Workload {
    /// ZooKeeper has no linearizable read, and no HTTP API.
    fn runs_on(&self, kind: Kind) -> bool {
        kind != Kind::ZooKeeper || matches!(self.request, "put" | "swap")
    }
}

/// Reads come first, because afterwards the faster system has more data.
const WORKLOADS: [Workload; 20] = [
    at_rate("linearizable get, 1,500 per second", "get", 1500),
    workload("linearizable get, 1 client", "get", 1),
    workload("linearizable get, 64 clients", "get", CLIENTS),
    workload("linearizable get over HTTP, 1 client", "http-get", 1),
    workload("linearizable get over HTTP, 64 clients", "http-get", CLIENTS),
    workload("range of 1,000 rows, 16 clients", "range", 16),
    at_rate("put, 50 per second", "put", 50),
    at_rate("put, 200 per second", "put", 200),
    at_rate("put, 600 per second", "put", 600),
    at_rate("put, 1,500 per second", "put", 1500),
    at_rate("put, 2,500 per second", "put", 2500),
    workload("put, 1 client", "put", 1),
    workload("put, 8 clients", "put", 8),
    workload("put, 64 clients", "put", CLIENTS),
    Workload { connections: 3, ..workload("put, 64 clients on 3 connections", "put", CLIENTS) },
    workload("put over HTTP, 1 client", "http-put", 1),
    workload("put over HTTP, 64 clients", "http-put", CLIENTS),
    workload("compare-and-swap, 64 clients", "swap", CLIENTS),
    Workload { value_bytes: 4 << 10, ..workload("put of 4 kB, 64 clients", "put", CLIENTS) },
    Workload { value_bytes: 64 << 10, ..workload("put of 64 kB, 64 clients", "put", CLIENTS) },
];

#[derive(Clone, Copy, Debug, Serialize)]
struct Plan {
    rounds: usize,
    keys: u64,
    warmup: Duration,
    window: Duration,
    idle: Duration,
    /// The load on ZooKeeper before it is measured, until its JIT compiler has finished.
    jit: Duration,
}

impl Plan {
    fn new(quick: bool, rounds: Option<u16>) -> Self {
        let (usual_rounds, keys, [window, idle, jit]) =
            if quick { (1, 10_000, [1, 1, 2]) } else { (3, 100_000, [4, 10, 45]) };
        let [warmup, window, idle, jit] = [1, window, idle, jit].map(Duration::from_secs);
        Self { rounds: rounds.map_or(usual_rounds, usize::from), keys, warmup, window, idle, jit }
    }
}

#[derive(Debug, Serialize)]
pub struct Ordinary {
    plan: Plan,
    circumstances: RunInfo,
    etcd_version: String,
    zookeeper_version: Option<String>,
    workloads: Vec<Workload>,
    /// This version comes first.
    systems: Vec<Results<Round>>,
}

#[derive(Debug, Default, Serialize)]
struct Round {
    /// The share of one core that three idle nodes use together.
    idle_cores: f64,
    /// The memory of the largest node, without keys and with them.
    empty_mib: f64,
    filled_mib: f64,
    /// By the title of the workload.
    loads: BTreeMap<&'static str, Measured>,
    /// The seconds without an accepted write, by the title of the outage.
    gaps: BTreeMap<&'static str, f64>,
}

type Side<'a> = round::Side<'a, Round>;

pub async fn run(compare: &Compare) -> Result<Ordinary> {
    let program = compare.client.as_deref().context("--client must name the program from bench/client")?;
    let plan = Plan::new(compare.quick, compare.rounds);
    let workloads: Vec<_> = WORKLOADS.into_iter().filter(|load| compare.wants(load.title)).collect();
    let outages: Vec<_> = OUTAGES.into_iter().filter(|(title, _)| compare.wants(title)).collect();
    ensure!(!workloads.is_empty() || !outages.is_empty(), "no row has the text of --only in its name");

    let (circumstances, etcd_version) = (compare.circumstances().await?, etcd_version(&compare.etcd)?);
    let zookeeper_version = compare.zookeeper.as_deref().map(zookeeper::version).transpose()?;
    let systems = compare.systems();
    let empty = systems.iter().map(|system| Results { name: system.name.clone(), rounds: Vec::new() });
    let mut results: Vec<_> = empty.collect();

    for round in 0..plan.rounds {
        eprintln!("round {} of {}", round + 1, plan.rounds);
        let mut sides = round::begin(&systems, &mut results, &compare.dir, program, plan.keys)?;

        start(&mut sides, &plan).await?;
        measure_loads(&mut sides, &workloads, &plan).await?;
        // Outages come last, because a restarted node is not the same as before.
        for (title, signal) in &outages {
            for side in &mut sides {
                let name = format!("{}: {title}", side.system.name);
                let seconds = outages::measure(side, *signal).await.context(name.clone())?;
                eprintln!("{name}: {seconds:.3} s");
                side.round.gaps.insert(title, seconds);
            }
        }
    }
    Ok(Ordinary { plan, circumstances, etcd_version, zookeeper_version, workloads, systems: results })
}

/// Starts and fills the clusters, and measures them at rest.
async fn start(sides: &mut [Side<'_>], plan: &Plan) -> Result<()> {
    for Side { system, cluster, .. } in &*sides {
        cluster.launch_all()?;
        system.until_healthy(cluster).await.context(system.name.clone())?;
    }

    sleep(QUIET_PERIOD).await;
    let before = sides.iter().map(|side| CpuTime::of(&side.cluster.pids())).collect::<Result<Vec<_>>>()?;
    sleep(plan.idle).await;
    for (Side { cluster, round, .. }, before) in sides.iter_mut().zip(before) {
        round.idle_cores = CpuTime::of(&cluster.pids())?.since(&before).div_duration_f64(plan.idle);
        round.empty_mib = memory_mib(cluster)?;
    }

    for side in sides {
        side.client.fill(&side.cluster.urls(), "fill")?;
        sleep(QUIET_PERIOD).await;
        side.round.filled_mib = memory_mib(&side.cluster)?;
        if side.system.kind == Kind::ZooKeeper {
            measure(side, &workload("", "put", CLIENTS), &Plan { window: plan.jit, ..*plan }).await?;
        }
    }
    Ok(())
}

async fn measure_loads(sides: &mut [Side<'_>], workloads: &[Workload], plan: &Plan) -> Result<()> {
    for workload in workloads {
        for side in sides.iter_mut().filter(|side| workload.runs_on(side.system.kind)) {
            sleep(QUIET_PERIOD).await;
            let title = format!("{}: {}", side.system.name, workload.title);
            let measured = measure(side, workload, plan).await.context(title.clone())?;
            let Measured { per_second, cpu_us, median_us, .. } = measured;
            eprintln!("{title}: {per_second:.0}/s, median {median_us} µs, {cpu_us:.0} µs of CPU time");
            side.round.loads.insert(workload.title, measured);
            side.cluster.check()?;
        }
    }
    Ok(())
}

async fn measure(side: &Side<'_>, workload: &Workload, plan: &Plan) -> Result<Measured> {
    let Side { system, cluster, client, .. } = side;
    // A single client would otherwise meet the leader in some rounds only.
    let mut urls = cluster.urls();
    let leader = system.leader(&urls).await?;
    urls.rotate_left(leader);

    let Workload { request, clients, connections, value_bytes, rate, .. } = workload;
    let flags = [
        format!("-clients={clients}"),
        format!("-connections={connections}"),
        format!("-value-bytes={value_bytes}"),
        format!("-rate={rate}"),
        format!("-warmup={:?}", plan.warmup),
        format!("-window={:?}", plan.window),
    ];
    client.start(&urls, request, &flags)?.measure(cluster)
}
