//! Requests about users, roles and their permissions.

use bytes::Bytes;

use crate::requests::{Kind, Outcome};
use bellwether_base::env::random;
use bellwether_base::error::{Error, Result};
use bellwether_base::proto::log::change_users::Change;
use bellwether_base::proto::log::{
    ChangeUsers, Command, Nothing, RolePermission, Unauthorized, User, UserRole, command::Op,
};
use bellwether_store::{Access, ROOT, Users};

use super::login::password_hash;
use super::ops::{Done, Permission, PermissionKind, UserChange};
use super::tokens::KEY_BYTES;
use super::{ReadOptions, Session, WriteOptions, Written};

impl Session {
    /// Returns whether authentication is on, and the revision of the users.
    pub async fn auth_status(&self, options: ReadOptions) -> Result<(bool, u64)> {
        self.readable(options).await?;
        let users = self.store().users();
        Ok((users.auth_enabled(), users.revision()))
    }

    /// Returns the revision of the users and roles that this node has.
    pub fn users_revision(&self) -> u64 {
        self.store().users().revision()
    }

    /// Returns all users and roles. Only the role `root` may do this.
    pub async fn users(&self, options: ReadOptions) -> Result<Users> {
        self.readable(options).await?;
        self.read_authorized("user-list", Access::Root, |node| node.store.users())
    }

    /// Returns the roles of a user. Users may ask for their own roles, `root` for all.
    pub async fn roles_of(&self, name: &str, options: ReadOptions) -> Result<Vec<String>> {
        self.readable(options).await?;
        let access = if self.caller().user_name() == Some(name) { Access::Login } else { Access::Root };
        let users = self.read_authorized("user-get", access, |node| node.store.users())?;
        Ok(users.user(name).ok_or(Unauthorized::UserNotFound)?.roles.clone())
    }

    /// Returns the permissions of a role. Users may ask for the roles that they have, `root` for
    /// all.
    pub async fn permissions_of(&self, role: &str, options: ReadOptions) -> Result<Vec<Permission>> {
        self.readable(options).await?;
        let users = self.read_authorized("role-get", Access::Login, |node| node.store.users())?;
        let own = self.caller().user_name().and_then(|name| users.user(name));
        if !own.is_some_and(|user| user.roles.iter().any(|own| own == role)) {
            self.authorize("role-get", Access::Root)?;
        }
        let known = users.role(role).ok_or(Unauthorized::RoleNotFound)?;
        if role == ROOT {
            let everything = Permission {
                kind: PermissionKind::ReadWrite.into(),
                key: Bytes::new(),
                range_end: Bytes::from_static(&[0]),
            };
            return Ok(vec![everything]);
        }
        Ok(known.permissions.clone())
    }

    pub async fn change_users(&self, change: UserChange, options: WriteOptions) -> Result<Written<Done>> {
        let what = change.to_string();
        let writing = async {
            let _change_guard = match change {
                UserChange::Enable => self.require_running()?.members.allow_authentication().await?,
                _ => None,
            };
            let before = self.revocation_before(&change).map(Box::new);
            self.write_after(before, self.hashed(change, options).await?, None, options).await
        };
        let written = writing.await;
        self.note(what, &written);
        written
    }

    /// A grant replaces the role's permission for the same keys, which apply finds by bisection. But a role that a
    /// version up to 0.5.0 has taken over from etcd may be in another order, or have the same keys twice, so they are
    /// revoked first. Apply itself must not change, because members of all versions must reach the same state.
    fn revocation_before(&self, change: &UserChange) -> Option<Op> {
        let UserChange::GrantPermission { role, permission } = change else { return None };
        // A sorted list stays sorted, so it does not matter if this node is behind.
        let users = self.store().users();
        let known = &users.role(role)?.permissions;
        let is_sorted = known.is_sorted_by(|a, b| (&a.key, &a.range_end) < (&b.key, &b.range_end));

        let revoked = RolePermission { role: role.clone(), permission: Some(permission.clone()) };
        (!is_sorted).then(|| op(Change::RevokePermission(revoked)))
    }

    /// Replaces the key that signs tokens, which makes all tokens invalid.
    ///
    /// One log entry turns authentication off and on again. Every version can apply that, so it works before an upgrade
    /// is finished.
    pub async fn rotate_token_key(&self, options: WriteOptions) -> Result<Written<Done>> {
        let mut tracked = self.track_long("auth-rotate-key", Kind::Access);
        let rotating = async {
            tracked.readable(ReadOptions::newest(false, options.timeout)).await?;
            tracked.authorize(Access::Root)?;
            if !self.auth_enabled() {
                return Err(Error::Invalid("authentication is off, so there are no tokens".to_owned()));
            }
            if self.node().world.security.tokens.is_some() {
                let why =
                    "this node uses JSON Web Tokens: replace the key files of BELLWETHER_AUTH_TOKEN instead";
                return Err(Error::Invalid(why.to_owned()));
            }

            let disable = Box::new(op(Change::Disable(Nothing {})));
            self.write_after(Some(disable), op(to_log(UserChange::Enable).0), None, options).await
        };
        let rotated = rotating.await;
        self.note("a new key signs tokens", &rotated);
        tracked.finish_with(rotated)
    }

    /// Makes the operation for the log. Passwords are hashed here, so the log never has them in clear text.
    async fn hashed(&self, change: UserChange, options: WriteOptions) -> Result<Op> {
        let (mut change, password) = to_log(change);
        let Some(password) = password else { return Ok(op(change)) };

        // Hashing is slow by design, so a caller without the permission must not cause it.
        let command = Command { caller: self.caller().to_log(), ..op(change.clone()).into() };
        if !self.may(Access::Root) {
            let mut tracked = self.track_command(&command, Kind::Read);
            tracked.admit(&command, options.timeout).await?;
            // The caller has just got the role. A permitted read has no record, so only the write will have one.
            tracked.finish(Outcome::Done);
        }

        let hash = self.node().world.workers.run("password", move || password_hash(&password)).await;
        let hash = hash.map_err(|error| Error::Failed { why: error.to_string() })??;
        if let Change::AddUser(user) | Change::ChangePassword(user) = &mut change {
            user.password_hash = hash;
        }
        Ok(op(change))
    }
}

fn op(change: Change) -> Op {
    Op::ChangeUsers(ChangeUsers { change: Some(change) })
}

/// The message for the log, and the password whose hash it still lacks.
fn to_log(change: UserChange) -> (Change, Option<String>) {
    let permission = |role, permission| RolePermission { role, permission: Some(permission) };
    let change = match change {
        UserChange::AddUser { name, password } => {
            let user = User { name, no_password: password.is_none(), ..User::default() };
            return (Change::AddUser(user), password);
        }
        UserChange::ChangePassword { name, password } => {
            let user = User { name, ..User::default() };
            return (Change::ChangePassword(user), Some(password).filter(|it| !it.is_empty()));
        }
        UserChange::Enable => Change::Enable(Bytes::copy_from_slice(&random::bytes::<KEY_BYTES>())),
        UserChange::Disable => Change::Disable(Nothing {}),
        UserChange::DeleteUser(name) => Change::DeleteUser(name),
        UserChange::GrantRole { user, role } => Change::GrantRole(UserRole { user, role }),
        UserChange::RevokeRole { user, role } => Change::RevokeRole(UserRole { user, role }),
        UserChange::AddRole(name) => Change::AddRole(name),
        UserChange::DeleteRole(name) => Change::DeleteRole(name),
        UserChange::GrantPermission { role, permission: granted } => {
            Change::GrantPermission(permission(role, granted))
        }
        UserChange::RevokePermission { role, key, range_end } => {
            Change::RevokePermission(permission(role, Permission { key, range_end, ..Permission::default() }))
        }
    };
    (change, None)
}
