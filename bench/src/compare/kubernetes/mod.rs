//! A store under a Kubernetes control plane: its size on disk, its cost while idle, and its speed under updates of
//! pods.
//!
//! Bytes and idle CPU time are measured on all systems at once. For speed, the systems take short turns, because that
//! of a shared machine drifts within a minute.

mod report;

use std::time::Duration;

use anyhow::{Context, Result};
use bellwether_load::probe::process::{CpuTime, written_bytes};
use bellwether_testkit::{Cluster, NODES, etcd_version};
use serde::Serialize;
use tokio::time::sleep;

use super::Compare;
use super::client::Measured;
use super::page::RunInfo;
use super::ratios::Results;
use super::round;
use super::system::Kind;
use crate::probe::disk::file_bytes;

/// The value of each pod, which the client has built in.
const POD_BYTES: usize = include_bytes!("../../../client/pod.pb").len();
const CLIENTS: usize = 64;
/// The load of a quiet cluster.
const SLOW_PUTS_PER_SECOND: u32 = 5;
const SLOW_PUT_BYTES: usize = 500;
/// The time for a system to finish its compaction, before the next one has its turn.
const QUIET_PERIOD: Duration = Duration::from_secs(2);

#[derive(Clone, Copy, Debug, Serialize)]
struct Plan {
    rounds: usize,
    pods: u64,
    /// The time after the pods are written, in which each system writes what it has buffered.
    settle: Duration,
    idle: Duration,
    slow_puts: Duration,
    turns: usize,
    turn: Duration,
}

impl Plan {
    fn new(quick: bool, rounds: Option<u16>) -> Self {
        let (usual_rounds, pods, turns, seconds) =
            if quick { (1, 1_000, 1, [1, 4, 4, 1]) } else { (3, 10_000, 3, [10, 60, 30, 3]) };
        let [settle, idle, slow_puts, turn] = seconds.map(Duration::from_secs);
        Self { rounds: rounds.map_or(usual_rounds, usize::from), pods, settle, idle, slow_puts, turns, turn }
    }
}

#[derive(Debug, Serialize)]
pub struct Kubernetes {
    plan: Plan,
    circumstances: RunInfo,
    etcd_version: String,
    /// This version comes first.
    systems: Vec<Results<Round>>,
}

/// Bytes are the mean of the nodes.
#[derive(Debug, Default, Serialize)]
struct Round {
    file_bytes: f64,
    idle: Usage,
    written_bytes_per_put: f64,
    turns: Vec<Measured>,
}

#[derive(Clone, Copy, Debug, Default, Serialize)]
struct Usage {
    written_bytes: f64,
    /// Of all nodes together.
    cpu_seconds: f64,
}

impl Usage {
    /// Since the start of the nodes.
    fn of(cluster: &Cluster) -> Result<Self> {
        let pids = cluster.pids();
        let mean = |bytes: fn(u32) -> Result<u64>| -> Result<f64> {
            Ok(pids.iter().copied().map(bytes).sum::<Result<u64>>()? as f64 / NODES as f64)
        };
        let cpu_seconds = CpuTime::of(&pids)?.since(&CpuTime::of(&[])?).as_secs_f64();
        Ok(Self { written_bytes: mean(written_bytes)?, cpu_seconds })
    }

    fn since(self, before: Self) -> Self {
        Self {
            written_bytes: self.written_bytes - before.written_bytes,
            cpu_seconds: self.cpu_seconds - before.cpu_seconds,
        }
    }
}

type Side<'a> = round::Side<'a, Round>;

pub async fn run(compare: &Compare) -> Result<Kubernetes> {
    let program = compare.client.as_deref().context("--client must name the program from bench/client")?;
    let plan = Plan::new(compare.quick, compare.rounds);
    let (circumstances, etcd_version) = (compare.circumstances().await?, etcd_version(&compare.etcd)?);
    let systems = compare.systems();
    let empty = systems.iter().map(|system| Results { name: system.name.clone(), rounds: Vec::new() });
    let mut results: Vec<_> = empty.collect();

    for round in 0..plan.rounds {
        eprintln!("round {} of {}", round + 1, plan.rounds);
        let mut sides = round::begin(&systems, &mut results, &compare.dir, program, plan.pods)?;

        fill(&mut sides, &plan).await?;
        measure_idle(&mut sides, &plan).await?;
        measure_slow_puts(&mut sides, &plan)?;
        measure_updates(&mut sides, &plan).await?;
    }
    Ok(Kubernetes { plan, circumstances, etcd_version, systems: results })
}

async fn fill(sides: &mut [Side<'_>], plan: &Plan) -> Result<()> {
    for Side { system, cluster, client, .. } in &*sides {
        cluster.launch_all()?;
        system.until_healthy(cluster).await.context(system.name.clone())?;
        client.fill(&cluster.urls(), "fill-pods")?;
    }
    sleep(plan.settle).await;

    for Side { system, cluster, round, .. } in sides {
        let file = if system.kind == Kind::Etcd { "member/snap/db" } else { "state.redb" };
        let all = (0..NODES).map(|node| file_bytes(&cluster.data_dir(node).join(file)));
        round.file_bytes = all.sum::<Result<u64>>()? as f64 / NODES as f64;
    }
    Ok(())
}

fn usages(sides: &[Side<'_>]) -> Result<Vec<Usage>> {
    sides.iter().map(|side| Usage::of(&side.cluster)).collect()
}

async fn measure_idle(sides: &mut [Side<'_>], plan: &Plan) -> Result<()> {
    let before = usages(sides)?;
    sleep(plan.idle).await;
    for (side, before) in sides.iter_mut().zip(before) {
        side.round.idle = Usage::of(&side.cluster)?.since(before);
    }
    Ok(())
}

fn measure_slow_puts(sides: &mut [Side<'_>], plan: &Plan) -> Result<()> {
    let flags = [
        "-clients=1".to_owned(),
        "-connections=1".to_owned(),
        format!("-value-bytes={SLOW_PUT_BYTES}"),
        format!("-rate={SLOW_PUTS_PER_SECOND}"),
        format!("-window={:?}", plan.slow_puts),
    ];
    let mut running = Vec::new();
    for Side { cluster, client, .. } in &*sides {
        running.push((client.start(&cluster.urls(), "put", &flags)?, Usage::of(cluster)?));
    }

    for (Side { system, cluster, round, .. }, (mut run, before)) in sides.iter_mut().zip(running) {
        let puts = run.counted().context(system.name.clone())?.requests;
        round.written_bytes_per_put = Usage::of(cluster)?.since(before).written_bytes / puts;
    }
    Ok(())
}

async fn measure_updates(sides: &mut [Side<'_>], plan: &Plan) -> Result<()> {
    let flags = [format!("-clients={CLIENTS}"), format!("-window={:?}", plan.turn)];
    for _ in 0..plan.turns {
        for Side { system, cluster, client, round } in &mut *sides {
            sleep(QUIET_PERIOD).await;
            let run = client.start(&cluster.urls(), "kubernetes", &flags)?;
            let measured = run.measure(cluster).context(system.name.clone())?;
            eprintln!("{}: {:.0}/s, p99 {} µs", system.name, measured.per_second, measured.p99_us);
            round.turns.push(measured);
            cluster.check()?;
        }
    }
    Ok(())
}
