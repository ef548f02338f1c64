//! `GET /v1/events`: the state of this node and its events, as a stream. The page at `/` listens to this stream
//! of every member.

mod all_members;
mod election;
mod rates;

use std::iter::zip;
use std::time::Duration;

use futures::Stream;
use serde::Serialize;
use tokio::time::{Instant, MissedTickBehavior, interval};

use self::rates::{RateTracker, Rates};
use crate::handlers::cluster::members::MemberReply;
use crate::reply::error::ApiResult;
use crate::reply::events as sse;
use crate::request::Request;
use crate::request::params::MEMBERS;
use bellwether_base::types::{LogIndex, MemberName, Revision, Role, Term};
use bellwether_node::session::Session;
use bellwether_node::session::observe::{
    Event, EventKind, MESSAGE_KINDS, MessageKind, Observation, SentCounts, View, VoteAnswer,
};

/// The interval for polling the node's state: as fast as a person can follow.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The state of a node without events is sent this often, with its rates.
const REFRESH_INTERVAL: Duration = Duration::from_millis(500);

pub(crate) fn get(request: &Request<'_>) -> ApiResult {
    let permit = request.shared.long_calls.enter()?;
    let session = request.session.clone();
    Ok(match request.query.text(MEMBERS) {
        Some("all") => sse::reply(request.session, permit, all_members::listen(session)),
        _ => sse::reply(request.session, permit, listen(session)),
    })
}

/// Yields events until the client loses its permission, or the node stops.
fn listen(session: Session) -> impl Stream<Item = Vec<u8>> + Send {
    async_stream::stream! {
        let mut listener = Listener::new(session);
        let mut ticks = interval(POLL_INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            ticks.tick().await;
            let Ok(seen) = listener.session.observe() else { return };
            let text = listener.poll(&seen);
            if !text.is_empty() {
                yield text;
            }
            if seen.status.draining {
                return;
            }
        }
    }
}

/// The state that a listener has already received.
struct Listener {
    session: Session,
    rates: RateTracker,
    /// The number of events that the node had at the last poll.
    events: u64,
    sent: Vec<(MemberName, SentCounts)>,
    last: Option<(Progress, Instant)>,
}

/// The part of a node's state that is sent as soon as it changes.
#[derive(PartialEq, Eq)]
struct Progress {
    role: Role,
    term: Term,
    voted_for: Option<u64>,
    leader: Option<MemberName>,
    logged: [Option<LogIndex>; 3],
    revision: Revision,
    not_ready: Option<String>,
}

impl Progress {
    fn of(Observation { status, view, .. }: &Observation) -> Self {
        Self {
            role: status.role,
            term: status.term,
            voted_for: view.as_ref().map(|view| view.vote.voted_for),
            leader: status.leader.clone(),
            logged: [status.last_log, status.committed, status.applied],
            revision: status.revision,
            not_ready: status.not_ready.clone(),
        }
    }
}

impl Listener {
    fn new(session: Session) -> Self {
        let sent = session.sent();
        Self { rates: RateTracker::new(&session), session, events: 0, sent, last: None }
    }

    /// Everything that has happened since the last call, as text for the stream.
    fn poll(&mut self, seen: &Observation) -> Vec<u8> {
        let mut text = Vec::new();
        let (events, count) = self.session.events_after(self.events);
        self.events = count;
        events.iter().for_each(|event| write_event(&mut text, event));
        let sent = self.session.sent();
        let messages = new_messages(&self.sent, &sent);
        if !messages.is_empty() {
            sse::write(&mut text, "messages", &messages);
        }
        self.sent = sent;
        let progress = Progress::of(seen);
        let is_due =
            self.last.as_ref().is_none_or(|(last, at)| *last != progress || at.elapsed() >= REFRESH_INTERVAL);
        if is_due {
            sse::write(
                &mut text,
                "node",
                &NodeEvent::of(&self.session, seen, self.rates.sample(&self.session)),
            );
            self.last = Some((progress, Instant::now()));
        }
        text
    }
}

#[derive(Serialize)]
struct MessagesSent<'a> {
    to: &'a str,
    kind: &'static str,
    count: u64,
}

fn new_messages<'a>(
    before: &[(MemberName, SentCounts)],
    now: &'a [(MemberName, SentCounts)],
) -> Vec<MessagesSent<'a>> {
    let mut messages = Vec::new();
    for (name, counts) in now {
        let before =
            before.iter().find(|(other, _)| other == name).map_or([0; MESSAGE_KINDS.len()], |it| it.1);
        for (kind, (now, before)) in zip(MESSAGE_KINDS, zip(counts, before)) {
            // If a member left and came back, its counter may be lower than before.
            let count = now.saturating_sub(before);
            if count > 0 {
                messages.push(MessagesSent { to: name.as_str(), kind: kind_name(kind), count });
            }
        }
    }
    messages
}

fn kind_name(kind: MessageKind) -> &'static str {
    match kind {
        MessageKind::Entries => "entries",
        MessageKind::Heartbeat => "heartbeat",
        MessageKind::Snapshot => "snapshot",
        MessageKind::Transfer => "transfer",
    }
}

#[derive(Serialize)]
struct LineEvent<'a> {
    ms: u64,
    line: &'a str,
}

#[derive(Serialize)]
struct VoteRequestEvent<'a> {
    ms: u64,
    term: Term,
    pre: bool,
    to: Option<&'a str>,
}

#[derive(Serialize)]
struct VoteResponseEvent<'a> {
    ms: u64,
    term: Term,
    pre: bool,
    from: Option<&'a str>,
    granted: bool,
    why: Option<&'static str>,
}

fn write_event(text: &mut Vec<u8>, Event { event, voter }: &Event) {
    let ms = event.time_ms;
    let voter = voter.as_ref().map(MemberName::as_str);
    match &event.kind {
        EventKind::Line(line) => sse::write(text, "told", &LineEvent { ms, line }),
        EventKind::Election(line) => sse::write(text, "told", &election::ElectionEvent::of(ms, line)),
        EventKind::VoteRequest(request) => {
            let asked = VoteRequestEvent { ms, term: request.term, pre: request.is_pre_vote, to: voter };
            sse::write(text, "asked", &asked);
        }
        EventKind::VoteAnswer(VoteAnswer { request, refused }) => {
            let (term, pre) = (request.term, request.is_pre_vote);
            let (granted, why) = (refused.is_none(), *refused);
            sse::write(text, "vote", &VoteResponseEvent { ms, term, pre, from: voter, granted, why });
        }
    }
}

/// The state of a node.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct NodeEvent<'a> {
    node_id: &'a str,
    member_id: Option<String>,
    /// Orders the events that reach a page on two streams.
    uptime_ms: u64,
    role: &'static str,
    /// True if the node has won the election of its term, also while no majority answers it.
    elected: bool,
    term: Term,
    leader_id: Option<&'a str>,
    voted_for: Option<&'a str>,
    last_log_index: Option<LogIndex>,
    commit_index: Option<LogIndex>,
    applied_index: Option<LogIndex>,
    revision: Revision,
    compacted_revision: Revision,
    keys: u64,
    /// On an elected node: milliseconds since a majority last answered.
    quorum_ack_ms: Option<u64>,
    /// On a follower: milliseconds since the last message of its leader.
    leader_heard_ms: Option<u64>,
    /// The time without a message from the leader after which it counts as failed.
    election_timeout_ms: u64,
    not_ready: Option<&'a str>,
    lab: bool,
    members: Vec<MemberEvent<'a>>,
    #[serde(flatten)]
    rates: Rates,
    /// Entries of the log: index, term, kind, bytes.
    log: Vec<(LogIndex, Term, &'static str, u32)>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct MemberEvent<'a> {
    #[serde(flatten)]
    member: MemberReply<'a>,
    answered_ms: Option<u64>,
    unreachable: bool,
}

fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

impl<'a> NodeEvent<'a> {
    fn of(session: &'a Session, Observation { status, view, log }: &'a Observation, rates: Rates) -> Self {
        let stats = session.stats();
        let seen = |member| view.as_ref().and_then(|view: &View| view.member(member));
        let members = status.members.iter().map(|member| MemberEvent {
            answered_ms: seen(member.id).and_then(|seen| seen.answered_ago).map(millis),
            unreachable: seen(member.id).is_some_and(|seen| seen.unreachable),
            member: MemberReply::from(member),
        });
        let vote = view.as_ref().map(|view| view.vote).filter(|vote| vote.term == status.term);
        let voted_for =
            vote.and_then(|vote| status.members.iter().find(|member| member.id.0 == vote.voted_for));
        let elected = view.as_ref().filter(|view| view.engine_leads);
        let follows = status.role != Role::Leader && status.leader.is_some();
        Self {
            node_id: status.name.as_str(),
            member_id: status.member.map(|id| id.to_string()),
            uptime_ms: millis(session.uptime()),
            role: status.role.as_str(),
            elected: elected.is_some(),
            term: status.term,
            leader_id: status.leader.as_ref().map(MemberName::as_str),
            voted_for: voted_for.map(|member| member.name.as_str()),
            last_log_index: status.last_log,
            commit_index: status.committed,
            applied_index: status.applied,
            revision: status.revision,
            compacted_revision: stats.compacted,
            keys: stats.keys,
            quorum_ack_ms: elected.and_then(|view| view.quorum_acked_ago).map(millis),
            leader_heard_ms: view.as_ref().filter(|_| follows).map(|view| millis(view.silent_for)),
            election_timeout_ms: millis(status.election_timeout),
            not_ready: status.not_ready.as_deref(),
            lab: session.config().lab,
            members: members.collect(),
            rates,
            log: log.iter().map(rates::entry).collect(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_new_messages_are_sent() {
        let name = |text| MemberName::parse(text).expect("a name");
        let before = vec![(name("b"), [5, 1, 0, 0])];
        let now = vec![(name("b"), [7, 1, 0, 0]), (name("c"), [0, 0, 2, 0])];
        let json = serde_json::to_string(&new_messages(&before, &now)).expect("serialisable");
        assert_eq!(json, r#"[{"to":"b","kind":"entries","count":2},{"to":"c","kind":"snapshot","count":2}]"#);
    }
}
