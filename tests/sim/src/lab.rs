//! Causes faults of single messages between nodes, through the nodes' own laboratory (`/v1/lab/network`), and
//! counts these faults.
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
use crate::plan::{Plan, Spoilt};
use crate::trace;
use crate::workload::Workload;

/// The time between two checks for orders.
const PERIOD: Duration = Duration::from_millis(20);
const ANSWER_TIMEOUT: Duration = Duration::from_millis(400);
/// The counters of the laboratory, and their names in a report.
const COUNTS: [(&str, &str); 4] = [
    ("lost", "message lost"),
    ("duplicated", "message doubled"),
    ("reordered", "message overtaken"),
    ("delayed", "message delayed"),
];

#[derive(Clone, Copy)]
enum Order {
    Spoil(usize, Spoilt),
    Heal,
}

pub struct Lab {
    nodes: usize,
    settling: Duration,
    orders: RefCell<VecDeque<Order>>,
    /// The highest count that each node has reported since its last start, because a restart resets the
    /// counters.
    told: RefCell<BTreeMap<(usize, &'static str), u64>>,
    struck: RefCell<BTreeMap<&'static str, u64>>,
}

impl Lab {
    pub fn new(plan: &Plan) -> Self {
        let (orders, told, struck) = Default::default();
        Self { nodes: plan.nodes(), settling: plan.settling, orders, told, struck }
    }

    pub fn spoil(&self, node: usize, spoilt: Spoilt) {
        self.orders.borrow_mut().push_back(Order::Spoil(node, spoilt));
    }

    pub fn heal(&self) {
        self.orders.borrow_mut().push_back(Order::Heal);
    }

    /// The number of affected messages, by the kind of fault.
    pub fn struck(&self) -> BTreeMap<&'static str, u64> {
        self.struck.borrow().clone()
    }

    /// Carries out orders until the clients have ended and every node is healed. The observer reports nodes
    /// that never answer.
    pub async fn run(self: Rc<Self>, workload: Rc<Workload>) {
        let mut left: BTreeSet<usize> = (0..self.nodes).collect();
        let mut deadline: Option<Instant> = None;
        while !left.is_empty() && deadline.is_none_or(|deadline| Instant::now() < deadline) {
            let order = self.orders.borrow_mut().pop_front();
            match order {
                Some(Order::Spoil(node, spoilt)) => self.spoil_links(node, spoilt).await,
                Some(Order::Heal) => drop(self.heal_links(&(0..self.nodes).collect()).await),
                None if workload.is_stopped() => {
                    deadline.get_or_insert_with(|| Instant::now() + self.settling);
                    left = self.heal_links(&left).await;
                }
                None => {}
            }
            tokio::time::sleep(PERIOD).await;
        }
    }

    async fn spoil_links(&self, node: usize, spoilt: Spoilt) {
        let Spoilt { loss, duplicate, reorder, delay_ms } = spoilt;
        let chance = |percent: u8| f64::from(percent) / 100.0;
        let rules = json!({
            "loss": chance(loss), "duplicate": chance(duplicate), "reorder": chance(reorder), "delayMs": delay_ms
        });
        let body = json!({"send": rules, "receive": rules}).to_string();
        for other in (0..self.nodes).filter(|other| *other != node) {
            let target = format!("/v1/lab/network/{}", host(other));
            let request = Request::new(Method::PUT, target).body(body.clone());
            let status = send(node, request, ANSWER_TIMEOUT).await.map(|reply| reply.status);
            trace::event(|| format!("lab: {} to {} {spoilt:?}: {status:?}", host(node), host(other)));
        }
    }

    /// Heals the links of these nodes. Returns the nodes that did not answer.
    async fn heal_links(&self, nodes: &BTreeSet<usize>) -> BTreeSet<usize> {
        let mut left = BTreeSet::new();
        for node in nodes {
            let request = Request::delete("/v1/lab/network");
            match send(*node, request, ANSWER_TIMEOUT).await {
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
            let before = self.told.borrow_mut().insert((node, field), now).unwrap_or(0);
            *self.struck.borrow_mut().entry(name).or_default() +=
                if now >= before { now - before } else { now };
        }
    }
}
