//! Tests of the authors of versions: which command gives which author, and that the author survives everything.

use pb::caller::Who;
use pb::change_users::Change as UserChange;
use pb::permission::Kind;

use super::*;
use crate::model::users::tests as users;

fn by(name: &str, command: Command) -> Command {
    Command {
        caller: Some(pb::Caller { who: Some(Who::User(name.into())), auth_revision: u64::MAX }),
        ..command
    }
}

fn expiry(id: i64) -> Command {
    let caller = Some(pb::Caller { who: Some(Who::Member(1)), auth_revision: 0 });
    Command { caller, ..Op::LeaseExpire(LeaseExpire { ids: vec![id], until_ms: u64::MAX }).into() }
}

fn change_users(change: UserChange) -> Command {
    by(ROOT, Op::ChangeUsers(pb::ChangeUsers { change: Some(change) }).into())
}

/// Adds root and alice, who may write all keys, and turns authentication on.
fn enable_authentication() -> Vec<Command> {
    let setup = users::setup(vec![users::grant("role", Kind::ReadWrite, "a", "z")]);
    setup.into_iter().map(|change| Op::ChangeUsers(change).into()).collect()
}

fn user(name: &str) -> Option<Author> {
    Some(Author::User(name.to_owned()))
}

/// The author of each version of the key, oldest first.
fn authors(store: &Store, key: &str) -> Vec<Option<Author>> {
    let all = PageLimit { rows: 100, bytes: usize::MAX };
    let versions = store.key_history(key.as_bytes(), None, all).expect("readable").versions;
    versions.iter().rev().map(|it| store.author_of(key.as_bytes(), it.revision).expect("readable")).collect()
}

/// A store in which the key `k` has been changed in every way, and the authors of these changes.
fn with_every_kind_of_change() -> (Fixture, Vec<Option<Author>>) {
    let mut fixture = Fixture::new();
    fixture.apply(vec![grant(1, 9), grant(2, 9), grant(3, 9), by("unchecked", put_with("k", 1)), expiry(1)]);
    let mut expected = vec![None, Some(Author::Expiry)];

    fixture.apply(enable_authentication());
    for (name, command) in [
        ("alice", put("k", vec![b' '; 1000])),
        (ROOT, delete("k", "")),
        ("alice", increment("k", 1)),
        (ROOT, delete("a", "z")),
        ("alice", txn([operation(txn([operation(put_with("k", 2))]))])),
        (ROOT, Op::LeaseRevoke(LeaseRevoke { id: 2 }).into()),
        ("alice", put_with("k", 3)),
    ] {
        fixture.apply_one(by(name, command));
        expected.push(user(name));
    }

    fixture.apply_one(expiry(3));
    expected.push(Some(Author::Expiry));
    (fixture, expected)
}

#[tokio::test]
async fn authors_survive_a_flush_a_crash_and_a_snapshot() {
    let (fixture, expected) = with_every_kind_of_change();
    assert_eq!(authors(&fixture.store, "k"), expected);
    let hash = fixture.store.state_hash().expect("readable");

    fixture.flush_all().await;
    let (fixture, other) = (fixture.crash(), Fixture::new());
    snapshots::copy(&fixture.store, &other.store).await;
    for store in [&fixture.store, &other.store] {
        assert_eq!(authors(store, "k"), expected);
        assert_eq!(store.state_hash().expect("readable"), hash);
    }
}

#[tokio::test]
async fn full_and_continuous_backups_carry_the_authors() {
    let (fixture, expected) = with_every_kind_of_change();
    fixture.flush_all().await;
    let full = backups::try_backup(&fixture.store).expect("a backup");
    assert_eq!(authors(&backups::restored(&full, 0).store, "k"), expected);

    let mut page = ChangePageEncoder::after(1);
    page.add(fixture.store.history(1, PageLimit { rows: 0, bytes: usize::MAX }).expect("readable"));
    let stored = page.finish(&fixture.store, None).concat();
    let later = IncrementalChanges {
        after: 1,
        pages: Box::new(move |each| each(prost::Message::decode(&stored[..]).expect("a page"))),
        users: None,
    };
    let empty = backups::try_backup(&Fixture::new().store).expect("a backup");
    let disk = FakeDisk::new();
    let backup = BackupFile::open(&empty[..], false).expect("whole").continued(later);
    backup
        .restore(None, &(Arc::new(disk.boot()) as _), &Workers::Threads, Bytes::new(), 0)
        .expect("restores");
    assert_eq!(authors(&Fixture::on(disk).store, "k"), expected);
}

#[tokio::test]
async fn the_current_value_keeps_its_author_after_a_compaction_and_without_its_user() {
    let mut fixture = Fixture::new();
    fixture.apply(enable_authentication());
    fixture.apply(vec![by(ROOT, put("k", "1")), by("alice", put("k", "2")), by(ROOT, put("other", "1"))]);
    fixture.apply(vec![change_users(UserChange::DeleteUser("alice".into())), by(ROOT, compact(4))]);
    fixture.flush_all().await;
    fixture.store.swept(4).await;
    assert_eq!(authors(&fixture.store, "k"), [user("alice")]);
}

#[tokio::test]
async fn nothing_is_recorded_while_a_rollback_is_possible() {
    let mut fixture = Fixture::new();
    let mut commands = enable_authentication();
    commands.extend([by("alice", grant(1, 9)), by("alice", put_with("k", 1)), expiry(1)]);
    let at = fixture.next_id();
    fixture.store.apply(at, &CommandBatch { format: 6, ..batch(at.index, commands) }, true).expect("applies");
    fixture.flush_all().await;
    assert_eq!(fixture.store.inner.shared.state.read().view.meta.format, 3);

    // Once the cluster has adopted the format, entries may have older ones again.
    fixture.apply(Vec::new());
    fixture.apply_uncompressed(vec![by("alice", put("k", "1"))]);
    fixture.flush_all().await;
    assert_eq!(authors(&fixture.store, "k"), [None, None, user("alice")]);
    assert_eq!(fixture.store.inner.shared.state.read().view.meta.format, 4);
}

#[tokio::test]
async fn a_long_name_is_cut_and_its_space_is_predicted() {
    let name = "é".repeat(5000);
    let mut fixture = Fixture::new();
    fixture.apply(enable_authentication());
    fixture.apply(vec![
        change_users(UserChange::AddUser(pb::User { name: name.clone(), ..pb::User::default() })),
        change_users(UserChange::GrantRole(pb::UserRole { user: name.clone(), role: ROOT.into() })),
    ]);
    fixture.apply((0..100).map(|n| by(ROOT, put(format!("k{n}"), "1"))).collect());
    fixture.flush_all().await;

    let (before, ceiling) = (fixture.store.stats().row_bytes, fixture.store.max_tombstone_bytes());
    let predicted = fixture.store.tombstone_bytes(&Deletion::Range(KeyRange::default()), u64::MAX).await;
    fixture.apply_one(by(&name, delete("a", "z")));
    fixture.flush_all().await;
    let grown = fixture.store.stats().row_bytes - before;
    assert!(grown <= predicted && predicted <= ceiling, "{grown}, {predicted}, {ceiling}");
    assert_eq!(authors(&fixture.store, "k0")[1], user(&format!("{}…", "é".repeat(126))));
}
