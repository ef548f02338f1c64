//! The cost of writes for the disks: syncs of the log, as the servers count them, and bytes, as the kernel
//! counts them.

use anyhow::{Context, Result, ensure};
use bellwether_load::KEY_BYTES;
use bellwether_load::probe::process::written_bytes;
use bellwether_load::target::Address;
use bellwether_load::target::etcd::EtcdTarget;
use bellwether_testkit::{Cluster, NODES};
use bytes::Bytes;
use http::{Method, StatusCode};

use super::samples::{Clients, Figure, Samples};

/// The name that each system has for the number of its log's syncs.
const SYNCS: [&str; 2] =
    ["bellwether_log_fsync_duration_seconds_count ", "etcd_disk_wal_fsync_duration_seconds_count "];

/// The sums over all servers since their start.
#[derive(Clone, Copy, Debug)]
pub struct Spent {
    /// The number of writes, because each write creates one revision in any window.
    revision: u64,
    syncs: f64,
    disk_bytes: u64,
}

impl Spent {
    pub async fn now(cluster: &Cluster) -> Result<Self> {
        let urls = cluster.urls();
        let mut syncs = 0.0;
        for url in &urls {
            syncs += synced(&Address::parse(url)?).await.with_context(|| format!("{url}/metrics"))?;
        }
        let disk_bytes = cluster.pids().into_iter().map(written_bytes).sum::<Result<u64>>()?;
        let revision = EtcdTarget::new(&urls, None)?.revision().await?;
        Ok(Self { revision, syncs, disk_bytes })
    }

    /// Adds the cost of an average node since `before`, for writes of this size.
    pub fn record(&self, before: &Self, clients: Clients, value_bytes: usize, to: &mut Samples) {
        let writes = (self.revision - before.revision) as f64 * NODES as f64;
        if writes == 0.0 {
            return;
        }
        let user_bytes = writes * (KEY_BYTES + value_bytes) as f64;
        to.add(Figure::SyncsPerWrite(clients), (self.syncs - before.syncs) / writes);
        let disk_bytes = (self.disk_bytes - before.disk_bytes) as f64;
        to.add(Figure::DiskBytesPerByte(clients), disk_bytes / user_bytes);
    }
}

async fn synced(node: &Address) -> Result<f64> {
    let reply = node.send(Method::GET, "/metrics", Bytes::new()).await?;
    ensure!(reply.status() == StatusCode::OK, "status {}", reply.status());
    count(std::str::from_utf8(reply.body())?).context("no count of syncs")
}

fn count(metrics: &str) -> Option<f64> {
    let value = metrics.lines().find_map(|line| SYNCS.iter().find_map(|name| line.strip_prefix(name)))?;
    value.split_ascii_whitespace().next()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_systems_counts_are_found() {
        let ours = "# TYPE x histogram\nbellwether_log_fsync_duration_seconds_count 7\n";
        let theirs = "etcd_disk_wal_fsync_duration_seconds_bucket{le=\"1\"} 3\n\
            etcd_disk_wal_fsync_duration_seconds_count 9\n";
        assert_eq!((count(ours), count(theirs), count("")), (Some(7.0), Some(9.0), None));
    }

    #[test]
    fn costs_are_an_average_node_s_by_write() {
        let at = |revision, syncs, disk_bytes| Spent { revision, syncs, disk_bytes };
        let mut samples = Samples::default();
        at(110, 30.0, 6000).record(&at(10, 0.0, 0), Clients::Most, 190, &mut samples);
        assert_eq!(samples.median(Figure::SyncsPerWrite(Clients::Most)), Some(0.1));
        assert_eq!(samples.median(Figure::DiskBytesPerByte(Clients::Most)), Some(0.1));
    }
}
