//! Tests of the rows that a compaction removes, also after a restart.

use super::*;

/// Takes all steps of a sweep at once. Otherwise the timer would spread them out.
pub(crate) async fn sweep_to_the_end(fixture: &Fixture) {
    while fixture.store.inner.shared.state.read().view.meta.needs_sweep() {
        fixture.store.flush().await.expect("flushes");
    }
}

/// Compacts the whole history, including the tombstones of the last revision, and waits for the sweep.
pub(crate) async fn compact_everything(fixture: &mut Fixture) {
    fixture.apply(vec![put("clock", "tick"), compact(fixture.store.revision() + 1)]);
    fixture.flush_all().await;
    sweep_to_the_end(fixture).await;
}

pub(crate) fn rows_in_database(store: &Store) -> usize {
    store.inner.shared.state.read().view.all_rows().expect("reads").count()
}

#[tokio::test(start_paused = true)]
async fn superseded_rows_and_tombstones_go_and_the_rest_stays() {
    let mut fixture = Fixture::new();
    fixture.apply(vec![put("kept", "1"), put("kept", "2"), put("gone", "1"), delete("gone", "")]);
    let at = fixture.store.revision();
    fixture.apply(vec![put("kept", "3"), compact(at)]);
    fixture.flush_all().await;
    sweep_to_the_end(&fixture).await;
    // Three rows are left: "kept" as it was at the compaction, "kept" as it is now, and the
    // tombstone of "gone", which is the last change at the compacted revision.
    assert_eq!(rows_in_database(&fixture.store), 3);
    let limit = PageLimit { rows: 1, bytes: usize::MAX };
    let page = fixture.store.history(at - 1, limit).expect("the compacted revision is kept");
    assert_eq!(page.rows[0].change, Change::Delete { key: "gone".into(), revision: at });
    assert!(fixture.store.history(at - 2, limit).is_err());
    assert_eq!(fixture.store.get(b"gone", None), Ok(None));
    let kept = fixture.store.get(b"kept", Some(at)).expect("readable").expect("there");
    assert_eq!((&kept.value[..], kept.version), (&b"2"[..], 2));
    // The next compaction removes the two older rows.
    fixture.apply(vec![compact(at + 1)]);
    fixture.flush_all().await;
    sweep_to_the_end(&fixture).await;
    assert_eq!(rows_in_database(&fixture.store), 1);
}

/// A pass begins at the revision where the last one ended, and so finds the row that this revision replaced again.
#[tokio::test(start_paused = true)]
async fn a_row_that_two_passes_remove_takes_no_other_version_with_it() {
    let mut fixture = Fixture::new();
    fixture.apply(vec![put("a", "1"), put("a", "2"), compact(3)]);
    fixture.flush_all().await;
    sweep_to_the_end(&fixture).await;

    fixture.apply(vec![put("b", "1"), put("a", "3"), compact(4)]);
    fixture.flush_all().await;
    sweep_to_the_end(&fixture).await;
    let then = fixture.store.get(b"a", Some(4)).expect("readable");
    assert_eq!(then.map(|kv| kv.value), Some("2".into()));
}

#[tokio::test(start_paused = true)]
async fn a_long_sweep_takes_many_steps_and_goes_on_after_a_crash() {
    let mut fixture = Fixture::new();
    for _ in 0..50 {
        fixture.apply((0..200).map(|n| put(format!("key {n}"), "value")).collect());
    }
    fixture.flush_all().await;
    fixture.apply(vec![compact(fixture.store.revision())]);
    fixture.flush_all().await;
    let hash = fixture.store.state_hash().expect("hashes");
    let after_one_step = rows_in_database(&fixture.store);
    assert!((201..10_000).contains(&after_one_step), "{after_one_step} rows after one step");

    let fixture = fixture.crash();
    assert_eq!(fixture.store.state_hash().expect("hashes"), hash);
    // On open, the timer continues the sweep.
    eventually(|| rows_in_database(&fixture.store) == 200).await;
    assert_eq!(fixture.store.state_hash().expect("hashes"), hash);
}

#[tokio::test(start_paused = true)]
async fn the_future_and_the_past_are_refused() {
    let mut fixture = Fixture::new();
    fixture.apply(vec![put("a", "1"), put("a", "2")]);
    let refused = |reply| matches!(reply, Reply::Refused { .. });
    assert!(refused(fixture.apply_one(compact(4))));
    assert!(refused(fixture.apply_one(when(Is::Exists(true), compact(3)))));
    assert_eq!(fixture.apply_one(compact(3)), Reply::Compacted { revision: 3 });
    assert!(refused(fixture.apply_one(compact(3))));
    assert!(refused(fixture.apply_one(compact(2))));
    assert!(fixture.store.get(b"a", Some(3)).is_ok(), "the compacted revision itself is readable");
    assert_eq!(fixture.store.get(b"a", Some(2)), Err(ReadError::Compacted { oldest: 3 }));
}

#[tokio::test(start_paused = true)]
async fn a_history_reader_is_not_affected_by_later_compactions() {
    let mut fixture = Fixture::new();
    fixture.apply(vec![put("a", "1")]);
    let mut reader = fixture.store.follow();
    // One compaction is in the same entry as the changes, and one comes later.
    fixture.apply(vec![put("a", "2"), put("a", "3"), delete("a", ""), put("b", "1"), compact(5)]);
    fixture.apply(vec![put("a", "4"), compact(7)]);
    for _ in 0..5 {
        fixture.flush_all().await;
    }
    let all = PageLimit { rows: 100, bytes: usize::MAX };
    assert!(fixture.store.history(reader.revision(), all).is_err(), "others cannot read it any more");
    let page = reader.read(all).expect("readable");
    let rows: Vec<&HistoryRow> = page.rows.iter().collect();
    let revisions: Vec<Revision> = rows.iter().map(|row| row.change.revision()).collect();
    assert_eq!((revisions, page.upto), (vec![3, 4, 5, 6, 7], 7));
    let value = |kv: &Option<KeyValue>| kv.as_ref().map(|kv| kv.value.clone());
    let replaced: Vec<_> = reader.replaced(&rows).expect("readable").iter().map(value).collect();
    assert_eq!(replaced, [Some("1".into()), Some("2".into()), Some("3".into()), None, None]);
    // Once the reader has moved on, the sweep removes the other rows.
    reader.move_to(page.upto);
    sweep_to_the_end(&fixture).await;
    assert_eq!(rows_in_database(&fixture.store), 2);
}
