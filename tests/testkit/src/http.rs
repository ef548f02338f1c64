//! A small HTTP/1.1 client. Each request has its own connection, so that "the request was never sent" and "no response
//! came" can be told apart exactly.

use std::fmt::Display;
use std::io;
use std::net::Ipv4Addr;
use std::time::Duration;

pub use bellwether_check::Failure;
use bytes::Bytes;
use http::{HeaderMap, Method, Response, StatusCode};
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::client::conn::http1::{SendRequest, handshake};
use hyper_util::rt::TokioIo;
use serde_json::Value;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::task::JoinHandle;
use tokio_rustls::TlsConnector;

/// Longer than the server's default timeout (5 s), so that the client receives the server's response.
const TIMEOUT: Duration = Duration::from_secs(10);

const HOST: Ipv4Addr = Ipv4Addr::LOCALHOST;

/// A connection of any network.
pub trait Stream: AsyncRead + AsyncWrite + Unpin + Send + 'static {}

impl<T: AsyncRead + AsyncWrite + Unpin + Send + 'static> Stream for T {}

#[derive(Clone, Debug)]
pub struct Request {
    method: Method,
    target: String,
    headers: Vec<(String, String)>,
    body: Bytes,
    timeout: Duration,
}

impl Display for Request {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} {}", self.method, self.target)
    }
}

impl Request {
    pub fn new(method: Method, target: impl Into<String>) -> Self {
        let headers = vec![("host".to_owned(), "127.0.0.1".to_owned())];
        Self { method, target: target.into(), headers, body: Bytes::new(), timeout: TIMEOUT }
    }

    pub fn get(target: impl Into<String>) -> Self {
        Self::new(Method::GET, target)
    }

    pub fn put(target: impl Into<String>, body: impl Into<Bytes>) -> Self {
        let request = Self { body: body.into(), ..Self::new(Method::PUT, target) };
        request.header("content-type", "application/json")
    }

    pub fn post(target: impl Into<String>, body: impl Into<Bytes>) -> Self {
        Self::new(Method::POST, target).body(body)
    }

    pub fn delete(target: impl Into<String>) -> Self {
        Self::new(Method::DELETE, target)
    }

    pub fn body(mut self, body: impl Into<Bytes>) -> Self {
        self.body = body.into();
        self
    }

    /// Sets a header. Replaces an earlier value.
    pub fn header(mut self, name: &str, value: impl Into<String>) -> Self {
        self.headers.retain(|(known, _)| known != name);
        self.headers.push((name.to_owned(), value.into()));
        self
    }

    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.timeout = timeout;
        self
    }

    pub async fn send(self, port: u16) -> Result<Reply, Failure> {
        self.send_over(port, None).await
    }

    /// Sends the request to a port of this machine, over TLS if a connector is given.
    pub async fn send_over(self, port: u16, tls: Option<&TlsConnector>) -> Result<Reply, Failure> {
        let stream = connected(self.timeout, TcpStream::connect((HOST, port))).await?;
        let Some(tls) = tls else { return self.send_on(stream).await };
        await_response(self.timeout, async {
            let stream = tls.connect(HOST.into(), stream).await?;
            self.exchange(stream).await.map_err(io::Error::other)
        })
        .await
    }

    /// Sends the request on a new connection of any network.
    pub async fn send_on(self, stream: impl Stream) -> Result<Reply, Failure> {
        await_response(self.timeout, self.exchange(stream)).await
    }

    async fn exchange(self, stream: impl Stream) -> hyper::Result<Reply> {
        let (mut sender, connection) = handshake(TokioIo::new(stream)).await?;
        let driver = tokio::spawn(connection);
        let reply = Reply::read(sender.send_request(self.into_http()).await?).await?;
        driver.abort();
        Ok(reply)
    }

    fn into_http(self) -> http::Request<Full<Bytes>> {
        let mut request = http::Request::builder().method(self.method).uri(self.target);
        for (name, value) in &self.headers {
            request = request.header(name, value);
        }
        request.body(Full::new(self.body)).expect("a test writes valid requests")
    }
}

/// Waits for a connection. After a failure here, the node cannot have seen the request.
pub async fn connected<T>(
    timeout: Duration,
    connecting: impl Future<Output = Result<T, impl Display>>,
) -> Result<T, Failure> {
    match tokio::time::timeout(timeout, connecting).await {
        Ok(stream) => stream.map_err(|error| Failure::NotSent(error.to_string())),
        Err(_) => Err(Failure::NotSent("connecting took too long".to_owned())),
    }
}

/// Waits for a response. After a failure here, the request may still take effect.
async fn await_response<T>(
    timeout: Duration,
    responding: impl Future<Output = Result<T, impl Display>>,
) -> Result<T, Failure> {
    match tokio::time::timeout(timeout, responding).await {
        Ok(reply) => reply.map_err(|error| Failure::NoAnswer(error.to_string())),
        Err(_) => Err(Failure::NoAnswer("no answer in time".to_owned())),
    }
}

/// A connection that stays open: for several requests, one after another, or for a streamed reply.
pub struct Session {
    sender: SendRequest<Full<Bytes>>,
    driver: JoinHandle<hyper::Result<()>>,
}

impl Session {
    pub async fn open(port: u16, tls: Option<&TlsConnector>) -> Result<Self, Failure> {
        connected(crate::WAIT_TIMEOUT, async {
            let stream = TcpStream::connect((HOST, port)).await?;
            match tls {
                None => Self::on(stream).await,
                Some(tls) => Self::on(tls.connect(HOST.into(), stream).await?).await,
            }
        })
        .await
    }

    async fn on(stream: impl Stream) -> io::Result<Self> {
        let (sender, connection) = handshake(TokioIo::new(stream)).await.map_err(io::Error::other)?;
        Ok(Self { sender, driver: tokio::spawn(connection) })
    }

    /// Sends a request. After an error, the session can no longer be used.
    pub async fn send(&mut self, request: Request) -> Result<Reply, Failure> {
        await_response(request.timeout, async { Reply::read(self.begin(request).await?).await }).await
    }

    /// Sends a request, and returns as soon as the head of the reply has arrived.
    pub(crate) async fn begin(&mut self, request: Request) -> hyper::Result<Response<Incoming>> {
        self.sender.ready().await?;
        self.sender.send_request(request.into_http()).await
    }
}

impl Drop for Session {
    fn drop(&mut self) {
        self.driver.abort();
    }
}

#[derive(Clone, Debug)]
pub struct Reply {
    pub status: StatusCode,
    pub headers: HeaderMap,
    pub body: Bytes,
}

impl Reply {
    pub(crate) async fn read(response: Response<Incoming>) -> hyper::Result<Self> {
        let (head, body) = response.into_parts();
        Ok(Self { status: head.status, headers: head.headers, body: body.collect().await?.to_bytes() })
    }

    pub fn text(&self) -> String {
        String::from_utf8_lossy(&self.body).into_owned()
    }

    #[track_caller]
    pub fn json(&self) -> Value {
        serde_json::from_slice(&self.body).unwrap_or_else(|e| panic!("no JSON ({e}): {self:?}"))
    }

    /// The body as JSON, or `Null` if it is not JSON.
    pub fn json_or_null(&self) -> Value {
        serde_json::from_slice(&self.body).unwrap_or_default()
    }

    pub fn header(&self, name: &str) -> Option<&str> {
        self.headers.get(name)?.to_str().ok()
    }

    /// The modification revision in the entity tag.
    pub fn etag(&self) -> Option<u64> {
        self.header("etag")?.trim_matches('"').parse().ok()
    }

    /// The revision of the answering node's store.
    pub fn store_revision(&self) -> Option<u64> {
        self.header("x-bellwether-revision")?.parse().ok()
    }

    #[track_caller]
    pub fn expect(self, status: u16) -> Self {
        assert_eq!(self.status.as_u16(), status, "{}", self.text());
        self
    }

    /// Expects that the reply has every field of `expected` with the same value. It may have other fields,
    /// too.
    #[track_caller]
    pub fn expect_json(self, status: u16, expected: Value) -> Self {
        let reply = self.expect(status);
        let found = reply.json();
        for (name, value) in expected.as_object().expect("fields to look for") {
            assert_eq!(&found[name], value, "field {name} of {found}");
        }
        reply
    }
}
