//! The main comparison: latency, throughput and CPU time per request with etcd's own Go client (`bench/client`).
//!
//! A round starts a cluster of every system, and runs each workload on all of them before the next workload. The
//! speed of a shared machine drifts within minutes, so ratios are taken within a round, and each round begins with
//! another system.

mod report;

use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use bellwether_load::probe::process::CpuTime;
use bellwether_load::target::Target;
use bellwether_load::target::etcd::EtcdTarget;
use bellwether_testkit::{Cluster, etcd_version};
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

use super::{Compare, FEW_CONNECTIONS, FILL_CLIENTS, accepted};
use crate::probe::machine::Machine;

const CLIENTS: usize = 64;
const VALUE_BYTES: usize = 256;
/// The time for a system to write what it has buffered, before the next one is measured.
const REST: Duration = Duration::from_secs(1);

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

/// Reads come first, because afterwards the faster system has more data.
const WORKLOADS: [Workload; 15] = [
    at_rate("linearizable get, 1,500 per second", "get", 1500),
    workload("linearizable get, 1 client", "get", 1),
    workload("linearizable get, 64 clients", "get", CLIENTS),
    workload("range of 1,000 rows, 16 clients", "range", 16),
    at_rate("put, 200 per second", "put", 200),
    at_rate("put, 600 per second", "put", 600),
    at_rate("put, 1,500 per second", "put", 1500),
    at_rate("put, 2,500 per second", "put", 2500),
    workload("put, 1 client", "put", 1),
    workload("put, 8 clients", "put", 8),
    workload("put, 64 clients", "put", CLIENTS),
    Workload { connections: FEW_CONNECTIONS, ..workload("put, 64 clients on 3 connections", "put", CLIENTS) },
    workload("compare-and-swap, 64 clients", "swap", CLIENTS),
    Workload { value_bytes: 4 << 10, ..workload("put of 4 kB, 64 clients", "put", CLIENTS) },
    Workload { value_bytes: 64 << 10, ..workload("put of 64 kB, 64 clients", "put", CLIENTS) },
];

#[derive(Clone, Copy, Debug, Serialize)]
struct Plan {
    quick: bool,
    rounds: usize,
    keys: u64,
    warmup: Duration,
    window: Duration,
    idle: Duration,
}

impl Plan {
    fn new(quick: bool, rounds: Option<u16>) -> Self {
        let seconds = Duration::from_secs;
        let (usual_rounds, keys, window, idle) = if quick { (1, 10_000, 2, 2) } else { (3, 100_000, 4, 15) };
        let rounds = rounds.map_or(usual_rounds, usize::from);
        Self { quick, rounds, keys, warmup: seconds(1), window: seconds(window), idle: seconds(idle) }
    }
}

#[derive(Debug, Serialize)]
pub struct Ordinary {
    plan: Plan,
    machine: Machine,
    version: String,
    etcd_version: String,
    workloads: Vec<Workload>,
    /// This version comes first, and etcd last.
    systems: Vec<Results>,
}

#[derive(Debug, Serialize)]
struct Results {
    name: String,
    rounds: Vec<Round>,
}

#[derive(Debug, Default, Serialize)]
struct Round {
    /// The share of one core that three idle nodes use together.
    idle_cores: f64,
    /// One for each workload.
    loads: Vec<Measured>,
}

#[derive(Clone, Copy, Debug, Serialize)]
struct Measured {
    per_second: f64,
    /// The CPU time of all nodes for one request.
    cpu_us: f64,
    median_us: f64,
    p99_us: f64,
}

pub async fn run(compare: &Compare) -> Result<Ordinary> {
    let client = compare.client.as_deref().context("--client must name the program from bench/client")?;
    let plan = Plan::new(compare.quick, compare.rounds);
    let workloads: Vec<_> = WORKLOADS.into_iter().filter(|load| compare.wants(load.title)).collect();
    ensure!(!workloads.is_empty(), "no row has the text of --only in its name");
    let systems = compare.systems();
    let empty = systems.iter().map(|system| Results { name: system.name.clone(), rounds: Vec::new() });
    let mut results: Vec<_> = empty.collect();

    for round in 0..plan.rounds {
        eprintln!("round {} of {}", round + 1, plan.rounds);
        let mut sides = Vec::new();
        for (number, (system, results)) in systems.iter().zip(&mut results).enumerate() {
            let cluster = system.cluster(&compare.dir.join(format!("ordinary-{number}")))?;
            sides.push((system.name.as_str(), cluster, results.rounds.push_mut(Round::default())));
        }
        sides.rotate_left(round % systems.len());
        measure_round(&mut sides, &workloads, client, &plan).await?;
    }
    let etcd_version = etcd_version(&compare.etcd)?;
    let version = Command::new(&compare.bellwether).arg("--version").output()?.stdout;
    let version = String::from_utf8(version)?.trim().to_owned();
    Ok(Ordinary { plan, machine: Machine::here(), version, etcd_version, workloads, systems: results })
}

async fn measure_round(
    sides: &mut [(&str, Cluster, &mut Round)],
    workloads: &[Workload],
    client: &Path,
    plan: &Plan,
) -> Result<()> {
    for (_, cluster, _) in &*sides {
        accepted::start(cluster, &EtcdTarget::new(&cluster.urls(), None)?).await?;
    }
    sleep(REST).await;
    let before = sides.iter().map(|(_, cluster, _)| CpuTime::of(&cluster.pids()));
    let before = before.collect::<Result<Vec<_>>>()?;
    sleep(plan.idle).await;
    for ((_, cluster, round), before) in sides.iter_mut().zip(before) {
        round.idle_cores = CpuTime::of(&cluster.pids())?.since(&before).div_duration_f64(plan.idle);
    }

    for (_, cluster, _) in &*sides {
        let target = EtcdTarget::new(&cluster.urls(), Some(FEW_CONNECTIONS))?;
        bellwether_load::fill(&target, plan.keys, VALUE_BYTES, FILL_CLIENTS * 4).await?;
    }
    for workload in workloads {
        for (name, cluster, round) in &mut *sides {
            sleep(REST).await;
            let title = format!("{name}: {}", workload.title);
            let measured = measure(cluster, workload, client, plan).await.context(title.clone())?;
            let Measured { per_second, cpu_us, median_us, .. } = measured;
            eprintln!("{title}: {per_second:.0}/s, median {median_us} µs, {cpu_us:.0} µs of CPU time");
            round.loads.push(measured);
            cluster.check()?;
        }
    }
    Ok(())
}

/// The last line of the client.
#[derive(Deserialize)]
struct Counted {
    seconds: f64,
    requests: f64,
    median_us: f64,
    p99_us: f64,
    errors: u64,
    first_error: Option<String>,
}

async fn measure(cluster: &Cluster, workload: &Workload, client: &Path, plan: &Plan) -> Result<Measured> {
    // A single client would otherwise meet the leader in some rounds only.
    let mut urls = cluster.urls();
    let leader = EtcdTarget::new(&urls, None)?.leader().await?;
    urls.rotate_left(leader);

    let Workload { request, clients, connections, value_bytes, rate, .. } = workload;
    let arguments = [
        format!("-endpoints={}", urls.join(",")),
        format!("-workload={request}"),
        format!("-clients={clients}"),
        format!("-connections={connections}"),
        format!("-value-bytes={value_bytes}"),
        format!("-rate={rate}"),
        format!("-keys={}", plan.keys),
        format!("-warmup={:?}", plan.warmup),
        format!("-window={:?}", plan.window),
    ];
    let started = Command::new(client).args(arguments).stdout(Stdio::piped()).spawn();
    let mut child = started.with_context(|| format!("starting {}", client.display()))?;
    let mut lines = BufReader::new(child.stdout.take().context("no output")?).lines();
    lines.next().context("the client ended in its warm-up")??;
    let before = CpuTime::of(&cluster.pids())?;
    let last = lines.next().context("the client ended without a result")??;
    let cpu = CpuTime::of(&cluster.pids())?.since(&before);
    child.wait()?;

    let Counted { seconds, requests, median_us, p99_us, errors, first_error } = serde_json::from_str(&last)?;
    ensure!(errors == 0, "{errors} errors, such as: {}", first_error.unwrap_or_default());
    Ok(Measured {
        per_second: requests / seconds,
        cpu_us: cpu.as_secs_f64() * 1e6 / requests,
        median_us,
        p99_us,
    })
}
