//! Tracks a reply until its last byte has left.

use std::pin::Pin;
use std::task::{Context, Poll};

use axum::body::{Bytes, HttpBody};
use hyper::body::{Frame, SizeHint};

use super::activity::Guard;
use bellwether_api::ReplyBody;
use bellwether_base::clients::UsageGuard;

/// A reply's body. The request counts as current until this body is dropped.
pub(crate) struct TrackedBody {
    body: ReplyBody,
    guard: Guard,
    _share: Option<UsageGuard>,
}

impl TrackedBody {
    pub(crate) fn new(body: ReplyBody, mut guard: Guard) -> Self {
        if matches!(body, ReplyBody::Transfer(_)) {
            guard.become_transfer();
        }
        Self { body, guard, _share: None }
    }

    pub(crate) fn is_stream(&self) -> bool {
        self.guard.is_stream()
    }

    pub(crate) fn holding(self, share: Option<UsageGuard>) -> Self {
        Self { _share: share, ..self }
    }
}

impl HttpBody for TrackedBody {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        // hyper and h2 ask for a frame only when the client has room for more.
        self.guard.asked_for_more();
        Pin::new(&mut self.body).poll_frame(cx).map_ok(|frame| {
            self.guard.sent();
            frame.map_data(|part| self.guard.track(part))
        })
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
