//! Tests of the history of a range. `properties` calls [`check_pages`] after each event of its random histories.

use std::cmp::Reverse;
use std::sync::atomic::AtomicUsize;

use futures::FutureExt;

use super::*;
use crate::read::range::Unpaced;

/// A revision, a key, and its new and old versions.
type Listed = (Reverse<Revision>, Bytes, Option<KeyValue>, Option<KeyValue>);

fn take(history: &mut RangeHistory, limit: usize) -> Vec<(ChangeId, Listed)> {
    let changes = std::iter::from_fn(|| {
        let change = history.next(&Unpaced).now_or_never().expect("it never waits").expect("readable")?;
        let (row, previous) = history.read(change).expect("readable");
        let key = row.key.clone();
        let written = (!change.is_deletion()).then_some(row);
        Some((change.id(), (Reverse(change.id().revision), key, written, previous)))
    });
    changes.take(limit).collect()
}

fn merged_histories(store: &Store, range: &KeyRange) -> Vec<Listed> {
    let state = store.inner.shared.state.read();
    let keys: Vec<Bytes> = state.index.after(None).map(|(key, _)| Bytes::copy_from_slice(key)).collect();
    drop(state);

    let mut merged = Vec::new();
    for key in keys.iter().filter(|key| range.contains(key)) {
        let all = PageLimit { rows: 1000, bytes: usize::MAX };
        let versions = store.key_history(key, None, all).expect("readable").versions;
        for (place, version) in versions.iter().enumerate() {
            let previous = versions.get(place + 1).and_then(|older| older.kv.clone());
            merged.push((Reverse(version.revision), key.clone(), version.kv.clone(), previous));
        }
    }
    merged.sort_by_key(|listed| listed.0);
    merged
}

/// Paging through a range gives exactly the merged histories of its keys. With pages of one change, a page ends at
/// every place inside a revision.
pub(super) fn check_pages(store: &Store) {
    let prefix = KeyRange::Between("b".into(), "c".into());
    let middle = store.revision() / 2;
    for (range, since, limit) in
        [(KeyRange::default(), 0, 9), (KeyRange::default(), middle, 1), (prefix, 0, 1)]
    {
        let mut paged: Vec<(ChangeId, Listed)> = Vec::new();
        loop {
            let before = paged.last().map(|last| last.0);
            let page = take(&mut store.range_history(range.clone(), since, before), limit);
            if page.is_empty() {
                break;
            }
            paged.extend(page);
            assert!(paged.is_sorted_by(|newer, older| newer.0 > older.0), "{paged:?}");
        }

        let mut paged: Vec<Listed> = paged.into_iter().map(|(_, listed)| listed).collect();
        paged.sort_by_key(|listed| (listed.0, listed.1.clone()));
        let mut expected = merged_histories(store, &range);
        expected.retain(|(Reverse(revision), ..)| *revision > since);
        assert_eq!(paged, expected, "{range:?} since {since}, in pages of {limit}");
    }
}

#[tokio::test(start_paused = true)]
async fn writes_and_compactions_do_not_change_a_read_that_has_begun() {
    let mut fixture = Fixture::new();
    fixture.apply((0..20).map(|n| put(format!("{}", n % 3), n.to_string())).collect());
    let expected = take(&mut fixture.store.range_history(KeyRange::default(), 0, None), 100);
    assert_eq!(expected.len(), 20);

    let mut history = fixture.store.range_history(KeyRange::default(), 0, None);
    fixture.apply(vec![delete("0", "9"), put("a", "new"), compact(23)]);
    for _ in 0..3 {
        fixture.flush_all().await;
    }
    assert_eq!(take(&mut history, 100), expected);
}

#[tokio::test(start_paused = true)]
async fn a_snapshot_ends_a_read() {
    let mut fixture = Fixture::new();
    let mut other = Fixture::new();
    fixture.apply_one(put("a", "1"));
    for command in [put("a", "1"), put("a", "2"), compact(3)] {
        other.apply_one(command);
    }
    other.flush_all().await;

    let mut history = fixture.store.range_history(KeyRange::default(), 0, None);
    snapshots::copy(&other.store, &fixture.store).await;
    assert!(history.next(&Unpaced).await.is_err());
}

#[tokio::test(start_paused = true)]
async fn looking_at_the_leases_of_large_values_takes_many_steps() {
    struct Counted(AtomicUsize);
    impl Pace for Counted {
        async fn next_step(&self) {
            self.0.fetch_add(1, Ordering::Relaxed);
        }
    }

    let mut steps = Vec::new();
    for value_bytes in [1, 200_000] {
        let mut fixture = Fixture::new();
        fixture.apply(vec![put("a", vec![0; value_bytes]); 10]);
        let pace = Counted(AtomicUsize::new(0));
        let mut history = fixture.store.range_history(KeyRange::default(), 0, None);
        while let Some(change) = history.next(&pace).await.expect("readable") {
            assert_eq!(history.is_leased(change), Ok(false));
        }
        steps.push(pace.0.into_inner());
    }
    assert_eq!(steps[1], steps[0] + 10);
}
