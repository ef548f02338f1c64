//! Checks permissions. [`Users::authorize`] is the only function that decides whether a caller may do
//! something.
//!
//! Reads and streams are checked when the request arrives. Commands are checked then, and again at
//! their place in the log. [`StoreState::authorize`] finds out which permissions a command needs. A
//! transaction needs the permissions for all its operations, in both branches and in nested
//! transactions. A command that returns old values needs the permission to read them, and a change
//! of a lease needs the permission to write the lease's keys.

use std::collections::BTreeSet;

use crate::Store;
use crate::state::StoreState;
use crate::types::KeyRange;
use bellwether_base::proto::log::command::Op;
use bellwether_base::proto::log::{self, Command, Delete, Put, Txn, Unauthorized, txn_op};
use bellwether_base::text::truncated;

use super::{UserPermissions, Users};

/// The caller of an operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Principal<'a> {
    /// A caller that has not logged in.
    Anonymous,
    /// A user who logged in at this revision of the users.
    User { name: &'a str, revision: u64 },
    /// A member of the cluster, for its own purposes.
    Member,
}

/// The permission that an operation needs.
#[derive(Clone, Copy, Debug)]
pub enum Access<'a> {
    /// No permission and no login.
    Open,
    /// A login, but no permission.
    Login,
    Read(&'a KeyRange),
    ReadKey(&'a [u8]),
    Write(&'a KeyRange),
    WriteKey(&'a [u8]),
    /// The role root.
    Root,
}

impl Access<'_> {
    /// Completes the sentence "This needs ...". The caller sees it, so the keys must be those of its request.
    pub fn describe(self) -> String {
        let name = |key: &[u8]| format!("{:?}", truncated(&String::from_utf8_lossy(key)));
        let keys = |range: &KeyRange| match range {
            KeyRange::One(key) => format!("the key {}", name(key)),
            KeyRange::Between(key, end) if end.strip_suffix(&[0]) == Some(key) => {
                format!("the key {}", name(key))
            }
            KeyRange::Between(start, end) if KeyRange::end_of_prefix(start).as_ref() == Some(end) => {
                format!("all keys with the prefix {}", name(start))
            }
            KeyRange::Between(start, end) => format!("all keys from {} up to {}", name(start), name(end)),
            KeyRange::From(start) if **start <= [0][..] => "all keys".to_owned(),
            KeyRange::From(start) => format!("all keys from {} on", name(start)),
        };
        match self {
            Access::Open | Access::Login => "a login".to_owned(),
            Access::Read(range) => format!("the permission to read {}", keys(range)),
            Access::ReadKey(key) => format!("the permission to read the key {}", name(key)),
            Access::Write(range) => format!("the permission to write {}", keys(range)),
            Access::WriteKey(key) => format!("the permission to write the key {}", name(key)),
            Access::Root => "the role root".to_owned(),
        }
    }
}

impl<'a> From<Option<&'a log::Caller>> for Principal<'a> {
    fn from(caller: Option<&'a log::Caller>) -> Self {
        match caller.and_then(|caller| Some((caller.who.as_ref()?, caller.auth_revision))) {
            None => Principal::Anonymous,
            Some((log::caller::Who::Member(_), _)) => Principal::Member,
            Some((log::caller::Who::User(name), revision)) => Principal::User { name, revision },
        }
    }
}

impl Users {
    /// Returns `Ok` if the caller has the permission.
    pub fn authorize(&self, principal: Principal<'_>, access: Access<'_>) -> Result<(), Unauthorized> {
        match access {
            Access::Open => Ok(()),
            access => self.permissions_of(principal)?.map_or(Ok(()), |permissions| permissions.allow(access)),
        }
    }

    /// The permissions of the caller, or `None` if the caller has all permissions.
    fn permissions_of(&self, principal: Principal<'_>) -> Result<Option<&UserPermissions>, Unauthorized> {
        let Some(known) = self.0.as_deref().filter(|known| known.all.enabled) else { return Ok(None) };
        match principal {
            Principal::Member => Ok(None),
            Principal::Anonymous => Err(Unauthorized::UserEmpty),
            Principal::User { name, revision } => {
                let permissions = known.permissions.get(name).ok_or(Unauthorized::PermissionDenied)?;
                if revision < permissions.since {
                    return Err(Unauthorized::UserChanged);
                }
                Ok(if permissions.is_root { None } else { Some(permissions) })
            }
        }
    }
}

impl UserPermissions {
    fn allow(&self, access: Access<'_>) -> Result<(), Unauthorized> {
        let allowed = match access {
            Access::Open | Access::Login => true,
            Access::Read(range) => self.read.cover(range),
            Access::ReadKey(key) => self.read.contain(key),
            Access::Write(range) => self.write.cover(range),
            Access::WriteKey(key) => self.write.contain(key),
            Access::Root => false,
        };
        if allowed { Ok(()) } else { Err(Unauthorized::PermissionDenied) }
    }

    fn require(&self, access: Access<'_>) -> Result<(), MissingPermission> {
        self.allow(access).map_err(|_| access.describe())
    }
}

type MissingPermission = String;

impl Store {
    /// Whether the caller has the permission, by the current users and roles.
    pub fn authorize_access(&self, principal: Principal<'_>, access: Access<'_>) -> Result<(), Unauthorized> {
        if self.auth_enabled() {
            self.inner.shared.state.read().applied.users.authorize(principal, access)
        } else {
            Ok(())
        }
    }

    /// Whether the command's caller has the permission for it, by the current users, roles and
    /// leases.
    pub fn authorize(&self, command: &Command) -> Result<(), Unauthorized> {
        if self.auth_enabled() { self.inner.shared.state.read().authorize(command) } else { Ok(()) }
    }

    /// Explains a denial by [`Store::authorize`].
    pub fn missing_permission(&self, command: &Command) -> Option<String> {
        self.inner.shared.state.read().missing_permission(command)
    }
}

impl StoreState {
    /// Whether the command's caller has all permissions that the command needs.
    pub(crate) fn authorize(&self, command: &Command) -> Result<(), Unauthorized> {
        match self.applied.users.permissions_of(Principal::from(command.caller.as_ref()))? {
            Some(permissions) => {
                self.require_all(permissions, command).map_err(|_| Unauthorized::PermissionDenied)
            }
            None => Ok(()),
        }
    }

    /// The first permission that the command's caller lacks, as [`Access::describe`] names it.
    pub(crate) fn missing_permission(&self, command: &Command) -> Option<MissingPermission> {
        let permissions =
            self.applied.users.permissions_of(Principal::from(command.caller.as_ref())).ok()??;
        self.require_all(permissions, command).err()
    }

    fn require_all(&self, permissions: &UserPermissions, command: &Command) -> Result<(), MissingPermission> {
        match &command.op {
            Some(Op::Put(put)) => {
                authorize_put(permissions, put).and_then(|()| self.authorize_lease(permissions, put.lease))
            }
            Some(Op::Delete(delete)) => authorize_delete(permissions, delete),
            // The reply reveals the value, so an increment also needs the permission to read.
            Some(Op::Increment(log::Increment { key, .. })) => permissions
                .require(Access::WriteKey(key))
                .and_then(|()| permissions.require(Access::ReadKey(key))),
            Some(Op::Txn(txn)) => {
                // A check of a lease may take a step for each permission, and many puts can share one lease.
                let mut leases = BTreeSet::new();
                authorize_txn(permissions, txn, &mut leases)?;
                leases.into_iter().try_for_each(|id| self.authorize_lease(permissions, id))
            }
            Some(Op::LeaseGrant(_)) | None => Ok(()),
            Some(Op::LeaseRevoke(log::LeaseRevoke { id }) | Op::LeaseRenew(log::LeaseRenew { id })) => {
                self.authorize_lease(permissions, *id)
            }
            Some(
                Op::Compact(_)
                | Op::SetAlarm(_)
                | Op::ChangeUsers(_)
                | Op::LeaseExpire(_)
                | Op::LeaseTick(_)
                | Op::StateCheck(_),
            ) => permissions.require(Access::Root),
        }
    }

    /// The end of a lease deletes its keys, so the caller needs the permission to write all of them. A caller that
    /// may not end the lease may not attach a key to it either.
    fn authorize_lease(&self, permissions: &UserPermissions, id: i64) -> Result<(), MissingPermission> {
        let is_allowed = permissions.write.contain_all(|start| self.leases.first_key_from(id, start));
        // The caller may not know the names of these keys.
        if is_allowed { Ok(()) } else { Err("the permission to write every key of the lease".to_owned()) }
    }
}

/// Checks everything but the `leases` of the puts, which it collects.
fn authorize_txn(
    permissions: &UserPermissions,
    txn: &Txn,
    leases: &mut BTreeSet<i64>,
) -> Result<(), MissingPermission> {
    for compare in &txn.compares {
        permissions.require(Access::Read(&KeyRange::of_request(&compare.key, &compare.range_end)))?;
    }
    txn.success.iter().chain(&txn.failure).try_for_each(|operation| match &operation.op {
        Some(txn_op::Op::Range(range)) => {
            permissions.require(Access::Read(&KeyRange::of_request(&range.key, &range.range_end)))
        }
        Some(txn_op::Op::Put(put)) => {
            leases.insert(put.lease);
            authorize_put(permissions, put)
        }
        Some(txn_op::Op::Delete(delete)) => authorize_delete(permissions, delete),
        Some(txn_op::Op::Txn(nested)) => authorize_txn(permissions, nested, leases),
        None => Ok(()),
    })
}

/// Checks everything but the lease.
fn authorize_put(permissions: &UserPermissions, put: &Put) -> Result<(), MissingPermission> {
    permissions.require(Access::WriteKey(&put.key))?;
    if put.prev_kv { permissions.require(Access::ReadKey(&put.key)) } else { Ok(()) }
}

fn authorize_delete(permissions: &UserPermissions, delete: &Delete) -> Result<(), MissingPermission> {
    let range = KeyRange::of_request(&delete.key, &delete.range_end);
    permissions.require(Access::Write(&range))?;
    if delete.prev_kv { permissions.require(Access::Read(&range)) } else { Ok(()) }
}
