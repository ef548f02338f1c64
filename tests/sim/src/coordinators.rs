//! Connects the clients of [`bellwether_testkit::coordination`] to the simulated nodes.

use std::rc::Rc;
use std::time::Duration;

use bellwether_testkit::coordination::Nodes;
use bellwether_testkit::{Failure, Reply, Request};

use crate::http::send;
use crate::plan::Plan;
use crate::trace;
use crate::workload::Workload;

/// By this much, a client waits longer than a node may take for its request.
const GRACE: Duration = Duration::from_millis(1500);

pub struct SimulatedNodes {
    count: usize,
    deadline: Duration,
    workload: Rc<Workload>,
}

impl SimulatedNodes {
    pub fn new(plan: &Plan, workload: Rc<Workload>) -> Self {
        Self { count: plan.nodes(), deadline: plan.deadline, workload }
    }
}

impl Nodes for SimulatedNodes {
    fn count(&self) -> usize {
        self.count
    }

    fn now(&self) -> Duration {
        turmoil::sim_elapsed().expect("a client runs within the simulation")
    }

    fn is_stopped(&self) -> bool {
        self.workload.is_stopped()
    }

    fn deadline(&self) -> Duration {
        self.deadline
    }

    async fn send(&self, node: usize, request: Request) -> Result<Reply, Failure> {
        let reply = send(node, request.clone(), self.deadline + GRACE).await;
        trace::event(|| format!("{request:?} -> {:?}", reply.as_ref().map(Reply::text)));
        reply
    }
}
