//! Measures the cost of a growing store, with one cluster of each system.
//!
//! For each size, clients write until the store has a given number of keys and revisions. Then the same
//! measurements follow: memory, disk space, speed, and the time that a node needs to start. Both systems keep their
//! history, so the number of revisions describes the store.

mod report;

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use bellwether_load::target::Freshness;
use bellwether_load::target::etcd::EtcdTarget;
use bellwether_load::{self as load, Distribution, Extent, Load, Workload};
use bellwether_testkit::{Cluster, NODES, etcd_version};
use serde::Serialize;
use tokio::time::sleep;

use super::system::ETCD_QUOTA;
use super::{Compare, FEW_CONNECTIONS, accepted, returns, round};
use crate::number::count;
use crate::probe::disk::allocated_bytes;
use crate::probe::machine::Machine;

/// The sizes in revisions. The number of keys is the same, up to [`MOST_KEYS`].
const SIZES: [u64; 3] = [10_000, 1_000_000, 10_000_000];
/// The sizes of a quick run.
const QUICK_SIZES: [u64; 3] = [1_000, 5_000, 20_000];
/// With more revisions than this, the same keys get more versions.
const MOST_KEYS: u64 = 1_000_000;
const QUICK_MOST_KEYS: u64 = 5_000;
/// The clients of the load and of the fill.
const CLIENTS: usize = 64;
/// The time for background work after a fill (flushing, compaction).
const AFTER_FILL: Duration = Duration::from_secs(5);
/// The fraction of the revisions that must exist after the fill.
const LEAST_FILLED: f64 = 0.99;
/// Disables compaction. By default, Bellwether keeps the last five million revisions for an hour.
const BELLWETHER_KEEPS: [(&str, &str); 2] = [("HISTORY_REVISIONS", "0"), ("HISTORY_AGE_MS", "0")];

#[derive(Clone, Debug, Serialize)]
struct GrowthPlan {
    quick: bool,
    sizes: Vec<Size>,
    warmup: Duration,
    window: Duration,
    value_bytes: usize,
}

#[derive(Clone, Copy, Debug, Serialize)]
struct Size {
    keys: u64,
    revisions: u64,
}

/// The results for one size. Memory and disk space are those of the largest node.
#[derive(Clone, Copy, Debug, PartialEq, Serialize)]
struct Measured {
    revisions: u64,
    writes_per_second: f64,
    local_reads_per_second: f64,
    memory_mib: f64,
    disk_mib: f64,
    start_seconds: f64,
}

#[derive(Debug, Serialize)]
pub struct Growth {
    plan: GrowthPlan,
    machine: Machine,
    etcd_version: String,
    bellwether: Vec<Measured>,
    etcd: Vec<Measured>,
}

impl GrowthPlan {
    fn new(quick: bool, sizes: &[u64]) -> Self {
        let most_keys = if quick { QUICK_MOST_KEYS } else { MOST_KEYS };
        let size = |revisions: &u64| Size { keys: most_keys.min(*revisions), revisions: *revisions };
        Self {
            quick,
            sizes: sizes.iter().map(size).collect(),
            warmup: Duration::from_secs(if quick { 0 } else { 2 }),
            window: Duration::from_secs(if quick { 1 } else { 8 }),
            value_bytes: 256,
        }
    }
}

/// Fills a cluster of each system, one after the other, because both at once would share the memory.
pub async fn run(compare: &Compare) -> Result<Growth> {
    let sizes = match &compare.sizes[..] {
        [] if compare.quick => &QUICK_SIZES[..],
        [] => &SIZES[..],
        chosen => chosen,
    };
    ensure!(sizes.is_sorted() && sizes[0] > 0, "--sizes must grow");
    let plan = GrowthPlan::new(compare.quick, sizes);
    let dir = compare.dir.join("growth");
    let etcd_version = etcd_version(&compare.etcd)?;
    let ours = Cluster::bellwether(&compare.bellwether, &dir, &BELLWETHER_KEEPS)?;
    let bellwether = grow(ours, &plan, "bellwether").await.context("bellwether")?;
    let theirs = Cluster::etcd(&compare.etcd, &dir, NODES, &[ETCD_QUOTA])?;
    let etcd = grow(theirs, &plan, "etcd").await.context("etcd")?;
    Ok(Growth { plan, machine: Machine::here(), etcd_version, bellwether, etcd })
}

async fn grow(cluster: Cluster, plan: &GrowthPlan, name: &str) -> Result<Vec<Measured>> {
    let target = EtcdTarget::new(&cluster.urls(), Some(FEW_CONNECTIONS))?;
    accepted::start(&cluster, &target).await?;
    let (mut results, mut keys) = (Vec::new(), 0);
    for size in &plan.sizes {
        eprintln!("{name}: up to {} revisions", count(size.revisions));
        if size.keys > keys {
            keys = size.keys;
            load::fill(&target, keys, plan.value_bytes, CLIENTS).await?;
        }
        write_upto(&target, plan, size).await?;
        sleep(AFTER_FILL).await;
        let measured = measure(&cluster, &target, plan, size).await?;
        eprintln!("{name}: {}", serde_json::to_string(&measured)?);
        results.push(measured);
        cluster.check()?;
    }
    Ok(results)
}

/// Writes the keys repeatedly, in turn, until the store has enough revisions.
async fn write_upto(target: &EtcdTarget, plan: &GrowthPlan, size: &Size) -> Result<()> {
    let missing = size.revisions.saturating_sub(target.revision().await?);
    if missing > 0 {
        let load = Load {
            extent: Extent::Requests(missing),
            distribution: Distribution::Sequential,
            warmup: Duration::ZERO,
            ..plan.load(size, Workload::Put)
        };
        load::run(target, &load, &[], "filling").await?;
    }
    let found = target.revision().await?;
    let enough = found as f64 >= LEAST_FILLED * size.revisions as f64;
    ensure!(enough, "only {found} revisions came of {}", size.revisions);
    Ok(())
}

impl GrowthPlan {
    fn load(&self, size: &Size, workload: Workload) -> Load {
        Load {
            workload,
            clients: CLIENTS,
            keys: size.keys,
            freshness: Freshness::Local,
            value_bytes: self.value_bytes,
            warmup: self.warmup,
            extent: Extent::Time(self.window),
            ..Load::default()
        }
    }
}

async fn measure(cluster: &Cluster, target: &EtcdTarget, plan: &GrowthPlan, size: &Size) -> Result<Measured> {
    let revisions = target.revision().await?;
    let memory_mib = round::memory_mib(cluster)?;
    let disk = (0..NODES).map(|node| allocated_bytes(&cluster.data_dir(node))).collect::<Result<Vec<_>>>()?;
    let disk_bytes = disk.into_iter().max().context("no data")?;
    let mut rates = Vec::new();
    for workload in [Workload::Get, Workload::Put] {
        let load = plan.load(size, workload);
        let outcome = load::run(target, &load, &cluster.pids(), &format!("{workload:?}")).await?;
        let first = outcome.first_error.unwrap_or_default();
        ensure!(outcome.errors == 0, "{workload:?}: {} errors, such as: {first}", outcome.errors);
        rates.push(outcome.per_second);
    }
    let started = returns::restart(cluster, target, &format!("started-{revisions}")).await?;
    accepted::everywhere(target).await?;
    Ok(Measured {
        revisions,
        writes_per_second: rates[1],
        local_reads_per_second: rates[0],
        memory_mib,
        disk_mib: disk_bytes as f64 / (1024.0 * 1024.0),
        start_seconds: started.as_secs_f64(),
    })
}
