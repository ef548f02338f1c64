//! Everything that makes a node a drop-in replacement for etcd. The other crates do not depend on this one.
//!
//! An etcd user brings four things, and each is translated at the boundary:
//!
//! - clients, for which this crate has etcd's gRPC services ([`calls`]) and their JSON `gateway`;
//! - a command line, whose [`flags`] become our settings;
//! - dashboards, which find our [`metrics`] under etcd's names;
//! - a data directory, from which a node bootstraps its cluster ([`takeover`]).
//!
//! A call with one request and one reply goes through [`Api::handle_call`]. Such a call arrives from tonic's
//! services, or from [`Direct`] if it is one of the most frequent calls. [`Api::handle_call`] admits the call,
//! measures its duration and maps its error. In between, a handler checks the request as etcd does, makes one
//! call on the node, and fills the reply with a [`header`]. [`long_calls`] does the same for streams and for
//! calls that wait.
//!
//! Any member answers. It forwards writes and linearizable reads to the leader. If there is no leader, these requests
//! wait for one, for as long as a request may take. Every refusal is a [`Refused`], which has etcd's messages and
//! codes.
#![cfg_attr(test, allow(clippy::disallowed_methods, clippy::disallowed_types, reason = "tests are real"))]

mod auth;
pub mod calls;
mod check;
mod cluster;
mod convert;
mod counted;
mod direct;
mod election;
mod error;
pub mod flags;
#[cfg(test)]
mod fuzz;
mod gateway;
mod header;
mod health;
mod kv;
mod lease;
mod lock;
mod long_calls;
mod maintenance;
pub mod metrics;
mod pipeline;
mod range;
mod reflection;
mod streaming;
pub mod takeover;
mod watch;

use std::future::ready;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::routing::any;
use http::{HeaderMap, HeaderName};
use prometheus_client::registry::Registry;
use prost::Message;
use tokio::time::Instant;
use tonic::codec::CompressionEncoding;
use tonic::{Request, Response, Status};

use self::pipeline::SpareSlots;
use bellwether_api::admission::{Admission, LongCalls, Permit};
use bellwether_api::credentials::{self, Head, OwnedHead};
use bellwether_api::long_reads::LongReadQueue;
use bellwether_api::memory::Budgets;
use bellwether_api::policy::{AccessLevel, Call};
use bellwether_base::error::Error;
use bellwether_base::metrics::RequestLabels;
use bellwether_etcd_api::etcdserverpb::auth_server::AuthServer;
use bellwether_etcd_api::etcdserverpb::cluster_server::ClusterServer;
use bellwether_etcd_api::etcdserverpb::kv_server::KvServer;
use bellwether_etcd_api::etcdserverpb::lease_server::LeaseServer;
use bellwether_etcd_api::etcdserverpb::maintenance_server::MaintenanceServer;
use bellwether_etcd_api::health::health_server::HealthServer;
use bellwether_etcd_api::v3electionpb::election_server::ElectionServer;
use bellwether_etcd_api::v3lockpb::lock_server::LockServer;
use bellwether_node::session::{ReadOptions, Session, WriteOptions};
use calls::CALLS;
use metrics::{CallMetrics, CallTable};

pub use direct::Direct;
pub use error::Refused;
pub use gateway::refused as refused_over_json;

/// Bytes by which a message may exceed the largest write and still be read, as in etcd.
const MESSAGE_OVERHEAD_BYTES: usize = 512 << 10;
/// Metadata by which a client asks that a member without a leader refuses the call.
const REQUIRE_LEADER: HeaderName = HeaderName::from_static("hasleader");
/// The header that says how long the client waits for an answer.
const GRPC_TIMEOUT: HeaderName = HeaderName::from_static("grpc-timeout");
/// The calls that a learner of etcd answers. Of the ranges, it answers only serializable ones. The health
/// service is on the list because ours is for probes, too.
const FOR_LEARNERS: [&str; 4] = ["KV/Range", "Maintenance/Status", "Maintenance/Snapshot", "Health/Watch"];
/// The calls that a learner also answers over JSON, because our command line and web page make them on every
/// node.
const FOR_OUR_TOOLS: [&str; 5] =
    ["Auth/", "Maintenance/Alarm", "Lease/LeaseLeases", "Lease/LeaseTimeToLive", "Lease/LeaseRevoke"];
const ACCEPTED_ENCODINGS: HeaderName = HeaderName::from_static("grpc-accept-encoding");
const ENCODING: HeaderName = HeaderName::from_static("grpc-encoding");
const GZIP: CompressionEncoding = CompressionEncoding::Gzip;

type RpcResult<T> = Result<Response<T>, Status>;
type Result<T, E = Refused> = std::result::Result<T, E>;

/// The node as one caller sees it, and the state that all services share.
#[derive(Clone)]
struct Api {
    session: Session,
    common: Arc<Common>,
}

struct Common {
    admission: Arc<Admission>,
    long_calls: LongCalls,
    long_reads: Arc<LongReadQueue>,
    budgets: Arc<Budgets>,
    spare_slots: SpareSlots,
    /// Whether these services answer the JSON gateway.
    over_json: bool,
    /// The metrics of each call, in the order of [`CALLS`].
    call_metrics: CallTable,
}

/// Returns a shortcut for the most frequent calls, and a router that has each service under its own path and
/// the JSON gateway. The router has no fallback. `registry` receives the metrics with etcd's names.
pub fn services(
    session: Session,
    admission: Arc<Admission>,
    long_calls: LongCalls,
    long_reads: Arc<LongReadQueue>,
    budgets: Arc<Budgets>,
    registry: &mut Registry,
) -> (Direct, axum::Router) {
    metrics::register(&session, registry);

    let spare_slots = SpareSlots::new();
    let api = |over_json| {
        let (budgets, spare_slots) = (budgets.clone(), spare_slots.clone());
        let (admission, long_calls, long_reads) = (admission.clone(), long_calls.clone(), long_reads.clone());
        let call_metrics = CallTable::new(CALLS.len());
        let common =
            Common { admission, long_calls, long_reads, budgets, spare_slots, over_json, call_metrics };
        Api { session: session.clone(), common: Arc::new(common) }
    };
    let gateway = api(true);
    let behind_gateway = Direct::new(gateway.clone(), routes(gateway.clone())).into_router();
    let gateway = gateway::router(
        behind_gateway,
        session.workers().clone(),
        budgets.clone(),
        gateway.max_message_bytes(),
    );
    let api = api(false);
    let services = routes(api.clone());
    (Direct::new(api, services.clone()), services.merge(gateway))
}

/// A service that accepts gzip, and sends gzip to clients that accept it.
macro_rules! compressed {
    ($service:expr, $max_bytes:expr) => {
        $service
            .accept_compressed(GZIP)
            .send_compressed(GZIP)
            .max_decoding_message_size($max_bytes)
            .max_encoding_message_size(usize::MAX)
    };
}

fn routes(api: Api) -> axum::Router {
    let most = api.max_message_bytes();
    let kv = compressed!(KvServer::new(kv::Kv(api.clone())), most);
    let lease = compressed!(LeaseServer::new(lease::Lease(api.clone())), most);
    let lock = compressed!(LockServer::new(lock::Lock(api.clone())), most);
    let election = compressed!(ElectionServer::new(election::Election(api.clone())), most);
    let auth = compressed!(AuthServer::new(auth::Auth(api.clone())), most);
    let cluster = compressed!(ClusterServer::new(cluster::Cluster(api.clone())), most);
    let maintenance = compressed!(MaintenanceServer::new(maintenance::Maintenance(api.clone())), most);
    let (for_requests, for_replies) = (api.common.clone(), api.common.clone());
    axum::Router::new()
        .route_service("/etcdserverpb.KV/{*rpc}", kv)
        .route("/etcdserverpb.KV/RangeStream", any(kv::range_stream).with_state(api.clone()))
        .route("/etcdserverpb.Watch/{*rpc}", any(watch::serve).with_state(api.clone()))
        .route_service("/etcdserverpb.Lease/{*rpc}", lease)
        .route_service("/v3lockpb.Lock/{*rpc}", lock)
        .route_service("/v3electionpb.Election/{*rpc}", election)
        .route_service("/etcdserverpb.Auth/{*rpc}", auth)
        .route_service("/etcdserverpb.Cluster/{*rpc}", cluster)
        .route_service("/etcdserverpb.Maintenance/{*rpc}", maintenance)
        .route_service("/grpc.health.v1.Health/{*rpc}", HealthServer::new(health::Health(api)))
        .merge(reflection::router())
        .layer(axum::middleware::map_request(calls::name_call))
        .layer(axum::middleware::map_request(move |request| {
            ready(counted::request(match_request_compression(request), &for_requests))
        }))
        .layer(axum::middleware::map_response(move |response| {
            ready(counted::reply(error::map_too_large_status(response), &for_replies))
        }))
}

impl Api {
    /// Answers a call that has one request and one reply.
    async fn unary<Q, T, F: Future<Output = Result<T>>>(
        &self,
        request: Request<Q>,
        work: impl FnOnce(Api, Q) -> F,
    ) -> RpcResult<T> {
        let call = calls::call_of(request.extensions());
        let (metadata, extensions, message) = request.into_parts();
        let head = Head { headers: metadata.as_ref(), remote: extensions.get() };
        self.handle_call(call, head, message, work).await.map(Response::new)
    }

    /// Admits a call, does its `work`, times it, and maps its error to etcd's code and message.
    async fn handle_call<Q, T, F: Future<Output = Result<T>>>(
        &self,
        call: &'static Call,
        head: Head<'_>,
        message: Q,
        work: impl FnOnce(Api, Q) -> F,
    ) -> Result<T, Status> {
        let began = self.begin(call);
        let admitted = match self.enter(head) {
            Ok(permit) => self.identify(call, head).await.map(|api| (permit, api)),
            Err(refused) => Err(refused),
        };
        let answer = match admitted {
            Ok((_permit, api)) => {
                // Pinned once for both arms: the state of a call that waits should stay small.
                let mut work = pin!(work(api, message));
                match timeout_of(head.headers).filter(|timeout| *timeout < self.timeout()) {
                    Some(timeout) => within(timeout, work).await,
                    None => work.as_mut().await,
                }
            }
            Err(refused) => Err(refused),
        };
        let answer = answer.map_err(Status::from);
        self.count(call, began, answer.as_ref().err());
        answer
    }

    /// Counts the call as started, and returns its start time.
    fn begin(&self, call: &'static Call) -> Instant {
        if let Some(call_metrics) = self.metrics_of(call) {
            call_metrics.start();
        }
        Instant::now()
    }

    fn metrics_of(&self, call: &'static Call) -> Option<&CallMetrics> {
        let make = || self.session.metrics().counts.call(call.labels());
        self.common.call_metrics.get(CALLS.element_offset(call)?, make)
    }

    /// Records a finished call in the metrics. `error` is its status if it failed.
    fn count(&self, call: &'static Call, began: Instant, error: Option<&Status>) {
        if error.is_some_and(error::is_timeout) {
            self.session.metrics().request_timeouts.inc();
        }
        let status = error.map_or("2xx", error::status_class);
        let labels = RequestLabels { method: "grpc", route: call.label(), status };
        let seconds = began.elapsed().as_secs_f64();
        if let Some(call_metrics) = self.metrics_of(call) {
            call_metrics.end(error.map(error::code_name), seconds);
        }
        self.session.metrics().request_seconds.get_or_create(&labels).observe(seconds);
    }

    fn enter(&self, head: Head<'_>) -> Result<Permit<'_>> {
        self.require_leader(head.headers)?;
        Ok(self.common.admission.enter_for(head.remote)?)
    }

    /// Authenticates the request, and returns the services as its user sees them.
    async fn identify(&self, call: &Call, head: Head<'_>) -> Result<Api> {
        let session = credentials::identify(&self.session, head, call.terms.right, ("gRPC", call.name)).await;
        let session = match session {
            Err(error) if call.terms.right == AccessLevel::Write && !self.has_nowhere_to_go(head) => {
                Err(self.send_elsewhere(error))
            }
            session => session,
        }?;
        let api = Self { session, common: self.common.clone() };
        let is_of_our_tools =
            self.common.over_json && FOR_OUR_TOOLS.iter().any(|known| call.label().starts_with(known));
        if !is_of_our_tools && !FOR_LEARNERS.contains(&call.label()) {
            api.refuse_as_learner()?;
        }
        Ok(api)
    }

    /// Whether the only node keeps this client out. It then needs the reason, which [`Api::send_elsewhere`] replaces.
    fn has_nowhere_to_go(&self, head: Head<'_>) -> bool {
        self.session.on(head.remote).is_kept_out() && self.session.status().members.len() == 1
    }

    /// Makes a client repeat its call at another node if this one is not ready. Only for a call that has not begun.
    fn send_elsewhere(&self, error: Error) -> Error {
        match error {
            Error::NotReady { .. } if !self.common.over_json => {
                Error::NotReady { why: error::TRY_ANOTHER_NODE.to_owned() }
            }
            error => error,
        }
    }

    /// Authenticates again for each further request on an open stream. The client's token may have expired since the
    /// stream was opened, and its password may have changed.
    async fn reidentify(&self, head: &OwnedHead) -> Result<Api> {
        self.identify(calls::call_of(&head.extensions), head.head()).await
    }

    /// Refuses a request if this member is a strict learner. etcd's clients then ask another member. A new member
    /// that will vote by itself answers like a voter.
    fn refuse_as_learner(&self) -> Result<()> {
        let refuses = self.session.config().strict_learner && self.session.stays_learner();
        if refuses { Err(Refused::NotForLearner) } else { Ok(()) }
    }

    /// Refuses a call that requires a leader if this member has known no leader for some time. An election
    /// alone is too short for a refusal.
    fn require_leader(&self, headers: &HeaderMap) -> Result<()> {
        if requires_leader(headers) && self.session.is_leaderless() { Err(Refused::NoLeader) } else { Ok(()) }
    }

    fn timeout(&self) -> Duration {
        self.session.config().request_timeout
    }

    /// The size of the largest message that a service reads.
    fn max_message_bytes(&self) -> usize {
        self.session.config().max_request_bytes + MESSAGE_OVERHEAD_BYTES
    }

    /// All writes of a request go into one log entry, which must have room for the writes of other requests.
    fn check_size(&self, request: &impl Message) -> Result<()> {
        let fits = request.encoded_len() <= self.session.config().max_request_bytes;
        if fits { Ok(()) } else { Err(Refused::RequestTooLarge) }
    }

    /// The options of every etcd write: the reply waits for the commit.
    fn write_options(&self) -> WriteOptions {
        WriteOptions::committed(self.timeout())
    }

    fn read_options(&self, serializable: bool) -> ReadOptions {
        ReadOptions::newest(serializable, self.timeout())
    }
}

/// The result of `work`, or an error after `timeout`, when the client no longer waits.
async fn within<T>(timeout: Duration, work: impl Future<Output = Result<T>>) -> Result<T> {
    tokio::time::timeout(timeout, work).await.unwrap_or(Err(Refused::DeadlineExceeded))
}

/// The value of `grpc-timeout`: a number of at most eight digits and its unit, such as `500m` for 500 ms.
fn timeout_of(headers: &HeaderMap) -> Option<Duration> {
    let text = headers.get(&GRPC_TIMEOUT)?.to_str().ok()?;
    let (number, unit) = text.split_at_checked(text.len().checked_sub(1)?)?;
    let number: u32 = number.parse().ok().filter(|number| *number < 100_000_000)?;
    let unit = match unit {
        "H" => Duration::from_secs(3600),
        "M" => Duration::from_secs(60),
        "S" => Duration::from_secs(1),
        "m" => Duration::from_millis(1),
        "u" => Duration::from_micros(1),
        "n" => Duration::from_nanos(1),
        _ => return None,
    };
    Some(unit * number)
}

/// Compresses a reply only if its request was compressed, as in etcd. A client that merely accepts gzip gets
/// uncompressed replies.
fn match_request_compression(mut request: http::Request<Body>) -> http::Request<Body> {
    if !request.headers().contains_key(ENCODING) {
        request.headers_mut().remove(ACCEPTED_ENCODINGS);
    }
    request
}

fn requires_leader(headers: &HeaderMap) -> bool {
    headers.get(&REQUIRE_LEADER).is_some_and(|value| value == "true")
}
