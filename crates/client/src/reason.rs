//! The reason inside an error: words for people, and a cause for programs.

use std::fmt::{self, Display, Formatter};
use std::ops::Deref;

use bellwether_x509::ConnectFault;

use crate::Error;

/// A cause that calls for its own remedy. See [`Error::cause`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Cause {
    /// The endpoint says `http://`, and the node speaks TLS.
    NeedsTls,
    /// The connection was refused, or one end does not accept the other's certificate.
    Connect(ConnectFault),
    /// The node did not answer in time. It may only be slow.
    Silence,
    /// The node belongs to another cluster than the other endpoints.
    AnotherCluster,
    /// The lock was free, but renewals take too long to keep it with this TTL.
    SlowRenewals,
    /// The leader's disk has no room for the write.
    DiskFull,
    /// The user has logged in but lacks a permission, so another login would not help.
    PermissionDenied,
    /// The request names a revision that the store has not reached.
    FutureRevision,
}

impl Cause {
    /// Where several nodes have failed, the cause with the lowest rank has the most specific remedy.
    fn rank(self) -> (u8, Option<ConnectFault>) {
        match self {
            Self::NeedsTls => (0, None),
            Self::Connect(fault) if fault.is_about_certificates() => (1, Some(fault)),
            Self::Silence => (2, None),
            Self::Connect(fault) => (3, Some(fault)),
            Self::AnotherCluster
            | Self::SlowRenewals
            | Self::DiskFull
            | Self::PermissionDenied
            | Self::FutureRevision => (4, None),
        }
    }
}

/// The text of an error, with its [`Cause`] if it has one.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Reason {
    text: String,
    cause: Option<Cause>,
}

impl Reason {
    pub fn cause(&self) -> Option<Cause> {
        self.cause
    }

    #[doc(hidden)]
    pub fn new(text: impl Into<String>, cause: impl Into<Option<Cause>>) -> Self {
        Self { text: text.into(), cause: cause.into() }
    }

    #[doc(hidden)]
    pub fn silence_of(node: &str) -> Self {
        Self::new(format!("{node} did not answer in time"), Cause::Silence)
    }

    /// The innermost cause of an error: "Connection refused" says more than "client error (Connect)".
    pub(crate) fn of_connection(error: &(dyn std::error::Error + 'static)) -> Self {
        Self::new(ConnectFault::describe(error), ConnectFault::of(error).map(Cause::Connect))
    }

    /// The same cause in other words.
    pub(crate) fn reworded(&self, text: String) -> Self {
        Self { text, cause: self.cause }
    }
}

/// The failure of one node, as a part of the reason why all have failed.
impl From<&Error> for Reason {
    fn from(error: &Error) -> Self {
        match error {
            Error::Unreachable { why } | Error::Timeout { why } => why.clone(),
            error => Self::new(error.to_string(), error.cause()),
        }
    }
}

/// Joins the reasons of several nodes.
impl FromIterator<Reason> for Reason {
    fn from_iter<I: IntoIterator<Item = Reason>>(reasons: I) -> Self {
        let (texts, causes): (Vec<_>, Vec<_>) = reasons.into_iter().map(|it| (it.text, it.cause)).unzip();
        Self::new(texts.join("; "), causes.into_iter().flatten().min_by_key(|cause| cause.rank()))
    }
}

impl From<String> for Reason {
    fn from(text: String) -> Self {
        Self { text, cause: None }
    }
}

impl From<&str> for Reason {
    fn from(text: &str) -> Self {
        text.to_owned().into()
    }
}

impl Deref for Reason {
    type Target = str;

    fn deref(&self) -> &str {
        &self.text
    }
}

impl Display for Reason {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_most_specific_cause_stands_for_several_nodes() {
        let refused = Reason::new("a: refused", Cause::Connect(ConnectFault::Refused));
        let expired = Reason::new("c: expired", Cause::Connect(ConnectFault::Expired));

        let two = Reason::from_iter([refused, Reason::silence_of("b")]);
        assert_eq!((&*two, two.cause()), ("a: refused; b did not answer in time", Some(Cause::Silence)));
        assert_eq!(Reason::from_iter([two, "d".into(), expired.clone()]).cause(), expired.cause());
    }
}
