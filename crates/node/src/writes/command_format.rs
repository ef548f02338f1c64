//! The oldest log format that this version writes, and that can express a command. `log.proto` says what each format added.
//!
//! The patterns here name every field and variant of a command, without `..` or `_ =>`. So a new one does not compile
//! until it has a format, and cannot reach an older member that would ignore it.

use bellwether_base::proto::MIN_FORMAT;
use bellwether_base::proto::log::change_users::Change;
use bellwether_base::proto::log::command::Op;
use bellwether_base::proto::log::{self, Caller, Command, caller, compare, precondition, txn_op};

/// Returns the oldest format that has all of these commands.
pub(crate) fn format_of(commands: &[Command]) -> u32 {
    commands.iter().map(needed_by).max().unwrap_or(MIN_FORMAT)
}

fn needed_by(command: &Command) -> u32 {
    let Command { op, precondition, caller, idempotency } = command;
    let for_precondition = match precondition.map(|log::Precondition { is }| is) {
        None | Some(None | Some(precondition::Is::ModRevision(_) | precondition::Is::Exists(_))) => {
            MIN_FORMAT
        }
    };
    let for_caller = match caller.as_ref().and_then(|Caller { who, auth_revision: _ }| who.as_ref()) {
        None | Some(caller::Who::Member(_) | caller::Who::User(_)) => MIN_FORMAT,
    };
    let for_idempotency =
        idempotency.as_deref().map_or(MIN_FORMAT, |log::Idempotency { key: _, command: _ }| MIN_FORMAT);
    op.as_ref().map_or(MIN_FORMAT, needed_by_op).max(for_precondition).max(for_caller).max(for_idempotency)
}

fn needed_by_op(op: &Op) -> u32 {
    match op {
        Op::Put(put) => needed_by_put(put),
        Op::Delete(delete) => needed_by_delete(delete),
        Op::Txn(txn) => needed_by_txn(txn),
        Op::Compact(log::Compact { revision: _ })
        | Op::LeaseGrant(log::LeaseGrant { id: _, ttl_s: _ })
        | Op::LeaseRevoke(log::LeaseRevoke { id: _ })
        | Op::LeaseRenew(log::LeaseRenew { id: _ })
        | Op::LeaseExpire(log::LeaseExpire { ids: _, until_ms: _ })
        | Op::LeaseTick(log::LeaseTick {})
        | Op::StateCheck(log::StateCheck { leader: _ })
        | Op::SetAlarm(log::SetAlarm { member: _, kind: _, raised: _ })
        | Op::Increment(log::Increment { key: _, by: _ }) => MIN_FORMAT,
        Op::ChangeUsers(log::ChangeUsers { change }) => {
            change.as_ref().map_or(MIN_FORMAT, needed_by_user_change)
        }
    }
}

fn needed_by_put(put: &log::Put) -> u32 {
    let log::Put { key: _, value: _, lease: _, prev_kv: _, ignore_value: _, ignore_lease: _ } = put;
    MIN_FORMAT
}

fn needed_by_delete(delete: &log::Delete) -> u32 {
    let log::Delete { key: _, range_end: _, prev_kv: _ } = delete;
    MIN_FORMAT
}

fn needed_by_txn(log::Txn { compares, success, failure }: &log::Txn) -> u32 {
    use compare::With::{CreateRevision, Lease, ModRevision, Value, Version};
    let compares =
        compares.iter().map(|log::Compare { key: _, range_end: _, comparison: _, with }| match with {
            None | Some(Version(_) | CreateRevision(_) | ModRevision(_) | Value(_) | Lease(_)) => MIN_FORMAT,
        });
    let operations = success.iter().chain(failure).map(|log::TxnOp { op }| match op {
        Some(txn_op::Op::Range(range)) => needed_by_range(range),
        Some(txn_op::Op::Put(put)) => needed_by_put(put),
        Some(txn_op::Op::Delete(delete)) => needed_by_delete(delete),
        Some(txn_op::Op::Txn(nested)) => needed_by_txn(nested),
        None => MIN_FORMAT,
    });
    compares.chain(operations).max().unwrap_or(MIN_FORMAT)
}

fn needed_by_range(range: &log::Range) -> u32 {
    let log::Range {
        key: _,
        range_end: _,
        limit: _,
        revision: _,
        sort: None | Some(log::Sort { by: _, descending: _, after_limit: _ }),
        min_mod_revision: _,
        max_mod_revision: _,
        min_create_revision: _,
        max_create_revision: _,
        keys_only: _,
        count_only: _,
    } = range;
    MIN_FORMAT
}

fn needed_by_user_change(change: &Change) -> u32 {
    match change {
        Change::Enable(_)
        | Change::Disable(log::Nothing {})
        | Change::DeleteUser(_)
        | Change::AddRole(_)
        | Change::DeleteRole(_) => MIN_FORMAT,
        Change::AddUser(user) | Change::ChangePassword(user) => {
            let log::User { name: _, password_hash: _, no_password: _, roles: _, since: _ } = user;
            MIN_FORMAT
        }
        Change::GrantRole(grant) | Change::RevokeRole(grant) => {
            let log::UserRole { user: _, role: _ } = grant;
            MIN_FORMAT
        }
        Change::GrantPermission(grant) | Change::RevokePermission(grant) => {
            let log::RolePermission { role: _, permission } = grant;
            let (None | Some(log::Permission { kind: _, key: _, range_end: _ })) = permission;
            MIN_FORMAT
        }
    }
}
