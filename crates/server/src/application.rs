//! Decides which protocol answers a request.

use std::future::ready;
use std::net::IpAddr;
use std::sync::{Arc, OnceLock};

use axum::body::Body;
use axum::extract::State;
use axum::middleware::{map_request, map_request_with_state};
use futures::future::Either;
use futures::{FutureExt, StreamExt, TryStreamExt};
use http::{HeaderValue, Request, Response, StatusCode, Version, header};
use tokio_util::sync::CancellationToken;
use tonic::Status;
use tower::ServiceExt;

use crate::console_login;
use crate::protocols::{Protocols, while_opening};
use crate::routes;
use crate::transport::Application;
use bellwether_api::policy::DeadlineClass;
use bellwether_api::{ReplyBody, RequestBody};
use bellwether_base::env::net::{Audience, Net, Remote};
use bellwether_http::routes::{KEY_PREFIX, awaits_revision, is_for_diagnosis, is_on_peer_port, is_probe};
use bellwether_node::{ACCEPTS_NO_MEMBERS, Node, RelayHandler, Session, still_opening};

/// The route of messages between members. All other paths are for clients.
const PEER_ROUTE: &str = "/bellwether.peer.v1.Peer/{*rpc}";

/// The protocols of the node.
pub(crate) struct Services {
    clients: Protocols,
    members: axum::Router,
}

impl Services {
    pub(crate) fn of(node: &Node) -> Self {
        let clients = Protocols::new(node);
        let peers = node.peer_service(answer_relayed(clients.router.clone()));
        let peers = peers.map_request(|request: Request<Body>| request.map(tonic::body::Body::new));
        let mut members =
            axum::Router::new().route_service(PEER_ROUTE, peers).layer(map_request(refuse_unknown));
        if node.config().lets_clients_pose_as_members() {
            members = members.layer(map_request_with_state(clients.session.clone(), refuse_unverified));
        }
        Self { clients, members }
    }
}

/// Serves a caller who may be any client only while authentication is off.
async fn refuse_unverified(
    State(session): State<Session>,
    request: Request<Body>,
) -> Result<Request<Body>, Response<Body>> {
    let check = move || match session.auth_enabled() {
        true => Err(Status::permission_denied(ACCEPTS_NO_MEMBERS)),
        false => Ok(()),
    };
    if let Err(refusal) = check() {
        tracing::warn!("Refused a call for members: {ACCEPTS_NO_MEMBERS}");
        return Err(refusal.into_http());
    }

    // A stream may have been opened before authentication was turned on.
    let checked = move |chunk: Result<_, axum::Error>| check().map_err(axum::Error::new).and(chunk);
    Ok(request.map(|body| Body::from_stream(body.into_data_stream().map(checked))))
}

/// The router knows nothing about relays, so a request is passed on at most once.
fn answer_relayed(router: axum::Router) -> RelayHandler {
    Arc::new(move |request, remote| {
        let chunks =
            |body: ReplyBody| Body::new(body).into_data_stream().map_err(|error| error.to_string()).boxed();
        router.handle(request.map(Body::from), &remote).map(move |response| response.map(chunks)).boxed()
    })
}

async fn refuse_unknown(request: Request<Body>) -> Result<Request<Body>, Response<Body>> {
    match routes::find_call(request.uri().path()) {
        Some(_) => Ok(request),
        None => Err(routes::unknown_call(request.uri().path()).into_http()),
    }
}

/// The application of all addresses for clients or members.
pub(crate) struct MainApplication {
    /// Empty until the node has read its data.
    pub services: Arc<OnceLock<Services>>,
    /// Cancelling it closes the connections of clients.
    pub client_shutdown: CancellationToken,
    pub net: Arc<dyn Net>,
    pub advertise_url: Option<String>,
}

/// The handler to which a client's request is routed.
enum Destination {
    Refused(Response<Body>),
    /// A request that names another member.
    Member(bellwether_http::Api, String),
    /// A request for a key over plain HTTP, which is too frequent for the router.
    Key(bellwether_http::Api),
    /// A call of etcd's KV service, which is as frequent.
    Kv(bellwether_etcd::Direct),
    Router(axum::Router, Arc<Remote>),
}

impl MainApplication {
    fn classify<B>(&self, request: &Request<B>, remote: &Arc<Remote>) -> Destination {
        if remote.audience == Audience::Members && !is_on_peer_port(request.uri().path()) {
            return Destination::Refused(bellwether_http::only_members());
        }
        let Some(Services { clients, .. }) = self.services.get() else {
            return Destination::Refused(while_opening(request));
        };

        if let Some(refusal) = clients.refuse_page(request).or_else(|| clients.refuse_name(request, remote)) {
            Destination::Refused(refusal)
        } else if let Some(member) = clients.keys.addressee(request) {
            Destination::Member(clients.keys.on(remote), member)
        } else if bellwether_http::Api::is_for_a_key(request) {
            Destination::Key(clients.keys.on(remote))
        } else if bellwether_etcd::Direct::takes(request) {
            Destination::Kv(clients.kv.on(remote))
        } else {
            Destination::Router(clients.router.clone(), remote.clone())
        }
    }

    /// Whether protected mode keeps this client out. The log says why, because not every client shows that.
    fn note_if_kept_out<B>(&self, request: &Request<B>, remote: &Arc<Remote>) -> bool {
        let Some(services) = self.services.get().filter(|_| remote.is_outsider) else { return false };
        let Err(refusal) = services.clients.session.on(Some(remote)).require_let_in() else { return false };
        if !is_probe(request.uri().path()) {
            tracing::warn!(address = %remote.address, "A client was told: {refusal}");
        }
        true
    }

    /// The URL at which the other members reach this node.
    fn own_url(&self) -> Option<String> {
        self.advertise_url.clone().or_else(|| {
            let status = self.services.get()?.clients.session.status();
            status.members.into_iter().find(|member| Some(member.id) == status.member).map(|me| me.url)
        })
    }
}

impl Application for MainApplication {
    fn handle<B: RequestBody>(
        &self,
        mut request: Request<B>,
        remote: &Arc<Remote>,
    ) -> impl Future<Output = Response<ReplyBody>> + Send + 'static + use<B> {
        let is_console = console_login::adopt(request.headers_mut());
        let destination = self.classify(&request, remote);
        let is_kept_out = self.note_if_kept_out(&request, remote) && request.version() <= Version::HTTP_11;
        async move {
            let mut response = match destination {
                Destination::Refused(refusal) => refusal.map(ReplyBody::from),
                // Boxed, because otherwise the future of every request would carry the state of a relay.
                Destination::Member(api, member) => {
                    Box::pin(api.relay(member, request)).await.map(ReplyBody::from)
                }
                Destination::Key(api) => api.dispatch(request).await.map(ReplyBody::from),
                Destination::Kv(kv) => kv.dispatch(request).await,
                Destination::Router(router, remote) => router.handle(request, &remote).await,
            };
            // This tells our clients to send their writes through another node, even if this one leads.
            if is_kept_out && response.status() == StatusCode::SERVICE_UNAVAILABLE {
                response.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
            }
            if is_console {
                console_login::hide_challenge(&mut response);
            }
            response
        }
    }

    fn deadline_class(&self, path: &str) -> DeadlineClass {
        routes::deadline_class(path)
    }

    /// A supervisor must not mistake a node at its connection limit for a dead one, and `doctor` must be able to report
    /// it.
    fn is_for_operators(&self, path: &str) -> bool {
        // Every request comes here, and most are for a key.
        let is_frequent = path.starts_with(KEY_PREFIX) || path.starts_with("/etcdserverpb.");
        !is_frequent && (is_probe(path) || is_for_diagnosis(path))
    }

    fn may_wait(&self, query: &str) -> bool {
        awaits_revision(query)
    }

    fn has_too_many_unread(&self) -> bool {
        self.services.get().is_some_and(|services| services.clients.budgets.has_too_many_unread())
    }

    fn client_shutdown(&self) -> Option<&CancellationToken> {
        Some(&self.client_shutdown)
    }

    async fn is_own_address(&self, ip: IpAddr) -> bool {
        let Some(url) = self.own_url() else { return false };
        let authority = url.split_once("://").map_or(url.as_str(), |(_, authority)| authority);
        self.net.look_up(authority).await.iter().any(|own| own.ip().to_canonical() == ip)
    }

    fn has_socket(&self, path: &str) -> bool {
        bellwether_etcd::calls::has_socket(path)
    }

    fn handle_member<B: RequestBody>(
        &self,
        request: Request<B>,
        remote: &Arc<Remote>,
    ) -> impl Future<Output = Response<ReplyBody>> + Send + 'static + use<B> {
        match self.services.get() {
            Some(services) => Either::Left(services.members.handle(request, remote)),
            None => Either::Right(ready(still_opening().into_http::<Body>().map(ReplyBody::from))),
        }
    }
}

/// The application of `LISTEN_METRICS_URLS`: only health checks and metrics.
pub(crate) struct Probes(pub Arc<OnceLock<Services>>);

impl Application for Probes {
    fn handle<B: RequestBody>(
        &self,
        mut request: Request<B>,
        remote: &Arc<Remote>,
    ) -> impl Future<Output = Response<ReplyBody>> + Send + 'static + use<B> {
        let refused = match self.0.get() {
            _ if !is_probe(request.uri().path()) => bellwether_http::only_probes(),
            None => while_opening(&request),
            Some(Services { clients, .. }) => match clients.refuse_page(&request) {
                Some(refusal) => refusal,
                None => {
                    clients.note_remote(&mut request, remote);
                    let reply = clients.keys.clone().dispatch(request);
                    return Either::Left(reply.map(|reply| reply.map(ReplyBody::from)));
                }
            },
        };
        Either::Right(ready(refused.map(ReplyBody::from)))
    }

    fn deadline_class(&self, _path: &str) -> DeadlineClass {
        DeadlineClass::Bounded
    }

    fn handle_member<B: RequestBody>(
        &self,
        _request: Request<B>,
        _remote: &Arc<Remote>,
    ) -> impl Future<Output = Response<ReplyBody>> + Send + 'static + use<B> {
        ready(bellwether_http::only_probes().map(ReplyBody::from))
    }
}
