//! Errors of the client, named for what the caller does next.

use crate::{Cause, Reason};

/// The reason for which a call failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The client cannot use this endpoint's URL. Fix the configuration.
    #[error("{text:?} is no endpoint: {why}")]
    BadEndpoint { text: String, why: String },
    /// The request is invalid, and a retry gets the same response. Fix the request.
    #[error("{message}")]
    Invalid { message: Reason, hint: Option<String> },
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
    Unauthenticated { message: Reason },
    /// No node accepts connections. Nothing was changed.
    #[error("no node can be reached: {why}")]
    Unreachable { why: Reason },
    /// No leader was found within the time allowed. Nothing was changed.
    #[error("no leader: {why}")]
    NoLeader { why: Reason },
    /// The time ran out before the client could send the write, or even ask who leads. Nothing was changed.
    #[error("the request was not sent: {why}")]
    NotSent { why: Reason },
    /// Within the time limit, every node was too busy or not ready. Nothing was changed; ask again later.
    #[error("refused: {message}")]
    Refused { message: Reason, hint: Option<String> },
    /// The write may or may not have taken effect. Read before you repeat it.
    #[error("outcome unknown: {why}")]
    Unknown { why: String },
    /// A read got no response in time. Reads change nothing.
    #[error("timed out: {why}")]
    Timeout { why: Reason },
    /// The lease has ended, and the lock or the leadership with it. Stop the work that it protects.
    #[error("lost: {why}")]
    Lost { why: String },
    /// The node sent an unexpected response. Only the message says something about the outcome.
    #[error("the node answered {status}: {message}")]
    Server { status: u16, message: String },
}

impl Error {
    pub(crate) fn invalid(message: impl Into<Reason>) -> Self {
        Error::Invalid { message: message.into(), hint: None }
    }

    /// The error of a write that was never sent. A timeout would leave its outcome in doubt.
    pub(crate) fn before_write(self) -> Self {
        match self {
            Error::Timeout { why } => Error::NotSent { why },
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
                | Error::NotSent { .. }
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

    /// What lies behind this error, if that calls for another remedy than its kind alone.
    pub fn cause(&self) -> Option<Cause> {
        match self {
            Error::Invalid { message: reason, .. }
            | Error::Unauthenticated { message: reason }
            | Error::Refused { message: reason, .. }
            | Error::Unreachable { why: reason }
            | Error::NoLeader { why: reason }
            | Error::NotSent { why: reason }
            | Error::Timeout { why: reason } => reason.cause(),
            _ => None,
        }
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
