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
    let mut items =
        label.split("=[").skip(1).filter_map(|rest| rest.split(']').next()).flat_map(str::split_whitespace);
    // Heartbeats have lists, too: a version such as `[2 17]`, or the members.
    let is_entry = |item: &str| {
        item != "…" && item.parse::<f64>().is_err() && !item.starts_with("node-") && !item.starts_with("http")
    };
    // Only the beginning of a long message is known.
    let has_entries = items.any(is_entry) || label.contains("entries=…");
    let is_replication = label.starts_with("replicat") && !label.contains("=[]");
    match () {
        () if is_pre_vote(&label) => "prevote",
        () if is_vote(&label) => "vote",
        () if has_entries || is_replication => "entries",
        () => "heartbeat",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_list_of_entries_makes_a_message_one_with_entries() {
        for (label, expected) in [
            ("heartbeat term=1 leader=node-1 version=[1 7] data={2 fields}", "heartbeat"),
            ("append term=1 peers=[node-1 node-2 node-3 …] entries=[]", "heartbeat"),
            ("replicate term=1 entries=[]", "heartbeat"),
            ("replicate key=name value=Alice", "entries"),
            ("append term=1 previous=[1 7] entries=[name/t1]", "entries"),
            ("append term=1 entries=…", "entries"),
        ] {
            assert_eq!(kind(label), expected, "{label}");
        }
    }
}
