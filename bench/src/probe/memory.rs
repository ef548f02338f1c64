//! The memory of a cluster's processes.

use anyhow::{Context, Result};
use bellwether_load::probe::process::resident_bytes;
use bellwether_testkit::Cluster;

/// The memory of the node that takes the most.
pub fn memory_mib(cluster: &Cluster) -> Result<f64> {
    let all = cluster.pids().into_iter().map(resident_bytes).collect::<Result<Vec<_>>>()?;
    let most = all.into_iter().max().context("no server runs")?;
    Ok(most as f64 / (1024.0 * 1024.0))
}
