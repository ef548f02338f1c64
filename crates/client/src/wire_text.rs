//! Recognises the errors that reach the client only as text.
//!
//! etcd's gateway has one code for many causes, and [`crate::Error`] cannot gain variants. Released clients look for
//! these words too, so they are part of the protocol. `tests/it/released/wire_text.rs` holds the nodes to them.

use crate::Error;

/// Whether a user who has logged in lacks a permission, so that another login would not help.
pub fn is_permission_denied(message: &str) -> bool {
    message.contains("permission denied")
}

/// Whether a write was refused because the leader's disk has no room for it.
pub fn is_disk_full(error: &Error) -> bool {
    match error {
        Error::Refused { message, .. } => message == "Disk full",
        // The words of etcd's gateway.
        Error::Invalid { message, .. } => message == "mvcc: database space exceeded",
        _ => false,
    }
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
