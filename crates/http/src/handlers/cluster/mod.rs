//! Administration: members, the leader, conflicts, backups, hashes and upgrades.

pub(crate) mod leader;
pub(crate) mod members;
pub(crate) mod resolve;
pub(crate) mod snapshot;
pub(crate) mod state_hash;
pub(crate) mod upgrade;
