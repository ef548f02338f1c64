//! Finds out which permissions a command needs, and checks them.
//!
//! Reads and streams are checked when the request arrives. Commands are checked then, and again at their place in the
//! log. A transaction needs the permissions for all its operations, in both branches and in nested transactions. A
//! command that returns old values needs the permission to read them, and a change of a lease needs the permission to
//! write the lease's keys.

use std::collections::BTreeSet;

use crate::Store;
use crate::model::{Access, KeyRange, MissingPermission, Principal, UserPermissions};
use crate::state::StoreState;
use bellwether_base::proto::log::command::Op;
use bellwether_base::proto::log::{self, Command, Delete, Put, Txn, Unauthorized, txn_op};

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

    /// Explains a denial by [`Store::authorize`]: the first missing permission, as [`Access::describe`] names it.
    pub fn missing_permission(&self, command: &Command) -> Option<String> {
        let state = self.inner.shared.state.read();
        let permissions = state.applied.users.permissions_of(command.caller.as_ref().into()).ok()??;
        state.require_all(permissions, command).err()
    }
}

impl StoreState {
    /// Whether the command's caller has all permissions that the command needs.
    pub(super) fn authorize(&self, command: &Command) -> Result<(), Unauthorized> {
        match self.applied.users.permissions_of(Principal::from(command.caller.as_ref()))? {
            Some(permissions) => {
                self.require_all(permissions, command).map_err(|_| Unauthorized::PermissionDenied)
            }
            None => Ok(()),
        }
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
