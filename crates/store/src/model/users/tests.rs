//! Tests of permissions, for single keys and for ranges.

use bytes::Bytes;
use proptest::collection::vec;
use proptest::prelude::*;

use super::*;
use crate::model::types::KeyRange;
use bellwether_base::proto::log::Nothing;
use bellwether_base::proto::log::permission::Kind;

fn change(change: Change) -> ChangeUsers {
    ChangeUsers { change: Some(change) }
}

pub(crate) fn grant(role: &str, kind: Kind, key: &str, range_end: &str) -> Change {
    let permission =
        Permission { kind: kind.into(), key: key.to_owned().into(), range_end: range_end.to_owned().into() };
    Change::GrantPermission(RolePermission { role: role.to_owned(), permission: Some(permission) })
}

fn user(name: &str) -> User {
    User { name: name.to_owned(), password_hash: "hash".to_owned(), ..User::default() }
}

fn has(user: &str, role: &str) -> UserRole {
    UserRole { user: user.to_owned(), role: role.to_owned() }
}

/// Adds root, and alice with these permissions, and turns authentication on.
pub(crate) fn setup(permissions: Vec<Change>) -> Vec<ChangeUsers> {
    let before = [
        Change::AddUser(user(ROOT)),
        Change::GrantRole(has(ROOT, ROOT)),
        Change::AddUser(user("alice")),
        Change::AddRole("role".to_owned()),
        Change::GrantRole(has("alice", "role")),
    ];
    let enable = Change::Enable(Bytes::from_static(&[7; 32]));
    before.into_iter().chain(permissions).chain([enable]).map(change).collect()
}

fn users_with(permissions: Vec<Change>) -> Users {
    let mut users = Users::default();
    setup(permissions).iter().for_each(|step| users.change(step).expect("a change"));
    users
}

fn alice(revision: u64) -> Principal<'static> {
    Principal::User { name: "alice", revision }
}

#[test]
fn with_authentication_off_all_may_do_everything() {
    let mut users = Users::default();
    assert_eq!(users.authorize(Principal::Anonymous, Access::Root), Ok(()));
    assert_eq!(users.change(&change(Change::Enable(Bytes::new()))), Err(Unauthorized::RootUserMissing));
    users.change(&change(Change::AddUser(user(ROOT)))).expect("added");
    assert_eq!(users.change(&change(Change::Enable(Bytes::new()))), Err(Unauthorized::RootRoleMissing));
    assert_eq!(users.authorize(Principal::Anonymous, Access::Root), Ok(()));
}

#[test]
fn a_user_may_do_what_their_roles_allow() {
    let users = users_with(vec![grant("role", Kind::Read, "r", ""), grant("role", Kind::Write, "w", "x")]);
    let now = users.revision();
    let (r, w) = (KeyRange::One("r".into()), KeyRange::Between("w".into(), "x".into()));
    let denied = Err(Unauthorized::PermissionDenied);
    assert_eq!(users.authorize(alice(now), Access::Login), Ok(()));
    assert_eq!(users.authorize(alice(now), Access::Read(&r)), Ok(()));
    assert_eq!(users.authorize(alice(now), Access::Write(&r)), denied);
    assert_eq!(users.authorize(alice(now), Access::Write(&w)), Ok(()));
    assert_eq!(users.authorize(alice(now), Access::Read(&w)), denied);
    assert_eq!(users.authorize(alice(now), Access::Root), denied);
    assert_eq!(users.authorize(Principal::User { name: "nobody", revision: now }, Access::Login), denied);
    assert_eq!(users.authorize(Principal::User { name: ROOT, revision: now }, Access::Root), Ok(()));
    assert_eq!(users.authorize(Principal::Anonymous, Access::Open), Ok(()));
    assert_eq!(users.authorize(Principal::Anonymous, Access::Login), Err(Unauthorized::UserEmpty));
    assert_eq!(users.authorize(Principal::Member, Access::Root), Ok(()));
}

#[test]
fn a_login_ends_with_the_password_it_was_made_with() {
    let mut users = users_with(vec![]);
    let before = users.revision();
    users.change(&change(Change::ChangePassword(user("alice")))).expect("changed");
    assert_eq!(users.authorize(alice(before), Access::Login), Err(Unauthorized::UserChanged));
    assert_eq!(users.authorize(alice(users.revision()), Access::Login), Ok(()));
    let before = users.revision();
    users.change(&change(Change::DeleteUser("alice".to_owned()))).expect("deleted");
    users.change(&change(Change::AddUser(user("alice")))).expect("another alice");
    assert_eq!(users.authorize(alice(before), Access::Login), Err(Unauthorized::UserChanged));
}

#[test]
fn root_cannot_be_removed_while_authentication_is_on() {
    let mut users = users_with(vec![]);
    for step in [
        Change::DeleteUser(ROOT.to_owned()),
        Change::RevokeRole(has(ROOT, ROOT)),
        Change::DeleteRole(ROOT.to_owned()),
    ] {
        assert_eq!(users.change(&change(step)), Err(Unauthorized::InvalidManagement));
    }
    users.change(&change(Change::Disable(Nothing {}))).expect("off");
    users.change(&change(Change::DeleteUser(ROOT.to_owned()))).expect("deleted");
}

#[test]
fn ranges_without_an_end_are_joined_with_their_neighbours() {
    let covers = |granted: &[(&str, &str)], start: &'static str, end: &'static str| {
        let users =
            users_with(granted.iter().map(|(from, to)| grant("role", Kind::Read, from, to)).collect());
        let range = KeyRange::of_request(&start.into(), &end.into());
        users.authorize(alice(users.revision()), Access::Read(&range)).is_ok()
    };
    assert!(covers(&[("a", "c"), ("c", "\0")], "b", "\0"));
    assert!(covers(&[("a", "\0"), ("b", "c")], "b", "\0"));
    assert!(!covers(&[("a", "c"), ("d", "\0")], "b", "\0"));
    assert!(covers(&[("\0", "\0")], "", "\0"), "no key is below a zero byte");
    assert!(covers(&[("a", "c")], "b", "a") && !covers(&[("a", "c")], "c", "a"), "an empty range");
}

#[test]
fn a_permission_without_keys_is_refused() {
    let mut users = users_with(vec![]);
    for (key, range_end) in [("", ""), ("", "a"), ("a", "a"), ("b", "a")] {
        let refusal = users.change(&change(grant("role", Kind::Read, key, range_end)));
        assert_eq!(refusal, Err(Unauthorized::InvalidManagement), "{key:?} to {range_end:?}");
    }
}

#[test]
fn permissions_from_etcd_are_sorted_and_merged() {
    let of = |(kind, key): (Kind, &'static str)| Permission {
        kind: kind.into(),
        key: key.into(),
        range_end: Bytes::new(),
    };
    let given =
        [(Kind::Read, "c"), (Kind::Read, "a"), (Kind::Write, "b"), (Kind::Write, "c"), (Kind::Read, "a")];
    let expected = [(Kind::Read, "a"), (Kind::Write, "b"), (Kind::ReadWrite, "c")];
    assert_eq!(sorted_permissions(given.map(of).into()), expected.map(of));
}

#[test]
fn a_log_shows_no_hash() {
    assert!(!format!("{:?}", users_with(vec![])).contains("hash"));
}

/// Short keys with few letters, so that ranges overlap.
fn key() -> impl Strategy<Value = String> {
    "[ab]{1,3}"
}

proptest! {
    /// A range is allowed exactly if each of its keys is allowed.
    #[test]
    fn a_range_is_allowed_when_all_its_keys_are(
        granted in vec((key(), key()), 0..5),
        (start, end) in (key(), key()),
    ) {
        let granted: Vec<_> = granted.into_iter().filter(|(start, end)| start < end).collect();
        let grants = granted.iter().map(|(start, end)| grant("role", Kind::Read, start, end)).collect();
        let users = users_with(grants);
        let may = |range: KeyRange| users.authorize(alice(users.revision()), Access::Read(&range)).is_ok();
        prop_assert_eq!(
            may(KeyRange::One(start.clone().into())),
            granted.iter().any(|(from, to)| *from <= start && start < *to)
        );
        if start < end {
            // Coverage can change only at the ends of the granted ranges.
            let mut places: Vec<&String> = granted.iter().flat_map(|(from, to)| [from, to]).collect();
            places.push(&start);
            let within = places.into_iter().filter(|key| start <= **key && **key < end);
            let expected = within.into_iter().all(|key| may(KeyRange::One(key.clone().into())));
            prop_assert_eq!(may(KeyRange::Between(start.into(), end.into())), expected);
        }
    }
}
