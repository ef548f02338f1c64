//! Sends one request over a pooled HTTP/1.1 connection. A failure says whether the node may have seen the
//! request.

use std::future::pending;
use std::pin::pin;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use http::{HeaderValue, Method, Request, Response, header};
use http_body_util::{BodyExt, Full, Limited};
use hyper::body::Incoming;
use hyper_rustls::{HttpsConnector, HttpsConnectorBuilder};
use hyper_util::client::legacy::connect::capture_connection;
use hyper_util::client::legacy::{Client as HttpClient, ResponseFuture};
use hyper_util::rt::{TokioExecutor, TokioTimer};
use rustls::ClientConfig;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout_at};

use crate::client::{CALL_TIMEOUT, lock};
use crate::connector::Connector;
use crate::password::Password;
use crate::tls::Stamp;
use crate::token::Token;
use crate::{Error, Reason, Tls};

/// A nearby node that has not responded after this time may be frozen or gone, so the client also tries elsewhere.
pub(crate) const OVERDUE: Duration = Duration::from_secs(1);
/// Idle connections are closed before the server closes them. Otherwise a request could be sent into a
/// connection that is just being closed, and its outcome would be unknown without need.
const POOL_IDLE: Duration = Duration::from_secs(10);
/// The longest reply that the client reads. Values are much smaller, so a longer reply does not come from a
/// Bellwether node.
const MAX_REPLY_BYTES: usize = 64 * 1024 * 1024;

/// The reason for a missing reply.
#[derive(Debug)]
pub(crate) enum SendError {
    /// The request was not sent, so the node cannot have acted on it.
    NotSent(Reason),
    /// The request was not sent, because the connection was still being opened.
    NotConnected,
    /// The request may have arrived.
    Broken(Reason),
    /// The request was sent, and no response came in time.
    TimedOut,
}

impl SendError {
    pub(crate) fn why(&self, node: &str) -> Reason {
        match self {
            SendError::NotSent(why) => why.reworded(format!("{node}: {why}")),
            SendError::Broken(why) => why.reworded(format!("the connection to {node} broke: {why}")),
            SendError::NotConnected | SendError::TimedOut => Reason::silence_of(node),
        }
    }
}

/// A request without the address of a node.
#[derive(Clone)]
pub(crate) struct RawRequest {
    pub method: Method,
    /// The path and the query.
    pub target: String,
    pub headers: Vec<(&'static str, String)>,
    pub body: Bytes,
}

impl RawRequest {
    pub(crate) fn json(method: Method, target: &str, body: String) -> Self {
        let headers = vec![("content-type", "application/json".to_owned())];
        Self { method, target: target.to_owned(), headers, body: body.into() }
    }

    pub(crate) fn get(target: impl Into<String>) -> Self {
        Self { method: Method::GET, target: target.into(), headers: Vec::new(), body: Bytes::new() }
    }
}

/// The credentials that are sent with each request.
#[derive(Clone)]
pub(crate) enum Authorization {
    Password(Arc<Password>),
    Token(Arc<Token>),
}

#[derive(Clone)]
pub(crate) struct Transport {
    pool: Arc<Pool>,
    pub authorization: Option<Authorization>,
    /// The member to which the nodes pass on each request.
    pub member: Option<HeaderValue>,
}

type Connections = HttpClient<HttpsConnector<Connector>, Full<Bytes>>;

/// The connections that were made with the present certificates.
struct Pool {
    tls: Tls,
    connector: Connector,
    current: Mutex<(Stamp, Arc<ClientConfig>, Connections)>,
}

impl Pool {
    fn new(tls: Tls, connector: Connector, stamp: Stamp, config: Arc<ClientConfig>) -> Arc<Self> {
        let connections = Self::connect_with(&connector, &config);
        Arc::new(Self { tls, connector, current: Mutex::new((stamp, config, connections)) })
    }

    /// A pool with the same certificates, and no connections yet.
    fn empty_copy(&self) -> Arc<Self> {
        let (stamp, config, _) = lock(&self.current).clone();
        Self::new(self.tls.clone(), self.connector.clone(), stamp, config)
    }

    fn connections(&self) -> Connections {
        // The stamp is taken before the files are read, so that a change in between is noticed next time.
        let stamp = self.tls.stamp();
        let mut current = lock(&self.current);
        // In the middle of a renewal, the files may be missing or may not fit together. The old ones then go on.
        if current.0 != stamp
            && let Ok(config) = self.tls.config()
        {
            let connections = Self::connect_with(&self.connector, &config);
            *current = (stamp, config.into(), connections);
        }
        current.2.clone()
    }

    fn connect_with(connector: &Connector, tls: &ClientConfig) -> Connections {
        let connector = HttpsConnectorBuilder::new()
            .with_tls_config(tls.clone())
            .https_or_http()
            .enable_http1()
            .wrap_connector(connector.clone());
        // hyper itself repeats a request only if a pooled connection closed before any byte was written. That
        // is as safe as after a refused connection.
        HttpClient::builder(TokioExecutor::new())
            .pool_timer(TokioTimer::new())
            .pool_idle_timeout(POOL_IDLE)
            .build(connector)
    }
}

impl Transport {
    pub(crate) fn new(authorization: Option<Authorization>, tls: &Tls) -> Result<Self, Error> {
        let pool = Pool::new(tls.clone(), Connector::default(), tls.stamp(), tls.config()?.into());
        Ok(Self { pool, authorization, member: None })
    }

    /// [`OVERDUE`] at this client's distance, for a request that may need round trips for TCP, TLS and itself.
    pub(crate) fn overdue_after(&self) -> Duration {
        OVERDUE + 3 * self.pool.connector.connect_time()
    }

    /// Looks the endpoints up before the default timeout begins, unless that has succeeded before. The system spends
    /// just that long on a silent name server, and many calls offer no other timeout.
    pub(crate) async fn resolve_first(&self, endpoints: &[String]) {
        let resolver = &self.pool.connector.resolver;
        if !resolver.has_resolved() {
            // The request itself reports a failure.
            let _ = timeout_at(Instant::now() + CALL_TIMEOUT, resolver.resolve_any(endpoints)).await;
        }
    }

    /// The error of a call whose time has run out without a response from these nodes.
    pub(crate) fn timed_out(&self, nodes: &[impl AsRef<str>], why: Reason) -> Error {
        if nodes.iter().all(|node| self.pool.connector.is_unreachable(node.as_ref())) {
            Error::Unreachable { why }
        } else {
            Error::Timeout { why }
        }
    }

    /// Makes sure that the token, if there is one, is exchanged for a newer one in time.
    pub(crate) async fn keep_login(&self, endpoints: &[String]) {
        if let Some(Authorization::Token(token)) = &self.authorization {
            token.keep_fresh(self.anonymous(), endpoints).await;
        }
    }

    /// Whether a connection to this URL fails unless the other end proves that the address is its own.
    pub(crate) fn verifies(&self, url: &str) -> bool {
        url.starts_with("https:") && !self.pool.tls.trusts_anybody
    }

    /// A transport that shares these connections, but sends no login.
    pub(crate) fn anonymous(&self) -> Self {
        Self { pool: self.pool.clone(), authorization: None, member: None }
    }

    /// Sends `raw` to `node` (`http://host:port`) and reads the whole reply within `limit`.
    pub(crate) async fn send(
        &self,
        node: &str,
        raw: &RawRequest,
        limit: Duration,
    ) -> Result<Response<Bytes>, SendError> {
        self.send_unless(node, raw, limit, pending()).await
    }

    /// Like [`Transport::send`], but sends nothing if `give_up` ends before there is a connection.
    pub(crate) async fn send_unless(
        &self,
        node: &str,
        raw: &RawRequest,
        limit: Duration,
        give_up: impl Future<Output = ()>,
    ) -> Result<Response<Bytes>, SendError> {
        let deadline = Instant::now() + limit;
        let give_up = async { timeout_at(deadline, give_up).await.unwrap_or_default() };
        let exchange = async {
            let (parts, body) = self.begin(node, raw, give_up).await?.into_parts();
            let body = Limited::new(body, MAX_REPLY_BYTES).collect().await;
            let body = body.map_err(|error| SendError::Broken(Reason::of_connection(error.as_ref())))?;
            Ok(Response::from_parts(parts, body.to_bytes()))
        };
        timeout_at(deadline, exchange).await.unwrap_or(Err(SendError::TimedOut))
    }

    /// Sends a small read, and again whenever it is overdue, because a load balancer may have chosen a frozen node, or a
    /// firewall may have forgotten the connection. The first result counts.
    pub(crate) async fn send_hedged(
        &self,
        node: &str,
        raw: &RawRequest,
        limit: Duration,
    ) -> Result<Response<Bytes>, SendError> {
        debug_assert_eq!(raw.method, Method::GET, "it must be harmless to repeat");
        let mut first = pin!(self.send(node, raw, limit));
        let mut hedges = JoinSet::new();
        let mut delay = self.overdue_after();
        loop {
            tokio::select! { biased;
                result = &mut first => return result,
                Some(Ok(result)) = hedges.join_next() => return result,
                () = sleep(delay) => delay *= 2,
            }
            // In the same pool, it would take over the first attempt's connection, which the next request needs.
            let transport = Self { pool: self.pool.empty_copy(), ..self.clone() };
            let (node, raw) = (node.to_owned(), raw.clone());
            hedges.spawn(async move { transport.send(&node, &raw, limit).await });
        }
    }

    /// Sends `raw` to `node`, unless `give_up` ends before there is a connection. Returns when the reply begins.
    pub(crate) async fn begin(
        &self,
        node: &str,
        raw: &RawRequest,
        give_up: impl Future<Output = ()>,
    ) -> Result<Response<Incoming>, SendError> {
        let mut request = self.authorized(build(node, raw)?);
        // hyper reports the connection before it writes, and only while `response` is being polled.
        let mut connection = capture_connection(&mut request);
        let mut response = self.start(request);

        let result = tokio::select! { biased;
            result = &mut response => result,
            () = async { drop(connection.wait_for_connection_metadata().await) } => response.await,
            () = give_up => {
                if connection.connection_metadata().is_none() {
                    return Err(SendError::NotConnected);
                }
                response.await
            }
        };
        let response = result.map_err(|error| match error.is_connect() {
            true => SendError::NotSent(Reason::of_connection(&error)),
            false => SendError::Broken(Reason::of_connection(&error)),
        })?;

        if let Some(Authorization::Password(password)) = &self.authorization {
            password.record_response(&raw.target, response.status());
        }
        Ok(response)
    }

    fn authorized(&self, mut request: Request<Full<Bytes>>) -> Request<Full<Bytes>> {
        let credentials = self.authorization.as_ref().and_then(|authorization| match authorization {
            Authorization::Password(password) => Some(password.header()),
            Authorization::Token(token) => token.header(),
        });
        request.headers_mut().extend(credentials.map(|credentials| (header::AUTHORIZATION, credentials)));
        // etcd's gateway otherwise ignores a certificate, which may be the only login.
        if request.uri().path().starts_with("/v3/") {
            request.headers_mut().insert("x-bellwether-client", HeaderValue::from_static("1"));
        }
        if let Some(member) = &self.member {
            request.headers_mut().insert("x-bellwether-member", member.clone());
        }
        request
    }

    /// Neither `async` nor inline, or each crate that awaits a request would compile hyper's client again.
    #[inline(never)]
    fn start(&self, request: Request<Full<Bytes>>) -> ResponseFuture {
        self.pool.connections().request(request)
    }
}

fn build(node: &str, raw: &RawRequest) -> Result<Request<Full<Bytes>>, SendError> {
    let mut request = Request::builder().method(raw.method.clone()).uri(format!("{node}{}", raw.target));
    for (name, value) in &raw.headers {
        request = request.header(*name, value);
    }
    request.body(Full::new(raw.body.clone())).map_err(|error| SendError::NotSent(error.to_string().into()))
}
