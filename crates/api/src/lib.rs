//! What the client protocols share.

pub mod admission;
mod body;
pub mod cors;
pub mod credentials;
pub mod event_source;
pub mod limits;
pub mod long_reads;
pub mod terms;

use http::{HeaderMap, HeaderName, HeaderValue};

pub use body::{FromSocket, ReplyBody, RequestBody};

/// Makes nginx pass on each part of a stream at once. By default, nginx waits until a buffer is full.
pub fn unbuffered(headers: &mut HeaderMap) {
    headers.insert(HeaderName::from_static("x-accel-buffering"), HeaderValue::from_static("no"));
}

/// Keeps a header's value out of the compression, because it seldom comes again. Otherwise h2 keeps the last
/// fifty or so, looks through all of them for the next reply, and has no room for the headers that do come
/// again.
pub fn passing(mut value: HeaderValue) -> HeaderValue {
    value.set_sensitive(true);
    value
}
