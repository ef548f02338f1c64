//! Finds the cluster, logs in, and reads from it in the ways that several commands share.

pub mod at;
pub mod best_effort;
pub mod context;
pub mod endpoints;
pub mod every_member;
pub mod follow;
pub mod from;
pub mod ranges;
pub mod revisions;
pub mod source;
