//! The only path by which a request changes the cluster: [`Request::write`].

use axum::body::Body;
use http::{Response, StatusCode};
use serde::Serialize;

use super::params::{ACK, FORWARD};
use super::{Forwarding, Idempotency, Request, conditions, idempotency};
use crate::reply;
use crate::reply::error::ApiError;
use bellwether_base::error::Result;
use bellwether_base::types::{Ack, MemberName, Revision, Term};
use bellwether_node::session::ops::Condition;
use bellwether_node::session::{self, Session, WriteOptions};

/// A change that a handler wants to make.
pub(crate) trait Write: Send {
    type Result;

    /// Whether [`Write::submit`] passes on the condition.
    const TAKES_CONDITION: bool = false;
    /// Whether the reply depends on the write's result, which is known only when the write is applied.
    const NEEDS_RESULT: bool = true;

    fn submit(self, writer: &Writer<'_>) -> impl Future<Output = Result<WriteOutcome<Self::Result>>> + Send;
}

/// Everything that the request says about how its write is made.
pub(crate) struct Writer<'a> {
    /// For the parts of a write that every retry must repeat, such as a renewal.
    pub unkeyed: &'a Session,
    /// The session with the request's idempotency key, if it has one.
    pub keyed: Option<Session>,
    pub condition: Option<Condition>,
    pub options: WriteOptions,
}

impl Writer<'_> {
    pub(crate) fn session(&self) -> &Session {
        self.keyed.as_ref().unwrap_or(self.unkeyed)
    }
}

/// The result of a write, and what the headers of its reply say.
pub(crate) struct WriteOutcome<T> {
    result: T,
    metadata: WriteMetadata,
}

struct WriteMetadata {
    /// The store's revision after the write, or 0 if it is not known.
    revision: Revision,
    /// The leader that took the write, if it was one entry of the log.
    leader: Option<(Term, MemberName)>,
    is_replay: bool,
}

impl<T> WriteOutcome<T> {
    /// For a write of several steps, or of none that makes a revision.
    pub(crate) fn at(revision: Revision, result: T) -> Self {
        Self { result, metadata: WriteMetadata { revision, leader: None, is_replay: false } }
    }

    /// For one entry of the log whose result is needed.
    pub(crate) fn applied(
        written: session::Written<T>,
        revision: impl FnOnce(&T) -> Revision,
    ) -> Result<Self> {
        let WriteOutcome { result, metadata } = WriteOutcome::acknowledged(written, revision);
        Ok(Self { result: result.applied()?.0, metadata })
    }

    pub(crate) fn map<U>(self, change: impl FnOnce(T) -> U) -> WriteOutcome<U> {
        WriteOutcome { result: change(self.result), metadata: self.metadata }
    }
}

impl<T> WriteOutcome<session::Written<T>> {
    /// For one entry of the log, which may not be applied yet.
    pub(crate) fn acknowledged(written: session::Written<T>, revision: impl FnOnce(&T) -> Revision) -> Self {
        let revision = written.reply.as_ref().map_or(0, revision);
        let leader = Some((written.at.term, written.leader.clone()));
        Self { metadata: WriteMetadata { revision, leader, is_replay: written.replayed }, result: written }
    }
}

/// A write that was made, and is ready to be answered.
pub(crate) struct CompletedWrite<'a, T> {
    pub result: T,
    /// The acknowledgement for which it has waited.
    pub ack: Ack,
    metadata: WriteMetadata,
    session: &'a Session,
}

impl<T> CompletedWrite<'_, T> {
    pub(crate) fn reply(&self, body: &impl Serialize) -> Response<Body> {
        self.with_write_headers(reply::json(StatusCode::OK, body))
    }

    /// Adds the headers of a write to a reply that the handler has built.
    pub(crate) fn with_write_headers(&self, mut response: Response<Body>) -> Response<Body> {
        // This node may apply a forwarded write slightly later than it replies.
        let revision = self.session.revision().max(self.metadata.revision);
        match &self.metadata.leader {
            Some((term, leader)) => {
                reply::set_cluster_headers(response.headers_mut(), revision, *term, Some(leader))
            }
            None => reply::set_node_headers(response.headers_mut(), &self.session.leadership(), revision),
        }
        if self.metadata.is_replay {
            idempotency::set_replay_header(response.headers_mut());
        }
        response
    }
}

impl<'a> Request<'a> {
    /// Makes a write with the condition, the idempotency key and the forwarding that this request asks for.
    pub(crate) async fn write<W: Write>(&self, write: W) -> Result<CompletedWrite<'a, W::Result>, ApiError> {
        let writer = self.writer::<W>()?;
        let WriteOutcome { result, metadata } = write.submit(&writer).await.map_err(|error| {
            let lacked = writer.keyed.as_ref().and_then(Session::missing_permission);
            let error = ApiError::from(error).or_lacking(lacked);
            match writer.condition {
                Some(_) => error.of_key(&self.key().unwrap_or_default()),
                None => error,
            }
        })?;
        Ok(CompletedWrite { result, ack: writer.options.ack, metadata, session: self.session })
    }

    fn writer<W: Write>(&self) -> Result<Writer<'a>, ApiError> {
        let supports = self.contract.supports;
        debug_assert!(supports.is_write, "the route's entry must declare its write");
        debug_assert!(W::TAKES_CONDITION || !supports.conditions, "this write would ignore its condition");

        let condition = if supports.conditions { conditions::precondition(self.headers)? } else { None };
        let keyed = match supports.idempotency {
            Idempotency::Replayed => idempotency::key(self.headers)?.map(|key| self.session.idempotent(key)),
            Idempotency::Harmless | Idempotency::Refused => None,
        };

        let timeout = self.timeout();
        let options = match supports.forwarding {
            Forwarding::Always => WriteOptions::committed(timeout),
            Forwarding::OnRequest | Forwarding::Never => {
                let ack = effective_ack(self.ack(), W::NEEDS_RESULT || condition.is_some());
                let forward = self.forwards();
                let awaits_leader = forward && self.awaits_leader(self.query.chosen_flag(FORWARD).is_none());
                WriteOptions { ack, timeout, forward, awaits_leader }
            }
        };
        Ok(Writer { unkeyed: self.session, keyed, condition, options })
    }

    fn ack(&self) -> Ack {
        let named = |name| [Ack::Leader, Ack::Quorum, Ack::All].into_iter().find(|ack| ack.as_str() == name);
        // The setting is only the default of the parameter.
        let has_parameter = self.contract.query.iter().any(|param| param.name == ACK.name);
        let default = if has_parameter { self.session.config().ack } else { Ack::Quorum };
        self.query.text(ACK).and_then(named).unwrap_or(default)
    }
}

/// The acknowledgement for which a write waits. A reply that depends on the write's result must wait until the write
/// is applied.
fn effective_ack(asked: Ack, must_be_applied: bool) -> Ack {
    if asked == Ack::Leader && must_be_applied { Ack::Quorum } else { asked }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_write_whose_result_is_needed_waits_for_a_quorum() {
        assert_eq!(effective_ack(Ack::Leader, true), Ack::Quorum);
        assert_eq!(effective_ack(Ack::Leader, false), Ack::Leader);
        assert_eq!(effective_ack(Ack::All, true), Ack::All);
    }
}
