//! The latest events of a node, for people who watch it: the lines of its event log, its requests for votes, and the
//! responses to them.
//!
//! A reader remembers how many events it has seen, and asks for the later ones ([`Events::after`]). Only the
//! last [`MAX_EVENTS`] events are kept, so they cost almost nothing.

use std::collections::VecDeque;
use std::sync::Arc;

use parking_lot::Mutex;

use bellwether_base::env::Clock;
use bellwether_base::types::{MemberId, Term};

/// An election among three nodes makes about ten events, and a reader asks several times per second.
const MAX_EVENTS: usize = 100;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Event {
    /// The wall clock, in milliseconds since the Unix epoch.
    pub time_ms: u64,
    pub kind: EventKind,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum EventKind {
    /// A line of the node's event log.
    Line(String),
    /// Such a line about an election.
    Election(ElectionLine),
    VoteRequest(VoteRequest),
    VoteAnswer(VoteAnswer),
}

/// A line about this node's part in an election, with the facts that its text states.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ElectionLine {
    pub text: String,
    pub step: ElectionStep,
    pub term: Term,
    /// The name of the member that got this node's vote, or that leads. It may be this node.
    pub candidate: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ElectionStep {
    /// This node voted for itself.
    Started,
    /// This node voted for another member.
    Voted,
    Won,
    /// This node leads the same term again, because a majority is back.
    Resumed,
    Followed,
}

/// This node asks a member for its vote.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct VoteRequest {
    /// The term in which this node wants to lead.
    pub term: Term,
    /// True if the request only asks whether the member would vote (Ongaro's thesis, section 9.6).
    pub is_pre_vote: bool,
    pub to: MemberId,
}

/// The response of that member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct VoteAnswer {
    pub request: VoteRequest,
    /// The reason for a refusal. `None` means that the member votes for this node.
    pub refused: Option<&'static str>,
}

/// The last events of one node.
pub struct Events {
    clock: Arc<dyn Clock>,
    recent: Mutex<Recent>,
}

#[derive(Default)]
struct Recent {
    /// The number of events since the start.
    count: u64,
    events: VecDeque<Event>,
}

impl Events {
    pub fn new(clock: Arc<dyn Clock>) -> Self {
        Self { clock, recent: Mutex::default() }
    }

    pub fn note(&self, kind: EventKind) {
        let time_ms = self.clock.now_ms();
        let mut recent = self.recent.lock();
        recent.count += 1;
        recent.events.truncate(MAX_EVENTS - 1);
        recent.events.push_front(Event { time_ms, kind });
    }

    /// Returns the events after the first `seen` ones, oldest first, and the number of all events.
    pub fn after(&self, seen: u64) -> (Vec<Event>, u64) {
        let recent = self.recent.lock();
        let new = usize::try_from(recent.count.saturating_sub(seen)).unwrap_or(usize::MAX);
        (recent.events.iter().take(new).rev().cloned().collect(), recent.count)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use bellwether_base::env::clock::SystemClock;

    #[test]
    fn a_reader_gets_the_latest_events_at_first_and_then_each_event_once() {
        let events = Events::new(Arc::new(SystemClock));
        let lines = |events: Vec<Event>| -> Vec<String> {
            let line = |event: Event| if let EventKind::Line(line) = event.kind { Some(line) } else { None };
            events.into_iter().filter_map(line).collect()
        };
        for n in 0..MAX_EVENTS + 2 {
            events.note(EventKind::Line(n.to_string()));
        }
        let (first, seen) = events.after(0);
        let first = lines(first);
        assert_eq!((first.len(), first[0].as_str(), seen), (MAX_EVENTS, "2", MAX_EVENTS as u64 + 2));
        assert_eq!(events.after(seen).0, []);
        events.note(EventKind::Line("new".to_owned()));
        assert_eq!(lines(events.after(seen).0), ["new"]);
    }
}
