//! The bodies of requests and replies, as the transport and the protocols pass them to each other.

use std::collections::VecDeque;
use std::convert::Infallible;
use std::pin::Pin;
use std::task::{Context, Poll};

use axum::BoxError;
use axum::body::{Body, Bytes, HttpBody};
use http::{HeaderMap, Response};
use hyper::body::{Frame, SizeHint};

/// A body that comes directly from a client, or that a router has boxed.
pub trait RequestBody: HttpBody<Data = Bytes, Error: Into<BoxError>> + Send + Unpin + 'static {}
impl<B: HttpBody<Data = Bytes, Error: Into<BoxError>> + Send + Unpin + 'static> RequestBody for B {}

/// Marks a request whose body has one part for each message of a WebSocket. The body ends only with the
/// socket, so the reply must begin earlier.
#[derive(Clone, Copy)]
pub struct FromSocket;

/// Marks a reply whose body is a [`ReplyBody::Transfer`] while it passes through a router, which has one body type.
#[derive(Clone, Copy)]
pub struct IsTransfer;

/// Marks a refusal that the client has asked for, such as that of a write with `forward=false`. Unlike other responses
/// with its status, it is no sign of a fault.
#[derive(Clone, Copy)]
pub struct ByDesign;

/// Marks a follower's refusal of a write whose client has not said whether to forward it.
#[derive(Clone, Copy)]
pub struct Misdirected;

/// The body of an application's response.
pub enum ReplyBody {
    /// One message, followed by trailers: the reply to a unary call, which needs no heap allocation.
    Message { message: Option<Bytes>, trailers: Option<HeaderMap> },
    /// A long reply that is streamed while it is produced. It has no deadline as long as the client keeps reading.
    Transfer(Body),
    /// Any other body.
    Body(Body),
}

impl ReplyBody {
    pub fn message(message: Bytes, trailers: HeaderMap) -> Self {
        Self::Message { message: Some(message), trailers: Some(trailers) }
    }

    /// Prepares a reply for a router.
    pub fn into_router(mut reply: Response<Self>) -> Response<Body> {
        if matches!(reply.body(), Self::Transfer(_)) {
            reply.extensions_mut().insert(IsTransfer);
        }
        reply.map(Body::new)
    }

    /// Takes a reply from a router.
    pub fn from_router(reply: Response<Body>) -> Response<Self> {
        let is_transfer = reply.extensions().get::<IsTransfer>().is_some();
        reply.map(if is_transfer { Self::Transfer } else { Self::Body })
    }
}

impl From<Body> for ReplyBody {
    fn from(body: Body) -> Self {
        Self::Body(body)
    }
}

impl HttpBody for ReplyBody {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        match self.get_mut() {
            Self::Message { message, trailers } => {
                let message = message.take().map(Frame::data);
                Poll::Ready(message.or_else(|| trailers.take().map(Frame::trailers)).map(Ok))
            }
            Self::Transfer(body) | Self::Body(body) => Pin::new(body).poll_frame(cx),
        }
    }

    fn is_end_stream(&self) -> bool {
        match self {
            Self::Message { message, trailers } => message.is_none() && trailers.is_none(),
            Self::Transfer(body) | Self::Body(body) => body.is_end_stream(),
        }
    }

    fn size_hint(&self) -> SizeHint {
        match self {
            Self::Message { .. } => SizeHint::default(),
            Self::Transfer(body) | Self::Body(body) => body.size_hint(),
        }
    }
}

/// A body that is complete, but not in one piece, because joining the chunks would take their memory once more.
/// Unlike a stream, it knows its length, which the budget of replies needs.
pub fn body_of_chunks(chunks: Vec<Bytes>) -> Body {
    let chunks: VecDeque<_> = chunks.into_iter().filter(|chunk| !chunk.is_empty()).collect();
    Body::new(Chunks { bytes: chunks.iter().map(|chunk| chunk.len() as u64).sum(), chunks })
}

/// The chunks that are not sent yet, and their size.
struct Chunks {
    chunks: VecDeque<Bytes>,
    bytes: u64,
}

impl HttpBody for Chunks {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        _: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        let Some(chunk) = self.chunks.pop_front() else { return Poll::Ready(None) };
        self.bytes -= chunk.len() as u64;
        Poll::Ready(Some(Ok(Frame::data(chunk))))
    }

    fn is_end_stream(&self) -> bool {
        self.chunks.is_empty()
    }

    fn size_hint(&self) -> SizeHint {
        SizeHint::with_exact(self.bytes)
    }
}
