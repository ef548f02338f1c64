//! Checks the caller's permissions before anything reaches the node.
//!
//! A request is authorized against a state that is at least as new as the one that it reads or changes:
//!
//! - A node that does not know the cluster's users passes no check ([`super::known_users`]).
//! - A read runs inside [`Session::read_authorized`], which checks again when the data has been read.
//! - A session remembers the access with which its request was let in, and [`Session::readable`] checks it again. So
//!   a handler that waits for the store to catch up needs no check of its own.
//! - A write is checked by [`Tracked::admit`], and again when it is applied, so all members decide alike.
//! - A membership change is checked by the leader (`membership/changes/authorize.rs`).
//!
//! With authentication off, every caller that [`super::protected`] lets in may do everything, and a check only reads
//! three flags.
//!
//! Every check belongs to a [`Tracked`] request, which writes a denial to the audit log. [`Session::may`] is only a
//! question: it denies nothing, and gives no access.

use std::fmt::Display;
use std::net::IpAddr;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use tokio::time::Instant;

use crate::peers::Running;
use crate::requests::{Kind, Outcome};
use crate::writes::Writes;
use crate::{Node, Shared};
use bellwether_base::env::net::Remote;
use bellwether_base::error::Result;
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
    pub(crate) fn to_log(&self) -> Option<log::Caller> {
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

#[derive(Clone, Copy)]
enum Admitted {
    Anybody,
    User,
    Root,
}

/// A node as one caller sees it. Clones have the same caller.
#[derive(Clone)]
pub struct Session {
    node: Node,
    caller: Caller,
    /// The access with which the protocol has let the request in.
    admitted: Admitted,
    /// The caller's connection, if there is one.
    pub(super) remote: Option<Arc<Remote>>,
    /// The key of the caller's write, if it has one.
    pub(super) idempotency_key: Option<IdempotencyKey>,
    /// The reason for this session's first denial. The error cannot carry it, because it is part of the log's replies.
    missing_permission: OnceLock<Box<str>>,
}

impl Node {
    pub fn session(&self, caller: Caller) -> Session {
        Session {
            node: self.clone(),
            caller,
            admitted: Admitted::Anybody,
            remote: None,
            idempotency_key: None,
            missing_permission: OnceLock::new(),
        }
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
        Self { remote: remote.cloned(), missing_permission: OnceLock::new(), ..self.clone() }
    }

    /// The permission that the caller lacked, if this session has denied anything.
    pub fn missing_permission(&self) -> Option<&str> {
        self.missing_permission.get().map(AsRef::as_ref)
    }

    /// Like [`Session::check`], for a request that ends if it is denied.
    fn require(&self, access: Access<'_>) -> Result<()> {
        self.check(access).inspect_err(|_| {
            self.missing_permission.get_or_init(|| access.describe().into());
        })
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

    /// Marks this session as that of a request which needs a login, or the role `root`.
    pub fn admitted(self, needs_root: bool) -> Self {
        Self { admitted: if needs_root { Admitted::Root } else { Admitted::User }, ..self }
    }

    pub(super) fn authorize_again(&self) -> Result<()> {
        match self.admitted {
            Admitted::Anybody => Ok(()),
            Admitted::User => self.authorize("request", Access::Login),
            Admitted::Root => self.authorize("request", Access::Root),
        }
    }

    /// Returns the result of `read` if the caller has the permission both before and after it. Another thread may apply
    /// an entry or install a snapshot in between.
    pub(super) fn read_authorized<T>(
        &self,
        operation: &'static str,
        access: Access<'_>,
        read: impl FnOnce(&Shared) -> T,
    ) -> Result<T> {
        self.authorize(operation, access)?;
        let found = read(self.node());
        self.authorize(operation, access).map(|()| found)
    }

    /// Like [`Session::read_authorized`], for a read that waits.
    pub(super) async fn await_authorized<'a, F: Future>(
        &'a self,
        operation: &'static str,
        access: Access<'_>,
        read: impl FnOnce(&'a Shared) -> F,
    ) -> Result<F::Output> {
        self.authorize(operation, access)?;
        let found = read(self.node()).await;
        self.authorize(operation, access).map(|()| found)
    }

    /// Fails unless the caller has the permission now. For an operation that is reported only if it is denied.
    pub(super) fn authorize(&self, operation: &'static str, access: Access<'_>) -> Result<()> {
        self.require(access).inspect_err(|error| {
            let kind = if matches!(access, Access::Write(_) | Access::WriteKey(_)) {
                Kind::Write
            } else {
                Kind::Read
            };
            self.track(operation, kind, key_of(access)).finish(Outcome::Failed(error));
        })
    }

    /// Like [`Session::authorize`], for a key that the request has not named. A denial must not reveal that name.
    pub(super) fn authorize_key_of_lease(&self, key: &[u8]) -> Result<()> {
        if self.may(Access::ReadKey(key)) {
            return Ok(());
        }
        self.missing_permission.get_or_init(|| "the permission to read every key of the lease".into());
        self.authorize("lease-get", Access::ReadKey(key))
    }

    /// Whether the caller has the permission, for a reply that shows more to those who have it.
    pub(super) fn may(&self, access: Access<'_>) -> bool {
        self.check(access).is_ok()
    }

    fn check(&self, access: Access<'_>) -> Result<()> {
        if !matches!(access, Access::Open) {
            self.require_known_users()?;
            self.require_let_in()?;
        }
        Ok(self.store().authorize_access(self.caller.who(), access)?)
    }

    fn check_command(&self, command: &log::Command) -> Result<()> {
        self.require_known_users()?;
        self.require_let_in()?;
        Ok(self.store().authorize(command)?)
    }

    /// Whether authentication is on.
    pub fn auth_enabled(&self) -> bool {
        self.store().auth_enabled()
    }

    /// Whether the caller may know the members of the cluster and their addresses.
    pub fn is_trusted(&self) -> bool {
        self.may(Access::Login)
    }

    /// For a protocol that authorizes a request before it parses it. It reports a denial with [`Session::note_denial`].
    pub fn require_login(&self) -> Result<()> {
        self.check(Access::Login)
    }

    /// Like [`Session::require_login`], for the role `root`.
    pub fn require_root(&self) -> Result<()> {
        self.check(Access::Root)
    }

    /// Returns an error if the caller may not read this node's metrics.
    pub fn require_metrics(&self) -> Result<()> {
        let access = if self.config().metrics_need_login { Access::Login } else { Access::Open };
        self.authorize("metrics", access)
    }
}

impl<'a> Tracked<&'a Session> {
    /// Like [`Session::await_authorized`].
    pub(crate) async fn await_authorized<F: Future>(
        &mut self,
        access: Access<'_>,
        read: impl FnOnce(&'a Shared) -> F,
    ) -> Result<F::Output> {
        self.authorize(access)?;
        let found = read(self.session.node()).await;
        self.authorize(access).map(|()| found)
    }

    /// For a change that the leader makes outside the log. A new leader may not have applied the last changes of users
    /// yet.
    pub(crate) async fn authorize_on_leader(&mut self, timeout: Duration) -> Result<()> {
        let deadline = Instant::now() + timeout;
        let consensus = self.session.running().map(|running| &running.consensus);
        // Any other node refuses the change itself.
        if consensus.is_some_and(|consensus| consensus.view().engine_leads) {
            let caught_up = self.session.node().reads.catch_up(deadline).await;
            caught_up.inspect_err(|error| self.finish(Outcome::Failed(error)))?;
        }
        self.authorize(Access::Root)
    }

    /// Fails unless the caller has the permission now. A denial ends this request.
    pub(crate) fn authorize(&mut self, access: Access<'_>) -> Result<()> {
        let session = self.session;
        session.require(access).inspect_err(|error| self.finish(Outcome::Failed(error)))
    }

    /// Like [`Tracked::authorize`], with all permissions that a command needs.
    pub(crate) fn authorize_command(&mut self, command: &log::Command) -> Result<()> {
        let allowed = self.session.check_command(command);
        if allowed.is_err()
            && let Some(missing) = self.session.store().missing_permission(command)
        {
            self.session.missing_permission.get_or_init(|| missing.into());
        }
        allowed.inspect_err(|error| self.finish(Outcome::Failed(error)))
    }

    /// Returns the result of `read`, at the revision `at`, if the caller has the permission `access`. The
    /// permission is checked again after the read, because users or permissions may have changed in the
    /// meantime.
    pub(crate) fn read_authorized<T>(
        &mut self,
        access: Access<'_>,
        at: Option<Revision>,
        read: impl FnOnce(&Store) -> Result<T, ReadError>,
    ) -> Result<T> {
        let auth_revision = self.session.store().auth_revision();
        self.authorize(access)?;
        let found = read(self.session.store()).map_err(|error| error.at(at))?;
        if self.session.store().auth_revision() != auth_revision {
            self.authorize(access)?;
        }
        Ok(found)
    }

    /// Gives access to the writes for this command if its caller has the permissions for it. Apply
    /// checks the command again; this check only refuses early. Before it refuses, it waits for the
    /// newest users and permissions, which this member may not have yet.
    pub(crate) async fn admit(&mut self, command: &log::Command, timeout: Duration) -> Result<&'a Writes> {
        let session = self.session;
        if session.check_command(command).is_err() {
            let options = ReadOptions::newest(false, timeout);
            let newest = Box::pin(session.node().reads.wait_until_readable(options)).await;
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
