//! Causes faults of single messages between nodes, through the nodes' own lab (`/v1/lab/network`), and counts these
//! faults.
//!
//! The network below belongs to turmoil and keeps the order of each connection. So the faults of single
//! messages (loss, duplicates, delays and reordering) happen where nodes send and receive them.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::rc::Rc;
use std::time::Duration;

use bellwether_testkit::Request;
use http::Method;
use serde_json::json;
use tokio::time::Instant;

use crate::cluster::host;
use crate::http::send;
use crate::plan::{MessageFaults, Plan};
use crate::trace;
use crate::workload::Workload;

/// The time between two checks for commands.
const POLL_INTERVAL: Duration = Duration::from_millis(20);
const RESPONSE_TIMEOUT: Duration = Duration::from_millis(400);
/// The counters of the lab, and their names in a report.
const COUNTS: [(&str, &str); 4] = [
    ("lost", "message lost"),
    ("duplicated", "message doubled"),
    ("reordered", "message overtaken"),
    ("delayed", "message delayed"),
];

#[derive(Clone, Copy)]
enum Command {
    DegradeLinks(usize, MessageFaults),
    Heal,
}

pub struct Lab {
    nodes: usize,
    convergence_timeout: Duration,
    commands: RefCell<VecDeque<Command>>,
    /// The highest count that each node has reported since its last start, because a restart resets the
    /// counters.
    reported: RefCell<BTreeMap<(usize, &'static str), u64>>,
    injected: RefCell<BTreeMap<&'static str, u64>>,
}

impl Lab {
    pub fn new(plan: &Plan) -> Self {
        let (commands, reported, injected) = Default::default();
        Self {
            nodes: plan.nodes(),
            convergence_timeout: plan.convergence_timeout,
            commands,
            reported,
            injected,
        }
    }

    pub fn degrade(&self, node: usize, message_faults: MessageFaults) {
        self.commands.borrow_mut().push_back(Command::DegradeLinks(node, message_faults));
    }

    pub fn heal(&self) {
        self.commands.borrow_mut().push_back(Command::Heal);
    }

    /// The number of affected messages, by the kind of fault.
    pub fn injected(&self) -> BTreeMap<&'static str, u64> {
        self.injected.borrow().clone()
    }

    /// Executes commands until the clients have ended and every node is healed. The observer reports nodes
    /// that never answer.
    pub async fn run(self: Rc<Self>, workload: Rc<Workload>) {
        let mut left: BTreeSet<usize> = (0..self.nodes).collect();
        let mut deadline: Option<Instant> = None;
        while !left.is_empty() && deadline.is_none_or(|deadline| Instant::now() < deadline) {
            let command = self.commands.borrow_mut().pop_front();
            match command {
                Some(Command::DegradeLinks(node, message_faults)) => {
                    self.degrade_links(node, message_faults).await
                }
                Some(Command::Heal) => drop(self.heal_links(&(0..self.nodes).collect()).await),
                None if workload.is_stopped() => {
                    deadline.get_or_insert_with(|| Instant::now() + self.convergence_timeout);
                    left = self.heal_links(&left).await;
                }
                None => {}
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    async fn degrade_links(&self, node: usize, message_faults: MessageFaults) {
        let MessageFaults { loss, duplicate, reorder, delay_ms } = message_faults;
        let chance = |percent: u8| f64::from(percent) / 100.0;
        let rules = json!({
            "loss": chance(loss), "duplicate": chance(duplicate), "reorder": chance(reorder), "delayMs": delay_ms
        });
        let body = json!({"send": rules, "receive": rules}).to_string();
        for other in (0..self.nodes).filter(|other| *other != node) {
            let target = format!("/v1/lab/network/{}", host(other));
            let request = Request::new(Method::PUT, target).body(body.clone());
            let status = send(node, request, RESPONSE_TIMEOUT).await.map(|reply| reply.status);
            trace::event(|| format!("lab: {} to {} {message_faults:?}: {status:?}", host(node), host(other)));
        }
    }

    /// Heals the links of these nodes. Returns the nodes that did not answer.
    async fn heal_links(&self, nodes: &BTreeSet<usize>) -> BTreeSet<usize> {
        let mut left = BTreeSet::new();
        for node in nodes {
            let request = Request::delete("/v1/lab/network");
            match send(*node, request, RESPONSE_TIMEOUT).await {
                Ok(reply) if reply.status == 200 => self.count(*node, &reply.json_or_null()),
                _ => drop(left.insert(*node)),
            }
        }
        left
    }

    fn count(&self, node: usize, reply: &serde_json::Value) {
        let links = reply["links"].as_array().map(Vec::as_slice).unwrap_or_default();
        for (field, name) in COUNTS {
            let counts = links.iter().flat_map(|link| [&link["send"], &link["receive"]]);
            let now: u64 = counts.filter_map(|way| way["counts"][field].as_u64()).sum();
            let before = self.reported.borrow_mut().insert((node, field), now).unwrap_or(0);
            *self.injected.borrow_mut().entry(name).or_default() +=
                if now >= before { now - before } else { now };
        }
    }
}
