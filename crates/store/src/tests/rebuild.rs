//! Tests of the smaller file for the table, which is written while the store is in use.

use super::compaction::sweep_to_the_end;
use super::*;

/// A store whose file is large enough to be rebuilt. Most of its keys are deleted.
async fn mostly_empty() -> Bench {
    let mut bench = Bench::new();
    for n in 0..400u32 {
        bench.apply_uncompressed(vec![put(format!("key {n}"), vec![n as u8; 12_000])]);
        if n % 50 == 0 {
            bench.flush_all().await;
        }
    }
    bench.apply(vec![delete("key 1", "key 9"), delete("key 9", "kez")]);
    bench
}

async fn flush_until(bench: &Bench, done: impl Fn(&Bench) -> bool) {
    for _ in 0..3000 {
        bench.flush_all().await;
        if done(bench) {
            return;
        }
    }
    panic!("it did not happen: {:?}", bench.store.stats());
}

#[tokio::test]
async fn the_file_shrinks_after_a_compaction_while_writes_go_on() {
    let mut bench = mostly_empty().await;
    bench.flush_all().await;
    let full = bench.store.stats();
    assert!(full.row_bytes > 4_000_000 && full.disk_bytes > full.row_bytes, "{full:?}");
    bench.apply_one(compact(bench.store.revision()));
    bench.flush_all().await;
    sweep_to_the_end(&bench).await;
    let swept = bench.store.stats();
    assert!(swept.row_bytes < 30_000, "what is gone is not counted: {swept:?}");
    let mut reader = bench.store.image().expect("an image");
    for n in 0..40u32 {
        bench.apply_one(put(format!("new {n}"), vec![1; 100]));
        bench.flush_all().await;
    }
    flush_until(&bench, |bench| bench.store.stats().disk_bytes < full.disk_bytes / 2).await;
    while reader.next_chunk().expect("the old file is there for who reads it").is_some() {}
    let hash = bench.store.state_hash().expect("hashes");
    bench.apply_one(put("after", "1"));
    bench.flush_all().await;
    let after = bench.store.state_hash().expect("hashes");
    let bench = bench.crash();
    assert_eq!(bench.store.state_hash().expect("hashes"), after);
    assert_ne!(hash, after, "the twin");
}

#[tokio::test]
async fn a_crash_while_the_file_is_made_leaves_the_old_one_or_the_new_one() {
    for operations in (0..400).step_by(7) {
        let mut bench = mostly_empty().await;
        bench.apply_one(compact(bench.store.revision()));
        bench.flush_all().await;
        sweep_to_the_end(&bench).await;
        bench.flush_all().await;
        let hash = bench.store.state_hash().expect("hashes");
        bench.disk.stop_after(operations);
        let whole = bench.store.shrink().await.is_ok();
        let bench = bench.crash_with(operations);
        assert_eq!(bench.store.state_hash().expect("hashes"), hash, "after {operations}");
        if whole {
            return;
        }
    }
}
