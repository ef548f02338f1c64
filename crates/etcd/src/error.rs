//! Errors as etcd's clients expect them. Clients tell errors apart by code and message.

use tonic::{Code, Status};

use bellwether_base::error::{Error, Refusal};
use bellwether_node::session::ops::{AlarmKind, ReadError, Unauthorized, Unfit};

/// After any other message, etcd's Go client either gives up a write or a login, or ends its watches.
pub(crate) const TRY_ANOTHER_NODE: &str = "there is no connection available";
pub(crate) const NO_LEADER: &str = "etcdserver: no leader";

/// The reason for which a call is refused. The messages are etcd's, word for word.
#[derive(Debug, thiserror::Error)]
pub enum Refused {
    #[error("etcdserver: key is not provided")]
    EmptyKey,
    #[error("etcdserver: key not found")]
    KeyNotFound,
    #[error("etcdserver: value is provided")]
    ValueProvided,
    #[error("etcdserver: lease is provided")]
    LeaseProvided,
    #[error("etcdserver: too many operations in txn request")]
    TooManyOps,
    #[error("etcdserver: duplicate key given in txn request")]
    DuplicateKey,
    #[error("etcdserver: mvcc: required revision has been compacted")]
    Compacted,
    #[error("etcdserver: mvcc: required revision is a future revision")]
    FutureRevision,
    #[error("etcdserver: request is too large")]
    RequestTooLarge,
    #[error("etcdserver: requested lease not found")]
    LeaseNotFound,
    #[error("etcdserver: lease already exists")]
    LeaseExists,
    #[error("etcdserver: too large lease TTL")]
    LeaseTtlTooLarge,
    #[error("{}", NO_LEADER)]
    NoLeader,
    #[error("etcdserver: not leader")]
    NotLeader,
    #[error("etcdserver: bad leader transferee")]
    BadTransferee,
    #[error("etcdserver: rpc not supported for learner")]
    NotForLearner,
    /// The lock or election service made a request itself, and that request was refused: see
    /// [`Refused::in_service`].
    #[error("{0}")]
    InService(String),
    #[error("mutex: session is expired")]
    SessionExpired,
    #[error("election: not leader")]
    NotElected,
    #[error("election: no leader")]
    NobodyElected,
    #[error("\"leader\" field must be provided")]
    MissingLeaderKey,
    /// The client's deadline has passed. The outcome of a write is unknown.
    #[error("etcdserver: context deadline exceeded")]
    DeadlineExceeded,
    #[error("etcdserver: invalid sort option")]
    InvalidSort,
    #[error("{}", unauthorized(*.0).1)]
    Unauthorized(Unauthorized),
    #[error("{}", unfit(*.0).1)]
    Unfit(Unfit),
    #[error("etcdserver: given member URLs are invalid")]
    BadMemberUrls,
    #[error("etcdserver: invalid downgrade target version")]
    BadDowngrade,
    #[error("etcdserver: wrong downgrade target version format")]
    BadVersion,
    #[error("RangeStream does not support {0}")]
    CannotStream(&'static str),
    #[error("the reply is larger than gRPC's four gigabytes: ask for fewer rows, with limit")]
    ReplyTooLarge,
    #[error(
        "the reply is too large for this node's memory limit: ask for fewer rows with limit, or use a range that is not sorted and in no transaction"
    )]
    ReplyExceedsMemory,
    /// A message that says more than etcd's: the reason, and what to do.
    #[error("{0}")]
    Other(Error),
}

impl Refused {
    /// The refusal as the lock and election services report it. In etcd, these two services are clients of
    /// the other services, and refusals lose their code on the way. Codes that say "try again" are kept here.
    pub(crate) fn in_service(self) -> Self {
        match self.code() {
            Code::InvalidArgument | Code::NotFound => Refused::InService(self.to_string()),
            _ => self,
        }
    }

    /// The refusal as a stream reports it. etcd's clients open a stream again if it ended with a timeout.
    /// If it ended with too many requests, or without a leader, they give up: watches end, and leases expire.
    pub(crate) fn in_stream(self) -> Self {
        match self {
            Refused::Other(Error::Overloaded { why, .. } | Error::NoQuorum { why, .. }) => {
                Refused::Other(Error::ReadTimeout { why })
            }
            other => other,
        }
    }

    fn code(&self) -> Code {
        match self {
            Refused::EmptyKey
            | Refused::KeyNotFound
            | Refused::ValueProvided
            | Refused::LeaseProvided
            | Refused::TooManyOps
            | Refused::DuplicateKey
            | Refused::InvalidSort
            | Refused::BadMemberUrls
            | Refused::BadDowngrade
            | Refused::BadVersion
            | Refused::RequestTooLarge => Code::InvalidArgument,
            Refused::Compacted | Refused::FutureRevision | Refused::LeaseTtlTooLarge => Code::OutOfRange,
            Refused::LeaseNotFound => Code::NotFound,
            Refused::LeaseExists | Refused::NotLeader | Refused::BadTransferee | Refused::NotForLearner => {
                Code::FailedPrecondition
            }
            Refused::Unauthorized(why) => unauthorized(*why).0,
            Refused::Unfit(why) => unfit(*why).0,
            Refused::NoLeader => Code::Unavailable,
            Refused::DeadlineExceeded => Code::DeadlineExceeded,
            Refused::CannotStream(_) => Code::Unimplemented,
            Refused::ReplyTooLarge | Refused::ReplyExceedsMemory => Code::ResourceExhausted,
            Refused::InService(_)
            | Refused::SessionExpired
            | Refused::NotElected
            | Refused::NobodyElected
            | Refused::MissingLeaderKey => Code::Unknown,
            Refused::Other(error) => code_and_message(error).0,
        }
    }
}

fn unauthorized(why: Unauthorized) -> (Code, &'static str) {
    use Code::{FailedPrecondition, InvalidArgument};
    match why {
        Unauthorized::PermissionDenied => (Code::PermissionDenied, "etcdserver: permission denied"),
        Unauthorized::UserEmpty => (InvalidArgument, "etcdserver: user name is empty"),
        Unauthorized::UserChanged => (InvalidArgument, "etcdserver: revision of auth store is old"),
        Unauthorized::InvalidToken => (Code::Unauthenticated, "etcdserver: invalid auth token"),
        Unauthorized::AuthenticationFailed => {
            (InvalidArgument, "etcdserver: authentication failed, invalid user ID or password")
        }
        Unauthorized::NotEnabled => (FailedPrecondition, "etcdserver: authentication is not enabled"),
        Unauthorized::RootUserMissing => (FailedPrecondition, "etcdserver: root user does not exist"),
        Unauthorized::RootRoleMissing => {
            (FailedPrecondition, "etcdserver: root user does not have root role")
        }
        Unauthorized::UserExists => (FailedPrecondition, "etcdserver: user name already exists"),
        Unauthorized::UserNotFound => (FailedPrecondition, "etcdserver: user name not found"),
        Unauthorized::RoleExists => (FailedPrecondition, "etcdserver: role name already exists"),
        Unauthorized::RoleNotFound => (FailedPrecondition, "etcdserver: role name not found"),
        Unauthorized::RoleEmpty => (InvalidArgument, "etcdserver: role name is empty"),
        Unauthorized::RoleNotGranted => (FailedPrecondition, "etcdserver: role is not granted to the user"),
        Unauthorized::PermissionNotGranted => {
            (FailedPrecondition, "etcdserver: permission is not granted to the role")
        }
        Unauthorized::PermissionMissing => (InvalidArgument, "etcdserver: permission not given"),
        Unauthorized::InvalidManagement => (InvalidArgument, "etcdserver: invalid auth management"),
    }
}

fn unfit(why: Unfit) -> (Code, &'static str) {
    match why {
        Unfit::NotLeader => (Code::Unavailable, "etcdserver: leader changed"),
        Unfit::MemberNotFound => (Code::NotFound, "etcdserver: member not found"),
        Unfit::UrlTaken => (Code::FailedPrecondition, "etcdserver: Peer URLs already exists"),
        Unfit::NotALearner => (Code::FailedPrecondition, "etcdserver: can only promote a learner member"),
        Unfit::NotCaughtUp => (
            Code::FailedPrecondition,
            "etcdserver: can only promote a learner member which is in sync with leader",
        ),
        Unfit::LastVoter => (
            Code::FailedPrecondition,
            "etcdserver: re-configuration failed due to not enough started members",
        ),
        Unfit::QuorumAtRisk => (Code::Unavailable, "etcdserver: unhealthy cluster"),
        Unfit::TooManyLearners => {
            (Code::FailedPrecondition, "etcdserver: too many learner members in cluster")
        }
    }
}

/// etcd's code and message for a node's error. Nothing was changed, except after `Unknown`.
fn code_and_message(error: &Error) -> (Code, &'static str) {
    match error {
        Error::NotLeader { .. } => (Code::Unavailable, "etcdserver: leader changed"),
        Error::NoQuorum { .. } => (Code::Unavailable, NO_LEADER),
        Error::DiskFull => (Code::ResourceExhausted, "etcdserver: mvcc: database space exceeded"),
        Error::Overloaded { .. } => (Code::ResourceExhausted, "etcdserver: too many requests"),
        Error::NotReady { why } if why == TRY_ANOTHER_NODE => (Code::Unavailable, TRY_ANOTHER_NODE),
        // The node has just started. With one of etcd's own messages, clientv3 would end watches.
        Error::NotReady { .. } => (Code::Unavailable, ""),
        Error::Stopping => (Code::Unavailable, "etcdserver: server stopped"),
        Error::StateDiffers { .. } => (Code::DataLoss, "etcdserver: corrupt cluster"),
        Error::Unknown { .. } | Error::ReadTimeout { .. } => (Code::Unavailable, TIMED_OUT),
        Error::Compacted { .. } => {
            (Code::OutOfRange, "etcdserver: mvcc: required revision has been compacted")
        }
        Error::FutureRevision { .. } => {
            (Code::OutOfRange, "etcdserver: mvcc: required revision is a future revision")
        }
        Error::Invalid(_) | Error::Refused(_) | Error::ConditionFailed { .. } => (Code::InvalidArgument, ""),
        Error::Unfit(why, _) => unfit(*why),
        Error::Failed { .. } => (Code::Unavailable, "etcdserver: server stopped"),
    }
}

impl From<Refused> for Status {
    fn from(refused: Refused) -> Self {
        let code = refused.code();
        match &refused {
            Refused::Other(error) => match code_and_message(error).1 {
                "" => Status::new(code, error.to_string()),
                text => Status::new(code, text),
            },
            _ => Status::new(code, refused.to_string()),
        }
    }
}

impl From<Error> for Refused {
    fn from(error: Error) -> Self {
        match error {
            Error::Refused(why) => why.into(),
            Error::Unfit(why, _) => Refused::Unfit(why),
            Error::Compacted { .. } => Refused::Compacted,
            Error::FutureRevision { .. } => Refused::FutureRevision,
            other => Refused::Other(other),
        }
    }
}

impl From<Unauthorized> for Refused {
    fn from(why: Unauthorized) -> Self {
        Refused::Unauthorized(why)
    }
}

impl From<Refusal> for Refused {
    fn from(refusal: Refusal) -> Self {
        match refusal {
            Refusal::Compacted { .. } => Refused::Compacted,
            Refusal::FutureRevision { .. } => Refused::FutureRevision,
            Refusal::KeyNotFound => Refused::KeyNotFound,
            Refusal::LeaseNotFound => Refused::LeaseNotFound,
            Refusal::LeaseExists => Refused::LeaseExists,
            Refusal::Alarm(AlarmKind::NoSpace) => Refused::Other(Error::DiskFull),
            Refusal::Alarm(AlarmKind::Corrupt) => {
                Refused::Other(Error::StateDiffers { why: refusal.to_string() })
            }
            Refusal::Unauthorized(why) => Refused::Unauthorized(why),
            Refusal::Invalid(why) => Refused::Other(Error::Invalid(why.into_owned())),
            Refusal::NoInteger
            | Refusal::IntegerOverflow
            | Refusal::IdempotencyKeyReused
            | Refusal::AnswerTooLong { .. } => Refused::Other(Error::Invalid(refusal.to_string())),
        }
    }
}

impl From<ReadError> for Refused {
    fn from(error: ReadError) -> Self {
        match error {
            ReadError::Compacted { .. } => Refused::Compacted,
            ReadError::Future { .. } => Refused::FutureRevision,
            failed @ ReadError::Failed(_) => Refused::Other(failed.at(None)),
        }
    }
}

pub(crate) const LARGER_THAN_MAX: &str = "grpc: received message larger than max";

/// Gives etcd's code to the refusal of a message that is too large. The transport refuses such a message with
/// another code, and clients recognize the refusal by its code.
pub(crate) fn map_too_large_status(
    mut response: http::Response<axum::body::Body>,
) -> http::Response<axum::body::Body> {
    const TOO_LARGE: &str = "Error, decoded message length too large";
    // Only the reply to a refused call has its status in the headers.
    if response.headers().contains_key(Status::GRPC_STATUS)
        && let Some(status) = Status::from_header_map(response.headers())
        && status.code() == Code::OutOfRange
        && status.message().starts_with(TOO_LARGE)
    {
        let numbers: Vec<&str> = status.message().split(|c: char| !c.is_ascii_digit()).collect();
        let mut numbers = numbers.into_iter().filter(|number| !number.is_empty());
        let (found, limit) = (numbers.next().unwrap_or_default(), numbers.next().unwrap_or_default());
        let text = format!("{LARGER_THAN_MAX} ({found} vs. {limit})");
        // The text is ASCII. If the text could not be a header, the old status would stay.
        let _ = Status::resource_exhausted(text).add_header(response.headers_mut());
        response.extensions_mut().insert(bellwether_api::ByDesign);
    }
    response
}

/// The name of the code in Go's gRPC, for the metrics.
pub(crate) fn code_name(status: &Status) -> &'static str {
    match status.code() {
        Code::Ok => "OK",
        Code::Cancelled => "Canceled",
        Code::Unknown => "Unknown",
        Code::InvalidArgument => "InvalidArgument",
        Code::DeadlineExceeded => "DeadlineExceeded",
        Code::NotFound => "NotFound",
        Code::AlreadyExists => "AlreadyExists",
        Code::PermissionDenied => "PermissionDenied",
        Code::ResourceExhausted => "ResourceExhausted",
        Code::FailedPrecondition => "FailedPrecondition",
        Code::Aborted => "Aborted",
        Code::OutOfRange => "OutOfRange",
        Code::Unimplemented => "Unimplemented",
        Code::Internal => "Internal",
        Code::Unavailable => "Unavailable",
        Code::DataLoss => "DataLoss",
        Code::Unauthenticated => "Unauthenticated",
    }
}

/// The class of HTTP statuses under which the metrics count this error.
pub(crate) fn status_class(status: &Status) -> &'static str {
    match status.code() {
        Code::Unavailable | Code::Internal | Code::DataLoss | Code::Unknown | Code::DeadlineExceeded => "5xx",
        _ => "4xx",
    }
}

/// etcd's message for a request that the node has given up.
const TIMED_OUT: &str = "etcdserver: request timed out";

/// Whether the call has exceeded the node's timeout or the client's deadline.
pub(crate) fn is_timeout(status: &Status) -> bool {
    status.code() == Code::DeadlineExceeded || status.message() == TIMED_OUT
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn a_stream_that_is_refused_for_a_moment_is_opened_again() {
        let overloaded = || {
            let (why, retry_after) = ("too many".to_owned(), Duration::from_secs(1));
            Refused::Other(Error::Overloaded { why, retry_after })
        };
        assert_eq!(Status::from(overloaded().in_stream()).code(), Code::Unavailable);
        assert_eq!(Status::from(overloaded()).code(), Code::ResourceExhausted, "the twin");
        // clientv3 and jetcd end all watches after "no leader".
        let election = Refused::Other(Error::NoQuorum {
            role: bellwether_base::types::Role::Follower,
            why: "an election".to_owned(),
        });
        assert_eq!(Status::from(election.in_stream()).message(), "etcdserver: request timed out");
        assert_eq!(Status::from(Refused::LeaseNotFound.in_stream()).code(), Code::NotFound);
    }
}
