//! Hostile and broken clients. Whatever they send, the server must answer with the right status or close the
//! connection. No data changes, the leader keeps leading in the same term, and the log stays readable.
//! `overload.rs` tests many well-behaved clients.

mod http1;
mod http2;
mod peers;
mod slow;
