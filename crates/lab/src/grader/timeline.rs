//! Everything that happens in a stage: the grader's requests, the nodes' roles and messages, and the faults.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use super::call::{Call, Request, Role};

/// Limit of each kind of event, for nodes that send in a tight loop, or run for hours. The oldest ones are dropped.
const MAX_EVENTS: usize = 20_000;

/// Bytes that one node has sent to another at once.
#[derive(Clone, Debug)]
pub(crate) struct Message {
    pub sent: Duration,
    /// `None` while it is under way, or if it is lost.
    pub arrived: Option<Duration>,
    /// The beginning of the message.
    pub bytes: Vec<u8>,
}

/// A message, and the next one in the other direction of its connection.
#[derive(Clone, Debug)]
pub(crate) struct Exchange {
    /// Counts from 0.
    pub id: u64,
    pub from: usize,
    pub to: usize,
    pub request: Message,
    pub reply: Option<Message>,
}

/// The state of a node, as far as the grader has seen it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Phase {
    Down,
    /// It runs, but has not reported a role since.
    Started,
    Frozen,
    Running {
        role: Role,
        term: u64,
    },
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Change {
    /// The time at which the grader saw it.
    pub at: Duration,
    /// The last time at which the node is known to have been in its previous phase.
    pub not_before: Duration,
    pub node: usize,
    pub phase: Phase,
}

#[derive(Default)]
pub(crate) struct Events {
    /// The time from which they were recorded.
    pub since: Duration,
    pub calls: VecDeque<Call>,
    pub exchanges: VecDeque<Exchange>,
    pub changes: VecDeque<Change>,
    /// The faults that the grader has injected into the nodes and their links.
    pub faults: VecDeque<(Duration, String)>,
    /// All keys that the grader has written.
    pub keys: BTreeSet<String>,
}

#[derive(Default)]
struct State {
    events: Events,
    exchanges: u64,
    phases: BTreeMap<usize, Change>,
    /// The last status of each node.
    statuses: BTreeMap<usize, Call>,
    /// For each term, the first status in which a node led it.
    leaders: BTreeMap<u64, Call>,
    two_leaders: Option<[Call; 2]>,
    first_status: Option<Duration>,
}

/// Clones share the events.
#[derive(Clone)]
pub(crate) struct Timeline {
    began: Instant,
    state: Arc<Mutex<State>>,
}

fn push<T>(events: &mut VecDeque<T>, event: T) {
    if events.len() == MAX_EVENTS {
        events.pop_front();
    }
    events.push_back(event);
}

impl Timeline {
    pub(crate) fn new() -> Self {
        Self { began: Instant::now(), state: Arc::default() }
    }

    pub(crate) fn now(&self) -> Duration {
        self.began.elapsed()
    }

    /// The instant from which its times count.
    pub(crate) fn origin(&self) -> Instant {
        self.began
    }

    /// Shows a call in the diagram.
    pub(crate) fn show(&self, call: &Call) {
        push(&mut self.state.lock().events.calls, call.clone());
    }

    /// Records the keys, roles and leaders in a call, whether the diagram shows it or not.
    pub(crate) fn observe(&self, call: &Call) {
        let state = &mut *self.state.lock();
        if let Request::Put { key, .. } = &call.request {
            state.events.keys.insert(key.clone());
        }
        let (Request::Status, Some(role), Some(term)) = (&call.request, call.parsed.role, call.term()) else {
            return;
        };

        state.first_status.get_or_insert(call.ended);
        if role == Role::Leader {
            let first = state.leaders.entry(term).or_insert_with(|| call.clone());
            if first.node != call.node
                && state.two_leaders.as_ref().is_none_or(|[known, _]| known.term() < Some(term))
            {
                state.two_leaders = Some([first.clone(), call.clone()]);
            }
            if state.leaders.len() > MAX_EVENTS {
                state.leaders.pop_first();
            }
        }

        // A slow reply may be older than the last change.
        if state.phases.get(&call.node).is_none_or(|last| last.at <= call.began) {
            let last_status = state.statuses.insert(call.node, call.clone());
            let not_before = last_status.map_or(Duration::ZERO, |last| last.began);
            state.change(Change {
                at: call.ended,
                not_before,
                node: call.node,
                phase: Phase::Running { role, term },
            });
        }
    }

    pub(crate) fn note_phase(&self, node: usize, phase: Phase) {
        let now = self.now();
        self.state.lock().change(Change { at: now, not_before: now, node, phase });
    }

    pub(crate) fn note_fault(&self, text: String) {
        push(&mut self.state.lock().events.faults, (self.now(), text));
    }

    /// Returns the id of the new exchange.
    pub(crate) fn note_request(&self, from: usize, to: usize, request: Message) -> u64 {
        let state = &mut *self.state.lock();
        let id = state.exchanges;
        state.exchanges += 1;
        push(&mut state.events.exchanges, Exchange { id, from, to, request, reply: None });
        id
    }

    /// Changes an exchange, unless it has been dropped from the timeline.
    pub(crate) fn update(&self, id: u64, change: impl FnOnce(&mut Exchange)) {
        let exchanges = &mut self.state.lock().events.exchanges;
        if let Ok(place) = exchanges.binary_search_by_key(&id, |exchange| exchange.id) {
            change(&mut exchanges[place]);
        }
    }

    pub(crate) fn read<T>(&self, reader: impl FnOnce(&Events) -> T) -> T {
        reader(&self.state.lock().events)
    }

    /// The first arrival of anything that one node has sent to another in this span, as a request or as a reply.
    pub(crate) fn first_arrival(&self, from: usize, to: usize, sent: Range<Duration>) -> Option<Duration> {
        let state = self.state.lock();
        let calls = |way| state.events.exchanges.iter().filter(move |it| (it.from, it.to) == way);
        let replies = calls((to, from)).filter_map(|it| it.reply.as_ref());
        let messages = calls((from, to)).map(|it| &it.request).chain(replies);
        messages.filter(|it| sent.contains(&it.sent)).filter_map(|it| it.arrived).min()
    }

    pub(crate) fn last_status(&self, node: usize) -> Option<Call> {
        self.state.lock().statuses.get(&node).cloned()
    }

    /// The time at which any node first reported its role.
    pub(crate) fn first_status(&self) -> Option<Duration> {
        self.state.lock().first_status
    }

    /// The time at which the grader first saw the leader of the oldest term.
    pub(crate) fn first_election(&self) -> Option<Duration> {
        self.state.lock().leaders.first_key_value().map(|(_, status)| status.ended)
    }

    /// The time at which the grader first saw the leader of the newest term.
    pub(crate) fn last_election(&self) -> Option<Duration> {
        self.state.lock().leaders.last_key_value().map(|(_, status)| status.ended)
    }

    /// The statuses of two nodes that have led the same term, which is the newest such term.
    pub(crate) fn two_leaders(&self) -> Option<[Call; 2]> {
        self.state.lock().two_leaders.clone()
    }

    /// Returns the events since the last call. The next ones begin with the present phase of each node.
    pub(crate) fn take(&self) -> Events {
        let state = &mut *self.state.lock();
        let since = self.now();
        let changes =
            state.phases.values().map(|change| Change { at: since, not_before: since, ..*change }).collect();
        std::mem::replace(&mut state.events, Events { since, changes, ..Events::default() })
    }
}

impl State {
    fn change(&mut self, change: Change) {
        if self.phases.get(&change.node).is_none_or(|last| last.phase != change.phase) {
            self.phases.insert(change.node, change);
            push(&mut self.events.changes, change);
        }
    }
}
