//! Counts a reply in its [budget](bellwether_api::memory) until it is sent.

use std::sync::Arc;

use axum::body::Body;
use http::{Response, header};
use http_body_util::BodyExt;

use super::error::ApiError;
use crate::reply;
use bellwether_node::{Budget, SMALL_BYTES};

/// Marks a reply whose bytes all clients share, so that it takes no memory of its own.
#[derive(Clone)]
pub(crate) struct Constant;

/// Counts a reply until its last byte is sent. A read's reply is refused if there is no room for it. A
/// write's reply is never refused, because the write has been done. Instead, a long one is not built while the
/// budget is exceeded.
pub(crate) fn hold(
    budget: &Budget,
    response: Response<Body>,
    may_refuse: bool,
) -> Result<Response<Body>, ApiError> {
    let bytes = reply::length(&response);
    if bytes <= SMALL_BYTES || response.extensions().get::<Constant>().is_some() {
        return Ok(response);
    }
    let mut reservation = budget.empty_reservation();
    let granted = reservation.grow_to(bytes);
    if may_refuse {
        granted?;
    }
    let reservation = Arc::new(reservation);
    let held = move |bytes| reservation.clone().keep_with(bytes);
    let mut response = response.map(|body| Body::new(body.map_frame(move |frame| frame.map_data(&held))));
    response.headers_mut().insert(header::CONTENT_LENGTH, bytes.into());
    Ok(response)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn reply(bytes: usize) -> Response<Body> {
        Response::new(Body::from(vec![b'v'; bytes]))
    }

    #[tokio::test]
    async fn a_reply_counts_until_its_last_byte_is_gone() {
        let budget = Budget::new(100_000);
        let fits = |bytes| hold(&budget, reply(SMALL_BYTES + bytes), true).is_ok();
        let held = hold(&budget, reply(SMALL_BYTES + 70_000), true).expect("fits");
        assert!(!fits(30_001));
        assert!(fits(30_000), "what was refused gave its bytes back");

        let sent = held.into_body().frame().await.expect("a frame").expect("read").into_data().expect("data");
        assert!(!fits(30_001), "the body is gone, but its bytes are still being sent");
        let written = hold(&budget, reply(SMALL_BYTES + 200_000), false).expect("a write's reply passes");
        assert!(budget.is_exceeded());
        assert!(fits(0), "small ones are free");

        drop((sent, written));
        assert!(fits(100_000));
    }

    #[test]
    fn a_constant_reply_is_free() {
        let (budget, mut page) = (Budget::new(0), reply(100_000));
        page.extensions_mut().insert(Constant);
        let _unread = hold(&budget, page, true).expect("it takes no room");
        assert!(!budget.is_exceeded());
    }
}
