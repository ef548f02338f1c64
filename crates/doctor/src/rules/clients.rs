//! A client that causes most of a high load.

use std::collections::BTreeMap;

use super::process;
use crate::cluster::Cluster;
use crate::facts::Latency;
use crate::report::{Cause, Finding, Severity};
use crate::words;

/// The requests per second below which no client is reported, whatever its share.
const HEAVY_PER_SECOND: f64 = 100.0;

/// Many clusters serve a single application, so this is no finding unless one of its nodes is short of CPU time.
/// A client that only reads gets a note, because it may be polling.
pub(crate) fn heavy(cluster: &Cluster<'_>) -> Option<Finding> {
    let mut clients = BTreeMap::new();
    for facts in &cluster.nodes {
        let Some(client) = &facts.busiest_client else { continue };
        let (rate, nodes) = clients.entry((&client.address, &client.user)).or_insert((0.0, Vec::new()));
        *rate += client.requests_per_second;
        nodes.push(*facts);
    }
    let ((address, user), (rate, nodes)) =
        clients.into_iter().max_by(|(_, a), (_, b)| f64::total_cmp(&a.0, &b.0))?;
    let total: f64 = cluster.nodes.iter().map(|facts| facts.requests_per_second).sum();
    if rate < HEAVY_PER_SECOND || rate * 2.0 <= total {
        return None;
    }

    let only_reads = nodes.iter().all(|facts| {
        let count = |latency: Option<Latency>| latency.map_or(0, |latency| latency.count);
        count(facts.reads) / 100 > count(facts.writes)
    });
    let starvation = nodes.iter().filter_map(|facts| process::busy_threads(facts)).max();
    let severity = starvation.or(only_reads.then_some(Severity::Note))?;

    let client = user.as_ref().map_or_else(|| address.clone(), |user| format!("{user} at {address}"));
    let share = format!("It sends {rate:.0} of {total:.0} requests per second.");
    Some(Finding {
        severity,
        cause: Cause::HeavyClient,
        nodes: nodes.iter().map(|facts| facts.node_id.clone()).collect(),
        title: format!("The client {client} causes most of the load."),
        evidence: words::sentences([cluster.describe_symptoms(), Some(share)]),
        advice: "See which keys it uses. A client that polls should watch instead.".to_owned(),
        command: cluster.command("top"),
    })
}
