//! A small HTTP/1.1 client over the simulated network. Each request has its own connection, so that "the
//! request was never sent" and "no answer came" can be told apart exactly.

use std::time::Duration;

use bellwether_base::env::Net;
pub use bellwether_check::Failure;
use bytes::Bytes;
use http::{HeaderMap, Method};
use http_body_util::{BodyExt, Full};
use hyper_util::rt::TokioIo;
use serde_json::Value;

use crate::world::SimNet;

/// Longer than any round trip of the simulated network.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(300);

/// The user of a request, for clusters with authentication.
#[derive(Clone, Copy, Debug, Default)]
pub enum Login {
    #[default]
    Root,
    Guest,
}

impl Login {
    /// The header for basic authentication. Each user's password is the user's name.
    pub fn basic(self) -> &'static str {
        match self {
            Login::Root => "Basic cm9vdDpyb290",
            Login::Guest => "Basic Z3Vlc3Q6Z3Vlc3Q=",
        }
    }
}

#[derive(Clone, Debug)]
pub struct Request {
    pub method: Method,
    pub target: String,
    pub header: Option<(&'static str, String)>,
    pub body: String,
    pub login: Login,
}

impl Request {
    pub fn new(method: Method, target: impl Into<String>) -> Self {
        Self { method, target: target.into(), header: None, body: String::new(), login: Login::Root }
    }

    pub fn get(target: impl Into<String>) -> Self {
        Self::new(Method::GET, target)
    }

    pub fn by(self, login: Login) -> Self {
        Self { login, ..self }
    }

    /// Sends the request to `authority`, and waits at most `timeout` for the whole answer.
    pub async fn send(self, authority: &str, timeout: Duration) -> Result<Reply, Failure> {
        let connecting = tokio::time::timeout(CONNECT_TIMEOUT, SimNet.connect(authority)).await;
        let stream = match connecting {
            Ok(Ok(stream)) => stream,
            Ok(Err(error)) => return Err(Failure::NotSent(error.kind().to_string())),
            Err(_) => return Err(Failure::NotSent("connecting took too long".to_owned())),
        };
        match tokio::time::timeout(timeout, self.exchange(stream)).await {
            Ok(reply) => reply.map_err(|error| Failure::NoAnswer(error.to_string())),
            Err(_) => Err(Failure::NoAnswer("no answer in time".to_owned())),
        }
    }

    async fn exchange(self, stream: bellwether_base::env::net::BoxStream) -> Result<Reply, hyper::Error> {
        let (mut sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(stream)).await?;
        let driver = tokio::spawn(connection);
        let mut request = http::Request::builder().method(self.method).uri(self.target).header("host", "sim");
        request = request.header("authorization", self.login.basic());
        if let Some((name, value)) = self.header {
            request = request.header(name, value);
        }
        let request = request.body(Full::new(Bytes::from(self.body))).expect("valid by construction");
        let (head, body) = sender.send_request(request).await?.into_parts();
        let body = body.collect().await?.to_bytes();
        driver.abort();
        Ok(Reply { status: head.status.as_u16(), headers: head.headers, body })
    }
}

#[derive(Clone, Debug)]
pub struct Reply {
    pub status: u16,
    headers: HeaderMap,
    body: Bytes,
}

impl Reply {
    pub fn text(&self) -> String {
        String::from_utf8_lossy(&self.body).into_owned()
    }

    /// The body as JSON, or `Null` if it is not JSON.
    pub fn json(&self) -> Value {
        serde_json::from_slice(&self.body).unwrap_or_default()
    }

    /// The revision of the answering node's store.
    pub fn store_revision(&self) -> Option<u64> {
        self.headers.get("x-bellwether-revision")?.to_str().ok()?.parse().ok()
    }

    /// The modification revision in the entity tag.
    pub fn etag(&self) -> Option<u64> {
        self.headers.get("etag")?.to_str().ok()?.trim_matches('"').parse().ok()
    }
}
