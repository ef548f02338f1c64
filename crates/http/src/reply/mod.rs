//! Builds replies: JSON bodies and our own headers. Nothing here knows a request or a route.
//!
//! A refusal is an [`error`]. A long response is a page of [`rows`] or a stream of [`events`], and [`memory`] counts
//! the bytes that it holds.

pub(crate) mod error;
pub(crate) mod error_body;
pub(crate) mod events;
pub(crate) mod lease;
pub(crate) mod memory;
pub(crate) mod rows;
pub(crate) mod value;

use std::time::{Duration, UNIX_EPOCH};

use axum::body::{Body, Bytes};
use http::{HeaderMap, HeaderName, HeaderValue, Method, Response, StatusCode, header};
use serde::Serialize;

use bellwether_api::{body_of_chunks, never_indexed};
use bellwether_base::types::{MemberName, Revision, Term};
use bellwether_node::RoleStatus;
use bellwether_node::session::Session;

pub(crate) const REVISION: HeaderName = HeaderName::from_static("x-bellwether-revision");
const TERM: HeaderName = HeaderName::from_static("x-bellwether-term");
const LEADER: HeaderName = HeaderName::from_static("x-bellwether-leader");
pub(crate) const MAY_BE_OLDER: HeaderName = HeaderName::from_static("x-bellwether-may-be-older");
const JSON: HeaderValue = HeaderValue::from_static("application/json");
pub(crate) const OCTETS: &str = "application/octet-stream";
/// The capacity of a small reply's buffer, which then grows once at most.
const SMALL_REPLY_BYTES: usize = 512;

pub(crate) fn json(status: StatusCode, body: &impl Serialize) -> Response<Body> {
    json_in(HeaderMap::new(), status, body, SMALL_REPLY_BYTES)
}

/// `size` is about the number of bytes that the body will have. `recycled` is explained at [`bytes_in`].
pub(crate) fn json_in(
    recycled: HeaderMap,
    status: StatusCode,
    body: &impl Serialize,
    size: usize,
) -> Response<Body> {
    let mut text = Vec::with_capacity(size);
    write_json(&mut text, body);
    bytes_in(recycled, status, JSON, text.into())
}

/// A success whose JSON has already been written.
pub(crate) fn json_chunks(chunks: Vec<Bytes>) -> Response<Body> {
    bytes(StatusCode::OK, JSON, Bytes::new()).map(|_| body_of_chunks(chunks))
}

/// Appends a value as JSON.
pub(crate) fn write_json(text: &mut Vec<u8>, value: &impl Serialize) {
    serde_json::to_writer(text, value).expect("replies have string keys only, and a Vec takes all bytes");
}

pub(crate) fn bytes(status: StatusCode, content_type: HeaderValue, body: Bytes) -> Response<Body> {
    bytes_in(HeaderMap::new(), status, content_type, body)
}

/// `recycled` is a map that is no longer needed, such as the request's headers. The reply reuses its memory,
/// because a new map is too large for an allocator's fast path. hyper in turn reuses the reply's map for the
/// connection's next request.
pub(crate) fn bytes_in(
    recycled: HeaderMap,
    status: StatusCode,
    content_type: HeaderValue,
    body: Bytes,
) -> Response<Body> {
    let mut headers = recycled;
    headers.clear();
    // Our headers and the CORS headers fit without growing.
    headers.reserve(14);
    headers.insert(header::CONTENT_TYPE, content_type);
    let mut response = Response::new(Body::from(body));
    *response.status_mut() = status;
    *response.headers_mut() = headers;
    response
}

pub(crate) fn text(status: StatusCode, body: String) -> Response<Body> {
    bytes(status, HeaderValue::from_static("text/plain; charset=utf-8"), body.into())
}

/// The length of the body in bytes if the whole body is known, and 0 otherwise.
pub(crate) fn length(response: &Response<Body>) -> usize {
    use axum::body::HttpBody;
    response.body().size_hint().exact().and_then(|bytes| usize::try_from(bytes).ok()).unwrap_or_default()
}

/// The reply to `HEAD`: the headers of a `GET`, with the length that its body would have.
pub(crate) fn strip_body(response: &mut Response<Body>) {
    use axum::body::HttpBody;
    let length = response.body().size_hint().exact();
    *response.body_mut() = Body::empty();
    if let Some(length) = length {
        response.headers_mut().insert(header::CONTENT_LENGTH, length.into());
    }
}

pub(crate) fn etag(revision: Revision) -> HeaderValue {
    // Every read and write of a key has one, and `format!` would take several times as long.
    let (mut buffer, mut tag) = (itoa::Buffer::new(), [b'"'; 22]);
    let digits = buffer.format(revision).as_bytes();
    tag[1..=digits.len()].copy_from_slice(digits);
    HeaderValue::from_bytes(&tag[..digits.len() + 2]).expect("digits in quotes are a valid header value")
}

/// The last millisecond of the year 9999. The formats of dates end there, and their libraries panic.
const LAST_MS: u64 = 253_402_300_799_999;

/// A time as JSON shows it, such as `2026-01-31T12:00:00Z`.
pub(crate) fn time(ms: u64) -> String {
    bellwether_base::at::format_time(ms)
}

/// A time as a header shows it.
pub(crate) fn date(ms: u64) -> HeaderValue {
    let date = httpdate::fmt_http_date(UNIX_EPOCH + Duration::from_millis(ms.min(LAST_MS)));
    HeaderValue::from_bytes(date.as_bytes()).expect("a date is a valid header value")
}

/// Sets the headers of [`set_cluster_headers`] for the node that answers. Adds a warning if this node may show an
/// older state than before its restart.
pub(crate) fn set_node_headers(headers: &mut HeaderMap, leadership: &RoleStatus, revision: Revision) {
    set_cluster_headers(headers, revision, leadership.term, leadership.leader.as_ref());
    if !leadership.recovered {
        headers.insert(MAY_BE_OLDER, HeaderValue::from_static("true"));
    }
}

/// Sets the `X-Bellwether-*` headers. `revision` must not be older than what the reply shows: a client that
/// passes the revision on as `min_revision` must never go back in time.
pub(crate) fn set_cluster_headers(
    headers: &mut HeaderMap,
    revision: Revision,
    term: Term,
    leader: Option<&MemberName>,
) {
    headers.insert(REVISION, never_indexed(revision.into()));
    headers.insert(TERM, term.into());
    if let Some(leader) = leader.and_then(|name| HeaderValue::from_str(name.as_str()).ok()) {
        headers.insert(LEADER, leader);
    }
}

/// Adds the headers that say which node answered, and in which state.
pub(crate) fn with_node_headers(session: &Session, mut response: Response<Body>) -> Response<Body> {
    set_node_headers(response.headers_mut(), &session.leadership(), session.revision());
    response
}

/// A success in JSON, with the headers of [`with_node_headers`].
pub(crate) fn ok(session: &Session, body: &impl Serialize) -> Response<Body> {
    with_node_headers(session, json(StatusCode::OK, body))
}

/// Makes caches ask this node before they use the reply to a read again. Without the header, a proxy may choose a
/// lifetime by itself (RFC 9111, section 4.2.2), and answer a linearizable read with an old value.
pub(crate) fn require_revalidation(method: &Method, response: &mut Response<Body>) {
    if matches!(*method, Method::GET | Method::HEAD) {
        response.headers_mut().entry(header::CACHE_CONTROL).or_insert(HeaderValue::from_static("no-cache"));
    }
}

#[cfg(test)]
pub(crate) async fn body_of(response: Response<Body>) -> serde_json::Value {
    let bytes = axum::body::to_bytes(response.into_body(), usize::MAX).await.expect("a whole body");
    serde_json::from_slice(&bytes).expect("JSON")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_largest_revision_and_time_can_be_shown() {
        assert_eq!(etag(u64::MAX), format!("\"{}\"", u64::MAX));
        assert_eq!(time(u64::MAX), "9999-12-30T22:00:00Z");
        assert_eq!(date(u64::MAX), "Fri, 31 Dec 9999 23:59:59 GMT");
    }

    #[test]
    fn head_keeps_the_length() {
        let mut response = text(StatusCode::OK, "hello".into());
        strip_body(&mut response);
        assert_eq!(response.headers()[header::CONTENT_LENGTH], "5");
    }
}
