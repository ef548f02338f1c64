//! Finds the cluster, logs in, and reads from it in the ways that several commands share.

mod access;
pub(crate) mod at;
pub(crate) mod best_effort;
mod cluster;
pub(crate) mod context;
pub(crate) mod endpoints;
pub(crate) mod every_member;
pub(crate) mod follow;
pub(crate) mod from;
mod parent;
pub(crate) mod ranges;
pub(crate) mod reads;
pub(crate) mod registration;
pub(crate) mod revisions;
pub(crate) mod source;
