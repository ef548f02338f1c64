//! Tests of the permissions that each command needs, when it arrives and when it is applied.

use std::sync::mpsc::{self, TryRecvError};

use pb::Unauthorized::{PermissionDenied, UserEmpty};
use pb::caller::Who;
use pb::change_users::Change;
use pb::permission::Kind;

use super::*;
use crate::model::users::tests as users;

/// Alice may read `r`, write `w`, and do both from `x` to `z`. Lease 1 has the key `w`, and lease 2 also `y` and `z`.
fn with_alice() -> Fixture {
    let mut fixture = Fixture::new();
    fixture.apply(vec![grant(1, 100), grant(2, 100), put_with("w", 1), put_with("y", 2), put_with("z", 2)]);
    let permissions = [(Kind::Read, "r", ""), (Kind::Write, "w", ""), (Kind::ReadWrite, "x", "z")];
    let permissions = permissions.map(|(kind, key, range_end)| users::grant("role", kind, key, range_end));
    fixture
        .apply(users::setup(permissions.into()).into_iter().map(|it| Op::ChangeUsers(it).into()).collect());
    fixture
}

fn assert_allowed(is_allowed: bool, commands: impl IntoIterator<Item = Command>) {
    let mut fixture = with_alice();
    let caller =
        pb::Caller { who: Some(Who::User("alice".into())), auth_revision: fixture.store.auth_revision() };
    for command in commands {
        assert_eq!(fixture.store.authorize(&command), Err(UserEmpty), "{command:?}");

        let command = Command { caller: Some(caller.clone()), ..command };
        let expected = if is_allowed { Ok(()) } else { Err(PermissionDenied) };
        assert_eq!(fixture.store.authorize(&command), expected, "{command:?}");
        assert_eq!(fixture.store.missing_permission(&command).is_none(), is_allowed, "{command:?}");
        let denial = Reply::Refused { why: Refusal::Unauthorized(PermissionDenied) };
        assert_eq!(fixture.apply_one(command.clone()) != denial, is_allowed, "{command:?}");
    }
}

/// An operation in each place of a transaction, whether or not its branch is chosen.
fn everywhere(part: TxnOp) -> [Command; 3] {
    let otherwise = Txn { failure: vec![part.clone()], ..Txn::default() };
    [Op::Txn(otherwise).into(), txn([part.clone()]), txn([operation(txn([part]))])]
}

fn alone_and_in_transactions(command: Command) -> impl Iterator<Item = Command> {
    everywhere(operation(command.clone())).into_iter().chain([command])
}

#[tokio::test]
async fn a_write_needs_the_permission_for_all_its_keys() {
    let allowed = [put_with("w", 0), delete("x", "z")];
    assert_allowed(true, allowed.into_iter().flat_map(alone_and_in_transactions));
    let denied = [put_with("r", 0), delete("r", ""), delete("x", "zz")];
    assert_allowed(false, denied.into_iter().flat_map(alone_and_in_transactions));
    assert_allowed(false, [increment("r", 1)]);
}

#[tokio::test]
async fn whatever_reveals_a_value_needs_the_permission_to_read_it() {
    for (key, is_allowed) in [("x", true), ("w", false)] {
        let compares = vec![Compare { key: key.into(), ..Compare::default() }];
        let commands = [put(key, "1"), delete(key, ""), Op::Txn(Txn { compares, ..Txn::default() }).into()];
        assert_allowed(is_allowed, commands.into_iter().flat_map(alone_and_in_transactions));
        assert_allowed(is_allowed, everywhere(reading(pb::Range { key: key.into(), ..Default::default() })));
        assert_allowed(is_allowed, [increment(key, 1)]);
    }
}

#[tokio::test]
async fn a_lease_needs_the_permission_to_write_all_its_keys() {
    for (id, is_allowed) in [(1, true), (2, false)] {
        assert_allowed(is_allowed, alone_and_in_transactions(put_with("x", id)));
        let changes = [Op::LeaseRenew(LeaseRenew { id }), Op::LeaseRevoke(LeaseRevoke { id })];
        assert_allowed(is_allowed, changes.map(Command::from));
    }
    assert_allowed(true, [grant(3, 100)]);
}

#[tokio::test]
async fn maintenance_needs_root() {
    let others = [
        Op::SetAlarm(Default::default()),
        Op::ChangeUsers(Default::default()),
        Op::LeaseExpire(Default::default()),
        Op::LeaseTick(LeaseTick {}),
    ];
    assert_allowed(false, others.map(Command::from).into_iter().chain([compact(2), mark(1)]));
}

#[tokio::test]
async fn a_read_is_checked_by_the_current_users() {
    let (open, secured) = (Fixture::new().store, with_alice().store);
    assert_eq!(open.authorize_access(Principal::Anonymous, Access::Root), Ok(()));
    let alice = Principal::User { name: "alice", revision: secured.auth_revision() };
    assert_eq!(secured.authorize_access(alice, Access::ReadKey(b"r")), Ok(()));
    assert_eq!(secured.authorize_access(alice, Access::ReadKey(b"w")), Err(PermissionDenied));
}

/// A new key for tokens takes two commands.
#[tokio::test]
async fn no_reader_sees_authentication_off_within_an_entry() {
    let mut fixture = with_alice();
    let member = pb::Caller { who: Some(Who::Member(1)), auth_revision: 0 };
    let [off, on] = [Change::Disable(pb::Nothing {}), Change::Enable(vec![8; 32].into())]
        .map(|change| Command::from(Op::ChangeUsers(pb::ChangeUsers { change: Some(change) })))
        .map(|command| Command { caller: Some(member.clone()), ..command });
    let store = fixture.store.clone();

    std::thread::scope(|scope| {
        // A panic drops the sender, too.
        let (_applying, ended) = mpsc::channel::<()>();
        scope.spawn(move || {
            while ended.try_recv() == Err(TryRecvError::Empty) {
                assert!(store.users().auth_enabled());
            }
        });
        // Only a reader that is already waiting could get in, so the entries are long.
        for _ in 0..50 {
            fixture.apply([&on, &off].into_iter().cycle().take(1001).cloned().collect());
        }
    });
    assert_eq!(fixture.store.users().token_key(), [8; 32]);
}
