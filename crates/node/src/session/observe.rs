//! Data for people who watch a node: its state, its view of the other members, the end of its log,
//! and the latest events.

use bellwether_base::error::Result;
use bellwether_base::types::MemberName;
use bellwether_raft::events;
use bellwether_store::Access;

use super::{Session, Status};

pub use bellwether_raft::events::{ElectionLine, ElectionStep, EventKind, VoteAnswer};
pub use bellwether_raft::network::sent::{MESSAGE_KINDS, MessageKind, SentCounts};
pub use bellwether_raft::view::View;
pub use bellwether_wal::{EntryHead, EntryKind};

/// As many entries as fit on one line of the web page.
const LOG_TAIL: u64 = 24;

/// The present state of a node.
pub struct Observation {
    pub status: Status,
    /// `None` before the node has a cluster.
    pub view: Option<View>,
    pub log: Vec<EntryHead>,
}

/// An event. If it is about a vote, `voter` is the member that was asked.
pub struct Event {
    pub event: events::Event,
    pub voter: Option<MemberName>,
}

impl Session {
    /// Returns the node's present state. With authentication on, the caller must have logged in.
    pub fn observe(&self) -> Result<Observation> {
        self.read_authorized("events", Access::Login, |node| Observation {
            view: self.running().map(|running| running.consensus.view()),
            status: self.status_as_replica(),
            log: node.log.tail(LOG_TAIL),
        })
    }

    /// Returns the events after the first `seen` ones, and the number of all events so far.
    pub fn events_after(&self, seen: u64) -> (Vec<Event>, u64) {
        let Some(running) = self.running() else { return (Vec::new(), 0) };
        let (events, count) = running.consensus.events().after(seen);
        let view = running.consensus.view();
        let voter = |event: &events::Event| {
            let request = match &event.kind {
                EventKind::Line(_) | EventKind::Election(_) => return None,
                EventKind::VoteRequest(request) => request,
                EventKind::VoteAnswer(answer) => &answer.request,
            };
            view.member(request.to).map(|member| member.name.clone())
        };
        (events.into_iter().map(|event| Event { voter: voter(&event), event }).collect(), count)
    }

    /// Returns the number of messages that this node has sent to each other member since its start.
    pub fn sent(&self) -> Vec<(MemberName, SentCounts)> {
        let Some(running) = self.running() else { return Vec::new() };
        let consensus = &running.consensus;
        let others = consensus.view().members.into_iter().filter(|member| member.id != consensus.me());
        let counts = |id| consensus.peer(id).map_or([0; MESSAGE_KINDS.len()], |peer| peer.sent().counts());
        others.map(|member| (member.name, counts(member.id))).collect()
    }
}
