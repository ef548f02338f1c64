//! Builds replies: JSON bodies, our own headers, and helpers that all handlers share.

use std::time::Duration;

use axum::body::{Body, Bytes};
use http::request::Parts;
use http::{HeaderMap, HeaderName, HeaderValue, Method, Response, StatusCode, header};
use serde::Serialize;

use super::error::ApiError;
use super::query::Params;
use bellwether_api::passing;
use bellwether_base::error::Error;
use bellwether_base::types::{Ack, MemberName, Revision, Term};
use bellwether_node::Leadership;
use bellwether_node::session::{ReadOptions, Session, WriteOptions};

pub const REVISION: HeaderName = HeaderName::from_static("x-bellwether-revision");
const TERM: HeaderName = HeaderName::from_static("x-bellwether-term");
const LEADER: HeaderName = HeaderName::from_static("x-bellwether-leader");
const MAY_BE_OLDER: HeaderName = HeaderName::from_static("x-bellwether-may-be-older");
const JSON: HeaderValue = HeaderValue::from_static("application/json");
pub const OCTETS: &str = "application/octet-stream";
/// The capacity of a small reply's buffer, which then grows once at most.
const SMALL_REPLY_BYTES: usize = 512;

pub fn json(status: StatusCode, body: &impl Serialize) -> Response<Body> {
    json_in(HeaderMap::new(), status, body, SMALL_REPLY_BYTES)
}

/// `size` is about the number of bytes that the body will have. `used` is explained at [`bytes_in`].
pub fn json_in(used: HeaderMap, status: StatusCode, body: &impl Serialize, size: usize) -> Response<Body> {
    let mut text = Vec::with_capacity(size);
    write_json(&mut text, body);
    bytes_in(used, status, JSON, text.into())
}

/// A reply whose JSON has already been written.
pub fn json_text(status: StatusCode, text: Vec<u8>) -> Response<Body> {
    bytes(status, JSON, text.into())
}

/// Appends a value as JSON.
pub fn write_json(text: &mut Vec<u8>, value: &impl Serialize) {
    serde_json::to_writer(text, value).expect("replies have string keys only, and a Vec takes all bytes");
}

pub fn bytes(status: StatusCode, content_type: HeaderValue, body: Bytes) -> Response<Body> {
    bytes_in(HeaderMap::new(), status, content_type, body)
}

/// `used` is a map that is no longer needed, such as the request's headers. The reply reuses its memory,
/// because a new map is too large for an allocator's fast path. hyper in turn reuses the reply's map for the
/// connection's next request.
pub fn bytes_in(
    used: HeaderMap,
    status: StatusCode,
    content_type: HeaderValue,
    body: Bytes,
) -> Response<Body> {
    let mut headers = used;
    headers.clear();
    // Our headers and the CORS headers fit without growing. More would need twice the memory.
    headers.reserve(12);
    headers.insert(header::CONTENT_TYPE, content_type);
    let mut response = Response::new(Body::from(body));
    *response.status_mut() = status;
    *response.headers_mut() = headers;
    response
}

pub fn text(status: StatusCode, body: String) -> Response<Body> {
    bytes(status, HeaderValue::from_static("text/plain; charset=utf-8"), body.into())
}

/// The length of the body in bytes if the whole body is known, and 0 otherwise.
pub fn length(response: &Response<Body>) -> usize {
    use axum::body::HttpBody;
    response.body().size_hint().exact().and_then(|bytes| usize::try_from(bytes).ok()).unwrap_or_default()
}

/// The reply to `HEAD`: the headers of a `GET`, with the length that its body would have.
pub fn strip_body(response: &mut Response<Body>) {
    use axum::body::HttpBody;
    let length = response.body().size_hint().exact();
    *response.body_mut() = Body::empty();
    if let Some(length) = length {
        response.headers_mut().insert(header::CONTENT_LENGTH, length.into());
    }
}

pub fn etag(revision: Revision) -> HeaderValue {
    HeaderValue::try_from(format!("\"{revision}\"")).expect("digits in quotes are a valid header value")
}

/// Sets the headers of [`place`] for the node that answers. Adds a warning if this node may show an older state
/// than before its restart.
pub fn mark(headers: &mut HeaderMap, here: &Leadership, revision: Revision) {
    place(headers, revision, here.term, here.leader.as_ref());
    if !here.recovered {
        headers.insert(MAY_BE_OLDER, HeaderValue::from_static("true"));
    }
}

/// Sets the `X-Bellwether-*` headers. `revision` must not be older than what the reply shows: a client that
/// passes the revision on as `min_revision` must never go back in time.
pub fn place(headers: &mut HeaderMap, revision: Revision, term: Term, leader: Option<&MemberName>) {
    headers.insert(REVISION, passing(revision.into()));
    headers.insert(TERM, term.into());
    if let Some(leader) = leader.and_then(|name| HeaderValue::from_str(name.as_str()).ok()) {
        headers.insert(LEADER, leader);
    }
}

/// Adds the headers that say which node answered, and in which state.
pub fn from_here(session: &Session, mut response: Response<Body>) -> Response<Body> {
    mark(response.headers_mut(), &session.leadership(), session.revision());
    response
}

/// A success in JSON, with the headers of [`from_here`].
pub fn ok(session: &Session, body: &impl Serialize) -> Response<Body> {
    from_here(session, json(StatusCode::OK, body))
}

/// The reply to a write at this revision. This node may apply a forwarded write slightly later than it
/// replies, so the headers show at least the write's own revision.
pub fn written(session: &Session, revision: Revision, body: &impl Serialize) -> Response<Body> {
    let mut response = json(StatusCode::OK, body);
    mark(response.headers_mut(), &session.leadership(), session.revision().max(revision));
    response
}

/// How long this request may wait.
pub fn timeout(session: &Session, params: &Params<'_>) -> Duration {
    params.timeout.unwrap_or(session.config().request_timeout)
}

/// The options of a read, from its query parameters.
pub fn read_options(session: &Session, params: &Params<'_>) -> ReadOptions {
    ReadOptions {
        consistency: params.consistency,
        min_revision: params.min_revision,
        timeout: timeout(session, params),
        awaits_leader: false,
    }
}

/// The acknowledgement for which a write waits. A reply that tells what was found must wait until the write
/// is applied.
pub fn effective_ack(asked: Ack, must_be_applied: bool) -> Ack {
    if asked == Ack::Leader && must_be_applied { Ack::Quorum } else { asked }
}

/// The options of a write, from its query parameters.
pub fn write_options(session: &Session, params: &Params<'_>, must_be_applied: bool) -> WriteOptions {
    let ack = effective_ack(params.ack.unwrap_or(session.config().ack), must_be_applied);
    let timeout = timeout(session, params);
    WriteOptions { ack, timeout, forward: params.forward, awaits_leader: false }
}

/// Converts a node's error. Redirects to the leader if the client asked for that.
pub fn refused(error: Error, params: &Params<'_>, parts: &Parts) -> ApiError {
    // A read asks the leader by itself.
    let tried = params.forward || parts.method.is_safe();
    ApiError::from(error).or_advise_forwarding(tried).or_redirect(params.redirect, &parts.uri)
}

/// Whether `Accept` lists the media type. Wildcards do not count.
pub fn accepts(headers: &HeaderMap, media_type: &str) -> bool {
    quality(headers, media_type) > 0.0
}

/// How much the client wants the media type, from 0 to 1. Wildcards do not count.
pub fn quality(headers: &HeaderMap, media_type: &str) -> f32 {
    let weight = |range: &str| {
        let mut parameters = range.split(';').filter_map(|parameter| parameter.trim().split_once('='));
        let weight = parameters.find(|(name, _)| name.eq_ignore_ascii_case("q"));
        weight.and_then(|(_, weight)| weight.parse().ok()).unwrap_or(1.0)
    };
    let lists = headers.get_all(header::ACCEPT).iter().filter_map(|value| value.to_str().ok());
    let ranges = lists.flat_map(|list| list.split(',')).filter(|range| is_type(range, media_type));
    ranges.map(weight).fold(0.0, f32::max)
}

/// Makes caches ask this node before they use the reply to a read again. Without the header, a proxy may choose a
/// lifetime by itself (RFC 9111, section 4.2.2), and answer a linearizable read with an old value.
pub fn keep_fresh(method: &Method, response: &mut Response<Body>) {
    if matches!(*method, Method::GET | Method::HEAD) {
        response.headers_mut().entry(header::CACHE_CONTROL).or_insert(HeaderValue::from_static("no-cache"));
    }
}

/// Whether the body has this media type.
pub fn has_type(headers: &HeaderMap, media_type: &str) -> bool {
    let value = headers.get(header::CONTENT_TYPE).and_then(|value| value.to_str().ok());
    value.is_some_and(|value| is_type(value, media_type))
}

fn is_type(value: &str, media_type: &str) -> bool {
    let essence = value.split(';').next().unwrap_or_default();
    essence.trim().eq_ignore_ascii_case(media_type)
}

/// The method's label in the metrics. The set of labels is fixed, whatever methods clients invent.
pub fn method_label(method: &Method) -> &'static str {
    match *method {
        Method::GET => "GET",
        Method::HEAD => "HEAD",
        Method::PUT => "PUT",
        Method::DELETE => "DELETE",
        Method::POST => "POST",
        Method::OPTIONS => "OPTIONS",
        _ => "other",
    }
}

pub fn status_class(response: &Response<Body>) -> &'static str {
    match response.status().as_u16() / 100 {
        1 => "1xx",
        2 => "2xx",
        3 => "3xx",
        4 => "4xx",
        _ => "5xx",
    }
}

#[cfg(test)]
pub async fn body_of(response: Response<Body>) -> serde_json::Value {
    let bytes = axum::body::to_bytes(response.into_body(), usize::MAX).await.expect("a whole body");
    serde_json::from_slice(&bytes).expect("JSON")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn media_types() {
        let accept = |value| HeaderMap::from_iter([(header::ACCEPT, HeaderValue::from_static(value))]);
        assert!(accepts(&accept("text/html, Application/Octet-Stream;q=0.5"), OCTETS));
        assert!(!accepts(&accept("*/*"), OCTETS));
        assert!(!accepts(&accept("application/octet-stream; q=0, */*"), OCTETS));
        assert!(!accepts(&HeaderMap::new(), OCTETS));
    }

    #[test]
    fn head_keeps_the_length() {
        let mut response = text(StatusCode::OK, "hello".into());
        strip_body(&mut response);
        assert_eq!(response.headers()[header::CONTENT_LENGTH], "5");
    }
}
