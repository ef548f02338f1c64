//! A request as its handler sees it: one [`Request`] with its session, its checked [`query`] and its headers.
//!
//! The entry of each route has a [`Contract`], which says what the route supports. [`Request::new`] refuses anything
//! else, and [`Request::write`] applies what is supported. So a handler cannot ignore a condition or an idempotency key
//! by forgetting it.

pub(crate) mod body;
pub(crate) mod conditions;
pub(crate) mod cursor;
mod idempotency;
pub(crate) mod media;
pub mod params;
pub(crate) mod query;
pub(crate) mod range;
pub(crate) mod write;

use std::borrow::Cow;
use std::sync::Arc;
use std::time::Duration;

use axum::body::{Body, Bytes};
use http::{HeaderMap, Response, Uri};
use serde::Serialize;

use self::params::{CONSISTENCY, FORWARD, MIN_REVISION, Param, REDIRECT, TIMEOUT};
use self::query::Query;
use crate::reply::error::ApiError;
use crate::reply::rows::Page;
use crate::{percent, reply};
use bellwether_api::RequestBody;
use bellwether_api::admission::LongCalls;
use bellwether_api::limits::MAX_KEY_BYTES;
use bellwether_api::limits::{MAX_BODY_BYTES, MAX_RELEASE_BODY_BYTES};
use bellwether_api::long_reads::LongReadQueue;
use bellwether_api::memory::Budgets;
use bellwether_api::working_memory::{Need, Share};
use bellwether_base::types::Consistency;
use bellwether_node::session::FAIR_TIMEOUT;
use bellwether_node::session::{ReadOptions, Session};
use bellwether_node::{Budget, Reservation};

/// The limits that all requests of a node share.
pub(crate) struct Shared {
    pub long_calls: LongCalls,
    pub budgets: Arc<Budgets>,
    /// Counts the replies that need no login, so that strangers cannot use up the budget of the others.
    pub open_replies: Budget,
    /// The queue for long pages and values.
    pub long_reads: Arc<LongReadQueue>,
}

/// The part of a route's entry that concerns its requests.
pub(crate) struct Contract {
    /// The length of the path before its parameter.
    pub prefix_bytes: usize,
    pub query: &'static [Param],
    pub supports: Supports,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Supports {
    /// Whether the request changes something. Only then do the next three fields matter.
    pub is_write: bool,
    /// `If-Match` and `If-None-Match`, about the key in the path.
    pub conditions: bool,
    pub idempotency: Idempotency,
    pub forwarding: Forwarding,
    /// Whether the query goes unchecked, for routes that browsers, scrapers and probes call with parameters of
    /// their own.
    pub any_query: bool,
}

/// The effect of an `Idempotency-Key`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Idempotency {
    Refused,
    /// The write takes effect once, and a retry gets the first response.
    Replayed,
    /// The key is not needed, because a retry does no harm.
    Harmless,
}

/// Whether a follower passes a write on to the leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Forwarding {
    Never,
    /// With `forward=true`, or with the setting `FORWARD`. Otherwise the refusal shows how the cluster works.
    OnRequest,
    /// Also waits for a leader, because a client must not lose its lease when the leader changes.
    Always,
}

pub(crate) struct Request<'a> {
    /// The node as the sender of this request sees it.
    pub session: &'a Session,
    pub shared: &'a Shared,
    pub query: Query<'a>,
    /// A handler may take them when it is done with them, so that its reply reuses their memory.
    pub headers: &'a mut HeaderMap,
    uri: &'a Uri,
    contract: &'static Contract,
}

impl<'a> Request<'a> {
    /// Refuses a request that asks for anything that its contract does not have.
    pub(crate) fn new(
        session: &'a Session,
        shared: &'a Shared,
        contract: &'static Contract,
        uri: &'a Uri,
        headers: &'a mut HeaderMap,
    ) -> Result<Self, ApiError> {
        let Contract { supports, query, .. } = contract;
        if supports.is_write {
            idempotency::check(supports.idempotency, headers)?;
            conditions::check(supports.conditions, headers)?;
        }
        let query = Query::parse(uri.query().filter(|_| !supports.any_query), query)?;
        Ok(Self { session, shared, query, headers, uri, contract })
    }

    /// The rest of the path, as the client sent it.
    pub(crate) fn raw_name(&self) -> &'a str {
        &self.uri.path()[self.contract.prefix_bytes..]
    }

    /// The lease, lock or member that the path names: the rest of the path, decoded once.
    pub(crate) fn name(&self) -> Result<Cow<'a, str>, ApiError> {
        percent::decode(self.raw_name(), false).map_err(|why| ApiError::invalid(format!("the path: {why}")))
    }

    /// The key that the path names.
    pub(crate) fn key(&self) -> Result<Cow<'a, str>, ApiError> {
        key_in(self.raw_name())
    }

    /// All values of a parameter of a route with any query. etcd's health checks have some several times.
    pub(crate) fn all(&self, param: Param) -> Vec<&'a str> {
        debug_assert!(self.contract.supports.any_query, "other queries have each parameter once");
        query::pairs(self.uri.query())
            .filter(|(name, _)| *name == param.name)
            .map(|(_, value)| value)
            .collect()
    }

    /// Reads the body. The reservation counts the body's memory, and must be kept as long as the body.
    pub(crate) async fn body(
        &self,
        body: impl RequestBody,
    ) -> Result<(Bytes, Option<Reservation>), ApiError> {
        body::read(self.headers, body, &self.shared.budgets.bodies, MAX_BODY_BYTES).await
    }

    /// As [`Request::body`], for a request that can hold a whole release.
    pub(crate) async fn release_body(
        &self,
        body: impl RequestBody,
    ) -> Result<(Bytes, Option<Reservation>), ApiError> {
        // On its way through the log and the store, a release takes several times the memory of its body.
        let max_bytes =
            (self.session.config().memory.body_bytes / 2).clamp(MAX_BODY_BYTES, MAX_RELEASE_BODY_BYTES);
        let read = body::read(self.headers, body, &self.shared.budgets.bodies, max_bytes).await;
        read.map_err(|error| match error.status() {
            http::StatusCode::PAYLOAD_TOO_LARGE => ApiError::release_body_too_large(max_bytes),
            _ => error,
        })
    }

    /// Waits until this much memory is free, or refuses the request.
    pub(crate) async fn reserve(&self, need: Need) -> Result<Share<'a>, ApiError> {
        Ok(self.shared.budgets.with_quorum.reserve(need, self.timeout()).await?)
    }

    pub(crate) fn long_reads(&self) -> &'a LongReadQueue {
        &self.shared.long_reads
    }

    /// How long this request may wait.
    pub(crate) fn timeout(&self) -> Duration {
        self.query.time(TIMEOUT).unwrap_or(self.session.config().request_timeout)
    }

    pub(crate) fn read_options(&self) -> ReadOptions {
        let consistency = match self.query.text(CONSISTENCY) {
            // The second names are those of the course. A node cannot tell whose writes are a client's own, so it
            // must show them all.
            Some("linearizable" | "strong" | "read_your_writes") => Consistency::Linearizable,
            Some("stale" | "eventual") => Consistency::Stale,
            Some(_) => Consistency::Local,
            None => self.session.config().consistency.into(),
        };
        let min_revision = self.query.number(MIN_REVISION);
        let is_default = self.query.text(CONSISTENCY).is_none();
        let awaits_leader = consistency == Consistency::Linearizable && self.awaits_leader(is_default);
        ReadOptions { consistency, min_revision, timeout: self.timeout(), awaits_leader }
    }

    /// A client that leaves the choice to the node's settings knows nothing of leaders, so it waits for an election, as
    /// etcd's clients do. Once no election succeeds, it is refused at once.
    fn awaits_leader(&self, is_default: bool) -> bool {
        is_default && !self.session.is_leaderless()
    }

    /// Whether this is a linearizable read whose client may not know that there are others.
    fn needs_quorum_by_default(&self) -> bool {
        self.contract.query.iter().any(|param| param.name == CONSISTENCY.name)
            && !self.query.has(CONSISTENCY)
            && self.read_options().consistency == Consistency::Linearizable
    }

    /// Whether a follower passes this write on to the leader. A client that asks for a redirect has chosen, too.
    fn forwards(&self) -> bool {
        let is_default = || {
            self.session.config().forward
                && self.contract.supports.forwarding == Forwarding::OnRequest
                && !self.query.flag(REDIRECT)
        };
        self.query.chosen_flag(FORWARD).unwrap_or_else(is_default)
    }

    /// An empty page for the rows of the reply.
    pub(crate) fn page(&self) -> Page<'a> {
        Page::new(&self.session.config().memory, &self.shared.budgets.replies, self.long_reads())
    }

    /// The reply to a read.
    pub(crate) fn reply(&self, body: &impl Serialize) -> Response<Body> {
        reply::ok(self.session, body)
    }

    /// Tells a refused client how to reach the leader, with a hint or a redirect.
    pub(crate) fn refusal(&self, error: ApiError) -> ApiError {
        let Supports { is_write, forwarding, .. } = self.contract.supports;
        let error = match forwarding {
            Forwarding::Never if is_write => {
                error.or_advise("send the request to leaderUrl, or add ?redirect=true")
            }
            Forwarding::OnRequest if !self.forwards() => error
                .or_advise("send the request to leaderUrl, or add ?forward=true or ?redirect=true")
                .or_misdirected(self.query.chosen_flag(FORWARD).is_none()),
            // This node has tried to reach the leader. A read does that by itself.
            _ => error,
        };
        let error = error.or_lacking(self.session.missing_permission());
        let error = if self.needs_quorum_by_default() { error.or_read_locally() } else { error };
        let has_short_timeout = self.query.time(TIMEOUT).is_some_and(|timeout| timeout < FAIR_TIMEOUT);
        let expects_timeout = has_short_timeout || self.query.number(MIN_REVISION).is_some();
        let error = match error.status() {
            http::StatusCode::GATEWAY_TIMEOUT if expects_timeout => error.by_design(),
            _ => error,
        };
        error.or_redirect(self.query.flag(REDIRECT) && !crate::relay::names_member(self.headers), self.uri)
    }
}

fn key_in(rest: &str) -> Result<Cow<'_, str>, ApiError> {
    let key = percent::decode(rest, false).map_err(|why| ApiError::invalid(format!("the key: {why}")))?;
    match key.len() {
        0 => Err(ApiError::invalid("the key is empty")),
        1..=MAX_KEY_BYTES => Ok(key),
        _ => Err(ApiError::key_too_long()),
    }
}

#[cfg(test)]
mod tests {
    use http::StatusCode;

    use super::*;

    #[test]
    fn keys_are_the_rest_of_the_path() {
        for (rest, key) in [
            ("a/b", "a/b"),
            ("a%2Fb", "a/b"),
            ("/", "/"),
            ("../x/.", "../x/."),
            ("%C3%A4", "ä"),
            ("a+b%20c", "a+b c"),
            ("%00", "\0"),
        ] {
            assert_eq!(key_in(rest).expect(rest), key);
        }
        assert!(key_in(&"%61".repeat(MAX_KEY_BYTES)).is_ok());
        let long = "%61".repeat(MAX_KEY_BYTES + 1);
        assert_eq!(key_in(&long).expect_err("long").status(), StatusCode::URI_TOO_LONG);
        for bad in ["", "%", "%ff"] {
            assert_eq!(key_in(bad).expect_err(bad).status(), StatusCode::BAD_REQUEST);
        }
    }
}
