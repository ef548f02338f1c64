//! Decides which protocol answers a request.

use std::future::ready;
use std::sync::{Arc, OnceLock};

use axum::body::Body;
use futures::future::Either;
use futures::{FutureExt, StreamExt, TryStreamExt};
use http::{Request, Response};
use tokio_util::sync::CancellationToken;
use tower::ServiceExt;

use crate::console_login;
use crate::protocols::{Protocols, while_opening};
use crate::routes;
use crate::transport::Application;
use bellwether_api::policy::DeadlineClass;
use bellwether_api::{ReplyBody, RequestBody};
use bellwether_base::env::net::{Audience, Remote};
use bellwether_http::routes::{KEY_PREFIX, awaits_revision, is_for_diagnosis, is_on_peer_port, is_probe};
use bellwether_node::{Node, RelayHandler, still_opening};

/// The route of messages between members. All other paths are for clients.
const PEER_ROUTE: &str = "/bellwether.peer.v1.Peer/{*rpc}";

/// The protocols of the node.
pub struct Services {
    clients: Protocols,
    members: axum::Router,
}

impl Services {
    pub fn of(node: &Node) -> Self {
        let clients = Protocols::new(node);
        let peers = node.peer_service_with(Some(answer_relayed(clients.router.clone())));
        let peers = peers.map_request(|request: Request<Body>| request.map(tonic::body::Body::new));
        let members = axum::Router::new()
            .route_service(PEER_ROUTE, peers)
            .layer(axum::middleware::map_request(refuse_unknown));
        Self { clients, members }
    }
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

/// The application of all addresses for clients or members. Its services exist once the node has read its data.
/// Cancelling the token closes the connections of clients.
pub struct MainApplication(pub Arc<OnceLock<Services>>, pub CancellationToken);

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
        let Some(Services { clients, .. }) = self.0.get() else {
            return Destination::Refused(while_opening(request));
        };

        if let Some(refusal) = clients.refuse_page(request) {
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
}

impl Application for MainApplication {
    fn handle<B: RequestBody>(
        &self,
        mut request: Request<B>,
        remote: &Arc<Remote>,
    ) -> impl Future<Output = Response<ReplyBody>> + Send + 'static + use<B> {
        let is_console = console_login::adopt(request.headers_mut());
        let destination = self.classify(&request, remote);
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

    fn client_shutdown(&self) -> Option<&CancellationToken> {
        Some(&self.1)
    }

    fn has_socket(&self, path: &str) -> bool {
        bellwether_etcd::calls::has_socket(path)
    }

    fn handle_member<B: RequestBody>(
        &self,
        request: Request<B>,
        remote: &Arc<Remote>,
    ) -> impl Future<Output = Response<ReplyBody>> + Send + 'static + use<B> {
        match self.0.get() {
            Some(services) => Either::Left(services.members.handle(request, remote)),
            None => Either::Right(ready(still_opening().into_http::<Body>().map(ReplyBody::from))),
        }
    }
}

/// The application of `LISTEN_METRICS_URLS`: only health checks and metrics.
pub struct Probes(pub Arc<OnceLock<Services>>);

impl Application for Probes {
    fn handle<B: RequestBody>(
        &self,
        mut request: Request<B>,
        remote: &Arc<Remote>,
    ) -> impl Future<Output = Response<ReplyBody>> + Send + 'static + use<B> {
        let refused = match self.0.get() {
            _ if !is_probe(request.uri().path()) => bellwether_http::only_probes(),
            None => while_opening(&request),
            Some(Services { clients, .. }) => {
                clients.note_remote(&mut request, remote);
                let reply = clients.keys.clone().dispatch(request);
                return Either::Left(reply.map(|reply| reply.map(ReplyBody::from)));
            }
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
