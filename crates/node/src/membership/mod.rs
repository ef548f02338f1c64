//! Who belongs to the cluster, and who this node is in it.
//!
//! One pure type, the [`arbiter::Arbiter`], decides whether this node bootstraps, joins, serves, waits or stops. The
//! other modules collect its evidence and carry out its decisions:
//!
//! - `directory`: the contents of a data directory, and how they are restored, repaired, salvaged or set aside;
//! - `discovery`: asks other nodes who they are, and finds members that have moved;
//! - `bootstrap`: gives a node without a cluster one, and `takeover` does so with the data of a stopped etcd;
//! - `guard`: compares a member with its peers, before it serves and whenever one of them is in doubt;
//! - `boots`: records each start with the other members, which exposes older copies of a directory;
//! - `changes`: adds, promotes and removes members, on the leader.

pub mod arbiter;
pub mod boots;
pub mod bootstrap;
pub mod changes;
pub mod directory;
pub mod discovery;
pub mod guard;
pub mod takeover;

use bellwether_base::error::invalid;
