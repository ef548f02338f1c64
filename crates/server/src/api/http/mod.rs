//! JSON over HTTP: the routes of the course chapter (`/status`, `/key/{key}`), our own routes under `/v1`,
//! health checks and metrics.
//!
//! [`Api::dispatch`] answers every request:
//!
//! 1. The table of [`surfaces`] says which handler serves this method and path.
//! 2. [`Admission`] refuses requests beyond its limit, and [`credentials`] says which user sent the request.
//! 3. The handler parses the request, makes one call on the node's session, and builds the reply with
//!    [`reply`]. Every refusal is an [`error::ApiError`].
//! 4. Every reply, also a refusal, gets its CORS headers, and its duration is measured.
//!
//! [`memory`] counts the bytes that bodies and replies hold. Long work queues in [`super::long_reads`].
//!
//! The whole API is the fallback of a router instead of one route per path. So 404, 405 and CORS have one
//! place, and keys come from the raw path, which axum would decode into new memory. Other protocols on the
//! same port are routes of the same router, and must not bring a fallback of their own. Requests for keys may
//! bypass the router: see [`Api::is_for_a_key`].
//!
//! `docs/reference/http-api.md` describes the API for users. Every change here needs a change there.

mod body;
mod changes;
mod checks;
mod compact;
mod conditions;
#[cfg(test)]
mod docs_tests;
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
mod queue;
mod range;
mod reply;
mod rows;
mod scrape;
mod scrape_etcd;
mod scrape_text;
mod snapshot;
mod sse;
mod state_hash;
mod status;
mod txn;
mod usage;
mod value;
mod watch;

use std::sync::Arc;

use axum::body::Body;
use axum::extract::State;
use http::{Method, Request, Response, StatusCode};
use tokio::time::Instant;

use super::admission::{Admission, LongCalls};
use super::cors;
use super::credentials::{self, Head};
use super::long_reads::LongReadQueue;
use super::surfaces::{self, Found, HttpSurface, KEY_PREFIX, Limit, Route};
use crate::error::Error;
use crate::metrics::RequestLabels;
use crate::node::Session;
use crate::server::RequestBody;
use error::{ApiError, ApiResult};
pub use health::OPENING;
use memory::Budget;
pub use value::without_mark;
/// Only for `benches`.
#[doc(hidden)]
pub use value::{parse_json, show};

/// The longest key in bytes, after percent-decoding. The limit allows keys that look like paths, and keeps an
/// index of a million keys in memory.
pub const MAX_KEY_BYTES: usize = 4096;
/// The largest value in bytes. A log entry with such a value must fit into one peer message (4 MiB), with
/// room for other writes.
pub const MAX_VALUE_BYTES: usize = 1 << 20;
/// The largest request body in bytes: a value and the white space around it.
pub const MAX_BODY_BYTES: usize = MAX_VALUE_BYTES + MAX_VALUE_BYTES / 2;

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
pub struct Api(Arc<App>);

impl Api {
    pub fn new(
        session: Session,
        admission: Arc<Admission>,
        long_calls: LongCalls,
        long_reads: Arc<LongReadQueue>,
    ) -> Self {
        let scrape = scrape::Scrape::new(session.clone());
        let memory = &session.config().memory;
        let (bodies, replies) = (Budget::new(memory.body_bytes), Budget::new(memory.reply_bytes));
        let hashes = LongReadQueue::default();
        Self(Arc::new(App { session, admission, long_calls, bodies, replies, long_reads, hashes, scrape }))
    }

    /// The API as the fallback of a router, to which other protocols can add their routes.
    pub fn router(&self) -> axum::Router {
        let dispatch = |State(api): State<Self>, request: Request<Body>| api.dispatch(request);
        axum::Router::new().fallback(dispatch).with_state(self.clone())
    }

    /// Whether the request is for a key. These requests are so frequent that they should go to
    /// [`Api::dispatch`] without a router in between.
    pub fn is_for_a_key<B>(request: &Request<B>) -> bool {
        request.uri().path().starts_with(KEY_PREFIX)
    }

    pub async fn dispatch<B: RequestBody>(self, request: Request<B>) -> Response<Body> {
        dispatch(&self.0, request).await
    }
}

async fn dispatch<B: RequestBody>(app: &App, request: Request<B>) -> Response<Body> {
    let began = Instant::now();
    let method = request.method().clone();
    let found = surfaces::find_http(&method, request.uri().path());
    let surface = if let Found::Surface(surface) = found { Some(surface) } else { None };
    let event_source = sse::EventSource::of(&request);
    let answer = match found {
        Found::Surface(surface) => answer(app, surface, request).await,
        Found::Preflight => Ok(cors::preflight()),
        Found::OtherMethod => Err(ApiError::method_not_allowed(&surfaces::methods_of(request.uri().path()))),
        Found::Nothing if reply::has_type(request.headers(), GRPC) => {
            return surfaces::unknown_call(request.uri().path()).into_http();
        }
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
    let mut response = error.into_response(surface.is_some_and(HttpSurface::changes_cluster), is_v1);
    let is_limited = surface.is_some_and(|surface| surface.terms.limit != Limit::None);
    if is_limited && response.status() != StatusCode::TOO_MANY_REQUESTS {
        reply::placed(session, &mut response);
    }
    response
}

/// Calls the handler of a route. The state of rare requests is on the heap; otherwise every request would
/// carry the state of the longest handler.
async fn answer<B: RequestBody>(app: &App, surface: &HttpSurface, request: Request<B>) -> ApiResult {
    let _permit = match surface.terms.limit {
        Limit::Requests => Some(app.admission.enter()?),
        Limit::None | Limit::LongCalls => None,
    };
    let (mut parts, body) = request.into_parts();
    idempotency::check(surface, &parts.headers)?;
    let head = Head { headers: &parts.headers, extensions: &parts.extensions };
    let session = &credentials::identify(&app.session, head, surface.terms.right).await?;
    match surface.route {
        Route::Home => page::home(session, &parts),
        Route::Page => page::file(&parts),
        Route::Events => events::get(session, &app.long_calls, &parts),
        Route::Status => status::get(session, &parts),
        Route::GetKey => key::get(session, &mut parts, &app.long_reads).await,
        Route::PutKey => key::put(app, session, &mut parts, body).await,
        Route::DeleteKey => Box::pin(key::delete(session, &parts)).await,
        Route::Keys => Box::pin(keys::get(app, session, &parts)).await,
        Route::Usage => Box::pin(usage::get(session, &parts, &app.long_reads)).await,
        Route::Increment => Box::pin(increment::post(session, &parts)).await,
        Route::History => Box::pin(history::get(session, &parts, &app.long_reads)).await,
        Route::DeleteKeys => Box::pin(keys::delete(session, &parts)).await,
        Route::Changes => Box::pin(changes::get(app, session, &parts)).await,
        Route::Watch => Box::pin(watch::get(app, session, &parts)).await,
        Route::Txn => Box::pin(txn::post(app, session, &parts, body)).await,
        Route::GrantLease => Box::pin(leases::grant(session, &parts)).await,
        Route::Leases => Box::pin(leases::list(app, session, &parts)).await,
        Route::Lease => Box::pin(leases::get(app, session, &parts)).await,
        Route::RenewLease => Box::pin(leases::renew(session, &parts)).await,
        Route::RevokeLease => Box::pin(leases::revoke(session, &parts)).await,
        Route::AcquireLock => Box::pin(locks::acquire(app, session, &parts)).await,
        Route::Lock => Box::pin(locks::get(session, &parts)).await,
        Route::RenewLock => Box::pin(locks::renew(session, &parts)).await,
        Route::ReleaseLock => Box::pin(locks::release(session, &parts)).await,
        Route::Campaign => Box::pin(elections::campaign(app, session, &parts, body)).await,
        Route::Election => Box::pin(elections::get(app, session, &parts)).await,
        Route::Proclaim => Box::pin(elections::proclaim(app, session, &parts, body)).await,
        Route::Resign => Box::pin(elections::resign(session, &parts)).await,
        Route::Compact => Box::pin(compact::post(session, &parts)).await,
        Route::MoveLeader => Box::pin(leader::post(session, &parts)).await,
        Route::Members => members::get(session, &parts),
        Route::AddMember => Box::pin(members::add(session, &parts)).await,
        Route::UpdateMember => Box::pin(members::update(session, &parts)).await,
        Route::RemoveMember => Box::pin(members::remove(session, &parts)).await,
        Route::Snapshot => Box::pin(snapshot::get(session, &app.long_calls, &parts)).await,
        Route::StateHash => Box::pin(state_hash::get(session, &app.hashes)).await,
        Route::LabNetwork => lab::network(session, &parts),
        Route::LabLink => Box::pin(lab::set_link(session, &parts, body, &app.bodies)).await,
        Route::LabHeal => lab::heal(session, &parts),
        Route::LabNodes => Box::pin(lab::nodes::get(session, &parts)).await,
        Route::LabLessons => lab::lessons::list(session, &parts),
        Route::LabPlay => Box::pin(lab::lessons::play(session, &parts)).await,
        Route::LabVerdict => Box::pin(lab::lessons::verdict(session, &parts)).await,
        Route::LabNode => Box::pin(lab::nodes::put(session, &parts, body, &app.bodies)).await,
        Route::LabDisk => lab::machine::disk(session, &parts),
        Route::LabFailDisk => Box::pin(lab::machine::fail_disk(session, &parts, body, &app.bodies)).await,
        Route::LabClock => Box::pin(lab::machine::clock(session, &parts, body, &app.bodies)).await,
        Route::LabCorrupt => Box::pin(lab::corrupt(session, &parts)).await,
        Route::LabStall => Box::pin(lab::machine::stall(session, &parts, body, &app.bodies)).await,
        Route::Live if checks::are_asked_for(&parts) => {
            Box::pin(checks::report(session, checks::LIVE, &parts)).await
        }
        Route::LiveCheck => Box::pin(checks::one(session, checks::LIVE, &parts)).await,
        Route::Ready if checks::are_asked_for(&parts) => {
            Box::pin(checks::report(session, checks::READY, &parts)).await
        }
        Route::ReadyCheck => Box::pin(checks::one(session, checks::READY, &parts)).await,
        Route::Live => health::live(session).await,
        Route::Ready => health::ready(session, &parts),
        Route::Health => Box::pin(health::health(session, &parts)).await,
        Route::Version => health::version(),
        Route::OpenApi => openapi::get(session),
        Route::Metrics => {
            session.require_metrics()?;
            app.scrape.page(&parts.headers)
        }
    }
}
