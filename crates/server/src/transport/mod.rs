//! The accept loop, its limits, and the graceful shutdown.
//!
//! [`serve`] owns the listeners and the task of every connection. Clients, members and scrapers share one
//! port: the first bytes of a connection tell whether it speaks HTTP/1.1 or HTTP/2, and whether it comes from
//! a client or from another member ([`preface`]).
//!
//! - [`connection`] runs a connection on the right thread.
//! - [`activity`] knows what a connection is doing, and its deadline.
//! - [`frames`] checks the frames of HTTP/2 clients, [`authority`] repairs a header of some, and [`probes`] holds
//!   some of their pings back.
//! - [`slot`] keeps one client from taking all connections, and [`responses`] counts what clients get.
//! - [`websocket`] turns WebSockets into requests.
//!
//! `axum::serve` would not do, because it has no timers and no limits. Ours are in [`bellwether_api::limits`].
//!
//! The [`Application`] decides what a request means, how large its body may be, and how many requests run
//! at once, because only the application knows which routes are for clients. The limits of this module exempt
//! members: beyond the limit of connections, a reserve ([`reserve`]) serves only members and health checks,
//! and the streams of members have no deadline. Some calls of clients may also last forever, and downloads as
//! long as they take ([`DeadlineClass`]). They have none of these rights, and the client must read their replies.
//!
//! The server ends in two steps. While it drains, it accepts no connections and lets the current requests
//! finish, within a time limit. Then it closes: it flushes the replies that are written, and drops the rest.

mod activity;
mod authority;
mod connection;
mod frames;
mod http2;
mod leftover;
mod preface;
mod probes;
mod reply;
mod reserve;
mod responses;
mod slot;
#[cfg(test)]
mod tests;
mod websocket;

use std::convert::Infallible;
use std::future::Future;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use futures::TryFutureExt;
use futures::future::select_all;
use http::{Request, Response};
use tokio::runtime::Handle;
use tokio::task::JoinSet;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use activity::{Activity, InflightRequests};
use bellwether_api::limits::Limits;
use bellwether_api::policy::DeadlineClass;
use bellwether_api::{ReplyBody, RequestBody};
use bellwether_base::clients::Exhausted;
use bellwether_base::env::net::{Audience, BoxStream, Listener, Remote};
use bellwether_base::env::{Security, Threads};
use bellwether_base::metrics::Metrics;
use bellwether_base::metrics::responses::{NO_RESPONSE, ServiceOutcome};
use connection::AcceptedConnection;
use reserve::Reserve;
use slot::Slot;

/// The pause after a failed accept, which usually means that no file descriptor is free. It is long enough
/// for some connection to end, and short enough to go unnoticed.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(50);
/// The time between two checks of a draining server for remaining requests.
const DRAIN_CHECK_INTERVAL: Duration = Duration::from_millis(10);
/// The time for the last bytes of a reply to leave a connection that is being closed.
const FLUSH_TIMEOUT: Duration = Duration::from_millis(200);

/// The time between two warnings about the limit of connections, so that clients cannot flood the log.
const FULL_WARNING_INTERVAL: Duration = Duration::from_secs(60);

const LIMIT_ADVICE: &str =
    ". Unless BELLWETHER_MAX_CONNECTIONS is set, a low memory limit lowers their number";

/// The two phases of a server's shutdown.
#[derive(Default)]
struct Shutdown {
    /// New requests are refused, and current requests finish.
    draining: CancellationToken,
    /// Replies that are already written are sent, and then every connection closes.
    closing: CancellationToken,
}

/// The handler of all requests.
///
/// A router can be an application. Frequent requests may bypass the router, because it puts the work of every
/// request on the heap, in several pieces.
pub trait Application: Send + Sync + 'static {
    fn handle<B: RequestBody>(
        &self,
        request: Request<B>,
        remote: &Arc<Remote>,
    ) -> impl Future<Output = Response<ReplyBody>> + Send + 'static + use<Self, B>;

    /// How long a request to this path may last.
    fn deadline_class(&self, path: &str) -> DeadlineClass;

    /// Whether clients may send a request to this path over a WebSocket.
    fn has_socket(&self, _path: &str) -> bool {
        false
    }

    /// Whether a request to this path is answered even beyond the limit of connections.
    fn is_for_operators(&self, _path: &str) -> bool {
        false
    }

    /// Whether a request with this query may wait for long, although those to its path usually do not.
    fn may_wait(&self, _query: &str) -> bool {
        false
    }

    /// Whether long replies wait, because other clients have not read theirs.
    fn has_too_many_unread(&self) -> bool {
        false
    }

    /// When this is cancelled, the connections of clients end after their current requests, but members are served.
    fn client_shutdown(&self) -> Option<&CancellationToken> {
        None
    }

    /// Whether this address of the machine is the one by which the node is known.
    fn is_own_address(&self, _ip: IpAddr) -> impl Future<Output = bool> + Send {
        std::future::ready(false)
    }

    /// Answers a message of another member, on the core's thread.
    fn handle_member<B: RequestBody>(
        &self,
        request: Request<B>,
        remote: &Arc<Remote>,
    ) -> impl Future<Output = Response<ReplyBody>> + Send + 'static + use<Self, B>;
}

/// Handlers of the router find the [`Remote`] among a request's extensions.
impl Application for axum::Router {
    fn handle<B: RequestBody>(
        &self,
        mut request: Request<B>,
        remote: &Arc<Remote>,
    ) -> impl Future<Output = Response<ReplyBody>> + Send + 'static + use<B> {
        request.extensions_mut().insert(remote.clone());
        let reply = tower::Service::call(&mut self.clone(), request);
        async move { ReplyBody::from_router(reply.await.unwrap_or_else(|never: Infallible| match never {})) }
    }

    fn deadline_class(&self, _path: &str) -> DeadlineClass {
        DeadlineClass::Bounded
    }

    fn handle_member<B: RequestBody>(
        &self,
        request: Request<B>,
        remote: &Arc<Remote>,
    ) -> impl Future<Output = Response<ReplyBody>> + Send + 'static + use<B> {
        self.handle(request, remote)
    }
}

/// The rules for connections to one of the server's addresses.
#[derive(Clone, Copy, Debug, Default)]
pub struct ListenerSettings {
    pub audience: Audience,
    pub tls: TlsMode,
    /// Whether clients on other machines are outsiders, unless they have a verified certificate.
    pub is_protected: bool,
    /// Whether this is a client URL beyond loopback, which serves anybody under any name.
    pub is_opened: bool,
}

/// Whether clients speak TLS at an address.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum TlsMode {
    /// They do if the server has a certificate.
    #[default]
    ByCertificate,
    /// They do not, although the server may have a certificate.
    Plain,
    /// They may do either.
    Both,
}

/// A listener on one of the server's addresses, with its settings.
pub struct BoundListener {
    pub listener: Box<dyn Listener>,
    pub settings: ListenerSettings,
}

impl From<Box<dyn Listener>> for BoundListener {
    fn from(listener: Box<dyn Listener>) -> Self {
        Self { listener, settings: ListenerSettings::default() }
    }
}

/// Accepts the next connection at any of the addresses. If several have one, the first address wins, so that
/// members with an address of their own do not wait for clients.
async fn accept(listeners: &mut [BoundListener]) -> io::Result<(BoxStream, SocketAddr, ListenerSettings)> {
    let accepting = listeners.iter_mut().map(|BoundListener { listener, settings }| {
        let settings = *settings;
        listener.accept().map_ok(move |(stream, address)| (stream, address, settings))
    });
    select_all(accepting).await.0
}

/// The state that all connections of one server share.
struct Server<A> {
    app: A,
    limits: Limits,
    metrics: Arc<Metrics>,
    busy: InflightRequests,
    threads: Threads,
    security: Security,
    ending: Shutdown,
}

impl<A> Server<A> {
    fn set_open(&self, connections: usize) {
        self.metrics.connections.set(i64::try_from(connections).unwrap_or(i64::MAX));
    }
}

/// Serves `app` on the `listeners` until `shutdown` resolves, and then drains. Returns when every connection
/// is closed. The connections are spread over the serving threads.
pub async fn serve<A: Application>(
    mut listeners: Vec<BoundListener>,
    app: A,
    limits: Limits,
    metrics: Arc<Metrics>,
    threads: Threads,
    security: Security,
    shutdown: impl Future<Output = ()> + Send,
) -> io::Result<()> {
    let (busy, ending) = (InflightRequests::default(), Shutdown::default());
    let server = Arc::new(Server { app, limits, metrics, busy, threads, security, ending });
    let mut connections = Connections::default();
    let mut accepts = true;
    tokio::pin!(shutdown);
    loop {
        tokio::select! {
            biased;
            () = shutdown.as_mut() => break,
            Some(_) = connections.tasks.join_next() => {
                server.set_open(connections.tasks.len());
            }
            accepted = accept(&mut listeners) => match accepted {
                Ok((stream, address, settings)) => {
                    accepts = true;
                    connections.admit(stream, address, settings, &server);
                }
                Err(error) => {
                    server.metrics.responses.note(NO_RESPONSE, Some(ServiceOutcome::Failed));
                    // This happens twenty times a second while the error lasts, but it is logged only once.
                    if std::mem::take(&mut accepts) {
                        tracing::warn!(%error, "Cannot accept a connection");
                    }
                    tokio::time::sleep(ACCEPT_RETRY_DELAY).await;
                }
            },
        }
    }
    drop(listeners);
    drain(&server, connections.tasks).await;
    Ok(())
}

/// All connections. The reserve also holds the ones beyond the limit.
#[derive(Default)]
struct Connections {
    tasks: JoinSet<()>,
    reserve: Reserve,
    /// The time of the last warning, for each kind of [`Exhausted`].
    warned_at: [Option<Instant>; 2],
}

impl Connections {
    /// Starts the task of a connection, unless members fill the whole reserve.
    fn admit<A: Application>(
        &mut self,
        stream: BoxStream,
        address: SocketAddr,
        settings: ListenerSettings,
        server: &Arc<Server<A>>,
    ) {
        let Limits { max_connections, reserved_connections, .. } = server.limits;
        let slot = Slot::new(server.metrics.clients.usage_of(address.ip()), max_connections);
        let refusal = slot.take().err();
        if let Some(refusal) = refusal {
            self.warn(refusal, address, max_connections);
            if !self.reserve.make_room(reserved_connections) {
                server.metrics.refuse("connections");
                server.metrics.responses.note(NO_RESPONSE, Some(ServiceOutcome::Failed));
                return;
            }
        }

        let activity = Activity::new(server.busy.clone(), &server.ending.draining);
        let accepted = AcceptedConnection {
            stream,
            address,
            settings,
            accepted_on: Handle::current().id(),
            slot: slot.clone(),
        };
        let running = connection::run(accepted, server.clone(), activity.clone());
        let task = self.tasks.spawn_on(running, &server.threads.next_serving());
        if refusal.is_some() {
            self.reserve.add(activity, slot, task);
        }
        server.set_open(self.tasks.len());
    }

    fn warn(&mut self, refusal: Exhausted, address: SocketAddr, limit: usize) {
        let warned_at = &mut self.warned_at[refusal as usize];
        if warned_at.is_some_and(|at| at.elapsed() < FULL_WARNING_INTERVAL) {
            return;
        }
        *warned_at = Some(Instant::now());
        match refusal {
            Exhausted::Node => {
                tracing::warn!(%address, "Refusing new clients: all {limit} connections are in use{LIMIT_ADVICE}")
            }
            Exhausted::Client => tracing::warn!(
                "Refusing new connections from {}: it has its share of the {limit} connections{LIMIT_ADVICE}",
                address.ip().to_canonical()
            ),
        }
    }
}

async fn drain<A>(server: &Server<A>, mut connections: JoinSet<()>) {
    server.ending.draining.cancel();
    let deadline = Instant::now() + server.limits.drain_timeout;
    while !server.busy.is_idle() && Instant::now() < deadline {
        tokio::time::sleep(DRAIN_CHECK_INTERVAL).await;
    }
    if !server.busy.is_idle() {
        tracing::warn!("Closing connections before all requests are finished");
    }
    server.ending.closing.cancel();
    // Every connection limits the time of its own end to `FLUSH_TIMEOUT`.
    while connections.join_next().await.is_some() {}
    server.set_open(0);
}
