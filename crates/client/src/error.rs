//! Errors of the client, named for what the caller does next.

/// Begins the reason of an [`Error::NoLeader`] if the client could not reach the leader, or not even ask who leads.
pub const NOT_SENT: &str = "the request was not sent";
/// Follows the address of a node that may only be slow.
pub const NOT_IN_TIME: &str = "did not answer in time";
/// The reason of an [`Error::Timeout`] if a lock was free, but could not have been kept.
pub const SLOW_RENEWALS: &str = "renewals are too slow for this TTL";

/// The reason for which a call failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The client cannot use this endpoint's URL. Fix the configuration.
    #[error("{text:?} is no endpoint: {why}")]
    BadEndpoint { text: String, why: String },
    /// The request is invalid, and a retry gets the same response. Fix the request.
    #[error("{message}")]
    Invalid { message: String, hint: Option<String> },
    /// The key changed (or exists) since it was read. Read it again, then decide.
    #[error("{message}")]
    PreconditionFailed { message: String },
    /// The data does not allow the request: the key holds no number, or another client has the lock. Nothing
    /// was changed.
    #[error("{message}")]
    Conflict { message: String, hint: Option<String> },
    /// The history that the request needs was deleted. Read the present state, or begin at `oldest`.
    #[error("{message}")]
    Compacted { message: String, oldest: Option<u64> },
    /// The credentials were not accepted, or the user may not do this.
    #[error("{message}")]
    Unauthenticated { message: String },
    /// No node accepts connections. Nothing was changed.
    #[error("no node can be reached: {why}")]
    Unreachable { why: String },
    /// No leader was found within the time allowed. Nothing was changed.
    #[error("{}{why}", if .why.starts_with(NOT_SENT) { "" } else { "no leader: " })]
    NoLeader { why: String },
    /// Within the time limit, every node was too busy or not ready. Nothing was changed; ask again later.
    #[error("refused: {message}")]
    Refused { message: String, hint: Option<String> },
    /// The write may or may not have taken effect. Read before you repeat it.
    #[error("outcome unknown: {why}")]
    Unknown { why: String },
    /// A read got no response in time. Reads change nothing.
    #[error("timed out: {why}")]
    Timeout { why: String },
    /// The lease has ended, and the lock or the leadership with it. Stop the work that it protects.
    #[error("lost: {why}")]
    Lost { why: String },
    /// The node sent an unexpected response. Only the message says something about the outcome.
    #[error("the node answered {status}: {message}")]
    Server { status: u16, message: String },
}

impl Error {
    pub(crate) fn invalid(message: impl Into<String>) -> Self {
        Error::Invalid { message: message.into(), hint: None }
    }

    /// The error of a write that was never sent. A timeout would leave its outcome in doubt.
    pub(crate) fn before_write(self) -> Self {
        match self {
            Error::Timeout { why } => Error::NoLeader { why: format!("{NOT_SENT}: {why}") },
            error => error,
        }
    }

    /// Whether the same request may succeed later, because the cluster is busy or cannot be reached now. That
    /// includes writes that may have been applied, so check [`Error::is_safe_to_retry`] before you repeat one.
    pub fn is_temporary(&self) -> bool {
        matches!(
            self,
            Error::Unreachable { .. }
                | Error::NoLeader { .. }
                | Error::Refused { .. }
                | Error::Unknown { .. }
                | Error::Timeout { .. }
                | Error::Server { .. }
        )
    }

    /// Whether the call has changed nothing, and may succeed later. This does not cover [`crate::Client::call`] and
    /// the other raw requests, whose effects the client does not know.
    pub fn is_safe_to_retry(&self) -> bool {
        self.is_temporary() && !self.is_outcome_unknown()
    }

    /// Whether a write may have been applied, or may still be. Read before you repeat it.
    pub fn is_outcome_unknown(&self) -> bool {
        matches!(self, Error::Unknown { .. } | Error::Server { .. })
    }

    /// The server's hint, if there is one.
    pub fn hint(&self) -> Option<&str> {
        match self {
            Error::Invalid { hint, .. } | Error::Refused { hint, .. } | Error::Conflict { hint, .. } => {
                hint.as_deref()
            }
            _ => None,
        }
    }
}
