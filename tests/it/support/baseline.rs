//! The things that hostile clients must not change: the data, the leader, the term, and a readable log.

use serde_json::Value;

use super::Cluster;

/// Limit of the lines that one node may add to its log during one test.
const MAX_LOG_LINES: usize = 20;

/// The state of a cluster before the disturbance.
pub struct Baseline {
    leader: usize,
    term: Value,
    hash: Value,
    pids: Vec<u32>,
    log_lines: Vec<usize>,
}

impl Baseline {
    pub async fn of(cluster: &Cluster) -> Self {
        let leader = cluster.wait_leader().await;
        let hash = cluster.wait_equal_hashes().await;
        let status = cluster.status(leader).await.expect("the leader answers");
        let pids = (0..cluster.len()).map(|i| cluster.pid(i)).collect();
        Self { leader, term: status["term"].clone(), hash, pids, log_lines: log_lines(cluster) }
    }

    pub fn leader(&self) -> usize {
        self.leader
    }

    /// Expects that no data has changed. The log may have new entries that change no data.
    pub async fn expect_untouched(&self, cluster: &Cluster, description: &str) {
        self.expect_undisturbed(cluster, description).await;
        assert_eq!(
            cluster.wait_equal_hashes().await["hash"],
            self.hash["hash"],
            "{description} changed the state"
        );
    }

    /// Expects the same processes, the same leader in the same term, and no flood of log lines.
    pub async fn expect_undisturbed(&self, cluster: &Cluster, description: &str) {
        self.expect_same_leader(cluster, description).await;
        for (i, (now, before)) in log_lines(cluster).iter().zip(&self.log_lines).enumerate() {
            let added = now - before;
            assert!(added <= MAX_LOG_LINES, "{description} made {} write {added} lines", cluster.name(i));
        }
    }

    /// Expects the same processes, and the same leader in the same term.
    pub async fn expect_same_leader(&self, cluster: &Cluster, description: &str) {
        for (i, pid) in self.pids.iter().enumerate() {
            assert!(
                cluster.runs(i) && cluster.pid(i) == *pid,
                "{} did not survive {description}",
                cluster.name(i)
            );
            let status = cluster.status(i).await.unwrap_or_else(|why| panic!("after {description}: {why}"));
            assert_eq!(status["term"], self.term, "{description} made an election: {status}");
            assert_eq!(status["leaderId"], cluster.name(self.leader), "{description}: {status}");
        }
    }
}

fn log_lines(cluster: &Cluster) -> Vec<usize> {
    cluster.logs().iter().map(|log| log.lines().count()).collect()
}
