//! The alarm of a node whose state is wrong: what is wrong, since which log entry, and what to do.
//! The data directory keeps the alarm, so a restart does not end it. An emptied directory has no
//! alarm.

use std::fmt;
use std::io;

use bellwether_base::advice::{AWAIT_MAJORITY, COPY_FIRST, MOVE_ASIDE};
use bellwether_base::proto::data as pb;
use bellwether_base::types::{LogId, MemberName};
use bellwether_raft::MissingEntries;

/// The reason why this node must not serve clients.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Alarm {
    /// The log entry after which the states were compared.
    pub at: LogId,
    pub why: String,
    /// False if no majority could be asked, so that this node trusted the leader. A later
    /// comparison may lift the alarm.
    pub certain: bool,
    /// This node has entries that the others have lost, not the other way round.
    pub others_lost_it: bool,
}

impl Alarm {
    /// These nodes are a majority and have another state than this node.
    pub fn differs(at: LogId, majority: &[MemberName]) -> Self {
        let why = format!("after log entry {at} this node's state differs from that of {}", list(majority));
        Self { at, why, certain: true, others_lost_it: false }
    }

    /// The other members have lost entries that were committed. Clients may have been told that
    /// these writes are done.
    pub(crate) fn committed_is_missing(MissingEntries { committed, leader_has }: MissingEntries) -> Self {
        let why = format!(
            "this node holds log entries up to {committed} that were committed and are missing in the cluster: the leader has {leader_has} in their place. Acknowledged writes are lost there"
        );
        Self { at: committed, why, certain: true, others_lost_it: true }
    }

    pub(crate) fn differs_from_leader(at: LogId, leader: &MemberName) -> Self {
        let why = format!(
            "after log entry {at} this node's state differs from that of the leader, {leader}, and no majority tells which of the two is right"
        );
        Self { at, why, certain: false, others_lost_it: false }
    }

    pub fn unreadable(at: LogId, error: &io::Error) -> Self {
        let why = format!("this node's database cannot be read: {error}");
        Self { at, why, certain: true, others_lost_it: false }
    }

    pub fn decode(stored: pb::Alarm) -> Self {
        let at = LogId { term: stored.term, index: stored.index };
        let pb::Alarm { why, certain, others_lost_it, .. } = stored;
        Self { at, why, certain, others_lost_it }
    }

    pub fn encode(&self) -> pb::Alarm {
        let LogId { term, index } = self.at;
        let Self { certain, others_lost_it, .. } = *self;
        pb::Alarm { term, index, why: self.why.clone(), certain, others_lost_it }
    }
}

impl fmt::Display for Alarm {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.certain {
            _ if self.others_lost_it => write!(f, "{}. {COPY_FIRST}. {MOVE_ASIDE}", self.why),
            true => write!(f, "{}. Stop this node. {MOVE_ASIDE}", self.why),
            false => write!(f, "{}. {AWAIT_MAJORITY}", self.why),
        }
    }
}

pub(crate) fn list(names: &[MemberName]) -> String {
    let names: Vec<&str> = names.iter().map(MemberName::as_str).collect();
    names.join(" and ")
}
