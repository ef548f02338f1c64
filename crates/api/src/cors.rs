//! The headers that let a web page read a reply. They name no origin, as in the course chapter, because the server
//! refuses the request of a foreign page before there is a reply.

use axum::body::Body;
use http::{HeaderMap, HeaderValue, Response, header};

const METHODS: HeaderValue = HeaderValue::from_static("GET, POST, PUT, DELETE, OPTIONS");
const REQUEST_HEADERS: HeaderValue = HeaderValue::from_static(
    "Content-Type, Accept, Authorization, If-Match, If-None-Match, Last-Event-ID, Idempotency-Key, X-Bellwether-Cluster, X-Bellwether-Member",
);
const EXPOSED: HeaderValue = HeaderValue::from_static(
    "ETag, Location, Retry-After, X-Bellwether-Revision, X-Bellwether-Term, X-Bellwether-Leader, X-Bellwether-May-Be-Older, Idempotent-Replay, X-Bellwether-Cluster, X-Bellwether-Warning",
);
/// Seconds for which a browser may cache a preflight: a day, because the reply is the same for every client.
const MAX_AGE: HeaderValue = HeaderValue::from_static("86400");

pub fn allow(headers: &mut HeaderMap) {
    headers.insert(header::ACCESS_CONTROL_ALLOW_ORIGIN, HeaderValue::from_static("*"));
    headers.insert(header::ACCESS_CONTROL_ALLOW_METHODS, METHODS);
    headers.insert(header::ACCESS_CONTROL_ALLOW_HEADERS, REQUEST_HEADERS);
    headers.insert(header::ACCESS_CONTROL_EXPOSE_HEADERS, EXPOSED);
    // Otherwise a cache could answer a foreign page with the reply to a request that had no origin.
    headers.append(header::VARY, HeaderValue::from_static("Origin"));
}

/// The reply to `OPTIONS`. [`allow`] adds the other headers, as to every reply.
pub fn preflight() -> Response<Body> {
    let mut response = Response::new(Body::empty());
    response.headers_mut().insert(header::ACCESS_CONTROL_MAX_AGE, MAX_AGE);
    response
}
