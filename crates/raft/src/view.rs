//! The state of the engine at one moment, in our own types.

use std::time::Duration;

use bellwether_base::types::{Incarnation, LogIndex, MemberId, MemberName, Role, Term};
use bellwether_wal::Vote;

use super::network::progress::SnapshotProgress;
use super::types::{Member, PromotionPlan};

/// A member, as the engine knows it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemberView {
    pub id: MemberId,
    pub name: MemberName,
    /// The address for other members.
    pub url: String,
    /// The addresses for clients. Empty as long as this node does not know them.
    pub client_urls: Vec<String>,
    pub incarnation: Incarnation,
    pub promotion: PromotionPlan,
    pub voter: bool,
    /// On the leader: the last entry that the member is known to have.
    pub matched: Option<LogIndex>,
    /// On the leader: the last entry that the member should have by now, given its round trip.
    pub due: Option<LogIndex>,
    /// On the leader: the time since the member last answered.
    pub answered_ago: Option<Duration>,
    /// `None` for this node, and for a member that does not answer pings.
    pub round_trip: Option<Duration>,
    /// The snapshot that the member receives. Only the member itself and its leader know it.
    pub snapshot: Option<SnapshotProgress>,
    /// True if the last call to the member failed.
    pub unreachable: bool,
    /// True if the member declines the leadership, because it is about to stop, its state differs from the
    /// other nodes' state, or its disk is nearly full or does not answer.
    pub draining: bool,
}

/// The first URL that is not a socket in the file system of the member's machine.
pub fn first_http(urls: &[String]) -> Option<&String> {
    urls.iter().find(|url| url.starts_with("http"))
}

/// The state of a node in short.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Summary {
    pub role: Role,
    pub term: Term,
    pub leader: Option<MemberName>,
}

impl MemberView {
    /// False for a member that an operator has added and that has never started.
    pub fn has_started(&self) -> bool {
        self.incarnation != Incarnation::NONE
    }

    /// On the leader: whether the member's last response is younger than `time`.
    pub fn answered_within(&self, time: Duration) -> bool {
        self.answered_ago.is_some_and(|ago| ago < time)
    }

    /// The URL that is advertised to clients.
    pub fn client_url(&self) -> Option<String> {
        first_http(&self.client_urls).cloned()
    }

    /// The member, as it is in the membership.
    pub fn member(&self) -> Member {
        let Self { name, url, incarnation, promotion, .. } = self.clone();
        Member { name, url, incarnation, promotion }
    }
}

/// Only tests use it.
#[cfg(any(test, feature = "testing"))]
impl Default for MemberView {
    fn default() -> Self {
        let Member { name, url, incarnation, promotion } = Member::default();
        let (client_urls, matched, answered_ago) = (vec![url.clone()], None, None);
        let (voter, unreachable, draining) = (true, false, false);
        let id = MemberId(1);
        Self {
            id,
            name,
            url,
            client_urls,
            incarnation,
            promotion,
            voter,
            matched,
            answered_ago,
            due: None,
            round_trip: None,
            snapshot: None,
            unreachable,
            draining,
        }
    }
}

#[derive(Clone, Debug)]
pub struct View {
    pub role: Role,
    pub leader: Option<MemberId>,
    pub term: Term,
    pub vote: Vote,
    /// True if the engine believes that it leads, with or without acknowledgements.
    pub engine_leads: bool,
    /// The time since a quorum last acknowledged this leader. `None` for a new leader.
    pub quorum_acked_ago: Option<Duration>,
    /// True if this node is the only voter.
    pub alone: bool,
    /// The time since the last message of any leader, or since the start.
    pub silent_for: Duration,
    /// The last leader, if its process has ended.
    pub gone_leader: Option<MemberId>,
    /// True if this node's disk leaves a write unfinished for too long. The node may then follow no leader,
    /// because it must store its vote first.
    pub disk_stalled: bool,
    pub last_log: Option<LogIndex>,
    pub committed: Option<LogIndex>,
    pub applied: Option<LogIndex>,
    /// The voters and learners, in the natural order of their names.
    pub members: Vec<MemberView>,
    /// True during a joint change of the membership (Raft, section 6).
    pub joint: bool,
    pub membership_committed: bool,
}

impl View {
    pub fn member(&self, id: MemberId) -> Option<&MemberView> {
        self.members.iter().find(|member| member.id == id)
    }

    pub fn leading_member(&self) -> Option<&MemberView> {
        self.member(self.leader?)
    }

    /// A member's name for a line in the log. Empty if there is no such member.
    pub fn name_of(&self, id: MemberId) -> &str {
        self.member(id).map_or("", |member| member.name.as_str())
    }

    pub fn voters(&self) -> impl Iterator<Item = &MemberView> {
        self.members.iter().filter(|member| member.voter)
    }

    /// The last entry that every voter is known to have.
    pub(crate) fn matched_by_all(&self) -> Option<LogIndex> {
        self.voters().map(|member| member.matched).min().flatten()
    }
}
