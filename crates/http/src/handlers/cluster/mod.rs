//! The work of operators: members, the leader, backups and hashes.

pub mod leader;
pub mod members;
pub mod snapshot;
pub mod state_hash;
