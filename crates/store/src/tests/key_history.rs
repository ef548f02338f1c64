//! Tests of the history of one key, and of the times of revisions. Random histories are in `properties`.

use super::*;

const ALL: PageLimit = PageLimit { rows: 1000, bytes: usize::MAX };

/// The revisions and values of a key's versions, newest first.
fn versions(fixture: &Fixture, key: &[u8]) -> Vec<(Revision, Option<Bytes>)> {
    let history = fixture.store.key_history(key, None, ALL).expect("readable");
    history.versions.into_iter().map(|version| (version.revision, version.kv.map(|kv| kv.value))).collect()
}

#[tokio::test]
async fn a_deletion_is_a_version_until_it_is_compacted() {
    let mut fixture = Fixture::new();
    for command in [put("a", "1"), delete("a", ""), put("b", "1"), put("a", "2")] {
        fixture.apply_one(command);
    }
    let all = [(5, Some("2".into())), (3, None), (2, Some("1".into()))];
    assert_eq!(versions(&fixture, b"a"), all);
    fixture.apply_one(compact(3));
    assert_eq!(versions(&fixture, b"a"), all[..2], "as at the compacted revision");
    fixture.apply_one(compact(4));
    assert_eq!(versions(&fixture, b"a"), all[..1]);
    assert_eq!(versions(&fixture, b"b"), [(4, Some("1".into()))]);
    assert_eq!(versions(&fixture, b"c"), []);
}

#[tokio::test]
async fn a_page_ends_where_its_values_get_long() {
    let mut fixture = Fixture::new();
    (0..10).for_each(|_| drop(fixture.apply_one(put("a", "x".repeat(1000)))));
    let limit = PageLimit { rows: 1000, bytes: 2500 };
    let page = fixture.store.key_history(b"a", None, limit).expect("readable");
    assert_eq!((page.versions.len(), page.more), (3, true));
    let rest = fixture.store.key_history(b"a", Some(9), ALL).expect("readable");
    assert_eq!((rest.versions.len(), rest.more), (7, false));
}

#[tokio::test]
async fn times_survive_restarts_and_snapshots() {
    let mut fixture = Fixture::new();
    (0..20).for_each(|n| drop(fixture.apply_one(put("a", n.to_string()))));
    let times =
        |fixture: &Fixture| (1..=22).map(|revision| fixture.store.time_of(revision)).collect::<Vec<_>>();
    let before = times(&fixture);
    assert_eq!((before[0], before[1], before[21]), (None, Some(time_ms(0)), None));
    fixture.flush_all().await;
    fixture = fixture.crash();
    assert_eq!(times(&fixture), before);
    fixture.store.shrink().await.expect("a smaller file");
    assert_eq!(times(&fixture.kill()), before);
}

/// An older version of this program makes revisions, but records no times for them.
#[tokio::test]
async fn times_with_a_gap_are_not_used() {
    let mut fixture = Fixture::new();
    fixture.apply_one(put("a", "1"));
    fixture.flush_all().await;
    let Fixture { disk, store, .. } = fixture;
    drop(store);
    disk.kill();
    let found = crate::CheckedDatabase::read(&disk, &bellwether_base::env::Workers::Threads).expect("intact");
    let database =
        Database::open(&(Arc::new(disk.boot()) as Arc<dyn Disk>), found.map(|it| it.file), 0).expect("opens");
    let mut meta = database.view().expect("readable").meta.clone();
    meta.has_times = false;
    database.write(|_| Ok((meta, ()))).expect("writes");
    drop(database);
    disk.kill();
    let mut fixture = Fixture::on(disk);
    assert_eq!(fixture.store.time_of(2), None);
    fixture.apply_one(put("a", "2"));
    assert_eq!((fixture.store.time_of(2), fixture.store.time_of(3)), (None, Some(time_ms(1))));
}

#[tokio::test]
async fn a_revision_has_the_time_of_its_own_entry() {
    let mut fixture = Fixture::new();
    for revision in 2..6 {
        for _ in 0..revision {
            fixture.apply(vec![delete("missing", "")]);
        }
        fixture.apply(vec![put("a", "1")]);
        assert_eq!(fixture.store.time_of(revision), Some(time_ms(fixture.next - 1)));
    }
}
