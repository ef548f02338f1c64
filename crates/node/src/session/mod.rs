//! The only way for clients into a node: [`Node::session`](super::Node::session).
//!
//! A [`Session`] is a node as one caller sees it. The caller's requests are methods of the session,
//! and [`ops`] has the types of their arguments and replies:
//!
//! - `kv`, `watches`, `leases`: keys, watches and leases;
//! - `release`: reading and replacing a folder as a whole;
//! - `timeline`, `revert`: finding the revision at a point in time, and reverting keys to it;
//! - `locks`: locks and elections;
//! - `status`, `facts`: the state of the node, and its measurements;
//! - `users`, `maintenance`, `backups`, [`lab`]: work of operators;
//! - [`idempotency`]: writes that can be repeated safely;
//! - [`observe`]: data for the web page, and `relay`: requests for another member;
//! - `requests`: the description of each request, for `top`, the slow-request log and the audit log;
//! - `usage`: what each client holds;
//! - `login`, `tokens`, `login_throttle`, `known_users`: authentication.
//!
//! [`auth`] checks the caller's permissions for all of them.
//!
//! Example: user alice puts a key. [`Session::put`] makes a command that names alice as its caller.
//! [`auth`] checks that alice may write that key, and then the command is replicated.

mod auth;
mod backups;
mod facts;
mod idempotency;
mod known_users;
mod kv;
pub mod lab;
mod leases;
mod locks;
mod login;
mod login_throttle;
mod maintenance;
pub mod observe;
pub mod ops;
mod protected;
mod relay;
mod release;
mod requests;
mod revert;
mod size;
mod status;
mod timeline;
mod tokens;
mod usage;
mod users;
mod watches;

use std::sync::Arc;

use crate::config::Config;
use bellwether_base::error::Result;
use bellwether_base::metrics::Metrics;
use bellwether_base::types::Revision;

pub use self::auth::{Caller, Session};
pub(crate) use self::backups::Backups;
pub use self::backups::{BackupParts, ResumePoint};
pub(crate) use self::facts::is_silent;
pub use self::idempotency::IdempotencyKey;
pub use self::kv::Changes;
pub use self::leases::LeaseState;
pub use self::locks::{Acquisition, Contender, LeaderSeen, Place, QueueEntry, key_in_queue};
pub use self::login::{Credentials, Logins, password_hash};
pub use self::release::{Folder, FolderRead, FolderRefusal, KeyChange, Release, ReleaseQuery, Wanted};
pub use self::revert::{Difference, RevertAction, RevertFacts, RevertPart, RevertQuery};
pub use self::size::KeysSize;
pub use self::status::{RoleStatus, Status};
pub use self::timeline::Timeline;
pub use self::usage::ClientUsage;
pub(crate) use self::usage::LeaseOwners;
pub use self::watches::{WatchEvent, Watches};
pub use crate::maintenance::last_backup::{BackupKind, Receipt};
pub use crate::reads::ReadOptions;
pub use crate::requests::{Busiest, BusyClient, BusyPrefix, Load, SlowRequest};
pub use crate::vitals::{ClusterEvent, FAIR_TIMEOUT, POINT_SPAN, Point};
pub use crate::writes::{WriteOptions, Written};
pub use bellwether_store::is_implicit_lease;
pub use revert::{RevertedPart, TTL_VERSIONS};

impl Session {
    pub fn config(&self) -> &Config {
        &self.node().config
    }

    pub fn metrics(&self) -> &Arc<Metrics> {
        &self.node().metrics
    }

    /// The store's newest revision on this node.
    pub fn revision(&self) -> Revision {
        self.store().revision()
    }

    /// Whether this member has known no leader for some election timeouts.
    pub fn is_leaderless(&self) -> bool {
        self.node().leaderless.now()
    }

    /// Returns when [`Session::is_leaderless`] becomes true.
    pub async fn leaderless(&self) {
        self.node().leaderless.begins().await;
    }

    /// Returns when this node's store may be read. The store may have caught up with a change of users meanwhile, so
    /// the caller must still have the access with which the request was let in.
    pub async fn readable(&self, options: ReadOptions) -> Result<()> {
        self.node().reads.wait_until_readable(options).await?;
        self.authorize_again()
    }
}
