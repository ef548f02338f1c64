//! Cluster membership: which nodes belong to the cluster, and the identity of this node.
//!
//! One pure type, the [`arbiter::Arbiter`], decides whether this node bootstraps, joins, serves, waits or stops. The
//! other modules collect its evidence and carry out its decisions:
//!
//! - `directory`: the contents of a data directory, and how they are restored, repaired, salvaged or set aside;
//! - `discovery`: asks other nodes for their identity, and finds members that have moved;
//! - `bootstrap`: creates or joins a cluster, and `takeover` does so with the data of a stopped etcd;
//! - `guard`: compares a member with its peers, before it serves and whenever one of them is in doubt;
//! - `boots`: registers each boot with the other members, which exposes older copies of a directory;
//! - `changes`: adds, promotes and removes members, on the leader;
//! - `unverified`: the rules for members that have neither a secret nor a certificate.

pub(crate) mod arbiter;
pub(crate) mod boots;
pub(crate) mod bootstrap;
pub(crate) mod changes;
pub(crate) mod directory;
pub(crate) mod discovery;
pub(crate) mod guard;
pub mod takeover;
pub(crate) mod unverified;

use bellwether_base::error::invalid;
