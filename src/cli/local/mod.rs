//! Nodes on this machine: their settings, their start, their data while they are stopped, and the socket of `up`.

pub(crate) mod certificates;
pub(crate) mod control;
pub(crate) mod dry_run;
pub(crate) mod etcd_data;
pub(crate) mod restore;
pub(crate) mod settings;
pub(crate) mod start;
pub(crate) mod stopped;
