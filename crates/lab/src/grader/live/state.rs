//! The state that the page shows, as JSON.

use std::time::Duration;

use serde::Serialize;

use super::super::call::Role;
use super::super::cluster::Cluster;
use super::super::name;
use super::super::page::label::{is_pre_vote, is_vote, label};
use super::super::timeline::{Events, Exchange};

/// A message is reported when it is this old, because then it usually has its reply.
const REPLY_TIME: Duration = Duration::from_millis(100);
/// Limit of the messages in one reply. The newest ones stay.
const MAX_MESSAGES: usize = 100;
/// A node whose last status is older does not respond.
const STATUS_AGE: Duration = Duration::from_millis(1500);

#[derive(Serialize)]
pub(crate) struct State {
    nodes: Vec<Node>,
    links: Vec<Link>,
    messages: Vec<Message>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Node {
    name: String,
    url: String,
    /// `running`, `silent`, `paused`, `killed` or `crashed`.
    process: &'static str,
    role: Option<Role>,
    term: Option<u64>,
    leader_id: Option<String>,
    output: Vec<String>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Link {
    from: usize,
    to: usize,
    cut: bool,
    delay_ms: u64,
}

#[derive(Serialize)]
struct Message {
    id: u64,
    from: usize,
    to: usize,
    /// `prevote`, `vote`, `entries` or `heartbeat`, as far as the text shows.
    kind: &'static str,
    label: String,
    reply: Option<String>,
    lost: bool,
}

impl State {
    /// Includes the messages from the id `first_message` on.
    pub(crate) fn of(cluster: &Cluster<'_>, first_message: u64) -> Self {
        let links = cluster.network.links().iter().map(|link| {
            let rule = link.rule();
            Link { from: link.from, to: link.to, cut: rule.is_cut, delay_ms: rule.delay.as_millis() as u64 }
        });
        Self {
            nodes: cluster.all().into_iter().map(|node| Node::of(cluster, node)).collect(),
            links: links.collect(),
            messages: cluster.timeline().read(|events| messages(cluster, events, first_message)),
        }
    }
}

impl Node {
    fn of(cluster: &Cluster<'_>, node: usize) -> Self {
        // The status of an earlier process says nothing about this one.
        let status = cluster.timeline().last_status(node).filter(|it| it.began >= cluster.started_at(node));
        let answers =
            status.as_ref().is_some_and(|status| cluster.timeline().now() < status.ended + STATUS_AGE);
        let process = match () {
            () if !cluster.runs(node) => "killed",
            () if cluster.exit_status(node).is_some() => "crashed",
            () if cluster.is_frozen(node) => "paused",
            () if answers => "running",
            () => "silent",
        };

        let parsed = status.map(|status| status.parsed).unwrap_or_default();
        Self {
            name: name(node),
            url: format!("http://127.0.0.1:{}", cluster.port(node)),
            process,
            role: parsed.role,
            term: parsed.term,
            leader_id: parsed.leader.map(name),
            output: cluster.last_lines(node),
        }
    }
}

fn messages(cluster: &Cluster<'_>, events: &Events, first: u64) -> Vec<Message> {
    let now = cluster.timeline().now();
    let is_settled = |exchange: &&Exchange| {
        let delay = cluster.network.link(exchange.from, exchange.to).rule().delay;
        exchange.request.sent + REPLY_TIME + delay.min(REPLY_TIME * 5) * 2 < now
    };
    let start = events.exchanges.partition_point(|exchange| exchange.id < first);
    let settled: Vec<&Exchange> = events.exchanges.range(start..).take_while(is_settled).collect();

    let message = |exchange: &&Exchange| {
        let Exchange { id, from, to, request, reply } = exchange;
        let request = label(&request.bytes, &events.keys);
        Message {
            id: *id,
            from: *from,
            to: *to,
            kind: kind(&request),
            label: request,
            reply: reply.as_ref().map(|reply| label(&reply.bytes, &events.keys)),
            lost: exchange.request.arrived.is_none() && cluster.network.link(*from, *to).rule().is_cut,
        }
    };
    settled[settled.len().saturating_sub(MAX_MESSAGES)..].iter().map(message).collect()
}

fn kind(label: &str) -> &'static str {
    let label = label.to_lowercase();
    let has_entries = label.split("=[").skip(1).any(|list| !list.starts_with(']'));
    match () {
        () if is_pre_vote(&label) => "prevote",
        () if is_vote(&label) => "vote",
        () if has_entries || label.starts_with("replicat") => "entries",
        () => "heartbeat",
    }
}
