//! The work of operators: members, the leader, conflicts, backups and hashes.

pub mod leader;
pub mod members;
pub mod resolve;
pub mod snapshot;
pub mod state_hash;
