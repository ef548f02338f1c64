//! A cluster whose network and disks can fail on demand, because its nodes run with `--lab`.

use std::sync::Arc;

use serde_json::Value;

use super::{Cluster, Request, WAIT_TIMEOUT, eventually, others};

/// Logs that are so short that a node needs a snapshot after missing some writes.
pub const SHORT_LOGS: &[(&str, &str)] = &[("LOG_KEEP_ENTRIES", "5"), ("SNAPSHOT_EVERY_ENTRIES", "20")];

/// A cluster in lab mode.
pub struct Lab {
    pub cluster: Arc<Cluster>,
}

impl Lab {
    pub async fn started() -> Self {
        Self::started_with(&[]).await
    }

    pub async fn started_with(env: &[(&str, &str)]) -> Self {
        let env = [&[("LAB", "true")], env].concat();
        Self { cluster: Arc::new(Cluster::started(3, &env).await) }
    }

    /// Sets the faults of messages between `at` and `peer` on the node `at`.
    pub async fn set_faults(&self, at: usize, peer: usize, rules: Value) {
        let target = format!("/v1/lab/network/{}", self.cluster.name(peer));
        self.cluster.ask(at, Request::put(target, rules.to_string())).await.expect(200);
    }

    /// Sets the faults of all messages between the node `at` and its peers.
    pub async fn set_all_faults(&self, at: usize, rules: Value) {
        for peer in others(at) {
            self.set_faults(at, peer, rules.clone()).await;
        }
    }

    pub async fn heal(&self) {
        for i in 0..self.cluster.len() {
            self.cluster.ask(i, Request::delete("/v1/lab/network")).await.expect(200);
        }
    }

    pub async fn term(&self, i: usize) -> u64 {
        self.cluster.current_term(i).await
    }

    /// Expects a healthy cluster: one leader on which all nodes agree, equal states, and successful writes.
    pub async fn expect_healthy(&self) {
        let leader = self.cluster.wait_leader().await;
        self.cluster.put(leader, "/key/after", "1").await.expect(200);
        self.cluster.wait_equal_hashes().await;
    }
}

/// Waits until an injected disk fault has affected an operation of the node.
pub async fn wait_disk_fault_hit(cluster: &Cluster, at: usize) {
    eventually(WAIT_TIMEOUT, || async {
        let disk = cluster.get(at, "/v1/lab/disk").await.json();
        if disk["struck"] == 0 { Err(disk.to_string()) } else { Ok(()) }
    })
    .await;
}
