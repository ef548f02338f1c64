//! Checks the caller's permissions before anything reaches the node.
//!
//! No other file in this module has the node. [`Session::authorize`] and [`Tracked::admit`] give access
//! to it after a successful check. [`Session::node`] gives access for data that every client may
//! see. With authentication off, every caller may do everything, and a check only reads one flag.
//!
//! Every check belongs to a [`Tracked`] request, which writes a denial to the audit log. [`Session::may`] is only a
//! question: it denies nothing, and gives no access.
//!
//! A write is checked twice: by `admit`, and again when it is applied. So a permission that is
//! revoked in between no longer counts, and all members decide alike.

use std::fmt::Display;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use crate::peers::Running;
use crate::requests::{Kind, Outcome};
use crate::writes::Writes;
use crate::{Node, Shared};
use bellwether_base::env::net::Remote;
use bellwether_base::error::{Error, Result};
use bellwether_base::proto::log;
use bellwether_base::types::Revision;
use bellwether_store::{Access, Principal, ReadError, Store};

use super::requests::{Tracked, start_of};
use super::{IdempotencyKey, ReadOptions};

/// The sender of a request. Each command in the log names its caller.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Caller {
    /// A client that has not authenticated.
    #[default]
    Anybody,
    /// A user who logged in at this revision of the users.
    User { name: Arc<str>, revision: u64 },
}

impl Caller {
    /// The caller as a command names it; `None` for [`Caller::Anybody`].
    pub fn to_log(&self) -> Option<log::Caller> {
        match self {
            Caller::Anybody => None,
            Caller::User { name, revision: auth_revision } => {
                let who = Some(log::caller::Who::User(name.to_string()));
                Some(log::Caller { who, auth_revision: *auth_revision })
            }
        }
    }

    pub(super) fn user_name(&self) -> Option<&str> {
        match self {
            Caller::Anybody => None,
            Caller::User { name, .. } => Some(name),
        }
    }

    fn who(&self) -> Principal<'_> {
        match self {
            Caller::Anybody => Principal::Anonymous,
            Caller::User { name, revision } => Principal::User { name, revision: *revision },
        }
    }
}

/// A node as one caller sees it. Clones have the same caller.
#[derive(Clone)]
pub struct Session {
    node: Node,
    caller: Caller,
    /// The caller's connection, if there is one.
    pub(super) remote: Option<Arc<Remote>>,
    /// The key of the caller's write, if it has one.
    pub(super) idempotency_key: Option<IdempotencyKey>,
}

impl Node {
    pub fn session(&self, caller: Caller) -> Session {
        Session { node: self.clone(), caller, remote: None, idempotency_key: None }
    }
}

impl Session {
    pub fn caller(&self) -> &Caller {
        &self.caller
    }

    /// Returns a session of another caller on the same node and connection.
    pub(super) fn of(&self, caller: Caller) -> Self {
        Self { caller, ..self.clone() }
    }

    /// Returns a session of the same caller on this connection.
    pub fn on(&self, remote: Option<&Arc<Remote>>) -> Self {
        Self { remote: remote.cloned(), ..self.clone() }
    }

    pub(super) fn address(&self) -> Option<IpAddr> {
        self.remote.as_ref().map(|remote| remote.address.ip())
    }

    /// Logs a change that only operators make, and whether it was done.
    pub(super) fn note<T>(&self, what: impl Display, outcome: &Result<T>) {
        let by = self.caller.user_name().unwrap_or("anybody");
        let from =
            self.remote.as_ref().map_or_else(|| "here".to_owned(), |remote| remote.address.to_string());
        match outcome {
            Ok(_) => tracing::info!(by, from, "Changed: {what}"),
            Err(error) => tracing::warn!(by, from, %error, "Not changed: {what}"),
        }
    }

    /// Gives access to the node without a check, for data that every client may see.
    pub(super) fn node(&self) -> &Shared {
        &self.node.shared
    }

    /// Gives access to the store without a check, like [`Session::node`].
    pub(super) fn store(&self) -> &Store {
        &self.node().store
    }

    /// Gives access to the services that need a cluster, like [`Session::node`]. `None`: the node has no
    /// cluster yet.
    pub(super) fn running(&self) -> Option<&Running> {
        self.node().running.get().map(|running| &**running)
    }

    /// Like [`Session::running`], with the error that a client gets before the node has a cluster.
    pub(super) fn require_running(&self) -> Result<&Running> {
        self.running().ok_or_else(|| self.node().health.no_cluster())
    }

    /// Gives access to the node if the caller has the permission `access`. For an operation that is reported only if
    /// it is denied.
    pub(super) fn authorize(&self, operation: &'static str, access: Access<'_>) -> Result<&Shared> {
        self.check(access).inspect_err(|error| {
            let kind = if matches!(access, Access::Write(_) | Access::WriteKey(_)) {
                Kind::Write
            } else {
                Kind::Read
            };
            self.track(operation, kind, key_of(access)).finish(Outcome::Failed(error));
        })
    }

    /// Whether the caller has the permission, for a reply that shows more to those who have it.
    pub(super) fn may(&self, access: Access<'_>) -> bool {
        self.check(access).is_ok()
    }

    fn check(&self, access: Access<'_>) -> Result<&Shared> {
        self.store().authorize_access(self.caller.who(), access)?;
        Ok(self.node())
    }

    /// Whether authentication is on.
    pub fn auth_enabled(&self) -> bool {
        self.store().auth_enabled()
    }

    #[deprecated(note = "use `auth_enabled`")]
    pub fn asks_who(&self) -> bool {
        self.auth_enabled()
    }

    /// Whether the caller may know the members of the cluster and their addresses.
    pub fn is_trusted(&self) -> bool {
        self.may(Access::Login)
    }

    /// For a protocol that authorizes a request before it parses it. It reports a denial with [`Session::note_denial`].
    pub fn require_login(&self) -> Result<()> {
        self.check(Access::Login).map(drop)
    }

    /// Like [`Session::require_login`], for the role `root`.
    pub fn require_root(&self) -> Result<()> {
        self.check(Access::Root).map(drop)
    }

    /// Returns an error if the caller may not read this node's metrics.
    pub fn require_metrics(&self) -> Result<()> {
        let access = if self.config().metrics_need_login { Access::Login } else { Access::Open };
        self.authorize("metrics", access).map(drop)
    }
}

impl<'a> Tracked<&'a Session> {
    /// Gives access to the node if the caller has the permission `access`. A denial ends this request.
    pub fn authorize(&mut self, access: Access<'_>) -> Result<&'a Shared> {
        let session = self.session;
        session.check(access).inspect_err(|error| self.finish(Outcome::Failed(error)))
    }

    /// Like [`Tracked::authorize`], with all permissions that a command needs.
    pub fn authorize_command(&mut self, command: &log::Command) -> Result<()> {
        let allowed = self.session.store().authorize(command).map_err(Error::from);
        allowed.inspect_err(|error| self.finish(Outcome::Failed(error)))
    }

    /// Returns the result of `read`, at the revision `at`, if the caller has the permission `access`. The
    /// permission is checked again after the read, because users or permissions may have changed in the
    /// meantime.
    pub fn read_authorized<T>(
        &mut self,
        access: Access<'_>,
        at: Option<Revision>,
        read: impl FnOnce(&Store) -> Result<T, ReadError>,
    ) -> Result<T> {
        let auth_revision = self.session.store().auth_revision();
        let found = read(&self.authorize(access)?.store).map_err(|error| error.at(at))?;
        if self.session.store().auth_revision() != auth_revision {
            self.authorize(access)?;
        }
        Ok(found)
    }

    /// Gives access to the writes for this command if its caller has the permissions for it. Apply
    /// checks the command again; this check only refuses early. Before it refuses, it waits for the
    /// newest users and permissions, which this member may not have yet.
    pub async fn admit(&mut self, command: &log::Command, timeout: Duration) -> Result<&'a Writes> {
        let session = self.session;
        if session.store().authorize(command).is_err() {
            let newest = Box::pin(session.readable(ReadOptions::newest(false, timeout))).await;
            newest.inspect_err(|error| self.finish(Outcome::Failed(error)))?;
            self.authorize_command(command)?;
        }
        let running = session.require_running().inspect_err(|error| self.finish(Outcome::Failed(error)))?;
        Ok(&running.writes)
    }
}

/// The key that the audit log names for a denial.
fn key_of(access: Access<'_>) -> Option<&[u8]> {
    match access {
        Access::Read(range) | Access::Write(range) => Some(start_of(range)),
        Access::ReadKey(key) | Access::WriteKey(key) => Some(key),
        Access::Open | Access::Login | Access::Root => None,
    }
}
