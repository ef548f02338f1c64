//! An operator who adds and removes members while nodes fail.
//!
//! A removed node loses its disk and joins again as a new member (see [`Cluster`](crate::cluster::Cluster)).
//! So the cluster must have its full size in the end.

use std::rc::Rc;
use std::time::Duration;

use bellwether_testkit::Request;
use http::Method;
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};

use crate::cluster::host;
use crate::http::send;
use crate::plan::{Plan, Removals};
use crate::trace;
use crate::workload::Workload;

/// The time at which the cluster has certainly been bootstrapped.
const BEGIN: Duration = Duration::from_millis(2500);
const TIMEOUT: Duration = Duration::from_millis(2500);
const PAUSE_MS: std::ops::Range<u64> = 0..2500;
/// The time between two attempts to add a node.
const RETRY_INTERVAL: Duration = Duration::from_millis(100);
/// Separates these random numbers from all others with the same seed.
const SALT: u64 = 0x0030_0e35;

/// Adds a node by its URL, and returns when an initial member lists it as a member. Only such members have random
/// ids. The ids of all others follow from their names.
pub async fn add_member(url: &str, initial_members: usize) {
    for through in (0..initial_members).cycle() {
        change(Method::POST, format!("/v1/members?url={url}&timeout=1500ms"), through).await;
        // The outcome of the change may be unknown.
        let members = send(through, Request::get("/v1/members"), TIMEOUT).await;
        if members.is_ok_and(|members| members.text().contains(url)) {
            return;
        }
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
}

pub async fn remove_members(plan: Plan, workload: Rc<Workload>) {
    let (nodes, mut rng) = (plan.nodes(), SmallRng::seed_from_u64(plan.seed ^ SALT));
    if let Removals::Once { at, node } = plan.removals {
        tokio::time::sleep(at).await;
        return remove(node, (node + 1) % nodes).await;
    }
    tokio::time::sleep(BEGIN).await;
    while !workload.is_stopped() {
        tokio::time::sleep(Duration::from_millis(rng.random_range(PAUSE_MS))).await;
        remove(rng.random_range(0..nodes), rng.random_range(0..nodes)).await;
    }
}

/// Tries at each node in turn, so also while some members cannot read the new format.
pub async fn finish_upgrade(nodes: usize, workload: Rc<Workload>) {
    tokio::time::sleep(BEGIN).await;
    for through in (0..nodes).cycle().take_while(|_| !workload.is_stopped()) {
        change(Method::POST, "/v1/upgrade/finish?timeout=1500ms".to_owned(), through).await;
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
}

async fn remove(node: usize, through: usize) {
    change(Method::DELETE, format!("/v1/members/{}?timeout=1500ms", host(node)), through).await;
}

async fn change(method: Method, target: String, through: usize) {
    let description = format!("{method} {target} through {}", host(through));
    let reply = send(through, Request::new(method, target), TIMEOUT).await;
    let status = reply.map(|reply| reply.status);
    trace::event(|| format!("{description}: {status:?}"));
}
