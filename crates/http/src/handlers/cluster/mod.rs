//! Administration: members, the leader, conflicts, backups, hashes and upgrades.

pub mod leader;
pub mod members;
pub mod resolve;
pub mod snapshot;
pub mod state_hash;
pub mod upgrade;
