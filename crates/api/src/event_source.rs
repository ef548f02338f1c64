//! Temporary refusals in the form that a browser's `EventSource` understands.
//!
//! `EventSource` reconnects when a stream ends, but gives up for good after any status other than 200. So a page
//! would stay silent after the 503 of a node that restarts. Instead, such a client gets a stream that has only the
//! refusal, as an event `error`, and the time after which it should come back.

use axum::body::Body;
use http::{HeaderValue, Method, Request, Response, header};

const MEDIA_TYPE: &str = "text/event-stream";

/// Whether the request is one that `EventSource` sends.
pub fn is_event_source<B>(request: &Request<B>) -> bool {
    request.method() == Method::GET
        && request.headers().get(header::ACCEPT).is_some_and(|accept| accept == MEDIA_TYPE)
}

/// `problem` is JSON in one line. The client comes back with `id` as its `Last-Event-ID`.
pub fn refusal(problem: &str, retry_secs: u64, id: Option<&str>) -> Response<Body> {
    let id = id.map(|id| format!("id: {id}\n")).unwrap_or_default();
    let text = format!("retry: {retry_secs}000\n{id}event: error\ndata: {problem}\n\n");
    stream(text.into())
}

/// A reply with events.
pub fn stream(events: Body) -> Response<Body> {
    let mut response = Response::new(events);
    let headers = response.headers_mut();
    headers.insert(header::CONTENT_TYPE, HeaderValue::from_static(MEDIA_TYPE));
    headers.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
    response
}
