//! Sends one request over a pooled HTTP/1.1 connection. A failure says whether the node may have seen the
//! request.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use bellwether_x509::ConnectFault;
use bytes::Bytes;
use http::{HeaderValue, Method, Request, Response, header};
use http_body_util::{BodyExt, Full, Limited};
use hyper::body::Incoming;
use hyper_rustls::{HttpsConnector, HttpsConnectorBuilder};
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::client::legacy::{Client as HttpClient, ResponseFuture};
use hyper_util::rt::{TokioExecutor, TokioTimer};
use rustls::ClientConfig;

use crate::client::lock;
use crate::password::Password;
use crate::tls::Stamp;
use crate::token::Token;
use crate::{Error, Tls};

/// The time in which a node must accept a connection. A running node does so at once. Without this limit, a
/// host that is gone would cost the whole deadline.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(1000);
/// A silent connection is probed this often, and given up after this many probes without an answer.
const KEEPALIVE: Duration = Duration::from_secs(10);
const KEEPALIVE_RETRIES: u32 = 3;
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
    NotSent(String),
    /// The request may have arrived.
    Broken(String),
    /// The request was sent, and no response came in time.
    TimedOut,
}

impl SendError {
    pub(crate) fn why(&self, node: &str) -> String {
        match self {
            SendError::NotSent(why) => format!("{node}: {why}"),
            SendError::Broken(why) => format!("the connection to {node} broke: {why}"),
            SendError::TimedOut => format!("{node} did not answer in time"),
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
    pub fn json(method: Method, target: &str, body: String) -> Self {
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

type Connections = HttpClient<HttpsConnector<HttpConnector>, Full<Bytes>>;

/// The connections that were made with the present certificates.
struct Pool {
    tls: Tls,
    current: Mutex<(Stamp, Connections)>,
}

impl Pool {
    fn connections(&self) -> Connections {
        // The stamp is taken before the files are read, so that a change in between is noticed next time.
        let stamp = self.tls.stamp();
        let mut current = lock(&self.current);
        // In the middle of a renewal, the files may be missing or may not fit together. The old ones then go on.
        if current.0 != stamp
            && let Ok(config) = self.tls.config()
        {
            *current = (stamp, Self::connect_with(config));
        }
        current.1.clone()
    }

    fn connect_with(tls: ClientConfig) -> Connections {
        let mut connector = HttpConnector::new();
        connector.enforce_http(false);
        connector.set_nodelay(true);
        connector.set_connect_timeout(Some(CONNECT_TIMEOUT));
        // A download may wait long for its next part, but not for a host that is gone.
        connector.set_keepalive(Some(KEEPALIVE));
        connector.set_keepalive_interval(Some(KEEPALIVE));
        connector.set_keepalive_retries(Some(KEEPALIVE_RETRIES));
        let connector = HttpsConnectorBuilder::new()
            .with_tls_config(tls)
            .https_or_http()
            .enable_http1()
            .wrap_connector(connector);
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
        let current = Mutex::new((tls.stamp(), Pool::connect_with(tls.config()?)));
        Ok(Self { pool: Arc::new(Pool { tls: tls.clone(), current }), authorization, member: None })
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
        let request = self.authorized(build(node, raw)?);
        tokio::time::timeout(limit, self.exchange(request)).await.unwrap_or(Err(SendError::TimedOut))
    }

    /// Sends `raw` to `node`. Returns when the reply begins.
    pub(crate) async fn begin(&self, node: &str, raw: &RawRequest) -> Result<Response<Incoming>, SendError> {
        self.request(self.authorized(build(node, raw)?)).await
    }

    fn authorized(&self, mut request: Request<Full<Bytes>>) -> Request<Full<Bytes>> {
        let credentials = self.authorization.as_ref().and_then(|authorization| match authorization {
            Authorization::Password(password) => Some(password.header()),
            Authorization::Token(token) => token.header(),
        });
        request.headers_mut().extend(credentials.map(|credentials| (header::AUTHORIZATION, credentials)));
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

    async fn request(&self, request: Request<Full<Bytes>>) -> Result<Response<Incoming>, SendError> {
        self.start(request).await.map_err(|error| match error.is_connect() {
            true => SendError::NotSent(root_cause(&error)),
            false => SendError::Broken(root_cause(&error)),
        })
    }

    async fn exchange(&self, request: Request<Full<Bytes>>) -> Result<Response<Bytes>, SendError> {
        let (parts, body) = self.request(request).await?.into_parts();
        let body = Limited::new(body, MAX_REPLY_BYTES).collect().await;
        let body = body.map_err(|error| SendError::Broken(root_cause(error.as_ref())))?;
        Ok(Response::from_parts(parts, body.to_bytes()))
    }
}

fn build(node: &str, raw: &RawRequest) -> Result<Request<Full<Bytes>>, SendError> {
    let mut request = Request::builder().method(raw.method.clone()).uri(format!("{node}{}", raw.target));
    for (name, value) in &raw.headers {
        request = request.header(*name, value);
    }
    request.body(Full::new(raw.body.clone())).map_err(|error| SendError::NotSent(error.to_string()))
}

/// The innermost cause of an error: "Connection refused" says more than "client error (Connect)".
pub(crate) fn root_cause(error: &(dyn std::error::Error + 'static)) -> String {
    ConnectFault::describe(error)
}
