//! Translates the entries that only etcd's log has into Bellwether commands, which the new cluster applies.
//!
//! Many of etcd's messages have the same encoding as ours, so they are decoded as ours.

use std::io;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use prost::Message;
use prost::encoding::{DecodeContext, decode_key, skip_field};

use bellwether_base::env::random;
use bellwether_base::error::invalid;
use bellwether_base::proto::log::change_users::Change;
use bellwether_base::proto::log::command::Op;
use bellwether_base::proto::log::compare::With;
use bellwether_base::proto::log::{self, AlarmKind, Caller, ChangeUsers, Command, caller, txn_op};
use bellwether_etcd_api::etcdserverpb as pb;
use bellwether_etcd_api::etcdserverpb::AlarmType;
use bellwether_etcd_api::etcdserverpb::alarm_request::AlarmAction;

use super::members::MEMBER_CHANGE;
use super::stopped::{StoppedEtcd, decode};

/// The field numbers of requests that change nothing that a node keeps: etcd's v2 API (2), reads, logins, the version,
/// and the names and client URLs of members. A lease checkpoint (11) only shortens the remaining TTL.
const WITHOUT_EFFECT: [u32; 13] = [2, 3, 11, 1012, 1013, 1102, 1106, 1107, 1202, 1300, 1301, 1302, 9900];
/// The default of etcd for new passwords.
const BCRYPT_COST: u32 = 10;

/// etcd's message `InternalRaftRequest`.
#[derive(Clone, PartialEq, Message)]
struct Request {
    #[prost(message, optional, tag = "100")]
    header: Option<Header>,
    #[prost(
        oneof = "Kind",
        tags = "4, 5, 6, 7, 8, 9, 10, 1000, 1011, 1100, 1101, 1103, 1104, 1105, 1200, 1201, 1203, 1204"
    )]
    kind: Option<Kind>,
}

#[derive(Clone, PartialEq, Message)]
struct Header {
    #[prost(string, tag = "2")]
    user: String,
    #[prost(uint64, tag = "3")]
    auth_revision: u64,
}

#[derive(Clone, PartialEq, prost::Oneof)]
enum Kind {
    #[prost(message, tag = "4")]
    Put(log::Put),
    #[prost(message, tag = "5")]
    Delete(log::Delete),
    #[prost(message, tag = "6")]
    Txn(Txn),
    #[prost(message, tag = "7")]
    Compact(log::Compact),
    #[prost(message, tag = "8")]
    Grant(pb::LeaseGrantRequest),
    #[prost(message, tag = "9")]
    Revoke(log::LeaseRevoke),
    #[prost(message, tag = "10")]
    Alarm(pb::AlarmRequest),
    #[prost(message, tag = "1000")]
    Enable(log::Nothing),
    #[prost(message, tag = "1011")]
    Disable(log::Nothing),
    #[prost(message, tag = "1100")]
    AddUser(pb::AuthUserAddRequest),
    #[prost(message, tag = "1101")]
    DeleteUser(pb::AuthUserDeleteRequest),
    #[prost(message, tag = "1103")]
    ChangePassword(pb::AuthUserChangePasswordRequest),
    #[prost(message, tag = "1104")]
    GrantRole(log::UserRole),
    #[prost(message, tag = "1105")]
    RevokeRole(log::UserRole),
    #[prost(message, tag = "1200")]
    AddRole(pb::AuthRoleAddRequest),
    #[prost(message, tag = "1201")]
    DeleteRole(pb::AuthRoleDeleteRequest),
    #[prost(message, tag = "1203")]
    GrantPermission(log::RolePermission),
    #[prost(message, tag = "1204")]
    RevokePermission(pb::AuthRoleRevokePermissionRequest),
}

#[derive(Clone, PartialEq, Message)]
struct Txn {
    #[prost(message, repeated, tag = "1")]
    compares: Vec<Compare>,
    #[prost(message, repeated, tag = "2")]
    success: Vec<TxnOp>,
    #[prost(message, repeated, tag = "3")]
    failure: Vec<TxnOp>,
}

#[derive(Clone, PartialEq, Message)]
struct Compare {
    #[prost(int32, tag = "1")]
    comparison: i32,
    #[prost(int32, tag = "2")]
    target: i32,
    #[prost(bytes = "bytes", tag = "3")]
    key: Bytes,
    #[prost(oneof = "With", tags = "4, 5, 6, 7, 8")]
    with: Option<With>,
    #[prost(bytes = "bytes", tag = "64")]
    range_end: Bytes,
}

#[derive(Clone, PartialEq, Message)]
struct TxnOp {
    #[prost(oneof = "TxnOpKind", tags = "1, 2, 3, 4")]
    kind: Option<TxnOpKind>,
}

#[derive(Clone, PartialEq, prost::Oneof)]
enum TxnOpKind {
    #[prost(message, tag = "1")]
    Range(pb::RangeRequest),
    #[prost(message, tag = "2")]
    Put(log::Put),
    #[prost(message, tag = "3")]
    Delete(log::Delete),
    #[prost(message, tag = "4")]
    Txn(Txn),
}

/// The commands that etcd's database does not have yet.
pub(crate) fn later(etcd: &StoppedEtcd) -> io::Result<Vec<Command>> {
    let member = etcd.log.member;
    let mut commands = Vec::new();
    for alarm in &etcd.alarms {
        commands.extend(set_alarm(alarm.member_id, alarm.alarm(), true)?.map(|op| command(op, None, member)));
    }

    for entry in etcd.log.ahead.iter().filter(|entry| entry.kind != MEMBER_CHANGE) {
        commands.extend(translate(&entry.data, member)?);
    }
    Ok(commands)
}

/// Translates a request. `None`: the request has no effect.
fn translate(request: &Bytes, member: u64) -> io::Result<Option<Command>> {
    if fields(request).map_err(invalid)?.iter().any(|field| WITHOUT_EFFECT.contains(field))
        || request.is_empty()
    {
        return Ok(None);
    }

    let Request { header, kind } = decode(request.clone())?;
    let op = kind.ok_or_else(|| unknown("request")).and_then(op)?;
    Ok(op.map(|op| command(op, header, member)))
}

/// The numbers of the fields in a message.
fn fields(mut message: &[u8]) -> Result<Vec<u32>, prost::DecodeError> {
    let mut fields = Vec::new();
    while !message.is_empty() {
        let (field, wire_type) = decode_key(&mut message)?;
        skip_field(wire_type, field, &mut message, DecodeContext::default())?;
        fields.push(field);
    }
    Ok(fields)
}

fn unknown(what: &str) -> io::Error {
    invalid(format!(
        "etcd's log has a {what} that this version does not know: start etcd here once more, and stop it. Then its database has everything"
    ))
}

/// etcd lets every user do some things for which our users need the role `root`. Its permissions for keys are the
/// same as ours, and etcd checks them when it applies an entry, as we do.
fn command(op: Op, header: Option<Header>, member: u64) -> Command {
    let Header { user, auth_revision } = header.unwrap_or_default();
    let who = match op {
        Op::Compact(_) | Op::SetAlarm(_) | Op::LeaseGrant(_) => Some(caller::Who::Member(member)),
        // etcd ends an expired lease in the name of root, who must not become the author of its deletions.
        Op::LeaseRevoke(_) if user == "root" => Some(caller::Who::Member(member)),
        _ => (!user.is_empty()).then_some(caller::Who::User(user)),
    };

    // etcd accepts these changes from an old login, too, such as an older JSON Web Token.
    let allows_old_login = matches!(op, Op::ChangeUsers(_) | Op::LeaseRevoke(_));
    let auth_revision = if allows_old_login { u64::MAX } else { auth_revision };

    let caller = who.map(|who| Caller { who: Some(who), auth_revision });
    Command { op: Some(op), caller, ..Command::default() }
}

fn op(kind: Kind) -> io::Result<Option<Op>> {
    let change = match kind {
        Kind::Put(put) => return Ok(Some(Op::Put(put))),
        Kind::Delete(delete) => return Ok(Some(Op::Delete(delete))),
        Kind::Txn(txn) => return txn.translate().map(|txn| Some(Op::Txn(txn))),
        Kind::Compact(compact) => return Ok(Some(Op::Compact(compact))),
        Kind::Grant(pb::LeaseGrantRequest { ttl, id }) => {
            return Ok(Some(Op::LeaseGrant(log::LeaseGrant { id, ttl_s: ttl })));
        }
        Kind::Revoke(revoke) => return Ok(Some(Op::LeaseRevoke(revoke))),
        Kind::Alarm(alarm) => match alarm.action() {
            AlarmAction::Get => return Ok(None),
            action => return set_alarm(alarm.member_id, alarm.alarm(), action == AlarmAction::Activate),
        },
        Kind::Enable(_) => Change::Enable(random::bytes::<32>().to_vec().into()),
        Kind::Disable(nothing) => Change::Disable(nothing),
        Kind::AddUser(pb::AuthUserAddRequest { name, password, options, hashed_password }) => {
            let no_password = options.is_some_and(|options| options.no_password);
            let password_hash = logged_hash(&password, &hashed_password)?;
            Change::AddUser(log::User { name, password_hash, no_password, ..log::User::default() })
        }
        Kind::DeleteUser(user) => Change::DeleteUser(user.name),
        Kind::ChangePassword(pb::AuthUserChangePasswordRequest { name, password, hashed_password }) => {
            let password_hash = logged_hash(&password, &hashed_password)?;
            Change::ChangePassword(log::User { name, password_hash, ..log::User::default() })
        }
        Kind::GrantRole(role) => Change::GrantRole(role),
        Kind::RevokeRole(role) => Change::RevokeRole(role),
        Kind::AddRole(role) => Change::AddRole(role.name),
        Kind::DeleteRole(role) => Change::DeleteRole(role.role),
        Kind::GrantPermission(permission) => Change::GrantPermission(permission),
        Kind::RevokePermission(pb::AuthRoleRevokePermissionRequest { role, key, range_end }) => {
            let permission = Some(log::Permission { key, range_end, ..log::Permission::default() });
            Change::RevokePermission(log::RolePermission { role, permission })
        }
    };
    Ok(Some(Op::ChangeUsers(ChangeUsers { change: Some(change) })))
}

/// Before version 3.5, etcd logs the password itself.
fn logged_hash(password: &str, hash: &str) -> io::Result<String> {
    match (password, hash) {
        ("", hash) => String::from_utf8(BASE64_STANDARD.decode(hash).map_err(invalid)?).map_err(invalid),
        (password, _) => password_hash_for_etcd(password),
    }
}

pub fn password_hash_for_etcd(password: &str) -> io::Result<String> {
    bcrypt::hash(password, BCRYPT_COST).map_err(invalid)
}

fn set_alarm(member: u64, alarm: AlarmType, raised: bool) -> io::Result<Option<Op>> {
    let kind = match alarm {
        AlarmType::None => return Ok(None),
        AlarmType::Nospace => AlarmKind::NoSpace,
        AlarmType::Corrupt if raised => {
            return Err(invalid(format!(
                "etcd has an alarm, because the data of its member {member:x} differs from the other members' data. Repair that in etcd first, and clear the alarm"
            )));
        }
        AlarmType::Corrupt => AlarmKind::Corrupt,
    };
    Ok(Some(Op::SetAlarm(log::SetAlarm { member, kind: kind.into(), raised })))
}

impl Txn {
    fn translate(self) -> io::Result<log::Txn> {
        Ok(log::Txn {
            compares: self.compares.into_iter().map(Compare::translate).collect::<io::Result<_>>()?,
            success: translate_branch(self.success)?,
            failure: translate_branch(self.failure)?,
        })
    }
}

fn translate_branch(branch: Vec<TxnOp>) -> io::Result<Vec<log::TxnOp>> {
    branch.into_iter().map(TxnOp::translate).collect()
}

impl TxnOp {
    fn translate(self) -> io::Result<log::TxnOp> {
        let op = match self.kind.ok_or_else(|| unknown("transaction"))? {
            // A read changes nothing, but the transaction fails if its revision cannot be read.
            TxnOpKind::Range(pb::RangeRequest { key, range_end, revision, .. }) => {
                let revision = (revision != 0).then(|| revision.max(0).cast_unsigned());
                txn_op::Op::Range(log::Range {
                    key,
                    range_end,
                    revision,
                    count_only: true,
                    ..log::Range::default()
                })
            }
            TxnOpKind::Put(put) => txn_op::Op::Put(put),
            TxnOpKind::Delete(delete) => txn_op::Op::Delete(delete),
            TxnOpKind::Txn(txn) => txn_op::Op::Txn(txn.translate()?),
        };
        Ok(log::TxnOp { op: Some(op) })
    }
}

impl Compare {
    fn translate(self) -> io::Result<log::Compare> {
        let Self { comparison, target, key, with, range_end } = self;
        let with = match (target, with) {
            (0, Some(With::Version(number))) => With::Version(number),
            (1, Some(With::CreateRevision(number))) => With::CreateRevision(number),
            (2, Some(With::ModRevision(number))) => With::ModRevision(number),
            (3, Some(With::Value(value))) => With::Value(value),
            (4, Some(With::Lease(lease))) => With::Lease(lease),
            // As in etcd, any other operand counts as 0, or as empty.
            (0, _) => With::Version(0),
            (1, _) => With::CreateRevision(0),
            (2, _) => With::ModRevision(0),
            (3, _) => With::Value(Bytes::new()),
            (4, _) => With::Lease(0),
            _ => return Err(unknown("comparison")),
        };
        match log::Comparison::try_from(comparison).is_ok() {
            true => Ok(log::Compare { key, range_end, comparison, with: Some(with) }),
            false => Err(unknown("comparison")),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn translated(kind: Kind, user: &str) -> io::Result<Option<Command>> {
        let header = Some(Header { user: user.to_owned(), auth_revision: 7 });
        translate(&Request { header, kind: Some(kind) }.encode_to_vec().into(), 5)
    }

    #[test]
    fn a_request_keeps_its_user_and_becomes_our_command() {
        let put =
            pb::PutRequest { key: "a".into(), value: "1".into(), lease: 3, ..pb::PutRequest::default() };
        let put = log::Put::decode(put.encode_to_vec().as_slice()).expect("the same encoding");
        let command = translated(Kind::Put(put), "joe").expect("known").expect("a change");
        let expected = log::Put { key: "a".into(), value: "1".into(), lease: 3, ..log::Put::default() };
        assert_eq!(command.op, Some(Op::Put(expected)));
        let who = Some(caller::Who::User("joe".to_owned()));
        assert_eq!(command.caller, Some(Caller { who, auth_revision: 7 }));
        let compact = translated(Kind::Compact(log::Compact { revision: 3 }), "joe").expect("known");
        let caller = compact.and_then(|command| command.caller).expect("a caller");
        assert_eq!(caller.who, Some(caller::Who::Member(5)));

        let expiry = translated(Kind::Revoke(log::LeaseRevoke { id: 3 }), "root").expect("known");
        assert_eq!(expiry.and_then(|command| command.caller?.who), Some(caller::Who::Member(5)));
    }

    #[test]
    fn requests_without_effect_are_left_out_and_unknown_ones_refused() {
        // A request of etcd's v2 API, as version 3.4 logs it: an id, a method, a path and a value.
        let v2_api = b"\x08\x01\x12\x03PUT\x1a\x0a/0/version\x22\x053.4.0".as_slice();
        // A read of the roles, and a request that no version has.
        let (read, unknown) = (b"\x92\x4b\x00".as_slice(), b"\x92\x7d\x00".as_slice());
        for (request, is_known) in [(&[][..], true), (v2_api, true), (read, true), (unknown, false)] {
            let translated = translate(&Bytes::from_static(request), 5);
            assert_eq!(
                translated.as_ref().is_ok_and(Option::is_none),
                is_known,
                "{request:?}: {translated:?}"
            );
        }
    }

    #[test]
    fn a_transaction_is_translated_with_all_its_parts() {
        let key = Bytes::from_static(b"a");
        let compare = pb::Compare {
            result: 2,
            target: 2,
            key: key.clone(),
            range_end: "b".into(),
            target_union: Some(pb::compare::TargetUnion::ModRevision(9)),
        };
        let range = pb::RangeRequest { key: key.clone(), revision: -1, ..pb::RangeRequest::default() };
        let read = pb::RequestOp { request: Some(pb::request_op::Request::RequestRange(range)) };
        let inner = pb::TxnRequest { success: vec![read], ..pb::TxnRequest::default() };
        let nested = pb::RequestOp { request: Some(pb::request_op::Request::RequestTxn(inner)) };
        let txn = pb::TxnRequest { compare: vec![compare.clone()], success: vec![], failure: vec![nested] };
        let txn =
            Txn::decode(txn.encode_to_vec().as_slice()).expect("etcd's encoding").translate().expect("known");
        let with = Some(With::ModRevision(9));
        let comparison = log::Comparison::Less.into();
        assert_eq!(txn.compares, [log::Compare { key, range_end: "b".into(), comparison, with }]);
        let Some(txn_op::Op::Txn(inner)) = &txn.failure[0].op else { panic!("{txn:?}") };
        let Some(txn_op::Op::Range(range)) = &inner.success[0].op else { panic!("{inner:?}") };
        assert_eq!(range.revision, Some(0), "before every revision, so the transaction fails");
        let odd = pb::TxnRequest {
            compare: vec![pb::Compare { target: 1, ..compare }],
            ..pb::TxnRequest::default()
        };
        let odd =
            Txn::decode(odd.encode_to_vec().as_slice()).expect("it decodes").translate().expect("known");
        assert_eq!(odd.compares[0].with, Some(With::CreateRevision(0)), "the operand is for another target");
    }

    #[test]
    fn passwords_come_as_hashes_and_corrupt_data_is_refused() {
        let hash = bcrypt::hash("secret", 4).expect("a hash");
        assert_eq!(logged_hash("", &BASE64_STANDARD.encode(&hash)).expect("base64"), hash);
        let hashed = logged_hash("secret", "").expect("a hash");
        assert!(bcrypt::verify("secret", &hashed).expect("valid"));
        assert_eq!(logged_hash("", "").expect("no password"), "");
        assert!(set_alarm(1, AlarmType::Corrupt, true).is_err());
        assert!(set_alarm(1, AlarmType::Corrupt, false).is_ok());
    }
}
