//! Nodes on this machine: their settings, their start, their data while they are stopped, and the socket of `up`.

pub mod certificates;
pub mod control;
pub mod dry_run;
pub mod etcd_data;
pub mod restore;
pub mod settings;
pub mod start;
pub mod stopped;
