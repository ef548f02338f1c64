//! Users and roles control access to keys, as in etcd.
//!
//! A user has roles, and a role has permissions for ranges of keys. For example, the role `reader`
//! has the permission to read the keys from `a` to `b`. A user with this role can read these keys,
//! but not write them.
//!
//! Users and roles are part of the replicated state. A command is checked at its place in the log
//! by `apply`, against the users at that point. So all members reach the same decision, and a permission
//! that was revoked in the meantime does not count. [`permissions`] computes which keys the roles of a
//! user cover, and [`authorize`] decides by them.

mod authorize;
mod permissions;
#[cfg(test)]
pub(crate) mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::{self, Debug, Formatter};
use std::sync::Arc;

use bellwether_base::proto::log::change_users::Change;
use bellwether_base::proto::log::{
    self, ChangeUsers, Permission, Role, RolePermission, Unauthorized, User, UserRole,
};

pub(crate) use authorize::MissingPermission;
pub use authorize::{Access, Principal};
pub(crate) use permissions::{UserPermissions, sorted_permissions};

/// The name of the root user and of the root role. A user with this role has all permissions.
pub const ROOT: &str = "root";
/// The revision of the users before the first change, as in etcd.
const FIRST_REVISION: u64 = 1;

/// All users and roles; clones share them. `None` until the first change of a user or role.
#[derive(Clone, Default)]
pub struct Users(Option<Arc<UsersState>>);

struct UsersState {
    all: log::Users,
    /// The permissions of each user, computed from the user's roles.
    permissions: BTreeMap<String, UserPermissions>,
    longest_name_bytes: usize,
}

impl Debug for Users {
    /// Prints only the revision, because names and password hashes must not appear in logs.
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(f, "Users at revision {}", self.revision())
    }
}

impl PartialEq for Users {
    fn eq(&self, other: &Self) -> bool {
        self.all() == other.all()
    }
}

impl Eq for Users {}

impl Users {
    pub(crate) fn of(all: log::Users) -> Self {
        Self::default().changed_to(all)
    }

    /// Computing a user's permissions takes as long as sorting all permissions of a user, and apply waits for it.
    /// So it is done only for roles that have changed, and only once for all users with the same roles.
    fn changed_to(&self, all: log::Users) -> Self {
        let changed = all.roles.iter().filter(|role| self.role(&role.name) != Some(role));
        let deleted = self.roles().iter().filter(|role| role_position(&all.roles, &role.name).is_err());
        let changed: BTreeSet<&String> = changed.chain(deleted).map(|role| &role.name).collect();

        let unaffected = self.users().iter().filter(|user| !user.roles.iter().any(|it| changed.contains(it)));
        let known = |user: &User| self.0.as_ref()?.permissions.get(&user.name).cloned();
        let mut by_roles: BTreeMap<&[String], UserPermissions> =
            unaffected.filter_map(|user| Some((&user.roles[..], known(user)?))).collect();

        let mut permissions = BTreeMap::new();
        for user in &all.users {
            let shared = by_roles.entry(&user.roles).or_insert_with(|| UserPermissions::of(user, &all.roles));
            permissions.insert(user.name.clone(), UserPermissions { since: user.since, ..shared.clone() });
        }
        let longest_name_bytes = all.users.iter().map(|user| user.name.len()).max().unwrap_or(0);
        Self(Some(Arc::new(UsersState { all, permissions, longest_name_bytes })))
    }

    pub(super) fn longest_name_bytes(&self) -> usize {
        self.0.as_deref().map_or(0, |known| known.longest_name_bytes)
    }

    pub(crate) fn all(&self) -> Option<&log::Users> {
        self.0.as_deref().map(|known| &known.all)
    }

    /// Whether authentication is on.
    pub fn auth_enabled(&self) -> bool {
        self.all().is_some_and(|all| all.enabled)
    }

    /// The revision of the users while authentication is on, or 0 while it is off.
    pub(crate) fn auth_revision(&self) -> u64 {
        if self.auth_enabled() { self.revision() } else { 0 }
    }

    pub fn revision(&self) -> u64 {
        self.all().map_or(FIRST_REVISION, |all| all.revision)
    }

    /// The key with which members sign tokens.
    pub fn token_key(&self) -> &[u8] {
        self.all().map_or(&[], |all| &all.token_key)
    }

    /// All users, in order of their names.
    pub fn users(&self) -> &[User] {
        self.all().map_or(&[], |all| &all.users)
    }

    pub fn roles(&self) -> &[Role] {
        self.all().map_or(&[], |all| &all.roles)
    }

    pub fn user(&self, name: &str) -> Option<&User> {
        let users = self.users();
        users.get(user_position(users, name).ok()?)
    }

    pub fn role(&self, name: &str) -> Option<&Role> {
        let roles = self.roles();
        roles.get(role_position(roles, name).ok()?)
    }

    pub(crate) fn change(&mut self, change: &ChangeUsers) -> Result<(), Unauthorized> {
        let first = || log::Users { revision: FIRST_REVISION, ..log::Users::default() };
        let mut all = self.all().cloned().unwrap_or_else(first);
        let change = change.change.as_ref().ok_or(Unauthorized::InvalidManagement)?;
        if Edit(&mut all).change(change)? {
            all.revision += 1;
        }
        *self = self.changed_to(all);
        Ok(())
    }
}

fn user_position(users: &[User], name: &str) -> Result<usize, usize> {
    users.binary_search_by(|user| user.name.as_str().cmp(name))
}

fn role_position(roles: &[Role], name: &str) -> Result<usize, usize> {
    roles.binary_search_by(|role| role.name.as_str().cmp(name))
}

/// A change of the users that is under way.
struct Edit<'a>(&'a mut log::Users);

impl Edit<'_> {
    /// Applies a change. Returns whether the change makes a new revision.
    fn change(&mut self, change: &Change) -> Result<bool, Unauthorized> {
        match change {
            Change::Enable(token_key) => self.enable(token_key),
            Change::Disable(_) => Ok(std::mem::take(&mut self.0.enabled)),
            Change::AddUser(user) => self.add_user(user),
            Change::DeleteUser(name) => self.delete_user(name),
            Change::ChangePassword(user) => self.change_password(user),
            Change::GrantRole(UserRole { user, role }) => self.grant_role(user, role),
            Change::RevokeRole(UserRole { user, role }) => self.revoke_role(user, role),
            Change::AddRole(name) => self.add_role(name),
            Change::DeleteRole(name) => self.delete_role(name),
            Change::GrantPermission(RolePermission { role, permission }) => {
                self.grant(role, permission.as_ref().ok_or(Unauthorized::PermissionMissing)?)
            }
            Change::RevokePermission(RolePermission { role, permission }) => {
                self.revoke(role, permission.as_ref().ok_or(Unauthorized::PermissionMissing)?)
            }
        }
    }

    fn user(&mut self, name: &str) -> Result<&mut User, Unauthorized> {
        let place = user_position(&self.0.users, name).map_err(|_| Unauthorized::UserNotFound)?;
        self.0.users.get_mut(place).ok_or(Unauthorized::UserNotFound)
    }

    fn role(&mut self, name: &str) -> Result<&mut Role, Unauthorized> {
        let place = role_position(&self.0.roles, name).map_err(|_| Unauthorized::RoleNotFound)?;
        self.0.roles.get_mut(place).ok_or(Unauthorized::RoleNotFound)
    }

    fn enable(&mut self, token_key: &[u8]) -> Result<bool, Unauthorized> {
        if self.0.enabled {
            return Ok(false);
        }
        let root = self.user(ROOT).map_err(|_| Unauthorized::RootUserMissing)?;
        if !root.roles.iter().any(|role| role == ROOT) {
            return Err(Unauthorized::RootRoleMissing);
        }
        self.0.enabled = true;
        self.0.token_key = token_key.to_vec().into();
        Ok(false)
    }

    fn add_user(&mut self, user: &User) -> Result<bool, Unauthorized> {
        if user.name.is_empty() {
            return Err(Unauthorized::UserEmpty);
        }
        let Err(place) = user_position(&self.0.users, &user.name) else {
            return Err(Unauthorized::UserExists);
        };
        let since = self.0.revision + 1;
        self.0.users.insert(place, User { roles: Vec::new(), since, ..user.clone() });
        Ok(true)
    }

    fn delete_user(&mut self, name: &str) -> Result<bool, Unauthorized> {
        if self.0.enabled && name == ROOT {
            return Err(Unauthorized::InvalidManagement);
        }
        let place = user_position(&self.0.users, name).map_err(|_| Unauthorized::UserNotFound)?;
        self.0.users.remove(place);
        Ok(true)
    }

    fn change_password(&mut self, changed: &User) -> Result<bool, Unauthorized> {
        let since = self.0.revision + 1;
        let user = self.user(&changed.name)?;
        if !user.no_password {
            user.password_hash.clone_from(&changed.password_hash);
        }
        user.since = since;
        Ok(true)
    }

    fn grant_role(&mut self, user: &str, role: &str) -> Result<bool, Unauthorized> {
        self.user(user)?;
        if role != ROOT {
            self.role(role)?;
        }
        let roles = &mut self.user(user)?.roles;
        let Err(place) = roles.binary_search_by(|known| known.as_str().cmp(role)) else { return Ok(false) };
        roles.insert(place, role.to_owned());
        Ok(true)
    }

    fn revoke_role(&mut self, user: &str, role: &str) -> Result<bool, Unauthorized> {
        if self.0.enabled && user == ROOT && role == ROOT {
            return Err(Unauthorized::InvalidManagement);
        }
        let roles = &mut self.user(user)?.roles;
        let before = roles.len();
        roles.retain(|known| known != role);
        if roles.len() < before { Ok(true) } else { Err(Unauthorized::RoleNotGranted) }
    }

    fn add_role(&mut self, name: &str) -> Result<bool, Unauthorized> {
        if name.is_empty() {
            return Err(Unauthorized::RoleEmpty);
        }
        let Err(place) = role_position(&self.0.roles, name) else { return Err(Unauthorized::RoleExists) };
        self.0.roles.insert(place, Role { name: name.to_owned(), permissions: Vec::new() });
        Ok(true)
    }

    fn delete_role(&mut self, name: &str) -> Result<bool, Unauthorized> {
        if self.0.enabled && name == ROOT {
            return Err(Unauthorized::InvalidManagement);
        }
        let place = role_position(&self.0.roles, name).map_err(|_| Unauthorized::RoleNotFound)?;
        self.0.roles.remove(place);
        for user in &mut self.0.users {
            user.roles.retain(|role| role != name);
        }
        Ok(true)
    }

    fn grant(&mut self, role: &str, permission: &Permission) -> Result<bool, Unauthorized> {
        if !permissions::is_range(permission) {
            return Err(Unauthorized::InvalidManagement);
        }
        let permissions = &mut self.role(role)?.permissions;
        let range = |permission: &Permission| (permission.key.clone(), permission.range_end.clone());
        match permissions.binary_search_by_key(&range(permission), range) {
            Ok(place) => permissions[place] = permission.clone(),
            Err(place) => permissions.insert(place, permission.clone()),
        }
        Ok(true)
    }

    fn revoke(&mut self, role: &str, permission: &Permission) -> Result<bool, Unauthorized> {
        let permissions = &mut self.role(role)?.permissions;
        let before = permissions.len();
        permissions
            .retain(|known| (&known.key, &known.range_end) != (&permission.key, &permission.range_end));
        if permissions.len() < before { Ok(true) } else { Err(Unauthorized::PermissionNotGranted) }
    }
}
