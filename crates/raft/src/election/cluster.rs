//! The inputs of an election event: the state of the engine and the transport at that moment.

use std::time::Duration;

use bellwether_base::types::{LogIndex, MemberId, MemberName, Term};
use bellwether_wal::Vote;

use crate::timing::Timing;

/// The engine's state. It is cheap enough to be read for every request.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Engine {
    pub term: Term,
    /// The last vote that is on disk, which may be from the term before. It is `committed` once this node knows that
    /// its candidate has won.
    pub vote: Vote,
    /// True if the engine believes that it leads, which it also does when it is cut off.
    pub leads: bool,
    /// On a leader: the time since a majority last answered. `None` until the first responses.
    pub quorum_acked_ago: Option<Duration>,
    /// `votes` is true if this node is a voter, and `is_alone` if it is the only one.
    pub votes: bool,
    pub is_alone: bool,
    pub timing: Timing,
}

#[derive(Clone, Debug)]
pub(super) struct Cluster {
    pub engine: Engine,
    /// All voters, including this node if it is one.
    pub voters: Vec<Voter>,
    pub last_log: Option<LogIndex>,
    /// True during a joint change of the membership (Raft, section 6).
    pub is_joint: bool,
    pub is_membership_committed: bool,
    /// The time that this node's disk took for its last vote.
    pub vote_time: Duration,
}

#[derive(Clone, Debug)]
pub(super) struct Voter {
    pub id: MemberId,
    pub name: MemberName,
    /// False if its last response to this node has declined the leadership (`fitness`).
    pub is_fit: bool,
    /// True if the last message to it failed.
    pub is_unreachable: bool,
    /// On the leader: true if it answers and has the whole log, except for entries that are on their way.
    pub is_caught_up: bool,
    /// On the leader: true if it answers, and is so little behind that it would catch up in a short pause.
    pub keeps_up: bool,
    /// The minimum recent round-trip time (RTT) to it. It stays known when the voter no longer answers pings.
    pub min_rtt: Option<Duration>,
    /// The current median RTT. `None` if it does not answer pings.
    pub round_trip: Option<Duration>,
}

impl Cluster {
    pub(crate) fn voter(&self, id: MemberId) -> Option<&Voter> {
        self.voters.iter().find(|voter| voter.id == id)
    }

    /// Whether the cluster is new, as far as this node knows.
    pub(crate) fn has_never_had_leader(&self) -> bool {
        // The initial membership is entry 0, and each leader begins with an entry.
        self.engine.term == 0 || (self.last_log == Some(0) && !self.engine.vote.committed)
    }
}
