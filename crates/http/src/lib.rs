//! JSON over HTTP: the routes of the course chapter (`/status`, `/key/{key}`), our own routes under `/v1`, health
//! checks, metrics and the files of the [`web`] page.
//!
//! [`Api::dispatch`] answers every request, for example `PUT /key/name`:
//!
//! 1. The table of [`routes`] says which handler serves this method and path, and what the route supports.
//! 2. [`dispatch`] admits the request, finds its user, and makes a [`request::Request`] of it.
//! 3. The handler, here [`handlers::keys::one::put`], reads the body, and passes its write to
//!    [`request::Request::write`], which applies the condition, the idempotency key and the forwarding.
//! 4. The handler builds a [`reply`]. Every reply, also a refusal, gets its CORS headers, and its duration is measured.
//!
//! Each of `routes`, `handlers`, `request` and `reply` imports only those after it.
#![cfg_attr(test, allow(clippy::disallowed_methods, clippy::disallowed_types, reason = "tests are real"))]

mod dispatch;
#[cfg(test)]
mod docs_tests;
mod event_source;
#[cfg(test)]
mod fuzz;
mod handlers;
mod openapi;
mod percent;
mod relay;
mod reply;
mod request;
pub mod routes;
pub mod web;
#[cfg(test)]
mod write_tests;

use std::sync::Arc;

use axum::body::Body;
use http::{Request, Response};
use prometheus_client::registry::Registry;

use bellwether_api::admission::{Admission, LongCalls};
use bellwether_api::long_reads::LongReadQueue;
use bellwether_api::memory::Budgets;
use bellwether_api::{FromSocket, RequestBody};
pub use bellwether_base::at;
use bellwether_base::env::net::Remote;
use bellwether_base::error::Error;
pub use bellwether_base::text::part_end;
use bellwether_node::{Budget, Session};
use dispatch::Dispatcher;
use event_source::EventSource;
pub use handlers::keys::txn::validate_txn;
use handlers::observe::health;
pub use handlers::observe::health::OPENING;
use handlers::observe::scrape::Scrape;
use reply::error::ApiError;
pub use reply::value::{excerpt, excerpts, parse_json, show};
use request::{Shared, media};
use routes::{KEY_PREFIX, RouteMatch};

/// The media type of gRPC calls.
const GRPC: &str = "application/grpc";

/// The API over plain HTTP. All clones share its state.
#[derive(Clone)]
pub struct Api {
    dispatcher: Arc<Dispatcher>,
    remote: Option<Arc<Remote>>,
}

impl Api {
    /// `registry` has the metrics that `/metrics` shows besides our own.
    pub fn new(
        session: Session,
        admission: Arc<Admission>,
        long_calls: LongCalls,
        long_reads: Arc<LongReadQueue>,
        budgets: Arc<Budgets>,
        registry: Registry,
    ) -> Self {
        let scrape = Scrape::new(session.clone(), registry);
        let memory = &session.config().memory;
        let shared = Shared { long_calls, budgets, open_replies: Budget::new(memory.page_bytes), long_reads };
        Self { dispatcher: Arc::new(Dispatcher::new(session, admission, shared, scrape)), remote: None }
    }

    #[cfg(test)]
    fn of(node: &bellwether_node::Node) -> Self {
        let (session, admission) = (node.session(bellwether_node::Caller::Anybody), Admission::of(node));
        let budgets = Arc::new(Budgets::of(&session));
        Self::new(
            session,
            Arc::new(admission),
            LongCalls::of(node),
            Arc::default(),
            budgets,
            Registry::default(),
        )
    }

    /// The API for a request on this connection. An extension of the request would cost allocations.
    #[must_use]
    pub fn on(&self, remote: &Arc<Remote>) -> Self {
        Self { dispatcher: self.dispatcher.clone(), remote: Some(remote.clone()) }
    }

    /// Whether the request is for a key. These requests are so frequent that they should go to
    /// [`Api::dispatch`] without a router in between.
    pub fn is_for_a_key<B>(request: &Request<B>) -> bool {
        request.uri().path().starts_with(KEY_PREFIX)
    }

    /// Whether the request is a gRPC call at a path that is no route.
    pub fn is_call<B>(request: &Request<B>) -> bool {
        media::has_type(request.headers(), GRPC)
            && matches!(routes::find_http(request.method(), request.uri().path()), RouteMatch::Nothing)
    }

    /// The member that the request names in `X-Bellwether-Member`, unless that is this node.
    pub fn addressee<B>(&self, request: &Request<B>) -> Option<String> {
        self.dispatcher.addressee(request.headers())
    }

    /// Forwards the request to its [`Api::addressee`]. Trailers and WebSockets cannot be passed on.
    pub async fn relay<B: RequestBody>(self, member: String, request: Request<B>) -> Response<Body> {
        if media::has_type(request.headers(), GRPC) || request.extensions().get::<FromSocket>().is_some() {
            let refusal =
                ApiError::invalid("X-Bellwether-Member is for plain HTTP, not for gRPC or WebSockets");
            return refusal.into_response(true, false);
        }
        self.dispatcher.relay(self.remote.as_ref(), &member, request).await
    }

    pub async fn dispatch<B: RequestBody>(self, request: Request<B>) -> Response<Body> {
        self.dispatcher.dispatch(self.remote.as_ref(), request).await
    }
}

/// The refusal of a request that this client must not make.
pub fn forbidden(path: &str, why: String) -> Response<Body> {
    ApiError::forbidden(why).into_response(true, path.starts_with("/v1/"))
}

/// The reply to a request for anything else on a port for health checks and metrics.
pub fn only_probes() -> Response<Body> {
    let hint = "this port serves only /livez, /readyz, /health and /metrics";
    ApiError::not_found().with_hint(hint).into_response(false, false)
}

/// The reply to a client's request at an address for members.
pub fn only_members() -> Response<Body> {
    let hint = "this address is for members; clients use the URLs in BELLWETHER_ADVERTISE_CLIENT_URLS";
    ApiError::not_found().with_hint(hint).into_response(false, false)
}

/// The reply of a node that still reads its data.
pub fn while_opening<B>(request: &Request<B>) -> Response<Body> {
    let health = health::while_opening(request.uri().path(), request.headers());
    let mut response = health.unwrap_or_else(|| not_ready(request, OPENING.to_owned()));
    reply::require_revalidation(request.method(), &mut response);
    response
}

/// The refusal of a request that another node may serve.
pub fn not_ready<B>(request: &Request<B>, why: String) -> Response<Body> {
    let error = ApiError::from(Error::NotReady { why });
    let as_stream = EventSource::of(request).and_then(|client| client.refusal(&error));
    let is_v1 = request.uri().path().starts_with("/v1/");
    as_stream.unwrap_or_else(|| error.into_response(!request.method().is_safe(), is_v1))
}
