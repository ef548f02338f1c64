//! A small HTTP/1.1 client. Each request has its own connection, so that "the request was never sent" and "no
//! answer came" can be told apart exactly.

use std::future::Future;
use std::net::SocketAddr;
use std::time::Duration;

pub use bellwether_check::Failure;
use bytes::Bytes;
use http::{HeaderMap, Method, StatusCode};
use http_body_util::{BodyExt, Full};
use hyper_util::rt::TokioIo;
use serde_json::Value;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

/// Longer than the server's default timeout (5 s), so that the client receives the server's answer.
const TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Clone, Debug)]
pub struct Request {
    method: Method,
    target: String,
    headers: Vec<(String, String)>,
    body: Bytes,
    timeout: Duration,
}

impl Request {
    pub fn new(method: Method, target: impl Into<String>) -> Self {
        Self { method, target: target.into(), headers: vec![], body: Bytes::new(), timeout: TIMEOUT }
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

    /// Sends the request, over TLS if a connector is given.
    pub async fn send_over(self, port: u16, tls: Option<&TlsConnector>) -> Result<Reply, Failure> {
        let timeout = self.timeout;
        let address = SocketAddr::from(([127, 0, 0, 1], port));
        let stream = match tokio::time::timeout(timeout, TcpStream::connect(address)).await {
            Ok(Ok(stream)) => stream,
            Ok(Err(e)) => return Err(Failure::NotSent(e.to_string())),
            Err(_) => return Err(Failure::NotSent("connecting took too long".into())),
        };
        let exchanging = async {
            let reply = match tls {
                None => self.exchange(stream).await,
                Some(tls) => {
                    let stream = tls.connect(address.ip().into(), stream).await;
                    self.exchange(stream.map_err(|error| error.to_string())?).await
                }
            };
            reply.map_err(|error| error.to_string())
        };
        match tokio::time::timeout(timeout, exchanging).await {
            Ok(reply) => reply.map_err(Failure::NoAnswer),
            Err(_) => Err(Failure::NoAnswer(format!("no answer within {timeout:?}"))),
        }
    }

    async fn exchange(
        self,
        stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
    ) -> Result<Reply, hyper::Error> {
        let (mut sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(stream)).await?;
        let driver = tokio::spawn(connection);
        let reply = reply_to(sender.send_request(self.into_http())).await?;
        driver.abort();
        Ok(reply)
    }

    fn into_http(self) -> http::Request<Full<Bytes>> {
        let mut request = http::Request::builder().method(self.method).uri(self.target);
        request = request.header("host", "127.0.0.1");
        for (name, value) in &self.headers {
            request = request.header(name, value);
        }
        request.body(Full::new(self.body)).expect("a test writes valid requests")
    }
}

async fn reply_to(
    sending: impl Future<Output = Result<http::Response<hyper::body::Incoming>, hyper::Error>>,
) -> Result<Reply, hyper::Error> {
    let (head, body) = sending.await?.into_parts();
    Ok(Reply { status: head.status, headers: head.headers, body: body.collect().await?.to_bytes() })
}

/// A connection over TLS that stays open for several requests, one after another.
pub struct Session {
    sender: hyper::client::conn::http1::SendRequest<Full<Bytes>>,
    driver: tokio::task::JoinHandle<Result<(), hyper::Error>>,
}

impl Session {
    pub async fn open(port: u16, tls: &TlsConnector) -> Result<Self, Failure> {
        let not_sent = |error: std::io::Error| Failure::NotSent(error.to_string());
        let address = SocketAddr::from(([127, 0, 0, 1], port));
        let stream = TcpStream::connect(address).await.map_err(not_sent)?;
        let stream = tls.connect(address.ip().into(), stream).await.map_err(not_sent)?;
        let shaken = hyper::client::conn::http1::handshake(TokioIo::new(stream)).await;
        let (sender, connection) = shaken.map_err(|error| Failure::NotSent(error.to_string()))?;
        Ok(Self { sender, driver: tokio::spawn(connection) })
    }

    /// Sends a request. After an error, the session can no longer be used.
    pub async fn send(&mut self, request: Request) -> Result<Reply, Failure> {
        let timeout = request.timeout;
        let answering = async {
            self.sender.ready().await?;
            reply_to(self.sender.send_request(request.into_http())).await
        };
        match tokio::time::timeout(timeout, answering).await {
            Ok(reply) => reply.map_err(|error| Failure::NoAnswer(error.to_string())),
            Err(_) => Err(Failure::NoAnswer(format!("no answer within {timeout:?}"))),
        }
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
    pub fn text(&self) -> String {
        String::from_utf8_lossy(&self.body).into_owned()
    }

    #[track_caller]
    pub fn json(&self) -> Value {
        serde_json::from_slice(&self.body).unwrap_or_else(|e| panic!("no JSON ({e}): {self:?}"))
    }

    pub fn header(&self, name: &str) -> Option<&str> {
        self.headers.get(name)?.to_str().ok()
    }

    /// The modification revision in the entity tag.
    pub fn etag(&self) -> Option<u64> {
        self.header("etag")?.trim_matches('"').parse().ok()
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
