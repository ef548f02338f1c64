//! A store needs memory for what it holds, not for all that it ever held.

use super::checkpoints::same_as_all_rows;
use super::compaction::{compact_everything, rows_in_database};
use super::*;
use crate::boot::checkpoint::{CHECKPOINT_FILE, NEW_CHECKPOINT_FILE};

fn job(number: u64) -> String {
    format!("jobs/{number:059}")
}

fn add_jobs(fixture: &mut Fixture, numbers: std::ops::Range<u64>) {
    fixture.apply(numbers.map(|number| put(job(number), "1")).collect());
}

#[tokio::test(start_paused = true)]
async fn keys_that_outlive_a_compaction_leave_the_index() {
    let mut fixture = Fixture::new();
    add_jobs(&mut fixture, 0..3_000);
    compact_everything(&mut fixture).await;

    fixture.apply((0..3_000).filter(|number| number % 100 > 0).map(|it| delete(job(it), "")).collect());
    compact_everything(&mut fixture).await;
    assert_eq!((fixture.store.old_versions(), fixture.store.index_memory().history_bytes), (0, 0));
    same_as_all_rows(&fixture.store);

    // The survivors have moved to other slots.
    let listed = fixture
        .store
        .range(&RangeQuery {
            range: KeyRange::of_request(&"jobs/".into(), &"jobs0".into()),
            ..everything(None)
        })
        .expect("readable");
    let survivors = (0..3_000).step_by(100).map(|number| (Bytes::from(job(number)), number + 2));
    assert!(listed.kvs.into_iter().map(|kv| (kv.key, kv.mod_revision)).eq(survivors));
}

#[tokio::test(start_paused = true)]
async fn a_key_that_was_busy_once_gives_its_memory_back() {
    let mut fixture = Fixture::new();
    fixture.apply((0..5_000).map(|_| put("busy", "1")).collect());
    fixture.apply_one(compact(fixture.store.revision() - 3));
    fixture.flush_all().await;
    compaction::sweep_to_the_end(&fixture).await;
    same_as_all_rows(&fixture.store);
}

#[tokio::test(start_paused = true)]
async fn a_deletion_turns_the_memory_of_keys_into_history() {
    let mut fixture = Fixture::new();
    let memory =
        |live_bytes, history_bytes| IndexMemory { live_bytes, history_bytes, peak_live_bytes: 240_000 };
    add_jobs(&mut fixture, 0..1_000);
    assert_eq!(fixture.store.index_memory(), memory(240_000, 0));

    fixture.apply_one(delete(job(600), "jobs0"));
    fixture.apply((250..600).map(|number| delete(job(number), "")).collect());
    assert_eq!(fixture.store.index_memory(), memory(60_000, 180_000));
    fixture.flush_all().await;
    let mut fixture = fixture.kill();
    assert_eq!(fixture.store.index_memory(), memory(60_000, 180_000), "a restart finds the peak again");

    add_jobs(&mut fixture, 250..1_000);
    assert_eq!(fixture.store.index_memory(), memory(240_000, 30_000));
}

/// A restart divides the history into 4,096 periods, which have two revisions each here.
#[tokio::test(start_paused = true)]
async fn a_restart_finds_the_peak_in_a_long_history() {
    let mut fixture = Fixture::new();
    fixture.apply((0..5_000).map(|_| put(job(0), "1")).collect());
    add_jobs(&mut fixture, 1..1_000);
    fixture.apply((0..10).map(|_| put(job(0), "1")).collect());
    fixture.apply_one(delete("jobs/", "jobs0"));
    fixture.flush_all().await;
    assert_eq!(fixture.kill().store.index_memory().peak_live_bytes, 240_000);
}

#[tokio::test(start_paused = true)]
async fn a_node_with_little_memory_keeps_fewer_leases_of_deleted_keys() {
    for (budget, is_one_deletion, unused) in [(u64::MAX, false, 0), (300, false, 1), (300, true, 0)] {
        let mut fixture = Fixture::new();
        fixture.store.set_budget(budget);
        for key in ["a", "b"].map(Bytes::from) {
            let lease = implicit_lease_id(&key, 1 << 40);
            let write = Put { key: key.clone(), lease, ..Put::default() };
            fixture.apply(vec![grant(lease, 3600), Command::from(Op::Put(write))]);
            if !is_one_deletion {
                fixture.apply_one(delete(key, ""));
            }
        }
        fixture.apply_one(delete("a", "c"));
        assert_eq!(fixture.store.unused_leases(10).len(), unused);
    }
}

#[tokio::test(start_paused = true)]
async fn a_smaller_file_is_given_up_if_the_memory_needs_the_sweep() {
    let mut fixture = Fixture::new();
    fixture.apply_uncompressed((0..4_000).map(|number| put(job(number), "v".repeat(1_000))).collect());
    fixture.apply_uncompressed(vec![delete(job(300), "jobs0"), put("clock", "tick")]);
    fixture.apply_uncompressed(vec![compact(fixture.store.revision())]);
    let shared = fixture.store.inner.shared.clone();
    while !shared.rebuilding.load(Ordering::Acquire) {
        fixture.flush_all().await;
    }

    fixture.store.set_short_of_memory(true);
    fixture.apply_uncompressed(vec![delete(job(0), ""), put("clock", "tock")]);
    fixture.apply_uncompressed(vec![compact(fixture.store.revision())]);
    for _ in 0..3 {
        fixture.flush_all().await;
    }
    assert!(!fixture.store.is_sweeping());
    same_as_all_rows(&fixture.store);
    same_as_all_rows(&fixture.crash().store);
}

#[tokio::test(start_paused = true)]
async fn a_checkpoint_is_given_up_if_the_memory_needs_the_sweep() {
    let mut fixture = Fixture::new();
    add_jobs(&mut fixture, 1..worker::CHECKPOINT_ROWS);
    fixture.flush_all().await;
    // The checkpoint is due with this row, and so small a flush takes only its first step.
    add_jobs(&mut fixture, 0..1);
    fixture.flush_all().await;
    assert!(fixture.disk.contents(NEW_CHECKPOINT_FILE).is_some());

    fixture.store.set_short_of_memory(true);
    fixture.apply(vec![delete(job(0), ""), compact(fixture.store.revision() + 1)]);
    fixture.flush_all().await;
    assert_eq!([NEW_CHECKPOINT_FILE, CHECKPOINT_FILE].map(|name| fixture.disk.contents(name)), [None, None]);
    compaction::sweep_to_the_end(&fixture).await;
    same_as_all_rows(&fixture.crash().store);
}

#[tokio::test(start_paused = true)]
async fn the_sweep_keeps_up_with_bulk_writes() {
    let mut fixture = Fixture::new();
    for round in 0..10 {
        let earlier = fixture.store.revision();
        add_jobs(&mut fixture, round * 500..(round + 1) * 500);
        fixture.apply(vec![delete("jobs/", "jobs0"), compact(earlier)]);
        fixture.flush_all().await;
    }
    let rows = rows_in_database(&fixture.store);
    assert!(rows <= 3_000, "{rows} of 10,000 rows are left");
}

#[tokio::test(start_paused = true)]
async fn no_boot_reads_a_checkpoint_of_keys_that_are_long_gone() {
    let mut fixture = Fixture::new();
    add_jobs(&mut fixture, 0..worker::MIN_OUTDATED_ROWS);
    fixture.apply(vec![delete("jobs/", "jobs0"), put("kept", "1")]);
    fixture.flush_all().await;
    fixture.store.checkpoint().await.expect("a checkpoint");

    fixture.apply_one(compact(fixture.store.revision()));
    fixture.flush_all().await;
    compaction::sweep_to_the_end(&fixture).await;
    assert_eq!(fixture.disk.contents(CHECKPOINT_FILE), None);

    // A clean stop writes a new one, although no row was added.
    fixture.store.checkpoint().await.expect("a checkpoint");
    assert_eq!(same_as_all_rows(&fixture.kill().store), 0);
}

#[tokio::test(start_paused = true)]
async fn the_memory_after_a_revert_and_a_compaction_is_known_beforehand() {
    let mut fixture = Fixture::new();
    add_jobs(&mut fixture, 0..1_000);
    add_jobs(&mut fixture, 0..100);
    fixture.apply_one(delete(job(900), "jobs0"));
    add_jobs(&mut fixture, 0..1);
    let target = fixture.store.revision();
    fixture.apply_one(delete(job(600), "jobs0"));
    add_jobs(&mut fixture, 0..50);
    add_jobs(&mut fixture, 2_000..2_010);

    let (store, pace) = (fixture.store.clone(), &crate::read::range::Unpaced);
    let total = |memory: IndexMemory| memory.live_bytes + memory.history_bytes;
    let mut planned = store.index_memory();
    let grown = total(planned) + store.index_growth_by_revert(KeyRange::default(), target, pace).await;
    for (numbers, was_live, is_live) in
        [(600..900, false, true), (0..50, true, true), (2_000..2_010, true, false)]
    {
        for key in numbers.map(job) {
            planned.add_change(key.as_bytes(), was_live, is_live);
            fixture.apply_one(if is_live { put(key, "1") } else { delete(key, "") });
        }
    }
    assert_eq!((store.index_memory(), total(planned)), (planned, grown));

    let freed = store.index_bytes_freed_by(target, pace).await;
    fixture.apply_one(compact(target));
    fixture.flush_all().await;
    compaction::sweep_to_the_end(&fixture).await;
    assert_eq!((freed, total(store.index_memory())), (100 * 240 + 101 * 20, grown - freed));
}
