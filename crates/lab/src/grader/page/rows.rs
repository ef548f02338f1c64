//! Chooses the events of a diagram, and gives each a row.
//!
//! An election takes milliseconds and the wait for it seconds, so time is not to scale. A reply stands directly below
//! its request, unless it came much later. A message that says nothing new since the last fault is only counted.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::super::Api;
use super::super::call::{Call, Role};
use super::super::output::{KILLED, Log};
use super::super::timeline::{Change, Events, Exchange, Message, Phase};
use super::label::{is_vote, label, text};
use super::lanes;

/// A message or a reply that takes no longer is drawn as if it took no time.
const MAX_INSTANT_DELAY: Duration = Duration::from_millis(30);
/// The time in which a node responds, even on a busy machine.
const HANDLING_TIME: Duration = Duration::from_millis(120);
/// Limits of one diagram. The last ones stay.
const MAX_EXCHANGES: usize = 200;
const MAX_CALLS: usize = 60;
const MAX_LINES_OF_NODE: usize = 60;

/// `None` is the client.
pub(crate) type Lane = Option<usize>;

pub(crate) struct Arrow {
    pub from: Lane,
    pub to: Lane,
    pub class: &'static str,
    pub label: String,
    /// The longer text, shown as a tooltip.
    pub title: String,
    pub is_lost: bool,
    /// The id of the rows that belong together: the sending and the arrival of a late message, and its reply.
    pub exchange: usize,
    pub is_reply: bool,
}

pub(crate) enum Content {
    Fault(String),
    Phase(usize, Phase),
    /// A line that a node has printed.
    Output(usize, String),
    /// A message that is sent and arrives in this row, or is lost.
    Arrow(Arrow),
    /// A late message leaves, and arrives in a later row.
    Departure(Arrow),
    Arrival(Arrow),
}

pub(crate) struct Row {
    pub at: Duration,
    pub content: Content,
}

impl Content {
    /// The order of rows with the same time. A node leads before it sends a request, but follows because of one.
    fn rank(&self) -> u8 {
        match self {
            Self::Phase(_, Phase::Running { role: Role::Follower, .. }) => 2,
            Self::Fault(_) | Self::Phase(..) | Self::Output(..) => 0,
            Self::Arrow(arrow) | Self::Departure(arrow) if arrow.is_reply => 3,
            Self::Arrow(_) | Self::Departure(_) | Self::Arrival(_) => 1,
        }
    }
}

/// The last of the `evidence` is the contradiction, and ends the diagram.
pub(crate) fn arrange(events: &Events, logs: &[Log], evidence: &[Call]) -> Vec<Row> {
    let end = evidence.iter().map(|call| call.ended).max().unwrap_or(Duration::MAX);
    let exchanges = relevant_exchanges(events, end);
    let mut rows: Vec<Row> = Vec::new();

    rows.extend(
        events.faults.iter().map(|(at, text)| Row { at: *at, content: Content::Fault(text.clone()) }),
    );
    let changes = relevant_changes(events, &exchanges);
    rows.extend(
        changes.map(|change| Row { at: change.at, content: Content::Phase(change.node, change.phase) }),
    );
    for (node, log) in logs.iter().enumerate() {
        let lines = relevant_lines(events, log, end).into_iter();
        rows.extend(lines.map(|(at, line)| Row { at: *at, content: Content::Output(node, line.clone()) }));
    }
    for (exchange, count) in exchanges {
        add_exchange(exchange, count, events, &mut rows);
    }

    let is_evidence = |call: &&Call| evidence.iter().any(|it| (it.began, it.node) == (call.began, call.node));
    let others: Vec<&Call> = events.calls.iter().filter(|call| !is_evidence(call)).collect();
    for call in &others[others.len().saturating_sub(MAX_CALLS)..] {
        add_call(call, "call", &mut rows);
    }
    for (place, call) in evidence.iter().enumerate() {
        add_call(call, if place + 1 == evidence.len() { "contradiction" } else { "proof" }, &mut rows);
    }

    rows.retain(|row| row.at <= end);
    rows.sort_by_key(|row| (row.at, row.content.rank()));
    rows
}

fn add_call(call: &Call, class: &'static str, rows: &mut Vec<Row>) {
    let exchange = rows.len();
    let arrow = |from, to, label, title, is_reply| Arrow {
        from,
        to,
        class,
        label,
        title,
        is_lost: false,
        exchange,
        is_reply,
    };
    let request = arrow(None, Some(call.node), call.line.clone(), call.line.clone(), false);
    let reply = Arrow {
        is_lost: call.reply.is_err(),
        ..arrow(Some(call.node), None, call.summary(), call.reply_text(), true)
    };

    // A read shows the state at its end, and the reply to a write follows the messages that it has waited for.
    let is_write = call.line.split(' ').next() != Some("GET");
    let began = if is_write || call.ended - call.began > MAX_INSTANT_DELAY { call.began } else { call.ended };
    rows.push(Row { at: began, content: Content::Arrow(request) });
    rows.push(Row { at: call.ended, content: Content::Arrow(reply) });
}

fn add_exchange(exchange: &Exchange, count: usize, events: &Events, rows: &mut Vec<Row>) {
    let id = rows.len();
    let is_about_votes = is_vote(&label(&exchange.request.bytes, &events.keys));
    let mut last_row: Option<(Duration, Duration)> = None;

    for (message, is_reply) in [(Some(&exchange.request), false), (exchange.reply.as_ref(), true)] {
        let Some(message) = message else { continue };
        let (from, to) = if is_reply { (exchange.to, exchange.from) } else { (exchange.from, exchange.to) };
        let times = if count > 1 && !is_reply { format!("{count}× ") } else { String::new() };
        let arrow = |class| Arrow {
            from: Some(from),
            to: Some(to),
            class,
            label: format!("{times}{}", without_sender(&label(&message.bytes, &events.keys), from)),
            title: text(&message.bytes).unwrap_or_default(),
            is_lost: message.arrived.is_none(),
            exchange: id,
            is_reply,
        };

        let follows_at_once = last_row.filter(|(_, real)| message.sent.saturating_sub(*real) < HANDLING_TIME);
        let at = follows_at_once.map_or(message.sent, |(row, _)| row);
        last_row = match message.arrived {
            Some(arrived) if is_late(message) => {
                rows.push(Row { at, content: Content::Departure(arrow("late")) });
                rows.push(Row { at: arrived, content: Content::Arrival(arrow("late")) });
                Some((arrived, arrived))
            }
            Some(arrived) => {
                rows.push(Row {
                    at,
                    content: Content::Arrow(arrow(if is_about_votes { "vote" } else { "message" })),
                });
                Some((at, arrived))
            }
            None => {
                rows.push(Row { at, content: Content::Arrow(arrow("lost")) });
                None
            }
        };
    }
}

/// Leaves out a field that names the sender, which the arrow shows.
fn without_sender(label: &str, sender: usize) -> String {
    let names = [Api::Store, Api::Consensus].map(|api| format!("={}", api.node_id(sender)));
    label
        .split(' ')
        .filter(|word| !names.iter().any(|name| word.ends_with(name)))
        .collect::<Vec<_>>()
        .join(" ")
}

pub(crate) fn is_late(message: &Message) -> bool {
    message.arrived.is_some_and(|arrived| arrived - message.sent > MAX_INSTANT_DELAY * 2)
}

/// The first exchange of each kind on each link since the last fault, and every vote that has arrived. Of the messages
/// that a cut loses, it is the first on each link. Each comes with the number of its kind.
fn relevant_exchanges(events: &Events, end: Duration) -> Vec<(&Exchange, usize)> {
    let mut places = BTreeMap::new();
    let mut cut_links = BTreeSet::new();
    let mut kept = Vec::new();
    for exchange in events.exchanges.iter().filter(|exchange| exchange.request.sent <= end) {
        let Exchange { from, to, request, reply, .. } = exchange;
        if request.arrived.is_none() {
            kept.extend(cut_links.insert((from, to)).then_some((exchange, 1)));
            continue;
        }
        cut_links.remove(&(from, to));

        let faults_before = events.faults.partition_point(|(at, _)| *at <= request.sent);
        let kind =
            |message: &Message| (without_counters(&label(&message.bytes, &events.keys)), is_late(message));
        let key = (faults_before, from, to, kind(request), reply.as_ref().map(kind));
        let place = *places.entry(key).or_insert(kept.len());
        match kept.get_mut(place) {
            Some((_, count)) if !is_vote(&label(&request.bytes, &events.keys)) => *count += 1,
            _ => kept.push((exchange, 1)),
        }
    }
    kept.split_off(kept.len().saturating_sub(MAX_EXCHANGES))
}

/// Leaves out each line that the node has printed before, unless a fault or a new role lies in between.
fn relevant_lines<'l>(events: &Events, log: &'l Log, end: Duration) -> Vec<&'l (Duration, String)> {
    let mut seen = BTreeSet::new();
    let is_new = |(at, line): &&'l (Duration, String)| {
        let faults_before = events.faults.partition_point(|(fault, _)| fault <= at);
        seen.insert((faults_before, events.changes.partition_point(|change| change.at <= *at), line))
    };
    let shown = log.lines.iter().filter(|(at, line)| (events.since..=end).contains(at) && line != KILLED);
    let mut kept: Vec<_> = shown.filter(is_new).collect();
    kept.split_off(kept.len().saturating_sub(MAX_LINES_OF_NODE))
}

/// Leaves out the values of numeric fields other than the term, which differ from one heartbeat to the next.
fn without_counters(label: &str) -> String {
    let is_counter = |word: &&str| {
        word.split_once('=')
            .is_some_and(|(name, value)| !name.eq_ignore_ascii_case("term") && value.parse::<f64>().is_ok())
    };
    label.split(' ').filter(|word| !is_counter(word)).collect::<Vec<_>>().join(" ")
}

/// Leaves out each candidacy after the first that no other node has received, and that the next one has replaced.
fn relevant_changes(
    events: &Events,
    exchanges: &[(&Exchange, usize)],
) -> impl Iterator<Item = Change> + use<> {
    let changes = lanes::changes(events);
    let is_candidacy = |change: &Change| matches!(change.phase, Phase::Running { role: Role::Candidate, .. });
    let mut unheard = BTreeSet::new();
    for node in 0..3 {
        let own: Vec<&Change> = changes.iter().filter(|change| change.node == node).collect();
        for three in own.windows(3).filter(|three| three.iter().copied().all(is_candidacy)) {
            let is_heard = |(it, _): &(&Exchange, usize)| {
                it.from == node
                    && it.request.arrived.is_some()
                    && (three[0].at..three[2].at).contains(&it.request.sent)
            };
            if !exchanges.iter().any(is_heard) {
                unheard.insert((node, three[1].at));
            }
        }
    }
    changes.into_iter().filter(move |change| !unheard.contains(&(change.node, change.at)))
}
