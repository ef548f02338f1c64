//! One line of the audit log. Each field is copied by name from the request, so a value or a credential cannot get in
//! by accident. `docs/guides/requests.md` describes the fields.

use std::borrow::Cow;
use std::net::SocketAddr;

use serde::Serialize;

use super::text::escaped;
use super::{Finished, Outcome, Subject};
use bellwether_base::proto::log::change_users::Change;
use bellwether_base::proto::log::{Txn, TxnOp, command::Op, txn_op};
use bellwether_base::proto::peer::change_members_request::Change as MemberChange;
use bellwether_base::types::{MemberId, Revision};
use bellwether_store::{AlarmSet, Deleted, Granted, Incremented, PutDone, Reply};

type Text<'a> = Cow<'a, str>;

#[derive(Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Record<'a> {
    user: Option<Text<'a>>,
    address: Option<SocketAddr>,
    #[serde(flatten)]
    action: Action<'a>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    keys: Vec<Action<'a>>,
    #[serde(flatten)]
    details: Option<Details<'a>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    revision: Option<Revision>,
    outcome: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    reason: Option<String>,
    micros: u64,
}

/// A request, or one part of a transaction.
#[derive(Default, Serialize)]
struct Action<'a> {
    operation: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    key: Option<Text<'a>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    end: Option<Text<'a>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    lease: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    deleted: Option<u64>,
    /// Whether the transaction took the branch of this part. `None` if it got no reply.
    #[serde(skip_serializing_if = "Option::is_none")]
    executed: Option<bool>,
}

/// The fields of the requests that are not about keys.
#[derive(Serialize)]
#[serde(untagged, rename_all_fields = "camelCase")]
enum Details<'a> {
    Compaction { up_to: Revision },
    Leases { leases: Vec<String> },
    Alarm { alarm: &'static str, member: String },
    User { target_user: Text<'a> },
    UserRole { target_user: Text<'a>, role: Text<'a> },
    Role { role: Text<'a> },
    Permission { role: Text<'a>, permission: &'static str },
    Member { member: Option<String>, url: Option<Text<'a>> },
    Route { route: String },
}

impl<'a> Record<'a> {
    pub(crate) fn of(finished: &Finished<'a>) -> Self {
        let request = finished.request;
        let reply = match finished.outcome {
            Outcome::Applied(reply) | Outcome::Replayed(reply) => Some(reply),
            _ => None,
        };
        let mut record = Self {
            user: finished.user.map(name),
            address: finished.address,
            revision: reply.and_then(revision_of),
            outcome: finished.verdict(),
            reason: finished.reason(),
            micros: finished.duration().as_micros() as u64,
            ..Self::default()
        };

        match request.subject.as_deref() {
            None => record.action.key = request.key.map(|key| key.text().into()),
            Some(Subject::Command(op)) => record.add_command(op, reply),
            Some(Subject::Members(change)) => record.details = Some(member_details(change)),
            Some(Subject::Member(id, url)) => {
                record.details =
                    Some(Details::Member { member: Some(id.to_string()), url: url.as_deref().map(name) });
            }
            Some(Subject::Route(route)) => record.details = Some(Details::Route { route: route.text() }),
        }
        record.action.operation = request.operation;
        record
    }

    fn add_command(&mut self, op: &'a Op, reply: Option<&Reply>) {
        match op {
            Op::Put(put) => self.action = Action::on(&put.key, b"").with_lease(put.lease),
            Op::Delete(delete) => self.action = Action::on(&delete.key, &delete.range_end).after(reply),
            Op::Increment(increment) => self.action = Action::on(&increment.key, b""),
            Op::Txn(txn) => self.add_txn(txn, reply, reply.map(|_| true)),
            Op::Compact(compact) => self.details = Some(Details::Compaction { up_to: compact.revision }),
            Op::LeaseGrant(lease) => self.action = Action::default().with_lease(lease.id),
            Op::LeaseRevoke(lease) => self.action = Action::default().with_lease(lease.id),
            Op::LeaseRenew(lease) => self.action = Action::default().with_lease(lease.id),
            Op::LeaseExpire(expired) => {
                self.details = Some(Details::Leases { leases: expired.ids.iter().map(lease_id).collect() });
            }
            Op::SetAlarm(alarm) => {
                let member = MemberId(alarm.member).to_string();
                self.details = Some(Details::Alarm { alarm: alarm.kind().as_str_name(), member });
            }
            Op::ChangeUsers(users) => users.change.iter().for_each(|change| self.add_user_change(change)),
            Op::LeaseTick(_) | Op::StateCheck(_) => {}
        }
    }

    /// Lists every key of a transaction. A nested transaction in a branch that was not taken has no reply.
    fn add_txn(&mut self, txn: &'a Txn, reply: Option<&Reply>, executed: Option<bool>) {
        let compares = txn.compares.iter().map(|compare| Action::on(&compare.key, &compare.range_end));
        self.keys.extend(compares.map(|action| Action { operation: "compare", executed, ..action }));

        for (branch, is_success) in [(&txn.success, true), (&txn.failure, false)] {
            match reply {
                Some(Reply::Txn { succeeded, replies, .. }) if *succeeded == is_success => {
                    self.add_branch(branch, replies, Some(true));
                }
                _ => self.add_branch(branch, &[], executed.map(|_| false)),
            }
        }
    }

    fn add_branch(&mut self, branch: &'a [TxnOp], replies: &[Reply], executed: Option<bool>) {
        for (index, part) in branch.iter().enumerate() {
            let reply = replies.get(index);
            let (operation, action) = match &part.op {
                Some(txn_op::Op::Range(range)) => ("get", Action::on(&range.key, &range.range_end)),
                Some(txn_op::Op::Put(put)) => ("put", Action::on(&put.key, b"").with_lease(put.lease)),
                Some(txn_op::Op::Delete(it)) => ("delete", Action::on(&it.key, &it.range_end).after(reply)),
                Some(txn_op::Op::Txn(nested)) => {
                    self.add_txn(nested, reply, executed);
                    continue;
                }
                None => continue,
            };
            self.keys.push(Action { operation, executed, ..action });
        }
    }

    fn add_user_change(&mut self, change: &'a Change) {
        self.details = match change {
            Change::Enable(_) | Change::Disable(_) => None,
            Change::AddUser(user) | Change::ChangePassword(user) => {
                Some(Details::User { target_user: name(&user.name) })
            }
            Change::DeleteUser(user) => Some(Details::User { target_user: name(user) }),
            Change::GrantRole(it) | Change::RevokeRole(it) => {
                Some(Details::UserRole { target_user: name(&it.user), role: name(&it.role) })
            }
            Change::AddRole(role) | Change::DeleteRole(role) => Some(Details::Role { role: name(role) }),
            Change::GrantPermission(it) | Change::RevokePermission(it) => {
                let (role, permission) = (name(&it.role), it.permission.as_ref());
                self.action = permission.map(|it| Action::on(&it.key, &it.range_end)).unwrap_or_default();
                // A revocation removes the permission of any kind.
                let granted = permission.filter(|_| matches!(change, Change::GrantPermission(_)));
                Some(match granted.map(|it| it.kind()) {
                    Some(kind) => Details::Permission { role, permission: kind.as_str_name() },
                    None => Details::Role { role },
                })
            }
        };
    }
}

impl<'a> Action<'a> {
    fn on(key: &'a [u8], end: &'a [u8]) -> Self {
        Self { key: Some(escaped(key)), end: (!end.is_empty()).then(|| escaped(end)), ..Self::default() }
    }

    /// Lease 0 means no lease.
    fn with_lease(self, id: i64) -> Self {
        Self { lease: (id != 0).then(|| lease_id(&id)), ..self }
    }

    fn after(self, reply: Option<&Reply>) -> Self {
        let deleted =
            if let Some(Reply::Deleted(Deleted { deleted, .. })) = reply { Some(*deleted) } else { None };
        Self { deleted, ..self }
    }
}

fn name(name: &str) -> Text<'_> {
    escaped(name.as_bytes())
}

/// In hexadecimal, as in the HTTP API and in `etcdctl`.
fn lease_id(id: &i64) -> String {
    if *id < 0 { format!("-{:015x}", id.unsigned_abs()) } else { format!("{id:016x}") }
}

fn member_details(change: &MemberChange) -> Details<'_> {
    let (member, url) = match change {
        MemberChange::Add(new) => (None, Some(&new.url)),
        MemberChange::Remove(member) | MemberChange::Promote(member) => (Some(*member), None),
        MemberChange::Move(moved) => (Some(moved.member), Some(&moved.url)),
    };
    Details::Member { member: member.map(|id| MemberId(id).to_string()), url: url.map(|url| name(url)) }
}

/// The store's revision after the command.
fn revision_of(reply: &Reply) -> Option<Revision> {
    match reply {
        Reply::Put(PutDone { revision, .. })
        | Reply::Deleted(Deleted { revision, .. })
        | Reply::Incremented(Incremented { revision, .. })
        | Reply::Txn { revision, .. }
        | Reply::Compacted { revision }
        | Reply::Lease(Granted { revision, .. })
        | Reply::LeasesEnded { revision }
        | Reply::AlarmSet(AlarmSet { revision, .. })
        | Reply::UsersChanged { revision } => Some(*revision),
        _ => None,
    }
}
