//! One round: a cluster of each system, with all measurements.
//!
//! Both clusters run at the same time, and one is idle while the other is measured. So the compared values
//! are measured within a minute. The order of the measurements matters. Memory is measured before the loads,
//! to show an idle and a filled store without the traces of a load. Leaders are stopped last, because a
//! cluster is different after that.

use std::time::Duration;

use anyhow::{Context, Result};
use bellwether_load::probe::process::{CpuTime, resident_bytes};
use bellwether_load::target::etcd::EtcdTarget;
use bellwether_load::target::http::{Body, HttpTarget};
use bellwether_testkit::Cluster;
use tokio::time::{Instant, sleep};

use super::loads::{self, Party};
use super::samples::{Connections, Figure, Samples};
use super::{FEW_CONNECTIONS, FILL_CLIENTS, Plan, accepted, outages, spread};

/// The time for background work after a fill (flushing, compaction).
const AFTER_FILL: Duration = Duration::from_secs(2);

/// One system in a round.
pub struct Side<'a> {
    pub name: &'static str,
    pub cluster: Cluster,
    pub samples: &'a mut Samples,
    /// Set for the system that also speaks our HTTP API.
    pub http: Option<&'a mut Samples>,
}

/// Measures new clusters according to the plan.
pub async fn run(mut sides: [Side<'_>; 2], plan: &Plan) -> Result<()> {
    for side in &mut sides {
        side.start(plan).await.context(side.name)?;
    }
    for side in &mut sides {
        side.fill(plan).await.context(side.name)?;
    }
    let mut parties = Vec::new();
    for Side { name, cluster, samples, .. } in &mut sides {
        let urls = cluster.urls();
        let target = |connections| EtcdTarget::new(&urls, connections);
        // Shared connections suit gRPC servers better, so they come first and serve all other loads.
        let targets =
            [(Connections::Shared, target(Some(FEW_CONNECTIONS))?), (Connections::Own, target(None)?)];
        parties.push(Party { name, cluster, targets, to: samples });
    }
    loads::run(&mut parties, plan).await?;
    spread::run(&mut parties, plan).await?;
    loads::events(&mut parties, plan).await?;
    for side in &mut sides {
        side.samples.add(Figure::MemoryLoaded, memory_mib(&side.cluster)?);
    }
    for side in &mut sides {
        side.over_http(plan).await.context(side.name)?;
        side.cluster.check()?;
    }
    for side in &mut sides {
        outages::run(&side.cluster, plan, side.samples).await.context(side.name)?;
        side.cluster.check()?;
    }
    Ok(())
}

impl Side<'_> {
    /// Starts the cluster, and measures it while it is idle.
    async fn start(&mut self, plan: &Plan) -> Result<()> {
        let target = EtcdTarget::new(&self.cluster.urls(), None)?;
        let began = Instant::now();
        self.cluster.launch_all()?;
        accepted::by_any(&target).await?;
        self.samples.add(Figure::StartToWrite, began.elapsed().as_secs_f64());
        accepted::everywhere(&target).await?;
        let pids = self.cluster.pids();
        let before = CpuTime::of(&pids)?;
        sleep(plan.idle).await;
        let spent = CpuTime::of(&pids)?.since(&before);
        self.samples.add(Figure::IdleCpu, spent.as_secs_f64() / plan.idle.as_secs_f64());
        self.samples.add(Figure::MemoryIdle, memory_mib(&self.cluster)?);
        Ok(())
    }

    async fn fill(&mut self, plan: &Plan) -> Result<()> {
        let target = EtcdTarget::new(&self.cluster.urls(), Some(FEW_CONNECTIONS))?;
        bellwether_load::fill(&target, plan.keys, plan.value_bytes, FILL_CLIENTS).await?;
        sleep(AFTER_FILL).await;
        self.samples.add(Figure::MemoryFilled, memory_mib(&self.cluster)?);
        Ok(())
    }

    async fn over_http(&mut self, plan: &Plan) -> Result<()> {
        let Some(to) = &mut self.http else { return Ok(()) };
        let urls = self.cluster.urls();
        let target = |connections| HttpTarget::new(&urls, Body::Json, connections);
        // curl and most libraries use one connection each, so these come first and serve all other loads.
        let targets =
            [(Connections::Own, target(None)?), (Connections::Shared, target(Some(FEW_CONNECTIONS))?)];
        let party = Party { name: "bellwether over HTTP", cluster: &self.cluster, targets, to };
        loads::run(&mut [party], plan).await
    }
}

/// The memory of the node that takes the most.
pub fn memory_mib(cluster: &Cluster) -> Result<f64> {
    let all = cluster.pids().into_iter().map(resident_bytes).collect::<Result<Vec<_>>>()?;
    let most = all.into_iter().max().context("no server runs")?;
    Ok(most as f64 / (1024.0 * 1024.0))
}
