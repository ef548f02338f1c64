//! The events that an operator looks for after an incident, as this node has seen them since its start.
//!
//! Once a second, the timeline compares the cluster with what it saw before. So it needs no hook in consensus, but
//! misses what lasts less than a second, except for elections and restarts, which leave a higher number behind.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use parking_lot::Mutex;
use schemars::JsonSchema;
use serde::Serialize;
use tokio::time::Instant;

use bellwether_base::types::{MemberId, Term};
use bellwether_raft::Consensus;

/// A person reads no more, and a reply stays small.
const MAX_EVENTS: usize = 100;
/// A shorter absence of a member or of a leader is a restart or an election, which have their own events.
const ABSENCE: Duration = Duration::from_secs(2);

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum ClusterEventKind {
    /// The node leads a new term, or has its majority back.
    Leader,
    /// The node that reports knows no leader.
    NoLeader,
    /// The node does not answer the one that reports.
    Down,
    Up,
    Started,
    /// The node that reports has started after a crash.
    Crashed,
    Added,
    Promoted,
    Removed,
}

#[derive(Clone, Debug, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ClusterEvent {
    ago_seconds: u64,
    kind: ClusterEventKind,
    node_id: String,
    /// The term of a leader.
    term: Option<Term>,
}

#[derive(Clone, PartialEq)]
struct SeenMember {
    name: String,
    is_voter: bool,
    silent_since: Option<Instant>,
}

#[derive(Default)]
struct TimelineState {
    /// The oldest comes first.
    events: VecDeque<(Instant, ClusterEvent)>,
    members: BTreeMap<MemberId, SeenMember>,
    /// The leader of the last event, unless `NoLeader` has followed.
    leader: Option<(Term, String)>,
    leaderless_since: Option<Instant>,
    has_noted_no_leader: bool,
}

impl TimelineState {
    fn note(&mut self, at: Instant, kind: ClusterEventKind, node: &str) {
        if self.events.len() == MAX_EVENTS {
            self.events.pop_front();
        }
        let term = self.leader.as_ref().map(|(term, _)| *term).filter(|_| kind == ClusterEventKind::Leader);
        self.events.push_back((at, ClusterEvent { ago_seconds: 0, kind, node_id: node.to_owned(), term }));
    }

    fn compare_leader(&mut self, leader: Option<(Term, String)>, me: &str) {
        let Some((_, name)) = &leader else {
            let since = *self.leaderless_since.get_or_insert_with(Instant::now);
            if since.elapsed() >= ABSENCE && !std::mem::replace(&mut self.has_noted_no_leader, true) {
                self.leader = None;
                self.note(since, ClusterEventKind::NoLeader, me);
            }
            return;
        };

        self.leaderless_since = None;
        self.has_noted_no_leader = false;
        if std::mem::replace(&mut self.leader, leader.clone()) != leader {
            self.note(Instant::now(), ClusterEventKind::Leader, name);
        }
    }

    fn compare_members(&mut self, members: BTreeMap<MemberId, SeenMember>) {
        let before = std::mem::replace(&mut self.members, members.clone());
        // The members that this node finds at boot are not reported as added.
        let is_first = before.is_empty();
        for (id, member) in &members {
            let earlier = before.get(id);
            match earlier {
                None if !is_first => self.note(Instant::now(), ClusterEventKind::Added, &member.name),
                Some(earlier) if member.is_voter && !earlier.is_voter => {
                    self.note(Instant::now(), ClusterEventKind::Promoted, &member.name);
                }
                _ => {}
            }
            match (earlier.and_then(|earlier| earlier.silent_since), member.silent_since) {
                (None, Some(since)) => self.note(since, ClusterEventKind::Down, &member.name),
                (Some(_), None) => self.note(Instant::now(), ClusterEventKind::Up, &member.name),
                _ => {}
            }
        }

        // A node that has lost its disk stays in the cluster under another ID.
        for gone in before.values().filter(|old| members.values().all(|member| member.name != old.name)) {
            self.note(Instant::now(), ClusterEventKind::Removed, &gone.name);
        }
    }
}

#[derive(Default)]
pub(crate) struct Timeline(Mutex<TimelineState>);

impl Timeline {
    pub(super) fn note(&self, kind: ClusterEventKind, node: &str) {
        self.0.lock().note(Instant::now(), kind, node);
    }

    pub(super) fn update(&self, consensus: &Consensus) {
        let view = consensus.view();
        let members = view.members.iter().filter(|member| member.has_started()).map(|member| {
            let peer = consensus.peer(member.id).filter(|_| member.id != consensus.me());
            let silence = peer.and_then(|peer| peer.health().failing_for()).filter(|time| *time >= ABSENCE);
            let silent_since = silence.and_then(|time| Instant::now().checked_sub(time));
            (member.id, SeenMember { name: member.name.to_string(), is_voter: member.voter, silent_since })
        });
        let members = members.collect();
        let leader = view.leading_member().map(|leader| (view.term, leader.name.to_string()));

        let mut state = self.0.lock();
        state.compare_members(members);
        state.compare_leader(leader, consensus.options().name.as_str());
    }

    /// The oldest comes first.
    pub(crate) fn events(&self) -> Vec<ClusterEvent> {
        let state = self.0.lock();
        let events = state.events.iter();
        let mut events: Vec<_> = events
            .map(|(at, event)| ClusterEvent { ago_seconds: at.elapsed().as_secs(), ..event.clone() })
            .collect();
        events.sort_by_key(|event| std::cmp::Reverse(event.ago_seconds));
        events
    }
}
