//! Tests of the history of one key, and of the times of revisions. Random histories are in `properties`.

use super::*;

const ALL: PageLimit = PageLimit { rows: 1000, bytes: usize::MAX };

/// The revisions and values of a key's versions, newest first.
fn versions(bench: &Bench, key: &[u8]) -> Vec<(Revision, Option<Bytes>)> {
    let history = bench.store.key_history(key, None, ALL).expect("readable");
    history.versions.into_iter().map(|version| (version.revision, version.kv.map(|kv| kv.value))).collect()
}

#[tokio::test]
async fn a_deletion_is_a_version_until_it_is_compacted() {
    let mut bench = Bench::new();
    for command in [put("a", "1"), delete("a", ""), put("b", "1"), put("a", "2")] {
        bench.apply_one(command);
    }
    let all = [(5, Some("2".into())), (3, None), (2, Some("1".into()))];
    assert_eq!(versions(&bench, b"a"), all);
    bench.apply_one(compact(3));
    assert_eq!(versions(&bench, b"a"), all[..2], "as at the compacted revision");
    bench.apply_one(compact(4));
    assert_eq!(versions(&bench, b"a"), all[..1]);
    assert_eq!(versions(&bench, b"b"), [(4, Some("1".into()))]);
    assert_eq!(versions(&bench, b"c"), []);
}

#[tokio::test]
async fn a_page_ends_where_its_values_get_long() {
    let mut bench = Bench::new();
    (0..10).for_each(|_| drop(bench.apply_one(put("a", "x".repeat(1000)))));
    let limit = PageLimit { rows: 1000, bytes: 2500 };
    let page = bench.store.key_history(b"a", None, limit).expect("readable");
    assert_eq!((page.versions.len(), page.more), (3, true));
    let rest = bench.store.key_history(b"a", Some(9), ALL).expect("readable");
    assert_eq!((rest.versions.len(), rest.more), (7, false));
}

#[tokio::test]
async fn times_survive_restarts_and_snapshots() {
    let mut bench = Bench::new();
    (0..20).for_each(|n| drop(bench.apply_one(put("a", n.to_string()))));
    let times = |bench: &Bench| (1..=22).map(|revision| bench.store.time_of(revision)).collect::<Vec<_>>();
    let before = times(&bench);
    assert_eq!((before[0], before[1], before[21]), (None, Some(time_ms(0)), None));
    bench.flush_all().await;
    bench = bench.crash();
    assert_eq!(times(&bench), before);
    bench.store.shrink().await.expect("a smaller file");
    assert_eq!(times(&bench.kill()), before);
}

/// An older version of this program makes revisions, but notes no times for them.
#[tokio::test]
async fn times_with_a_gap_are_not_used() {
    let mut bench = Bench::new();
    bench.apply_one(put("a", "1"));
    bench.flush_all().await;
    let Bench { disk, store, .. } = bench;
    drop(store);
    disk.kill();
    let found = crate::FoundTable::read(&disk, &bellwether_base::env::Workers::Threads).expect("sound");
    let table =
        Table::open(&(Arc::new(disk.boot()) as Arc<dyn Disk>), found.map(|it| it.file), 0).expect("opens");
    let mut meta = table.view().expect("readable").meta.clone();
    meta.has_times = false;
    table.write(|_| Ok((meta, ()))).expect("writes");
    drop(table);
    disk.kill();
    let mut bench = Bench::on(disk);
    assert_eq!(bench.store.time_of(2), None);
    bench.apply_one(put("a", "2"));
    assert_eq!((bench.store.time_of(2), bench.store.time_of(3)), (None, Some(time_ms(1))));
}
