//! The evidence for a decision: the reports of this node and its peers about themselves.

use std::collections::{BTreeMap, BTreeSet};

pub(crate) use bellwether_base::proto::peer::report::{Overlap, State};
use bellwether_base::types::{ClusterId, LogId, LogIndex, MemberId, MemberName, Revision};

use crate::membership::boots::BootRecord;

/// The result of a node's last decision, as far as the other nodes need it for theirs.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Stance {
    pub state: State,
    /// The cluster to which it has yielded.
    pub yields_to: Option<ClusterId>,
    /// The members that take it for a copy, although it works in a quorum.
    pub overrules: BTreeSet<MemberId>,
    /// The members of other clusters that have responded to it, those that it names, and those in conflict with it.
    pub seen: BTreeSet<MemberId>,
    pub named: BTreeSet<MemberId>,
    pub rivals: BTreeSet<MemberId>,
    /// The voters that it has found in its own cluster, and whether they are a quorum. With these, two nodes rank
    /// their clusters alike even if they do not reach the same nodes.
    pub side_size: usize,
    pub side_has_quorum: bool,
}

/// The contents of a node's store.
#[derive(Clone, Debug, Default)]
pub(crate) struct Contents {
    pub keys: u64,
    pub revision: Revision,
    pub newest_write_ms: Option<u64>,
    pub last: Option<LogId>,
    pub applied: LogIndex,
    /// False as long as no client has created a key, a lease or a user.
    pub has_data: bool,
    /// Whether the data has changed since the cluster was bootstrapped or restored.
    pub has_writes: bool,
    /// The digest of the backup from which the cluster was restored.
    pub backup: Option<u64>,
}

/// A node that belongs to a cluster.
#[derive(Clone, Debug)]
pub(crate) struct Report {
    pub name: MemberName,
    pub url: String,
    pub client_url: String,
    pub cluster: ClusterId,
    pub member: MemberId,
    /// Empty until a new member has received its first data.
    pub members: BTreeMap<MemberId, MemberName>,
    /// For another cluster, also as this node spells them.
    pub member_urls: BTreeSet<String>,
    /// Whether it has `PEERS` or `JOIN`.
    pub has_peers: bool,
    pub voters: BTreeSet<MemberId>,
    /// Whether it is a learner until an operator promotes it.
    pub is_replica: bool,
    pub membership_index: LogIndex,
    pub is_membership_committed: bool,
    pub leader: Option<MemberId>,
    pub contents: Contents,
    /// The last boot of each member that it knows, and its own.
    pub boots: BTreeMap<MemberId, BootRecord>,
    pub stance: Stance,
    /// The relation of its log to the entries that this node has applied.
    pub overlap: Overlap,
}

impl Report {
    pub(crate) fn is_voter(&self) -> bool {
        self.voters.contains(&self.member)
    }

    /// Whether it names no other node at all.
    pub(crate) fn is_alone(&self) -> bool {
        !self.has_peers && self.members.len() == 1
    }

    pub(crate) fn leads(&self) -> bool {
        self.leader == Some(self.member)
    }

    pub(crate) fn majority(&self) -> usize {
        self.voters.len() / 2 + 1
    }

    pub(crate) fn is_fenced(&self) -> bool {
        matches!(self.stance.state, State::RolledBack | State::LeftBehind)
    }
}

/// The reasons for which this node has asked an address.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Link {
    /// It is in `PEERS` or `JOIN`.
    pub is_in_settings: bool,
    /// This member should be there.
    pub member: Option<MemberId>,
    /// A node from there has called this node, and took it for this member of its own cluster.
    pub called_as: Option<MemberId>,
    /// This member has called from there, and has this node in its `PEERS` or `JOIN`. Another may be there by now.
    pub in_settings_of: Option<MemberId>,
}

impl Link {
    pub(crate) fn is_configured(&self) -> bool {
        self.is_in_settings || self.member.is_some()
    }

    /// Whether the settings or the members of the node there have this node's address, under any name.
    pub(crate) fn is_configured_by(&self, node: &Report) -> bool {
        self.in_settings_of == Some(node.member) || self.expected_by(node).is_some()
    }

    /// The member that the node there expects at this node's address.
    pub(crate) fn expected_by<'a>(&self, node: &'a Report) -> Option<&'a MemberName> {
        node.members.get(&self.called_as?)
    }

    pub(crate) fn merge(&mut self, other: Link) {
        self.in_settings_of = self.in_settings_of.or(other.in_settings_of);
        self.is_in_settings |= other.is_in_settings;
        self.member = self.member.or(other.member);
        self.called_as = self.called_as.or(other.called_as);
    }
}

/// The result of asking all addresses once.
#[derive(Clone, Debug, Default)]
pub(crate) struct Round {
    /// Each node once, without this one.
    pub peers: Vec<(Report, Link)>,
    /// The addresses at which nothing has responded.
    pub silent: BTreeSet<String>,
    /// The addresses in this node's settings, and those of the other members.
    pub configured: BTreeSet<String>,
    /// The members that have refused this boot as a copy, with their reasons.
    pub refusals: BTreeMap<MemberId, String>,
    /// Whether the settings let this node join a cluster that does not know its name.
    pub may_be_new: bool,
}

/// The voters among these nodes of one cluster that could take part in consensus, and whether they are a quorum.
pub(crate) fn count_voters(nodes: &[&Report]) -> (usize, bool) {
    let Some(newest) = nodes.iter().max_by_key(|node| node.membership_index) else { return (0, false) };
    let voters =
        nodes.iter().filter(|node| newest.voters.contains(&node.member) && !node.is_fenced()).count();

    // A leader has a majority, even if this node does not reach it.
    match nodes.iter().any(|node| node.leader.is_some()) {
        true => (voters.max(newest.majority()), true),
        false => (voters, voters >= newest.majority()),
    }
}
