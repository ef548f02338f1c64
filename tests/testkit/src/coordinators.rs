//! Runs the clients of [`coordination`](crate::coordination) against real processes.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use tokio::task::JoinSet;

use crate::coordination::{Coordination, KINDS, Nodes, ROLES};
use crate::{Cluster, Failure, Reply, Request, WAIT_TIMEOUT, eventually};

const DEADLINE: Duration = Duration::from_secs(2);
/// Ends calls to nodes that do not respond at all.
const CLIENT_TIMEOUT: Duration = Duration::from_secs(4);

/// The running clients. [`Coordinators::finish`] stops them and checks the history.
pub struct Coordinators {
    shared: Arc<(Processes, Coordination)>,
    clients: JoinSet<()>,
}

struct Processes {
    cluster: Arc<Cluster>,
    began: Instant,
    is_stopped: AtomicBool,
}

impl Nodes for Processes {
    fn count(&self) -> usize {
        self.cluster.len()
    }

    fn now(&self) -> Duration {
        self.began.elapsed()
    }

    fn is_stopped(&self) -> bool {
        self.is_stopped.load(Ordering::Relaxed)
    }

    fn deadline(&self) -> Duration {
        DEADLINE
    }

    async fn send(&self, node: usize, request: Request) -> Result<Reply, Failure> {
        self.cluster.send(node, request.timeout(CLIENT_TIMEOUT)).await
    }
}

impl Coordinators {
    pub fn start(cluster: &Arc<Cluster>, seed: u64) -> Self {
        let processes =
            Processes { cluster: cluster.clone(), began: Instant::now(), is_stopped: false.into() };
        let (shared, mut clients) = (Arc::new((processes, Coordination::default())), JoinSet::new());
        for (id, role) in (0..).zip(ROLES) {
            let shared = shared.clone();
            clients.spawn(async move { shared.1.client(&shared.0, role, seed ^ (id << 32)).await });
        }
        Self { shared, clients }
    }

    /// Waits until each guarantee was exercised, and panics if one was violated.
    pub async fn finish(self) {
        let (processes, coordination) = &*self.shared;
        eventually(WAIT_TIMEOUT, || async {
            let kinds = coordination.kinds();
            if kinds.len() == KINDS.len() { Ok(()) } else { Err(format!("the history has only {kinds:?}")) }
        })
        .await;

        processes.is_stopped.store(true, Ordering::Relaxed);
        self.clients.join_all().await;
        coordination.verdict().unwrap_or_else(|broken| panic!("{broken}"));
    }
}
