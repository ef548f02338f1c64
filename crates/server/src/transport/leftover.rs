//! Handles the part of a request's body that is still unread when the reply is ready.
//!
//! A request may be refused before its body has arrived, which is usual over TLS. hyper then closes the
//! connection without announcing it, and the client's next request is lost. So the server reads the rest
//! first, or the reply says that the connection ends.
//!
//! In HTTP/2, the unread body resets its stream. The standard allows that, but curl 7.88 then drops the response.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use http::header::{CONTENT_TYPE, EXPECT};
use http::{HeaderMap, Request, Version};
use http_body_util::BodyExt;
use hyper::body::{Body, Bytes, Frame, SizeHint};
use parking_lot::Mutex;

/// In HTTP/1.1, draining more than this costs more than a new connection.
const MAX_HTTP1_BYTES: usize = 64 * 1024;
/// In HTTP/2, the response is at stake, also the one that says that a body is too large.
pub(crate) const MAX_HTTP2_BYTES: usize = 2 * bellwether_api::limits::MAX_BODY_BYTES;
/// The time for the rest of the body. A slower client gets a reply that ends the connection.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(1);

/// The time for the rest of a body after the reply, which is as long as the largest one may take if it is accepted.
const LINGER_TIMEOUT: Duration = Duration::from_secs(60);
/// The silence that ends that time early. A few lost packets cause less.
const LINGER_SILENCE: Duration = Duration::from_secs(5);

/// A request's body that returns to the connection if the handler does not read it to its end.
pub(crate) struct DrainableBody<B: Body> {
    /// `None` only while the body is being returned.
    body: Option<B>,
    back: Option<Arc<Mutex<Option<B>>>>,
}

pub(crate) struct Leftover<B> {
    /// Receives the unread body from the handler; `None` for a request without a body.
    back: Option<Arc<Mutex<Option<B>>>>,
    /// True if the client waits for `100 Continue` before it sends its body (RFC 9110, section 10.1.1).
    expects_continue: bool,
}

/// gRPC calls are left alone: their clients cope with a reset, and a stream of requests has no end to wait for.
pub(crate) fn make_drainable<B: Body>(request: Request<B>) -> (Request<DrainableBody<B>>, Leftover<B>) {
    let is_call = request.version() == Version::HTTP_2 && is_grpc(request.headers());
    let back = (!is_call && !request.body().is_end_stream()).then(Arc::default);
    let expects_continue = back.is_some() && request.headers().contains_key(EXPECT);
    let leftover = Leftover { back: back.clone(), expects_continue };
    (request.map(|body| DrainableBody { body: Some(body), back }), leftover)
}

pub(crate) fn is_grpc(headers: &HeaderMap) -> bool {
    headers.get(CONTENT_TYPE).is_some_and(|kind| kind.as_bytes().starts_with(b"application/grpc"))
}

impl<B: Body<Data = Bytes> + Unpin> Leftover<B> {
    /// Reads the rest of the body when the reply is ready. Returns the body if it has not ended.
    pub(crate) async fn drain(self, max_bytes: usize) -> Option<B> {
        let mut rest = self.back?.lock().take()?;
        // Boxed, because otherwise the future of every request would carry a timer.
        let has_ended = !self.expects_continue && Box::pin(discard(&mut rest, max_bytes)).await;
        (!has_ended).then_some(rest)
    }

    /// [`Leftover::drain`] for HTTP/1.1. Returns false if the connection must end after the reply.
    pub(crate) async fn drain_http1(self) -> bool
    where
        B: Send + 'static,
        B::Error: Send,
    {
        let is_coming = !self.expects_continue;
        let Some(rest) = self.drain(MAX_HTTP1_BYTES).await else { return true };
        if is_coming {
            tokio::spawn(linger(rest));
        }
        false
    }
}

/// Discards the rest of a body while the reply is sent, as long as the client keeps sending. Most clients read nothing
/// until they have sent everything. If the connection ended earlier, they would see a broken pipe instead of the refusal.
async fn linger(mut rest: impl Body<Data = Bytes> + Unpin) {
    let reading =
        async { while let Ok(Some(Ok(_))) = tokio::time::timeout(LINGER_SILENCE, rest.frame()).await {} };
    let _ = tokio::time::timeout(LINGER_TIMEOUT, reading).await;
}

/// Returns whether the body has ended within these bytes and [`DRAIN_TIMEOUT`].
pub(crate) async fn discard(body: &mut (impl Body<Data = Bytes> + Unpin), max_bytes: usize) -> bool {
    let reading = async {
        let mut bytes = 0;
        while bytes <= max_bytes {
            match body.frame().await {
                Some(Ok(frame)) => bytes += frame.data_ref().map_or(0, Bytes::len),
                Some(Err(_)) => return false,
                None => return true,
            }
        }
        false
    };
    tokio::time::timeout(DRAIN_TIMEOUT, reading).await.unwrap_or(false)
}

impl<B: Body> Drop for DrainableBody<B> {
    fn drop(&mut self) {
        if let (Some(back), Some(body)) = (&self.back, self.body.take())
            && !body.is_end_stream()
        {
            *back.lock() = Some(body);
        }
    }
}

impl<B: Body<Data = Bytes> + Unpin> Body for DrainableBody<B> {
    type Data = Bytes;
    type Error = B::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, B::Error>>> {
        match &mut self.body {
            Some(body) => Pin::new(body).poll_frame(cx),
            None => Poll::Ready(None),
        }
    }

    fn is_end_stream(&self) -> bool {
        self.body.as_ref().is_none_or(B::is_end_stream)
    }

    fn size_hint(&self) -> SizeHint {
        self.body.as_ref().map_or_else(SizeHint::default, B::size_hint)
    }
}
