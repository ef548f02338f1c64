//! The work that a node does by itself, as long as it runs.
//!
//! - [`disk`] and [`compaction`] limit the log and the history.
//! - [`state_check`] compares the replicas' states and raises an alarm if they differ.
//! - [`leaderless`] notices that there has been no leader for some time.
//! - [`scrub`] looks for corruption in the database, and [`directory_check`] for files that were taken away.
//! - [`last_backup`] remembers how recent the stored backups from this node are.

pub(crate) mod compaction;
pub(crate) mod directory_check;
pub(crate) mod disk;
pub(crate) mod last_backup;
pub(crate) mod leaderless;
mod replaced_bytes;
pub(crate) mod scrub;
pub(crate) mod state_check;
