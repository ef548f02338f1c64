//! The commands, as people type them and as scripts read them.

mod apply;
mod bench;
mod conventions;
mod data;
mod dry_runs;
mod keys;
mod long_running;
mod named_cluster;
mod one_revision;
mod previews;
pub mod revert;
mod rollout;
mod run;
mod slips;
mod template_tree;
mod top_and_slow_log;
