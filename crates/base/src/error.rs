//! One error type for everything that a client can ask of a node.
//!
//! Each variant is named for what the caller does next: go to the leader, retry, fix the request.
//! `api` maps the variants to status codes, once per protocol.

use std::borrow::Cow;
use std::io;
use std::time::Duration;

use crate::proto::log::{AlarmKind, Unauthorized};
use crate::proto::peer::Unfit;
use crate::types::{MemberName, Revision, Role};

/// A node with TLS responds to a plain request with this text. Commands and nodes of all releases look for it.
pub const SPEAKS_TLS: &str = "This port speaks TLS";

/// The leader's name and address, as far as this node knows them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LeaderHint {
    pub name: MemberName,
    pub url: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// This node is not the leader. Nothing was changed; send the request to the leader.
    #[error("not the leader")]
    NotLeader { role: Role, leader: Option<LeaderHint> },
    /// No node can commit now, because a majority is unreachable. Nothing was changed; retry.
    #[error("no quorum: {}", why.trim_start_matches("no quorum: "))]
    NoQuorum { role: Role, why: String },
    /// Too many requests at once. Nothing was changed; retry after the pause.
    #[error("overloaded: {why}")]
    Overloaded { why: String, retry_after: Duration },
    /// The leader's disk is nearly full, or its quota is used up, and this request would grow the
    /// store. Nothing was changed; free some space.
    #[error(
        "the disk is nearly full, or the quota is used up: free some space, or raise BELLWETHER_QUOTA_BACKEND_BYTES (`bellwether doctor` tells which); reads, compaction and deletes still work, but many keys may need `bellwether del --prefix PREFIX --compact`"
    )]
    DiskFull,
    /// This node cannot serve yet. Nothing was changed; ask another node.
    #[error("not ready: {why}")]
    NotReady { why: String },
    /// This node is stopping. Nothing was changed; ask another node.
    #[error("not ready: this node is stopping")]
    Stopping,
    /// This node's state differs from the other nodes' state. Nothing was changed; ask another node.
    #[error("the data of this node differs from the data of the other nodes: {why}")]
    StateDiffers { why: String },
    /// The deadline passed, or the leader changed during the write. The write may or may not take
    /// effect: read the key before you repeat the write.
    #[error("outcome unknown: {why}")]
    Unknown { why: String },
    /// A read was not answered in time. Reads change nothing.
    #[error("timed out: {why}")]
    ReadTimeout { why: String },
    /// The request is invalid: fix it.
    #[error("{0}")]
    Invalid(String),
    /// The requested revision has been compacted.
    #[error("revision {asked} has been compacted; the oldest readable is {oldest}")]
    Compacted { asked: Revision, oldest: Revision },
    /// The requested revision has not happened yet.
    #[error("revision {asked} is in the future; the store is at {current}")]
    FutureRevision { asked: Revision, current: Revision },
    /// The current state does not allow the request. Nothing was changed.
    #[error("{0}")]
    Refused(Refusal),
    /// The cluster does not allow this change of its membership. Nothing was changed.
    #[error("{1}")]
    Unfit(Unfit, String),
    /// A write's condition on its key does not hold. `current` is the key's modification revision,
    /// or `None` if the key does not exist. Nothing was changed.
    #[error("the condition of the request does not hold for the key")]
    ConditionFailed { current: Option<Revision> },
    /// This node's disk or state failed, and the node is stopping.
    #[error("this node failed: {why}")]
    Failed { why: String },
}

/// The reason why a command cannot be carried out on the current state.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    #[error("revision {asked} has been compacted; the store is at {oldest}")]
    Compacted { asked: Revision, oldest: Revision },
    #[error("revision {asked} is in the future; the store is at {current}")]
    FutureRevision { asked: Revision, current: Revision },
    #[error("the key does not exist, so it has no value or lease to keep")]
    KeyNotFound,
    #[error("the lease does not exist")]
    LeaseNotFound,
    #[error("a lease with this id already exists")]
    LeaseExists,
    /// An operator has raised an alarm that forbids the command.
    #[error("{}", alarm_message(*.0))]
    Alarm(AlarmKind),
    /// The user lacks the permission, or the requested change of users and roles is not possible.
    #[error("{}", why_unauthorized(*.0))]
    Unauthorized(Unauthorized),
    #[error("the value of the key is not an integer, or not between -2^63 and 2^63-1")]
    NoInteger,
    #[error("the sum is not between -2^63 and 2^63-1")]
    IntegerOverflow,
    #[error("the idempotency key belongs to another request: use a new key for each request")]
    IdempotencyKeyReused,
    /// The request is a duplicate. The first one was processed, but its response was too long to be stored.
    #[error(
        "the request was already carried out, up to revision {revision}, but its answer was too long to be kept: read the keys"
    )]
    AnswerTooLong { revision: Revision },
    /// The command itself is invalid.
    #[error("{0}")]
    Invalid(Cow<'static, str>),
}

fn alarm_message(kind: AlarmKind) -> &'static str {
    match kind {
        AlarmKind::NoSpace => {
            "the alarm NOSPACE is active: only reads and deletes are allowed; `bellwether alarm disarm` clears it"
        }
        AlarmKind::Corrupt => {
            "the alarm CORRUPT is active: only reads are allowed; `bellwether alarm disarm` clears it"
        }
    }
}

fn why_unauthorized(why: Unauthorized) -> &'static str {
    match why {
        Unauthorized::PermissionDenied => "permission denied",
        Unauthorized::UserEmpty => "authentication required: log in first",
        Unauthorized::UserChanged => "the user was changed since the login: log in again",
        Unauthorized::InvalidToken => "invalid or expired token: log in again",
        Unauthorized::AuthenticationFailed => "unknown user or wrong password",
        Unauthorized::NotEnabled => "authentication is off: no login is needed",
        Unauthorized::RootUserMissing => "the user root is missing: add it first",
        Unauthorized::RootRoleMissing => "the user root does not have the role root: grant it first",
        Unauthorized::UserExists => "a user with this name already exists",
        Unauthorized::UserNotFound => "unknown user",
        Unauthorized::RoleExists => "a role with this name already exists",
        Unauthorized::RoleNotFound => "unknown role",
        Unauthorized::RoleEmpty => "the name of the role is missing",
        Unauthorized::RoleNotGranted => "the user does not have this role",
        Unauthorized::PermissionNotGranted => "the role does not have this permission",
        Unauthorized::PermissionMissing => "the permission is missing",
        Unauthorized::InvalidManagement => {
            "the change is not allowed: while authentication is on, the user root must have the role root; and a range of keys must begin before its end"
        }
    }
}

impl From<Unauthorized> for Error {
    fn from(why: Unauthorized) -> Self {
        Error::Refused(Refusal::Unauthorized(why))
    }
}

impl Error {
    /// Whether the caller has not authenticated, or does not have the permission.
    pub fn is_unauthorized(&self) -> bool {
        matches!(self, Error::Refused(Refusal::Unauthorized(_)))
    }

    /// Whether the error is transient: the leader did not respond or was overloaded, or the cluster had no leader. A
    /// caller may then retry an operation that is safe to repeat.
    pub fn is_temporary(&self) -> bool {
        matches!(
            self,
            Error::Unknown { .. }
                | Error::Overloaded { .. }
                | Error::NotLeader { .. }
                | Error::NoQuorum { .. }
        )
    }
}

pub type Result<T, E = Error> = std::result::Result<T, E>;

/// The error for a message, or for stored data, that cannot be used.
pub fn invalid(why: impl ToString) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, why.to_string())
}

pub use crate::advice::MOVE_ASIDE;
