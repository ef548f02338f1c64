//! The operations of a session and their replies: the types between the protocols and the node.
//!
//! An operation is the message of `proto/log.proto` wherever that is convenient. [`Delete`] and [`Txn`] have types of
//! their own, because the log writes a [`KeyRange`] as two fields with special values.

use std::fmt::{self, Display, Formatter};

use bytes::Bytes;

use bellwether_base::proto::log::{self, txn_op};
use bellwether_base::types::Revision;

pub use bellwether_store::{
    AlarmSet, BACKUP_VERSION, Change, Deleted, Done, Granted, HistoryPage, HistoryReader, HistoryRow,
    Incremented, KeyHistory, KeyRange, KeyValue, KeyVersion, NoRevision, Pace, PageLimit, PutDone,
    RaisedAlarm, RangeQuery, RangeRead, RangeResult, ReadError, RevisionBounds, Sort, SortBy, StoreStats,
    TxnDone, TxnReply,
};
pub use bellwether_store::{Author, FoundChange, RangeHistory};

#[derive(Clone, Debug)]
pub struct Delete {
    pub range: KeyRange,
    /// Return the deleted values in the reply.
    pub prev_kv: bool,
}

/// Selects versions of one key, newest first.
#[derive(Clone, Copy, Debug)]
pub struct HistoryQuery {
    /// Only versions before this revision. `None` begins with the newest.
    pub before: Option<Revision>,
    /// The number of versions, at least 1. The reply has fewer if their values are long, and then says
    /// that there are more.
    pub limit: usize,
}

/// Operations that happen together, at one revision. All comparisons are evaluated before anything
/// changes. If all of them hold, `success` is carried out, otherwise `failure`.
#[derive(Clone, Debug, Default)]
pub struct Txn {
    pub compares: Vec<Compare>,
    pub success: Vec<TxnOp>,
    pub failure: Vec<TxnOp>,
}

#[derive(Clone, Debug)]
pub enum TxnOp {
    Range(RangeQuery),
    Put(Put),
    Delete(Delete),
    Txn(Txn),
}

/// A comparison that must hold for every key of the range.
#[derive(Clone, Debug)]
pub struct Compare {
    pub range: KeyRange,
    pub comparison: Comparison,
    pub with: With,
}

pub use bellwether_base::proto::log::compare::With;
pub use bellwether_base::proto::log::permission::Kind as PermissionKind;
pub use bellwether_base::proto::log::precondition::Is as Condition;
pub use bellwether_base::proto::log::{AlarmKind, Comparison, Increment, Permission, Put, Unauthorized};
pub use bellwether_base::proto::peer::change_members_request::Change as MemberChange;
pub use bellwether_base::proto::peer::{MemberAddress, NewMember, Unfit};

/// A change of users, roles, permissions, or of authentication itself.
#[derive(Clone)]
pub enum UserChange {
    Enable,
    Disable,
    /// A user without a password can only log in with a certificate.
    AddUser {
        name: String,
        password: Option<String>,
    },
    DeleteUser(String),
    ChangePassword {
        name: String,
        password: String,
    },
    GrantRole {
        user: String,
        role: String,
    },
    RevokeRole {
        user: String,
        role: String,
    },
    AddRole(String),
    DeleteRole(String),
    GrantPermission {
        role: String,
        permission: Permission,
    },
    RevokePermission {
        role: String,
        key: Bytes,
        range_end: Bytes,
    },
}

impl Display for UserChange {
    /// The text for the log, without passwords and keys.
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self {
            Self::Enable => write!(f, "authentication on"),
            Self::Disable => write!(f, "authentication off"),
            Self::AddUser { name, .. } => write!(f, "user {name} added"),
            Self::DeleteUser(name) => write!(f, "user {name} deleted"),
            Self::ChangePassword { name, .. } => write!(f, "new password for user {name}"),
            Self::GrantRole { user, role } => write!(f, "role {role} granted to user {user}"),
            Self::RevokeRole { user, role } => write!(f, "role {role} revoked from user {user}"),
            Self::AddRole(name) => write!(f, "role {name} added"),
            Self::DeleteRole(name) => write!(f, "role {name} deleted"),
            Self::GrantPermission { role, permission } => {
                write!(f, "role {role} may {} some keys", permission.kind().as_str_name())
            }
            Self::RevokePermission { role, .. } => write!(f, "a permission revoked from role {role}"),
        }
    }
}

impl From<Delete> for log::Delete {
    fn from(Delete { range, prev_kv }: Delete) -> Self {
        let (key, range_end) = range.into_request();
        Self { key, range_end, prev_kv }
    }
}

impl From<Txn> for log::Txn {
    fn from(Txn { compares, success, failure }: Txn) -> Self {
        let operations = |branch: Vec<TxnOp>| branch.into_iter().map(log::TxnOp::from).collect();
        Self {
            compares: compares.into_iter().map(log::Compare::from).collect(),
            success: operations(success),
            failure: operations(failure),
        }
    }
}

impl From<TxnOp> for log::TxnOp {
    fn from(operation: TxnOp) -> Self {
        let op = match operation {
            TxnOp::Range(query) => txn_op::Op::Range(query.into()),
            TxnOp::Put(put) => txn_op::Op::Put(put),
            TxnOp::Delete(delete) => txn_op::Op::Delete(delete.into()),
            TxnOp::Txn(txn) => txn_op::Op::Txn(txn.into()),
        };
        Self { op: Some(op) }
    }
}

impl From<Compare> for log::Compare {
    fn from(Compare { range, comparison, with }: Compare) -> Self {
        let (key, range_end) = range.into_request();
        Self { key, range_end, comparison: comparison.into(), with: Some(with) }
    }
}
