//! Serves one connection: HTTP/1.1 by hyper, which may become a [`websocket`](super::websocket), or
//! [`http2`]. The bytes come through a [`MonitoredStream`] stream, and [`Activity`] sets the deadlines.
//!
//! The connection of a client stays on its serving thread. The connection of a member moves to the core when
//! the member has identified itself, because messages between members must not wait behind the work of
//! clients.

use std::convert::Infallible;
use std::io;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;

use axum::body::Body;
use futures::FutureExt;
use futures::future::Either;
use http::uri::Authority;
use http::{HeaderValue, Request, Response, StatusCode, Version, header};
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use parking_lot::Mutex;
use tokio::runtime::{self, Handle};

use super::activity::{Activity, RequestKind, TimeoutReason};
use super::leftover::make_drainable;
use super::preface::{ConnectionKind, MonitoredStream};
use super::reply::TrackedBody;
use super::responses::{PendingRequest, Purpose};
use super::slot::Slot;
use super::websocket::Socket;
use super::{
    Application, DeadlineClass, FLUSH_TIMEOUT, ListenerSettings, RequestBody, Server, TlsMode, http2,
};
use bellwether_api::ReplyBody;
use bellwether_api::event_source;
use bellwether_api::limits::Limits;
use bellwether_base::clients::{Exhausted, Resource, UsageGuard};
use bellwether_base::env::net::{Audience, BoxStream, Remote};
use bellwether_base::env::threads::run_on;
use bellwether_base::env::tls::TlsPeer;
use bellwether_base::env::{Security, Tls};
use bellwether_base::metrics::responses::{NO_RESPONSE, ServiceOutcome};

/// A connection that was accepted.
pub(crate) struct AcceptedConnection {
    pub stream: BoxStream,
    pub address: SocketAddr,
    pub settings: ListenerSettings,
    /// The runtime that accepted the connection.
    pub accepted_on: runtime::Id,
    /// Without a slot, a client on this connection gets 503, but a member or a health check is served.
    pub slot: Arc<Slot>,
}

/// Serves one connection until it ends or is cut off.
pub(crate) async fn run<A: Application>(
    accepted: AcceptedConnection,
    server: Arc<Server<A>>,
    activity: Arc<Activity>,
) {
    let AcceptedConnection { stream, address, settings, accepted_on, slot } = accepted;
    let is_here = Handle::current().id() == accepted_on;
    let Ok(stream) = (if is_here { Ok(stream) } else { stream.adopt() }) else { return };
    let may_be_outsider = settings.is_protected && !address.ip().is_loopback();
    let is_from_itself = may_be_outsider && stream.local_ip() == Some(address.ip());
    let mut io = MonitoredStream::new(stream, activity.clone(), &server.metrics, slot.client.traffic.clone());
    let identified = tokio::select! {
        biased;
        identified = under_deadlines(&server, &activity, &slot, identify(&mut io, &server, settings)) => identified,
        // A client that has sent nothing yet has no current request.
        () = server.ending.draining.cancelled() => return,
    };
    let (connection_kind, tls_peer) = match identified {
        Some(Ok(identified)) => identified,
        Some(Err(error)) if is_refusal(&error) => {
            server.metrics.refuse("strangers");
            // Only the refusal of a member has another kind.
            if error.kind() == io::ErrorKind::InvalidData {
                server.metrics.responses.note(NO_RESPONSE, Some(ServiceOutcome::Rejected));
            }
            tracing::warn!(%address, "Connection rejected: {error}");
            return;
        }
        // The client is gone, or has sent nothing in time.
        _ => return,
    };
    if connection_kind == ConnectionKind::Member {
        slot.pass_to_member(&server.metrics.clients);
    }
    let must_be_secure = settings.tls == TlsMode::ByCertificate
        && server.security.tls.as_ref().is_some_and(Tls::is_for_clients);
    let uses_tls = tls_peer.is_some();
    let lacks_tls = must_be_secure && !uses_tls;
    let certificate = tls_peer.and_then(|tls_peer| tls_peer.certificate);
    let tls = server.security.tls.clone().zip(certificate.clone());
    let user = tls.as_ref().and_then(|(tls, certificate)| tls.user_of(certificate));
    // The node's address alone proves nothing, because it may be that of a proxy or a NAT that others use, too.
    let is_outsider = may_be_outsider
        && connection_kind != ConnectionKind::Member
        && certificate.is_none()
        && !(is_from_itself && server.app.is_own_address(address.ip()).await);
    let ListenerSettings { audience, is_opened, .. } = settings;
    let remote =
        Remote { user, certificate, audience, is_opened, uses_tls, is_outsider, ..Remote::new(address) };
    let remote = Arc::new(remote);
    let requests = Requests { server, activity, slot, connection_kind, remote, lacks_tls };
    let serving = serve(io, requests);
    match tls {
        None => serving.await,
        Some((tls, certificate)) => tokio::select! {
            () = serving => {}
            () = tls.until_revoked(&certificate) => tracing::warn!(%address, "Closed a connection, because its certificate is no longer trusted"),
        },
    }
}

async fn serve<A: Application>(io: MonitoredStream, requests: Requests<A>) {
    match requests.connection_kind {
        ConnectionKind::Http1 => requests.under_deadlines(http1(io, &requests)).await,
        ConnectionKind::Http2 => requests.under_deadlines(http2::serve(io, &requests)).await,
        ConnectionKind::Member => {
            let core = requests.server.threads.core();
            let serve = async move {
                let Ok(io) = io.adopt() else { return };
                requests.under_deadlines(http2::serve(io, &requests)).await;
            };
            // An error means that this process is ending.
            let _ = run_on(&core, serve).await;
        }
    }
}

/// Finds out whether a client or a member has connected. A member must prove its identity.
async fn identify<A: Application>(
    io: &mut MonitoredStream,
    server: &Server<A>,
    settings: ListenerSettings,
) -> io::Result<(ConnectionKind, Option<TlsPeer>)> {
    let Security { secret, tls, .. } = &server.security;
    let tls_peer = io.secure(tls.as_ref().filter(|_| settings.tls != TlsMode::Plain)).await?;
    let connection_kind = io.detect_kind(&server.metrics).await?;
    let came_as_member = tls_peer.as_ref().map(|tls_peer| tls_peer.is_member);
    match (connection_kind, came_as_member) {
        (ConnectionKind::Member, _) if settings.audience == Audience::Clients => {
            return Err(rejection("this address is for clients: PEERS must name the addresses for members"));
        }
        (ConnectionKind::Member, None) if tls.is_some() => {
            return Err(rejection(
                "members must use TLS: set BELLWETHER_PEER_CERT_FILE or BELLWETHER_CERT_FILE on every node",
            ));
        }
        (ConnectionKind::Member, Some(false))
        | (ConnectionKind::Http1 | ConnectionKind::Http2, Some(true)) => {
            return Err(rejection(
                "the TLS handshake and the first bytes disagree whether this is a member or a client",
            ));
        }
        (ConnectionKind::Member, _) => {
            if let Some(secret) = secret {
                secret.verify(io, tls_peer.as_ref().map(|tls_peer| &tls_peer.binding)).await?;
            }
        }
        _ => {}
    }
    Ok((connection_kind, tls_peer))
}

fn rejection(why: &str) -> io::Error {
    io::Error::new(io::ErrorKind::PermissionDenied, why)
}

/// Whether the error means that the other end was refused, and not that it disconnected. rustls reports its
/// refusals as invalid data.
fn is_refusal(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::PermissionDenied | io::ErrorKind::InvalidData)
}

/// The result of `work`, or `None` if the connection must be cut off first.
async fn under_deadlines<A: Application, T>(
    server: &Server<A>,
    activity: &Activity,
    slot: &Slot,
    work: impl Future<Output = T>,
) -> Option<T> {
    let mut work = pin!(work);
    let mut check = pin!(tokio::time::sleep(server.limits.check_interval()));
    loop {
        tokio::select! {
            biased;
            done = work.as_mut() => return Some(done),
            () = check.as_mut() => match activity.check(&server.limits, slot.is_at_limit(), server.app.has_too_many_unread()) {
                Ok(again) => check.as_mut().reset(again),
                // A client may be sending a request at this moment. It must learn that the server has not
                // accepted the request.
                Err(TimeoutReason::Idle) if activity.is_http2() => {
                    activity.begin_close();
                    return tokio::time::timeout(FLUSH_TIMEOUT, work.as_mut()).await.ok();
                }
                Err(cut) => {
                    if cut == TimeoutReason::Stalled {
                        tracing::warn!("Closed the connection of a client that has stopped reading, because other clients wait for the memory of its replies");
                    }
                    if cut.is_refusal() {
                        server.metrics.refuse(cut.as_str());
                    }
                    return None;
                }
            },
            () = server.ending.closing.cancelled() => {
                if activity.is_member() {
                    return None;
                }
                return tokio::time::timeout(FLUSH_TIMEOUT, work.as_mut()).await.ok();
            }
        }
    }
}

async fn http1<A: Application>(mut io: MonitoredStream, requests: &Requests<A>) {
    // hyper doubles its buffer whenever a read has filled it.
    io.read_at_most(requests.limits().buffer_bytes / 2);
    let mut builder = hyper::server::conn::http1::Builder::new();
    builder
        .timer(TokioTimer::new())
        // `Activity` limits the time for heads. hyper's timer would also cut idle connections.
        .header_read_timeout(None)
        .max_buf_size(requests.limits().max_header_bytes)
        .max_headers(requests.limits().max_headers);
    let opened = Mutex::new(None);
    let service = service_fn(|mut request| {
        if let Some((socket, reply)) = requests.open_socket(&mut request) {
            *opened.lock() = Some(socket);
            return Either::Left(std::future::ready(Ok(reply)));
        }
        let (request, leftover) = make_drainable(request);
        let answer = requests.handle(request);
        Either::Right(async move {
            let mut response = answer.await;
            if !leftover.drain_http1().await {
                response.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
            }
            Ok::<_, Infallible>(response)
        })
    });
    {
        let mut connection = pin!(builder.serve_connection(TokioIo::new(io), service).with_upgrades());
        // Errors come from the client (resets, broken requests), and hyper has already answered them.
        tokio::select! {
            biased;
            _ = connection.as_mut() => {}
            () = requests.draining() => {
                connection.as_mut().graceful_shutdown();
                let _ = connection.await;
            }
        }
    }
    if let Some(socket) = opened.into_inner() {
        // Boxed, because few connections need its state.
        Box::pin(socket.serve(requests)).await;
    }
}

/// Handles the requests of one connection.
pub(crate) struct Requests<A> {
    server: Arc<Server<A>>,
    activity: Arc<Activity>,
    slot: Arc<Slot>,
    connection_kind: ConnectionKind,
    remote: Arc<Remote>,
    /// True if a client speaks plaintext although it must use TLS.
    lacks_tls: bool,
}

impl<A: Application> Requests<A> {
    async fn under_deadlines(&self, speaking: impl Future<Output = ()>) {
        under_deadlines(&self.server, &self.activity, &self.slot, speaking).await;
    }

    pub(crate) fn limits(&self) -> &Limits {
        &self.server.limits
    }

    pub(crate) fn activity(&self) -> &Activity {
        &self.activity
    }

    /// Whether the other end must answer pings. A client that only stands still would have to renew all its
    /// connections, which sets it further back, so usually TCP alone decides that it is gone.
    pub(crate) fn must_answer_pings(&self) -> bool {
        self.connection_kind == ConnectionKind::Member || self.slot.is_at_limit()
    }

    /// Returns when no more requests may begin.
    pub(crate) async fn draining(&self) {
        match self.server.app.client_shutdown().filter(|_| self.connection_kind != ConnectionKind::Member) {
            Some(client_shutdown) => drop(client_shutdown.run_until_cancelled(self.activity.closing()).await),
            None => self.activity.closing().await,
        }
    }

    /// Passes one request to the application. Counts the request until its reply has been sent.
    pub(crate) fn handle<B: RequestBody>(
        &self,
        request: Request<B>,
    ) -> impl Future<Output = Response<TrackedBody>> + Send + 'static + use<A, B> {
        let kind = self.kind(&request);
        let guard = self.activity.begin(kind);
        let Server { app, metrics, .. } = &*self.server;
        let is_member = self.connection_kind == ConnectionKind::Member;
        let pending = (!is_member).then(|| {
            PendingRequest::new(
                metrics.clone(),
                self.remote.address.ip(),
                &request,
                self.purpose(&request, kind),
            )
        });

        // The future is boxed, because its state is large and would be moved several times.
        let (answer, share) = match self.admit(&request, kind) {
            Err(refusal) => (Either::Left(std::future::ready(*refusal)), None),
            Ok(share) if is_member => {
                (Either::Right(app.handle_member(request, &self.remote).boxed()), share)
            }
            Ok(share) => (Either::Right(app.handle(request, &self.remote).boxed()), share),
        };
        answer.map(|response| {
            if let Some(pending) = pending {
                pending.answer(&response);
            }
            response.map(|body| TrackedBody::new(body, guard).holding(share))
        })
    }

    fn purpose<B>(&self, request: &Request<B>, kind: RequestKind) -> Purpose {
        let app = &self.server.app;
        if app.is_for_operators(request.uri().path()) {
            Purpose::Check
        } else if kind == RequestKind::Endless {
            Purpose::Stream
        } else if kind != RequestKind::Request
            || request.uri().query().is_some_and(|query| app.may_wait(query))
        {
            Purpose::Wait
        } else {
            Purpose::Work
        }
    }

    /// Returns the client's share for a request that may last forever.
    fn admit<B>(
        &self,
        request: &Request<B>,
        kind: RequestKind,
    ) -> Result<Option<UsageGuard>, Box<Response<ReplyBody>>> {
        if let Some(refusal) = self.refusal(request) {
            return Err(refusal.into());
        }
        let share = (kind == RequestKind::Endless)
            .then(|| self.slot.client.clone().take(Resource::LongCalls, self.limits().max_long_calls));
        share.transpose().map_err(|_| {
            self.server.metrics.refuse("streams");
            retry_later(request, StatusCode::TOO_MANY_REQUESTS, TOO_MANY_LONG_CALLS).into()
        })
    }

    /// Opens a WebSocket if the client asks for one where the application has one.
    fn open_socket(&self, request: &mut Request<Incoming>) -> Option<(Socket, Response<TrackedBody>)> {
        if !self.server.app.has_socket(request.uri().path()) {
            return None;
        }
        let (socket, reply) = Socket::open(request)?;
        let guard = self.activity.begin(RequestKind::Request);
        Some((socket, reply.map(|()| TrackedBody::new(Body::empty().into(), guard))))
    }

    /// The kind depends only on the path, because any client can send a header to make its connection last
    /// forever.
    fn kind<B>(&self, request: &Request<B>) -> RequestKind {
        let path = request.uri().path();
        match (self.connection_kind, self.server.app.deadline_class(path)) {
            (ConnectionKind::Member, DeadlineClass::Bounded) => RequestKind::Call,
            (ConnectionKind::Member, DeadlineClass::Transfer | DeadlineClass::Client) => RequestKind::Stream,
            (ConnectionKind::Http1 | ConnectionKind::Http2, DeadlineClass::Bounded) => RequestKind::Request,
            (ConnectionKind::Http1 | ConnectionKind::Http2, DeadlineClass::Transfer) => RequestKind::Transfer,
            (ConnectionKind::Http1 | ConnectionKind::Http2, DeadlineClass::Client) => RequestKind::Endless,
        }
    }

    /// The refusal of a client's request, if the request is malformed or the limits are reached.
    fn refusal<B>(&self, request: &Request<B>) -> Option<Response<ReplyBody>> {
        match self.connection_kind {
            ConnectionKind::Member => return None,
            ConnectionKind::Http1 => {
                if let Some((status, text)) = malformed(request) {
                    return Some(refusal(status, text));
                }
            }
            ConnectionKind::Http2 => {}
        }
        if self.lacks_tls {
            return Some(refusal(StatusCode::BAD_REQUEST, LACKS_TLS));
        }
        if let Err(exhausted) = self.slot.take()
            && !self.server.app.is_for_operators(request.uri().path())
        {
            self.server.metrics.refuse("connections");
            let text = match exhausted {
                Exhausted::Node => TOO_MANY_CONNECTIONS,
                Exhausted::Client => TOO_MANY_OWN_CONNECTIONS,
            };
            let mut reply = retry_later(request, StatusCode::SERVICE_UNAVAILABLE, text);
            reply.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
            return Some(reply);
        }
        if self.activity.in_flight() > self.limits().max_streams as usize {
            self.server.metrics.refuse("streams");
            return Some(retry_later(request, StatusCode::TOO_MANY_REQUESTS, TOO_MANY_STREAMS));
        }
        None
    }
}

const TOO_MANY_CONNECTIONS: &str = r#"{"error":"Too many connections","outcome":"not_applied","hint":"this node has reached its maximum of connections; reuse connections, or try another node"}"#;
const TOO_MANY_OWN_CONNECTIONS: &str = r#"{"error":"Too many connections","outcome":"not_applied","hint":"your IP address has its share of this node's connections; close or reuse some, or try another node"}"#;
const TOO_MANY_LONG_CALLS: &str = r#"{"error":"Too many streams","outcome":"not_applied","hint":"your IP address has its share of this node's watches and waiting calls; end some, or try another node"}"#;
const TOO_MANY_STREAMS: &str = r#"{"error":"Too many streams on one connection","outcome":"not_applied","hint":"end some watches or waiting calls, or open another connection"}"#;

const LACKS_TLS: &str =
    r#"{"error":"This port speaks TLS","outcome":"not_applied","hint":"write https:// instead of http://"}"#;
const WRONG_HOST: &str = r#"{"error":"Bad request","outcome":"not_applied","hint":"an HTTP/1.1 request needs one Host header, with the host and port of the node"}"#;
const UNKNOWN_CODING: &str = r#"{"error":"Not implemented","outcome":"not_applied","hint":"the only supported Transfer-Encoding is chunked"}"#;

/// The reason for which a readable request of HTTP/1.1 must not be answered (RFC 9112, sections 3.2 and 6.1).
fn malformed<B>(request: &Request<B>) -> Option<(StatusCode, &'static str)> {
    let headers = request.headers();
    let mut hosts = headers.get_all(header::HOST).iter();
    let is_host = |host: &HeaderValue| host.is_empty() || Authority::try_from(host.as_bytes()).is_ok();
    let has_host = match (hosts.next(), hosts.next()) {
        (Some(host), None) => is_host(host),
        (None, None) => request.version() < Version::HTTP_11,
        _ => false,
    };
    let is_known = |coding: &HeaderValue| coding.as_bytes().eq_ignore_ascii_case(b"chunked");
    match has_host {
        false => Some((StatusCode::BAD_REQUEST, WRONG_HOST)),
        true if headers.get_all(header::TRANSFER_ENCODING).iter().all(is_known) => None,
        true => Some((StatusCode::NOT_IMPLEMENTED, UNKNOWN_CODING)),
    }
}

/// A refusal that the client may retry after a second.
fn retry_later<B>(request: &Request<B>, status: StatusCode, text: &'static str) -> Response<ReplyBody> {
    if event_source::is_event_source(request) {
        let mut response = event_source::refusal(text, 1, None);
        response.headers_mut().insert(header::ACCESS_CONTROL_ALLOW_ORIGIN, HeaderValue::from_static("*"));
        return response.map(ReplyBody::from);
    }
    let mut response = refusal(status, text);
    response.headers_mut().insert(header::RETRY_AFTER, HeaderValue::from_static("1"));
    response
}

fn refusal(status: StatusCode, text: &'static str) -> Response<ReplyBody> {
    let mut response = Response::new(Body::from(text).into());
    *response.status_mut() = status;
    let headers = response.headers_mut();
    headers.insert(header::CONTENT_TYPE, HeaderValue::from_static("application/json"));
    headers.insert(header::ACCESS_CONTROL_ALLOW_ORIGIN, HeaderValue::from_static("*"));
    response
}
