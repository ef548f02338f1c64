//! Recognises the errors that reach the client only as text.
//!
//! etcd's gateway has one code for many causes, so these words are part of the protocol.
//! `tests/it/released/wire_text.rs` holds the nodes to them.

use crate::{Cause, Reason};

/// The reason for a node's refusal.
pub fn reason_of(message: String) -> Reason {
    let cause = match message.as_str() {
        // The second one has the words of etcd's gateway.
        "Disk full" | "mvcc: database space exceeded" => Some(Cause::DiskFull),
        "This port speaks TLS" => Some(Cause::NeedsTls),
        text if text.contains("permission denied") => Some(Cause::PermissionDenied),
        _ => None,
    };
    Reason::new(message, cause)
}

/// Whether the node leads without a majority, or follows no leader.
pub fn is_leaderless(message: &str) -> bool {
    let message = message.to_ascii_lowercase();
    ["no leader", "no quorum", "not the leader"].iter().any(|words| message.starts_with(words))
}

/// Whether a call that ended with gRPC's code `Unavailable` was refused before it could change anything.
pub fn is_refusal(message: &str) -> bool {
    ["not ready", "no login now", "there is no connection available"]
        .iter()
        .any(|words| message.starts_with(words))
}
