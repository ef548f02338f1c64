//! Connections to one node: a client's own connection (HTTP/1.1), or one that many clients share (HTTP/2).
//!
//! The task that waits for a reply also polls the client's own connection. So a request needs no wake-up
//! between tasks, and the generator takes less of the cores that it shares with the servers. A shared
//! connection needs a separate task that serves all clients.

use std::future::{Future, poll_fn};
use std::pin::pin;
use std::task::Poll;

use anyhow::{Context, Result};
use bytes::Bytes;
use http::header::HOST;
use http::uri::PathAndQuery;
use http::{Method, Request, Response, Uri};
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::client::conn::{http1, http2};
use hyper_util::rt::{TokioExecutor, TokioIo};

use crate::target::address::Stream;
use crate::target::coalesce::Coalescing;
use crate::target::{Address, Driver};

/// The window of a shared connection in each direction. It is enough for 256 clients with small values, so
/// that no request waits for it.
const WINDOW_BYTES: u32 = 4 << 20;

impl Address {
    /// A request to this node in the form of HTTP/1.1.
    pub fn request(&self, method: Method, path: &str, body: Bytes) -> Result<Request<Full<Bytes>>> {
        let mut request = Request::new(Full::new(body));
        *request.method_mut() = method;
        *request.uri_mut() = Uri::from(PathAndQuery::try_from(path).context("a path")?);
        request.headers_mut().insert(HOST, self.header.clone());
        self.add_token(request.headers_mut());
        Ok(request)
    }

    /// Sends one request on a new connection.
    pub async fn send(&self, method: Method, path: &str, body: Bytes) -> Result<Response<Bytes>> {
        Link::open(self).await?.exchange(self.request(method, path, body)?).await
    }
}

/// The connection of one client, which sends one request after another.
pub struct Link {
    sender: http1::SendRequest<Full<Bytes>>,
    connection: http1::Connection<TokioIo<Stream>, Full<Bytes>>,
}

impl Link {
    pub async fn open(address: &Address) -> Result<Self> {
        let (sender, connection) =
            http1::handshake(TokioIo::new(address.connect(b"http/1.1").await?)).await?;
        Ok(Self { sender, connection })
    }

    pub async fn exchange(&mut self, request: Request<Full<Bytes>>) -> Result<Response<Bytes>> {
        let Self { sender, connection } = self;
        let reply = async {
            sender.ready().await?;
            collect_body(sender.send_request(request).await?).await
        };
        let mut reply = pin!(reply);
        let mut connection = pin!(connection);
        poll_fn(|context| {
            // First the request is passed to the connection, then the connection moves bytes, and then the
            // reply is taken from it, all in one wake-up.
            if let Poll::Ready(reply) = reply.as_mut().poll(context) {
                return Poll::Ready(reply);
            }
            if let Poll::Ready(Err(error)) = connection.as_mut().poll(context) {
                return Poll::Ready(Err(error));
            }
            reply.as_mut().poll(context)
        })
        .await
        .map_err(|error: hyper::Error| error.into())
    }
}

/// One client's handle to a shared connection.
#[derive(Clone)]
pub(crate) struct SharedLink(http2::SendRequest<Full<Bytes>>);

impl SharedLink {
    /// Opens the connection. Must run within the tasks of the clients that will share it.
    pub(crate) async fn open(address: &Address) -> Result<Self> {
        let handshake = http2::Builder::new(TokioExecutor::new())
            .initial_stream_window_size(WINDOW_BYTES)
            .initial_connection_window_size(WINDOW_BYTES)
            .handshake(TokioIo::new(Coalescing(address.connect(b"h2").await?)));
        let (sender, connection) = handshake.await?;
        // The connection ends with its last client. The clients also receive its errors.
        Driver::Group.drive(connection);
        Ok(Self(sender))
    }

    /// `request` must come from [`Address::request`] for the same `address`.
    pub(crate) async fn exchange(
        &mut self,
        address: &Address,
        mut request: Request<Full<Bytes>>,
    ) -> Result<Response<Bytes>> {
        request.headers_mut().remove(HOST);
        let mut parts = std::mem::take(request.uri_mut()).into_parts();
        parts.scheme = Some(address.scheme());
        parts.authority = Some(address.authority.clone());
        *request.uri_mut() = Uri::from_parts(parts).context("a whole URL")?;
        self.0.ready().await?;
        Ok(collect_body(self.0.send_request(request).await?).await?)
    }
}

async fn collect_body(reply: Response<Incoming>) -> hyper::Result<Response<Bytes>> {
    let (head, body) = reply.into_parts();
    Ok(Response::from_parts(head, body.collect().await?.to_bytes()))
}
