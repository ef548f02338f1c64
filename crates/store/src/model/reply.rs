//! The results of commands. In each of them, `revision` is the store's revision after the command.
//!
//! Apply returns a [`Reply`] for each command. A caller knows which command it has sent, and takes the result out of
//! the reply with `try_into`: for example, a [`PutDone`] after a put.

use super::types::{KeyValue, RangeResult};
use bellwether_base::error::{Error, Refusal};
use bellwether_base::types::Revision;

/// The result of one command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Reply {
    Put(PutDone),
    Deleted(Deleted),
    Incremented(Incremented),
    /// A [`TxnDone`], except that nothing has checked the kinds of the replies.
    Txn {
        revision: Revision,
        succeeded: bool,
        replies: Vec<Reply>,
    },
    /// The result of a read within a transaction.
    Range(RangeResult),
    Compacted {
        revision: Revision,
    },
    Lease(Granted),
    /// The leases ended, and their keys are deleted.
    LeasesEnded {
        revision: Revision,
    },
    /// The lease clock has moved.
    Ticked {
        revision: Revision,
    },
    /// Nothing changed. The nodes will compare their states right after this entry.
    Marked {
        revision: Revision,
    },
    AlarmSet(AlarmSet),
    /// Users, roles or the authentication switch were changed.
    UsersChanged {
        revision: Revision,
    },
    /// Nothing changed, because the precondition does not hold. `current` is the key's modification
    /// revision, or `None` if the key does not exist.
    PreconditionFailed {
        current: Option<Revision>,
        revision: Revision,
    },
    /// Nothing changed, because the command cannot be executed on the current state.
    Refused {
        why: Refusal,
    },
    /// Nothing changed, because the command is a retry. This is the reply to its first attempt.
    Replayed(Box<Reply>),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PutDone {
    pub revision: Revision,
    pub create_revision: Revision,
    pub version: u64,
    /// Set only if the command asked for the previous value.
    pub previous: Option<KeyValue>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Incremented {
    pub revision: Revision,
    pub create_revision: Revision,
    pub version: u64,
    /// The sum.
    pub value: i64,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Deleted {
    /// A new revision only if something was deleted.
    pub revision: Revision,
    /// The number of deleted keys.
    pub deleted: u64,
    /// Set only if the command asked for the previous values.
    pub previous: Vec<KeyValue>,
}

#[derive(Clone, Debug)]
pub struct TxnDone {
    pub revision: Revision,
    /// True if `success` was executed, false for `failure`.
    pub succeeded: bool,
    /// One reply for each operation of that branch.
    pub replies: Vec<TxnReply>,
}

#[derive(Clone, Debug)]
pub enum TxnReply {
    Range(RangeResult),
    Put(PutDone),
    Deleted(Deleted),
    Txn(TxnDone),
}

/// A lease after its grant or renewal, with all its time left.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Granted {
    pub revision: Revision,
    pub ttl_s: i64,
}

/// The result of raising or clearing an alarm.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AlarmSet {
    pub revision: Revision,
    /// False if the alarm already was in that state.
    pub changed: bool,
}

/// The reply to a command that has no other result than the store's revision.
#[derive(Clone, Copy, Debug)]
pub struct Done {
    pub revision: Revision,
}

/// Takes the result of an operation out of its reply. Another kind of reply is a bug in this program, so the outcome
/// is then unknown.
macro_rules! results {
    ($($result:ident: $reply:pat => $done:expr;)+) => { $(
        impl TryFrom<Reply> for $result {
            type Error = Error;

            fn try_from(reply: Reply) -> Result<Self, Error> {
                match reply {
                    $reply => Ok($done),
                    _ => Err(Error::Unknown { why: "a write was answered with another write's reply".to_owned() }),
                }
            }
        }
    )+ };
}

results! {
    PutDone: Reply::Put(done) => done;
    Incremented: Reply::Incremented(done) => done;
    Deleted: Reply::Deleted(done) => done;
    TxnDone: Reply::Txn { revision, succeeded, replies } => {
        let replies = replies.into_iter().map(TxnReply::try_from).collect::<Result<_, _>>()?;
        TxnDone { revision, succeeded, replies }
    };
    Granted: Reply::Lease(done) => done;
    AlarmSet: Reply::AlarmSet(done) => done;
    Done: Reply::Compacted { revision } | Reply::LeasesEnded { revision } | Reply::UsersChanged { revision } =>
        Done { revision };
}

impl TryFrom<Reply> for TxnReply {
    type Error = Error;

    fn try_from(reply: Reply) -> Result<Self, Error> {
        Ok(match reply {
            Reply::Range(found) => Self::Range(found),
            Reply::Put(done) => Self::Put(done),
            Reply::Deleted(done) => Self::Deleted(done),
            reply => Self::Txn(reply.try_into()?),
        })
    }
}
