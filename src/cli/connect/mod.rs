//! Finds the cluster, logs in, and reads from it in the ways that several commands share.

pub(crate) mod at;
pub(crate) mod best_effort;
pub(crate) mod context;
pub(crate) mod endpoints;
pub(crate) mod every_member;
pub(crate) mod follow;
pub(crate) mod from;
pub(crate) mod ranges;
pub(crate) mod revisions;
pub(crate) mod source;
