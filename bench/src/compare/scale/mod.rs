//! Ten times the usual size: the operations whose time depends on all data, at two sizes, and a million
//! [`watches`].
//!
//! The cluster begins with one node, and a second one joins. That member catches up exactly like a replacement, and
//! three copies of the data would measure how they share one disk and one page cache.

mod aged;
pub mod maintenance;
mod node;
mod report;
mod watches;

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context, Result};
use bellwether_load::probe::process::CpuTime;
use bellwether_testkit::Cluster;
use rustix::process::Signal;
use serde::Serialize;
use tokio::time::{Instant, sleep, timeout};

use self::node::Nodes;
use super::Compare;
use super::heavy::fill;
use super::heavy::observer::{Observations, Observer};
use super::page::RunInfo;
use crate::probe::disk::{allocated_bytes, read_bytes};
use crate::probe::memory::memory_mib;

const SIZES: [u64; 2] = [1_000_000, 10_000_000];
const QUICK_SIZES: [u64; 2] = [10_000, 100_000];
const VALUE_BYTES: usize = 1000;
const MIB: f64 = 1024.0 * 1024.0;
/// The time after which a step counts as failed.
const TIMEOUT: Duration = Duration::from_secs(1200);
/// The time for the observer's first writes.
const QUIET_PERIOD: Duration = Duration::from_secs(1);
/// The time in which each system deletes the log files that it no longer needs.
const SETTLE: Duration = Duration::from_secs(10);

#[derive(Debug, Serialize)]
pub struct Scale {
    circumstances: RunInfo,
    sizes: Vec<Size>,
    watches: Vec<watches::Measured>,
}

#[derive(Debug, Serialize)]
struct Size {
    keys: u64,
    disk_mib: f64,
    steps: Vec<Step>,
}

#[derive(Debug, Serialize)]
struct Step {
    title: String,
    seconds: f64,
    /// The resources that the nodes used for the step. This shows whether a step waits for the CPU or for the disk.
    usage: Usage,
    /// The memory of the largest node afterwards.
    memory_mib: f64,
    /// The effect on another client. `None` for a restart.
    seen: Option<Observations>,
}

/// The sums over all nodes.
#[derive(Clone, Copy, Debug, Default, Serialize)]
struct Usage {
    cpu_seconds: f64,
    read_mib: f64,
}

impl Usage {
    /// Since the process has started.
    fn of(pid: u32) -> Result<Self> {
        let cpu_seconds = CpuTime::of(&[pid])?.since(&CpuTime::of(&[])?).as_secs_f64();
        Ok(Self { cpu_seconds, read_mib: read_bytes(pid)? as f64 / MIB })
    }

    /// The usage of the processes that run now. One that has started since `before` counts in full.
    fn since(before: &BTreeMap<u32, Self>, cluster: &Cluster) -> Result<Self> {
        let mut sum = Self::default();
        for pid in cluster.pids() {
            let now = Self::of(pid)?;
            let earlier = before.get(&pid).copied().unwrap_or_default();
            sum.cpu_seconds += now.cpu_seconds - earlier.cpu_seconds;
            sum.read_mib += now.read_mib - earlier.read_mib;
        }
        Ok(sum)
    }
}

pub async fn run(compare: &Compare) -> Result<Scale> {
    let usual = if compare.quick { QUICK_SIZES } else { SIZES };
    let keys = if compare.sizes.is_empty() { &usual[..] } else { &compare.sizes };
    let systems = compare.systems();
    let nodes = || Nodes::new(compare, &systems[0]);

    let mut watches = Vec::new();
    for prefixes in [false, true] {
        let measured = watches::measure(&nodes()?, usual[0], prefixes).await?;
        eprintln!("{}", serde_json::to_string(&measured)?);
        watches.push(measured);
    }
    let mut sizes = Vec::new();
    for keys in keys {
        let size = measure(&nodes()?, *keys).await;
        sizes.push(size.with_context(|| format!("{keys} keys"))?);
    }
    Ok(Scale { circumstances: compare.circumstances().await?, sizes, watches })
}

async fn measure(nodes: &Nodes<'_>, keys: u64) -> Result<Size> {
    let cluster = &nodes.cluster;
    nodes.start_first().await?;
    let mut steps = Vec::new();

    let write = async { fill::run(&nodes.first()?, keys, VALUE_BYTES, false).await.map(drop) };
    steps.push(observed(cluster, "write all keys", write).await?);
    sleep(SETTLE).await;
    let disk_mib = allocated_bytes(&cluster.data_dir(0))? as f64 / MIB;

    for (title, signal) in [("restart after kill -9", Signal::KILL), ("stop and restart", Signal::TERM)] {
        steps.push(timed(cluster, title, nodes.restart_first(signal)).await?);
    }
    steps.push(observed(cluster, "download a backup", nodes.download_backup(keys)).await?);
    steps.push(observed(cluster, "fill a new member", nodes.join_second()).await?);
    steps.push(observed(cluster, "delete half of the keys at once", nodes.delete_half(keys)).await?);
    steps.push(observed(cluster, "compact them away", nodes.compact()).await?);
    Ok(Size { keys, disk_mib, steps })
}

/// Times the work while another client writes.
async fn observed(cluster: &Cluster, title: &str, work: impl Future<Output = Result<()>>) -> Result<Step> {
    let observer = Observer::start(vec![cluster.url(0)], vec![cluster.pid(0)]);
    sleep(QUIET_PERIOD).await;
    let step = timed(cluster, title, work).await?;
    let seen = observer.finish().await?;
    eprintln!("{}", serde_json::to_string(&seen)?);
    Ok(Step { seen: Some(seen), ..step })
}

async fn timed(cluster: &Cluster, title: &str, work: impl Future<Output = Result<()>>) -> Result<Step> {
    let before = cluster.pids().into_iter().map(|pid| Ok((pid, Usage::of(pid)?))).collect::<Result<_>>()?;
    let began = Instant::now();
    timeout(TIMEOUT, work).await.context(title.to_owned())?.context(title.to_owned())?;
    let seconds = began.elapsed().as_secs_f64();

    let usage = Usage::since(&before, cluster)?;
    let step = Step { title: title.to_owned(), seconds, usage, memory_mib: memory_mib(cluster)?, seen: None };
    eprintln!("{title}: {seconds:.1} s, {usage:.1?}, {:.0} MiB", step.memory_mib);
    cluster.check()?;
    Ok(step)
}
