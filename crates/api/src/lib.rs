//! The parts that both client protocols share.
//!
//! Plain HTTP and etcd's gRPC arrive on the same port and reach the same node, so they must obey the same limits and
//! know the same users. For example, 1,000 requests over HTTP leave 1,000 fewer slots for calls over gRPC. Both
//! protocols therefore take the same steps before their handler runs:
//!
//! 1. Look up the request's [`policy`] in the protocol's table.
//! 2. Take a slot from [`admission`], or refuse at once. Long work also queues in [`long_reads`], and what is
//!    large is charged for its [`memory`].
//! 3. Find the user in the [`credentials`], which gives the session for the handler.
//!
//! [`limits`] lists all limits in the order in which a write meets them. This crate decides nothing about data: the
//! node's session does.
#![cfg_attr(test, allow(clippy::disallowed_methods, clippy::disallowed_types, reason = "tests are real"))]

pub mod admission;
mod body;
pub mod cors;
pub mod credentials;
pub mod event_source;
pub mod limits;
pub mod long_reads;
pub mod memory;
pub mod policy;
pub mod working_memory;

use http::{HeaderMap, HeaderName, HeaderValue};

pub use body::{ByDesign, FromSocket, IsTransfer, Misdirected, ReplyBody, RequestBody, body_of_chunks};

/// Makes nginx pass on each part of a stream at once. By default, nginx waits until a buffer is full.
pub fn unbuffered(headers: &mut HeaderMap) {
    headers.insert(HeaderName::from_static("x-accel-buffering"), HeaderValue::from_static("no"));
}

/// Marks a header value that rarely repeats as "never indexed" in HPACK. Otherwise h2 keeps the last fifty or so values
/// in its dynamic table, searches all of them for the next reply, and has no room for the headers that do repeat.
pub fn never_indexed(mut value: HeaderValue) -> HeaderValue {
    value.set_sensitive(true);
    value
}
