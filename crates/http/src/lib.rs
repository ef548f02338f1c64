//! JSON over HTTP: the routes of the course chapter (`/status`, `/key/{key}`), our own routes under `/v1`, health
//! checks, metrics and the files of the [`web`] page.
//!
//! [`Api::dispatch`] answers every request, for example `PUT /key/name`:
//!
//! 1. The table of [`routes`] says which handler serves this method and path.
//! 2. [`Admission`] refuses requests beyond its limit, and [`credentials`] says which user sent the request.
//! 3. The handler, here [`key::put`], parses the request, makes one call on the node's session, and builds the reply
//!    with [`reply`]. Every refusal is an [`error::ApiError`].
//! 4. Every reply, also a refusal, gets its CORS headers, and its duration is measured.
//!
//! [`memory`] counts the bytes that bodies and replies hold.
#![cfg_attr(test, allow(clippy::disallowed_methods, clippy::disallowed_types, reason = "tests are real"))]

pub mod at;
mod body;
mod changes;
mod checks;
mod compact;
mod conditions;
#[cfg(test)]
mod docs_tests;
mod doctor;
mod elections;
mod error;
mod events;
#[cfg(test)]
mod fuzz;
mod health;
mod history;
mod idempotency;
mod increment;
mod key;
mod keys;
mod lab;
mod leader;
mod leases;
mod locks;
mod members;
mod memory;
mod openapi;
mod page;
mod percent;
mod query;
mod range;
mod reply;
mod revert;
mod revision;
pub mod routes;
mod rows;
mod scrape;
mod scrape_facts;
mod scrape_text;
mod snapshot;
mod sse;
mod state_hash;
mod status;
mod top;
mod txn;
mod usage;
mod value;
mod watch;
pub mod web;

use std::sync::Arc;

use axum::body::Body;
use http::{Method, Request, Response, StatusCode};
use prometheus_client::registry::Registry;
use tokio::time::Instant;

use bellwether_api::admission::{Admission, LongCalls};
use bellwether_api::credentials::{self, Head};
use bellwether_api::limits::{MAX_BODY_BYTES, MAX_KEY_BYTES, MAX_VALUE_BYTES};
use bellwether_api::long_reads::LongReadQueue;
use bellwether_api::terms::Limit;
use bellwether_api::{RequestBody, cors};
use bellwether_base::env::net::Remote;
use bellwether_base::error::Error;
use bellwether_base::metrics::RequestLabels;
use bellwether_node::Session;
use error::{ApiError, ApiResult};
pub use health::OPENING;
use memory::Budget;
use routes::{Found, HttpSurface, KEY_PREFIX};
pub use value::without_mark;
/// Only for `bench/parts`.
#[doc(hidden)]
pub use value::{parse_json, show};

/// The media type of gRPC calls.
const GRPC: &str = "application/grpc";

/// The state that all handlers share.
struct App {
    session: Session,
    admission: Arc<Admission>,
    long_calls: LongCalls,
    /// Counts the memory of request bodies that are still arriving.
    bodies: Budget,
    /// Counts the memory of replies that have not been sent yet.
    replies: Budget,
    /// The queue for long pages and values.
    long_reads: Arc<LongReadQueue>,
    /// The queue for hashes of the whole store. Each hash has a thread of its own.
    hashes: LongReadQueue,
    scrape: scrape::Scrape,
}

/// The API over plain HTTP. All clones share its state.
#[derive(Clone)]
pub struct Api {
    app: Arc<App>,
    remote: Option<Arc<Remote>>,
}

impl Api {
    /// `registry` has the metrics that `/metrics` shows besides our own.
    pub fn new(
        session: Session,
        admission: Arc<Admission>,
        long_calls: LongCalls,
        long_reads: Arc<LongReadQueue>,
        registry: Registry,
    ) -> Self {
        let scrape = scrape::Scrape::new(session.clone(), registry);
        let memory = &session.config().memory;
        let (bodies, replies) = (Budget::new(memory.body_bytes), Budget::new(memory.reply_bytes));
        let hashes = LongReadQueue::default();
        let app = App { session, admission, long_calls, bodies, replies, long_reads, hashes, scrape };
        Self { app: Arc::new(app), remote: None }
    }

    /// The API for a request on this connection. An extension of the request would cost allocations.
    #[must_use]
    pub fn on(&self, remote: &Arc<Remote>) -> Self {
        Self { app: self.app.clone(), remote: Some(remote.clone()) }
    }

    /// This API alone, as the fallback of a router.
    pub fn router(&self) -> axum::Router {
        let api = self.clone();
        axum::Router::new().fallback(async move |request: Request<Body>| api.dispatch(request).await)
    }

    /// Whether the request is for a key. These requests are so frequent that they should go to
    /// [`Api::dispatch`] without a router in between.
    pub fn is_for_a_key<B>(request: &Request<B>) -> bool {
        request.uri().path().starts_with(KEY_PREFIX)
    }

    /// Whether the request is a gRPC call at a path that is no route.
    pub fn is_call<B>(request: &Request<B>) -> bool {
        reply::has_type(request.headers(), GRPC)
            && matches!(routes::find_http(request.method(), request.uri().path()), Found::Nothing)
    }

    pub async fn dispatch<B: RequestBody>(self, request: Request<B>) -> Response<Body> {
        dispatch(&self.app, self.remote.as_ref(), request).await
    }
}

async fn dispatch<B: RequestBody>(
    app: &App,
    remote: Option<&Arc<Remote>>,
    request: Request<B>,
) -> Response<Body> {
    let began = Instant::now();
    let method = request.method().clone();
    let found = routes::find_http(&method, request.uri().path());
    let surface = if let Found::Surface(surface) = found { Some(surface) } else { None };
    let event_source = sse::EventSource::of(&request);
    let answer = match found {
        Found::Surface(surface) => admit_and_handle(app, surface, remote, request).await,
        Found::Preflight => Ok(cors::preflight()),
        Found::OtherMethod => Err(ApiError::method_not_allowed(&routes::methods_of(request.uri().path()))),
        Found::Nothing => Err(ApiError::not_found()),
    };
    let mut response = answer.unwrap_or_else(|error| {
        let as_stream = event_source.and_then(|client| client.refusal(&error));
        as_stream.unwrap_or_else(|| refuse(&app.session, surface, error))
    });
    if method == Method::HEAD {
        reply::strip_body(&mut response);
    }
    let changes = surface.is_some_and(HttpSurface::changes_cluster);
    let held = memory::hold(&app.replies, response, !changes);
    let mut response = held.unwrap_or_else(|error| refuse(&app.session, surface, error));
    cors::allow(response.headers_mut());
    reply::keep_fresh(&method, &mut response);
    let labels = RequestLabels {
        method: reply::method_label(&method),
        route: surface.map_or("other", |surface| surface.path),
        status: reply::status_class(&response),
    };
    app.session.metrics().request_seconds.get_or_create(&labels).observe(began.elapsed().as_secs_f64());
    response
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
    let hint = "this address is for members; clients use the URLs in ADVERTISE_CLIENT_URLS";
    ApiError::not_found().with_hint(hint).into_response(false, false)
}

/// The reply of a node that still reads its data.
pub fn while_opening<B>(request: &Request<B>) -> Response<Body> {
    let path = request.uri().path();
    let mut response = health::while_opening(path, request.headers()).unwrap_or_else(|| {
        let error = ApiError::from(Error::NotReady { why: OPENING.to_owned() });
        let as_stream = sse::EventSource::of(request).and_then(|client| client.refusal(&error));
        as_stream
            .unwrap_or_else(|| error.into_response(!request.method().is_safe(), path.starts_with("/v1/")))
    });
    reply::keep_fresh(request.method(), &mut response);
    response
}

/// Builds the reply for a refusal. Refusals also say which node answered, except after an overload, when a
/// refusal must cost next to nothing. Under `/v1`, refusals are `application/problem+json`.
fn refuse(session: &Session, surface: Option<&HttpSurface>, error: ApiError) -> Response<Body> {
    let is_v1 = surface.is_some_and(|surface| surface.path.starts_with("/v1/"));
    let response = error.into_response(surface.is_some_and(HttpSurface::changes_cluster), is_v1);
    if response.status() == StatusCode::GATEWAY_TIMEOUT {
        session.metrics().request_timeouts.inc();
    }
    let is_limited = surface.is_some_and(|surface| surface.terms.limit != Limit::None);
    if is_limited && response.status() != StatusCode::TOO_MANY_REQUESTS {
        return reply::from_here(session, response);
    }
    response
}

/// Admits the request, finds out who has sent it, and calls its handler.
async fn admit_and_handle<B: RequestBody>(
    app: &App,
    surface: &HttpSurface,
    remote: Option<&Arc<Remote>>,
    request: Request<B>,
) -> ApiResult {
    let _permit = match surface.terms.limit {
        Limit::Requests => Some(app.admission.enter()?),
        Limit::None | Limit::LongCalls => None,
    };
    let (parts, body) = request.into_parts();
    idempotency::check(surface, &parts.headers)?;
    conditions::check(surface, &parts.headers)?;
    let head = Head { headers: &parts.headers, remote: remote.or_else(|| parts.extensions.get()) };
    let route = (parts.method.as_str(), parts.uri.path());
    let session = &credentials::identify(&app.session, head, surface.terms.right, route).await?;
    routes::handle(surface.route, app, session, parts, body).await
}
