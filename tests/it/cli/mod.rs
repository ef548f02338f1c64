//! The commands, as people type them and as scripts read them.

mod bench;
mod conventions;
mod data;
mod dry_runs;
mod keys;
mod long_running;
mod named_cluster;
pub mod revert;
mod slips;
mod top_and_slow_log;
