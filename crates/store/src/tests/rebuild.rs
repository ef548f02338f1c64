//! Tests of the smaller file for the database, which is written while the store is in use.

use super::compaction::sweep_to_the_end;
use super::*;

/// A store whose file is large enough to be rebuilt. Most of its keys are deleted.
async fn mostly_empty() -> Fixture {
    let mut fixture = Fixture::new();
    for n in 0..400u32 {
        fixture.apply_uncompressed(vec![put(format!("key {n}"), vec![n as u8; 12_000])]);
        if n % 50 == 0 {
            fixture.flush_all().await;
        }
    }
    fixture.apply(vec![delete("key 1", "key 9"), delete("key 9", "kez")]);
    fixture
}

async fn flush_until(fixture: &Fixture, done: impl Fn(&Fixture) -> bool) {
    for _ in 0..3000 {
        fixture.flush_all().await;
        if done(fixture) {
            return;
        }
    }
    panic!("it did not happen: {:?}", fixture.store.stats());
}

#[tokio::test]
async fn the_file_shrinks_after_a_compaction_while_writes_continue() {
    let mut fixture = mostly_empty().await;
    fixture.flush_all().await;
    let full = fixture.store.stats();
    assert!(full.row_bytes > 4_000_000 && full.disk_bytes > full.row_bytes, "{full:?}");
    fixture.apply_one(compact(fixture.store.revision()));
    fixture.flush_all().await;
    sweep_to_the_end(&fixture).await;
    let swept = fixture.store.stats();
    assert!(swept.row_bytes < 30_000, "what is gone is not counted: {swept:?}");
    let mut reader = fixture.store.image().expect("an image");
    for n in 0..40u32 {
        fixture.apply_one(put(format!("new {n}"), vec![1; 100]));
        fixture.flush_all().await;
    }
    flush_until(&fixture, |fixture| fixture.store.stats().disk_bytes < full.disk_bytes / 2).await;
    while reader.next_chunk().expect("the old file is there for its reader").is_some() {}
    let hash = fixture.store.state_hash().expect("hashes");
    fixture.apply_one(put("after", "1"));
    fixture.flush_all().await;
    let after = fixture.store.state_hash().expect("hashes");
    let fixture = fixture.crash();
    assert_eq!(fixture.store.state_hash().expect("hashes"), after);
    assert_ne!(hash, after, "the twin");
}

/// A store that has begun to rebuild its file, and has some twenty steps left.
async fn rebuilding() -> Fixture {
    let mut fixture = mostly_empty().await;
    fixture.apply_uncompressed((0..25u8).map(|n| put(format!("kept {n}"), vec![n; 12_000])).collect());
    fixture.apply_one(compact(fixture.store.revision()));
    flush_until(&fixture, has_two_files).await;
    fixture
}

fn has_two_files(fixture: &Fixture) -> bool {
    fixture.disk.contents(crate::database::NEW_STATE_FILE).is_some()
}

#[tokio::test]
async fn a_rebuild_outruns_large_writes() {
    let mut fixture = rebuilding().await;
    // Each flush brings ten steps of new rows.
    for n in 0..10 {
        fixture.apply_uncompressed(vec![put("churn", vec![n; 100_000])]);
        fixture.flush_all().await;
    }
    assert!(!has_two_files(&fixture));
    assert!(fixture.store.stats().disk_bytes < 4_000_000, "{:?}", fixture.store.stats());
}

#[tokio::test]
async fn a_rebuild_gives_way_if_the_disk_fills_up() {
    let mut fixture = rebuilding().await;
    let (before, hash) = (fixture.store.stats().disk_bytes, fixture.store.state_hash().expect("hashes"));
    fixture.disk.set_capacity(Some(u64::MAX));
    let used = u64::MAX - fixture.disk.free_bytes().expect("it has a capacity");
    fixture.disk.set_capacity(Some(used + crate::upkeep::defragment::MIN_FREE_BYTES / 2));

    fixture.flush_all().await;
    assert!(!has_two_files(&fixture));
    assert_eq!(
        (fixture.store.stats().disk_bytes, fixture.store.state_hash().expect("hashes")),
        (before, hash)
    );

    fixture.disk.set_capacity(None);
    fixture.apply_one(put("after", "1"));
    flush_until(&fixture, |fixture| fixture.store.stats().disk_bytes < before / 2).await;
}

#[tokio::test]
async fn a_crash_while_the_file_is_made_leaves_the_old_one_or_the_new_one() {
    for operations in (0..400).step_by(7) {
        let mut fixture = mostly_empty().await;
        fixture.apply_one(compact(fixture.store.revision()));
        fixture.flush_all().await;
        sweep_to_the_end(&fixture).await;
        fixture.flush_all().await;
        let hash = fixture.store.state_hash().expect("hashes");
        fixture.disk.stop_after(operations);
        let whole = fixture.store.shrink().await.is_ok();
        let fixture = fixture.crash_with(operations);
        assert_eq!(fixture.store.state_hash().expect("hashes"), hash, "after {operations}");
        if whole {
            return;
        }
    }
}

/// The bytes of the database file that are not zero, because the fake disk fills a hole with zeros.
fn used_bytes(fixture: &Fixture) -> usize {
    let file = fixture.disk.open(crate::database::STATE_FILE, false).expect("the database");
    let mut bytes = vec![0; file.len().expect("a length") as usize];
    file.read_at(0, &mut bytes).expect("readable");
    bytes.chunks(4096).filter(|page| page.iter().any(|byte| *byte != 0)).count() * 4096
}

async fn release_all(fixture: &Fixture) {
    while fixture.store.release_space().await.expect("released") {}
}

#[tokio::test]
async fn free_pages_are_released_but_none_that_a_reader_or_a_restart_needs() {
    // Every second run of keys is deleted.
    for (value_bytes, keys, run) in [(12_000, 100, 1), (200, 4000, 1000), (200, 4000, 1), (1300, 1000, 1)] {
        let mut fixture = Fixture::new();
        let puts = (0..keys).map(|n| put(format!("{}/{n}", n / run % 2), vec![7; value_bytes]));
        fixture.apply_uncompressed(puts.collect());
        fixture.flush_all().await;
        release_all(&fixture).await;
        let (full, mut reader) = (used_bytes(&fixture), fixture.store.image().expect("an image"));

        fixture.apply_one(delete("0/", "00"));
        fixture.apply_one(put("after", "1"));
        fixture.apply_one(compact(fixture.store.revision()));
        fixture.flush_all().await;
        sweep_to_the_end(&fixture).await;
        release_all(&fixture).await;
        while reader.next_chunk().expect("a reader keeps its pages").is_some() {}
        drop(reader);

        // The lists of the pages that the reader has held take a commit of their own, and are large in so small a file.
        fixture.apply_one(put("last", "1"));
        fixture.flush_all().await;
        let hash = fixture.store.state_hash().expect("hashes");
        release_all(&fixture).await;
        let left = used_bytes(&fixture);
        assert!(left < full * 4 / 5, "values of {value_bytes} bytes: {left} of {full} bytes are left");
        assert_eq!(fixture.store.state_hash().expect("hashes"), hash);
        assert_eq!(fixture.crash().store.state_hash().expect("hashes"), hash);
    }
}

#[tokio::test]
async fn a_crash_during_a_repack_changes_no_row() {
    for operations in (0..).step_by(17) {
        let mut fixture = Fixture::new();
        let value = |n: usize| vec![n as u8; if n.is_multiple_of(97) { 9000 } else { n % 500 }];
        fixture.apply_uncompressed((0..1500).map(|n| put(format!("{}/{n}", n % 2), value(n))).collect());
        fixture.apply_one(delete("0/", "00"));
        fixture.apply_one(compact(fixture.store.revision()));
        fixture.flush_all().await;
        sweep_to_the_end(&fixture).await;
        let hash = fixture.store.state_hash().expect("hashes");

        fixture.disk.stop_after(operations);
        let mut step = Ok(true);
        while let Ok(true) = step {
            step = fixture.store.release_space().await;
        }
        let fixture = fixture.crash_with(operations);
        assert_eq!(fixture.store.state_hash().expect("hashes"), hash, "after {operations}");
        if step.is_ok() {
            return;
        }
    }
}
