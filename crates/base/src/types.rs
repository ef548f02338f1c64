//! Names, ids and positions that the whole crate shares. The types can parse, print and order their
//! values; all other logic is elsewhere.

use std::cmp::Ordering;
use std::fmt;

/// A Raft term. Terms only grow, and each term has at most one leader.
pub type Term = u64;
/// A position in the replicated log. The first entry has index 0.
pub type LogIndex = u64;
/// A version of the whole store. An empty store is at revision 1, and every change makes the next revision.
pub type Revision = u64;

/// The longest member name, in bytes: the limit for a host name. A member name is also used as the
/// name of a directory.
pub const MAX_NAME_BYTES: usize = 253;

/// A node's name, as people write it (`NODE_ID`). Names sort naturally: `node-2` before `node-10`.
#[derive(Clone, Debug, PartialEq, Eq, Hash, serde::Serialize)]
#[cfg_attr(feature = "testing", derive(Default))]
pub struct MemberName(String);

impl MemberName {
    /// Accepts 1 to [`MAX_NAME_BYTES`] bytes of letters, digits, `-`, `_` and `.`.
    pub fn parse(text: &str) -> Result<Self, String> {
        let ok = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '_' | '.');
        if text.is_empty() || text.len() > MAX_NAME_BYTES || !text.chars().all(ok) {
            return Err(format!(
                "{text:?} is not a valid node name: use 1 to {MAX_NAME_BYTES} letters, digits, '-', '_' or '.', such as node-1"
            ));
        }
        Ok(Self(text.to_owned()))
    }

    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl Ord for MemberName {
    fn cmp(&self, other: &Self) -> Ordering {
        alphanumeric_sort::compare_str(&self.0, &other.0).then_with(|| self.0.cmp(&other.0))
    }
}

impl PartialOrd for MemberName {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl fmt::Display for MemberName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// A node's id in consensus: a hash of cluster, name and incarnation. A node whose disk was wiped
/// gets a new id, so it can never vote as if it remembered its earlier votes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct MemberId(pub u64);

impl fmt::Display for MemberId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

/// A hash of the initial cluster. Every initial member computes the same id, so no node has to propose one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ClusterId(pub u64);

impl fmt::Display for ClusterId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

/// A random UUID, generated at the first boot in an empty directory. It lasts until that directory is wiped.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Incarnation(pub uuid::Uuid);

impl Incarnation {
    /// The incarnation of a member that has not started yet.
    pub const NONE: Self = Self(uuid::Uuid::nil());

    pub fn from_slice(bytes: &[u8]) -> Option<Self> {
        uuid::Uuid::from_slice(bytes).ok().map(Self)
    }

    pub fn to_bytes(self) -> bytes::Bytes {
        bytes::Bytes::copy_from_slice(self.0.as_bytes())
    }
}

impl fmt::Display for Incarnation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// The identity of a log entry. Two entries with the same id are the same entry (Raft, section 5.3,
/// the Log Matching property).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct LogId {
    pub term: Term,
    pub index: LogIndex,
}

impl fmt::Display for LogId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.term, self.index)
    }
}

/// The point at which a write is acknowledged.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, clap::ValueEnum)]
pub enum Ack {
    /// The write is on the leader's disk (asynchronous replication). It may be lost if the leader fails
    /// soon after.
    Leader,
    /// The write is on the disks of a majority, and applied.
    #[default]
    Quorum,
    /// The write is on the disk of every voter, and applied (synchronous replication).
    All,
}

impl Ack {
    pub fn as_str(self) -> &'static str {
        match self {
            Ack::Leader => "leader",
            Ack::Quorum => "quorum",
            Ack::All => "all",
        }
    }
}

/// The rule that decides which node becomes leader when the old one is lost; see `bellwether_raft::election`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, clap::ValueEnum)]
pub enum ElectionPolicy {
    /// Every node may start an election after a random timeout (Raft, section 5.2; thesis, section 9.6).
    #[default]
    Raft,
    /// The node with the lowest name asks for votes first. Votes still decide.
    LowestId,
    /// The node with the highest name leads, and takes over when it returns, as in the bully algorithm.
    HighestId,
}

impl ElectionPolicy {
    pub fn as_str(self) -> &'static str {
        match self {
            ElectionPolicy::Raft => "raft",
            ElectionPolicy::LowestId => "lowest-id",
            ElectionPolicy::HighestId => "highest-id",
        }
    }
}

/// The `LEADER_PRIORITY` of a node that sets none, or whose version has no such setting.
pub const DEFAULT_LEADER_PRIORITY: u32 = 1;

/// The freshness that a read asks for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Consistency {
    /// The state that this node has applied: possibly old, but never older than what this node
    /// showed before, even across a restart.
    Local,
    /// The state that this node has now, even after a restart without a leader.
    Stale,
    /// Like `Local` if the node can provide that soon, otherwise like `Stale`. In etcd this level
    /// is called serializable.
    Serializable,
    /// At least as new as every write that was acknowledged before the read began (read index).
    Linearizable,
}

/// The freshness of an HTTP read that asks for none.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, clap::ValueEnum)]
pub enum DefaultConsistency {
    /// A read has every write that was acknowledged before it, and fails without a quorum.
    #[default]
    Linearizable,
    /// The node answers from its own data, which may lack the latest writes.
    Local,
}

impl DefaultConsistency {
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Local => "local",
            Self::Linearizable => "linearizable",
        }
    }
}

impl From<DefaultConsistency> for Consistency {
    fn from(default: DefaultConsistency) -> Self {
        match default {
            DefaultConsistency::Local => Self::Local,
            DefaultConsistency::Linearizable => Self::Linearizable,
        }
    }
}

/// A node's role, as it is reported to people.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Role {
    Leader,
    #[default]
    Follower,
    Candidate,
}

impl Role {
    pub fn as_str(self) -> &'static str {
        match self {
            Role::Leader => "leader",
            Role::Follower => "follower",
            Role::Candidate => "candidate",
        }
    }
}

impl fmt::Display for Role {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_in_natural_order() {
        let name = |s| MemberName::parse(s).expect("valid name");
        assert!(name("node-2") < name("node-10"));
        assert!(name("node-1") < name("node-2"));
        assert_ne!(name("node-01").cmp(&name("node-1")), Ordering::Equal);
    }

    #[test]
    fn bad_names_are_refused_with_the_fix() {
        for bad in ["", "a b", "näme", "a/b", &"x".repeat(MAX_NAME_BYTES + 1)] {
            assert!(MemberName::parse(bad).expect_err(bad).contains("node-1"));
        }
    }
}
