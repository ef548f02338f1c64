//! Handles the part of a request's body that is still unread when the reply is ready.
//!
//! A request may be refused before its body has arrived, which is usual over TLS. hyper then closes the
//! connection without announcing it, and the client's next request is lost. So the server reads the rest
//! first, or the reply says that the connection ends.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use http::Request;
use http::header::EXPECT;
use http_body_util::{BodyExt, Limited};
use hyper::body::{Body, Bytes, Frame, Incoming, SizeHint};
use parking_lot::Mutex;

/// Draining more than this costs more than a new connection.
const MAX_BYTES: usize = 64 * 1024;
/// The time for the rest of the body. A slower client gets a reply that ends the connection.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(1);

/// A request's body that returns to the connection if the handler does not read it to its end.
pub struct DrainableBody {
    /// `None` only while the body is being returned.
    body: Option<Incoming>,
    back: Option<Arc<Mutex<Option<Incoming>>>>,
}

pub struct Leftover {
    /// Receives the unread body from the handler; `None` for a request without a body.
    back: Option<Arc<Mutex<Option<Incoming>>>>,
    /// True if the client waits for `100 Continue` before it sends its body (RFC 9110, section 10.1.1).
    expects_continue: bool,
}

pub fn make_drainable(request: Request<Incoming>) -> (Request<DrainableBody>, Leftover) {
    let back = (!request.body().is_end_stream()).then(Arc::default);
    let leftover = Leftover { back: back.clone(), expects_continue: request.headers().contains_key(EXPECT) };
    (request.map(|body| DrainableBody { body: Some(body), back }), leftover)
}

impl Leftover {
    /// Reads the rest of the body when the reply is ready. Returns false if the connection cannot continue.
    pub async fn drain(self) -> bool {
        let Some(rest) = self.back.and_then(|back| back.lock().take()) else { return true };
        if self.expects_continue {
            return false;
        }
        let rest = Limited::new(rest, MAX_BYTES).collect();
        matches!(tokio::time::timeout(DRAIN_TIMEOUT, rest).await, Ok(Ok(_)))
    }
}

impl Drop for DrainableBody {
    fn drop(&mut self) {
        if let (Some(back), Some(body)) = (&self.back, self.body.take())
            && !body.is_end_stream()
        {
            *back.lock() = Some(body);
        }
    }
}

impl Body for DrainableBody {
    type Data = Bytes;
    type Error = hyper::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, hyper::Error>>> {
        match &mut self.body {
            Some(body) => Pin::new(body).poll_frame(cx),
            None => Poll::Ready(None),
        }
    }

    fn is_end_stream(&self) -> bool {
        self.body.as_ref().is_none_or(Incoming::is_end_stream)
    }

    fn size_hint(&self) -> SizeHint {
        self.body.as_ref().map_or_else(SizeHint::default, Incoming::size_hint)
    }
}
