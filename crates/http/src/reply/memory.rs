//! Limits the memory that clients make a node hold: bodies that are still arriving, and replies that nobody
//! reads.
//!
//! Small bodies and replies are not counted. The limits of connections and of concurrent requests already
//! bound them, and a client that hoards memory must not keep out the small requests of other clients. All
//! bytes beyond [`SMALL_BYTES`] share one budget for bodies and one for replies, over all connections. A byte of a
//! body counts from its arrival until it is freed. A byte of a reply counts from when it is built until it is sent. A
//! page of rows is built while it is read. [`Memory`](bellwether_node::config::Memory) has the sizes of both budgets.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use axum::body::{Body, Bytes};
use http::{Response, header};
use http_body_util::BodyExt;

use super::error::ApiError;
use crate::reply;
use bellwether_base::error::Error;

/// The bytes of each body or reply that are not counted. 4,096 concurrent requests with this size hold 64
/// MiB.
pub(crate) const SMALL_BYTES: usize = 16 * 1024;
/// Held bytes are sent, or their connections are closed, within seconds to two minutes.
const RETRY_AFTER: Duration = Duration::from_secs(1);

/// A limit of the bytes that may be held at once.
#[derive(Clone)]
pub(crate) struct Budget {
    held: Arc<AtomicUsize>,
    max: usize,
}

/// Bytes that are reserved from a budget. Dropping the reservation returns them.
pub(crate) struct Reservation {
    budget: Budget,
    bytes: usize,
}

impl Budget {
    pub(crate) fn new(max: usize) -> Self {
        Self { held: Arc::default(), max }
    }

    pub(crate) fn empty_reservation(&self) -> Reservation {
        Reservation { budget: self.clone(), bytes: 0 }
    }

    pub(crate) fn is_exceeded(&self) -> bool {
        self.held() > self.max
    }

    fn held(&self) -> usize {
        self.held.load(Ordering::Relaxed)
    }
}

impl Reservation {
    /// Grows the reservation until it covers `bytes`. The first [`SMALL_BYTES`] are free. If it is the only
    /// reservation, it may exceed the budget, because otherwise a long reply could never be sent.
    pub(crate) fn grow_to(&mut self, bytes: usize) -> Result<(), ApiError> {
        let more = bytes.saturating_sub(SMALL_BYTES).saturating_sub(self.bytes);
        let held = self.take(more);
        if more == 0 || held <= self.budget.max || held == self.bytes {
            return Ok(());
        }
        let why = format!("requests and replies already take {} bytes of memory", self.budget.max);
        Err(ApiError::from(Error::Overloaded { why, retry_after: RETRY_AFTER }))
    }

    /// Adds `more` bytes to the reservation, even beyond the limit. Returns the total of all reservations.
    fn take(&mut self, more: usize) -> usize {
        self.bytes += more;
        self.budget.held.fetch_add(more, Ordering::Relaxed) + more
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.budget.held.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}

/// Marks a reply whose bytes all clients share, so that it takes no memory of its own.
#[derive(Clone)]
pub(crate) struct Constant;

/// Counts a reply until its last byte is sent. A read's reply is refused if there is no room for it. A
/// write's reply is never refused, because the write has been done. Instead, a write that may have a long reply
/// does not begin while the budget is exceeded.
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
    let held = move |bytes| Bytes::from_owner(CountedBytes { bytes, _reservation: reservation.clone() });
    let mut response = response.map(|body| Body::new(body.map_frame(move |frame| frame.map_data(&held))));
    response.headers_mut().insert(header::CONTENT_LENGTH, bytes.into());
    Ok(response)
}

/// Bytes that are being sent. They keep the reservation until hyper or h2 has sent them.
struct CountedBytes {
    bytes: Bytes,
    _reservation: Arc<Reservation>,
}

impl AsRef<[u8]> for CountedBytes {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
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
        let held = hold(&budget, reply(SMALL_BYTES + 70_000), true).expect("fits");
        assert_eq!(budget.held(), 70_000);
        assert!(hold(&budget, reply(SMALL_BYTES + 70_000), true).is_err());
        assert!(hold(&budget, reply(SMALL_BYTES), true).is_ok(), "small ones are free");
        assert_eq!(budget.held(), 70_000, "what was refused gave its bytes back");
        let sent = held.into_body().frame().await.expect("a frame").expect("read").into_data().expect("data");
        // The body is gone, but its bytes are still being sent.
        assert_eq!(budget.held(), 70_000);
        drop(sent);
        assert_eq!(budget.held(), 0);
        let written = hold(&budget, reply(SMALL_BYTES + 200_000), false).expect("a write's reply passes");
        assert_eq!(budget.held(), 200_000);
        drop(written);
    }

    #[test]
    fn a_constant_reply_is_free() {
        let (budget, mut page) = (Budget::new(0), reply(100_000));
        page.extensions_mut().insert(Constant);
        let _unread = hold(&budget, page, true).expect("it takes no room");
        assert_eq!(budget.held(), 0);
    }

    #[test]
    fn a_reservation_grows_as_bytes_arrive() {
        let budget = Budget::new(1000);
        let mut reservation = budget.empty_reservation();
        reservation.grow_to(SMALL_BYTES).expect("free");
        assert_eq!(budget.held(), 0);
        reservation.grow_to(SMALL_BYTES + 400).expect("fits");
        reservation.grow_to(SMALL_BYTES + 900).expect("fits");
        assert_eq!(budget.held(), 900);
        let mut other = budget.empty_reservation();
        assert!(other.grow_to(SMALL_BYTES + 101).is_err());
        drop((reservation, other));
        assert_eq!(budget.held(), 0);
        budget.empty_reservation().grow_to(SMALL_BYTES + 1001).expect("alone");
    }
}
