//! Continuously records which nodes report themselves as the leader, while a test runs.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::task::JoinHandle;

use super::{Cluster, Request};

/// Shorter than an election (150 ms), so that no leader is missed for long.
const INTERVAL: Duration = Duration::from_millis(25);
/// A paused node must not delay the checks of the others.
const RESPONSE_TIMEOUT: Duration = Duration::from_millis(250);

/// The leaders of each term, over the whole history of a cluster.
pub struct Observer {
    leaders: Arc<Mutex<BTreeMap<u64, BTreeSet<String>>>>,
    tasks: Vec<JoinHandle<()>>,
}

impl Observer {
    pub fn start(ports: &[u16]) -> Self {
        let mut observer = Self { leaders: Arc::default(), tasks: Vec::new() };
        ports.iter().for_each(|port| observer.watch(*port));
        observer
    }

    /// Watches one more port: a node has moved there.
    pub fn watch(&mut self, port: u16) {
        self.tasks.push(tokio::spawn(watch(port, self.leaders.clone())));
    }

    /// All terms with a leader, and their leaders.
    pub fn leaders(&self) -> BTreeMap<u64, BTreeSet<String>> {
        self.leaders.lock().expect("watchers do not panic").clone()
    }

    #[track_caller]
    pub fn expect_one_leader_per_term(&self) {
        let leaders = self.leaders();
        assert!(!leaders.is_empty(), "nobody was ever seen leading: the watch proves nothing");
        assert!(leaders.values().all(|names| names.len() == 1), "two leaders in one term: {leaders:?}");
    }
}

impl Drop for Observer {
    fn drop(&mut self) {
        self.tasks.iter().for_each(JoinHandle::abort);
    }
}

/// Like [`Observer::expect_one_leader_per_term`], but reads the leaders from the logs of all nodes. Returns the
/// number of terms with a leader.
#[track_caller]
pub fn expect_one_logged_leader_per_term(cluster: &Cluster) -> usize {
    let mut leaders = BTreeMap::<u64, BTreeSet<&str>>::new();
    for (i, log) in cluster.logs().iter().enumerate() {
        for (_, term) in log.lines().filter_map(|line| line.split_once("Became LEADER for term ")) {
            leaders.entry(term.parse().expect("a term")).or_default().insert(cluster.name(i));
        }
    }

    assert!(!leaders.is_empty(), "no log names a leader");
    assert!(leaders.values().all(|names| names.len() == 1), "two leaders in one term: {leaders:?}");
    leaders.len()
}

/// Polls one node. Only its statement about itself counts, because its knowledge of the others may be old.
async fn watch(port: u16, leaders: Arc<Mutex<BTreeMap<u64, BTreeSet<String>>>>) {
    loop {
        if let Ok(reply) = Request::get("/status").timeout(RESPONSE_TIMEOUT).send(port).await
            && let Ok(status) = serde_json::from_slice::<serde_json::Value>(&reply.body)
            && status["role"] == "leader"
            && let (Some(term), Some(name)) = (status["term"].as_u64(), status["nodeId"].as_str())
        {
            let mut leaders = leaders.lock().expect("watchers do not panic");
            leaders.entry(term).or_default().insert(name.to_owned());
        }
        tokio::time::sleep(INTERVAL).await;
    }
}
