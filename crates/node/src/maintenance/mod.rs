//! The work that a node does by itself, as long as it runs.
//!
//! - [`disk`] and [`compaction`] limit the log and the history.
//! - [`state_check`] compares the replicas' states and raises an alarm if they differ.
//! - [`leaderless`] notices that there has been no leader for some time.
//! - [`clean_shutdown`] leaves a mark after a clean stop.

pub mod clean_shutdown;
pub mod compaction;
pub mod disk;
pub mod leaderless;
pub mod state_check;
