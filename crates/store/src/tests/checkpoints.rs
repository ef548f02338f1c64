//! Tests of the checkpoints of the index. A boot with a checkpoint must find the same index as a
//! start that reads every row, no matter how the database has changed since. A checkpoint that does
//! not fit must not be used.

use super::compaction::sweep_to_the_end;
use super::*;
use crate::boot::checkpoint::{self, CHECKPOINT_FILE, CheckpointWriter};
use crate::boot::load::{LoadedKeys, LoadedRow};

/// Checks that a store without unflushed changes has the same index as its database, row by row. Returns
/// the number of rows that the boot had to read.
pub(crate) fn same_as_all_rows(store: &Store) -> u64 {
    let state = store.inner.shared.state.read();
    let reopened = testing::reopen(&state.view).expect("loads");
    assert_eq!(testing::compare(&state, &reopened), Ok(()));
    state.rows_read
}

fn rows(store: &Store) -> u64 {
    store.inner.shared.state.read().view.row_count().expect("counts")
}

fn write_checkpoint(fixture: &Fixture, bytes: &[u8]) {
    let file = fixture.disk.boot().open(CHECKPOINT_FILE, true).expect("opens");
    file.set_len(0).and_then(|()| file.write_synced(0, bytes)).expect("writes");
}

/// A store with a checkpoint, and with keys that have several versions. One of the keys is deleted.
pub(crate) async fn with_checkpoint() -> Fixture {
    let mut fixture = Fixture::new();
    for n in 0..40u32 {
        fixture.apply(vec![put(format!("key {}", n % 12), "value"), put(format!("once {n}"), "value")]);
    }
    fixture.apply_one(delete("key 3", ""));
    fixture.flush_all().await;
    fixture.store.checkpoint().await.expect("a checkpoint");
    fixture
}

#[tokio::test]
async fn startup_reads_only_the_rows_after_the_checkpoint() {
    let mut fixture = with_checkpoint().await;
    fixture.apply(vec![put("key 3", "again"), put("key 4", "more")]);
    fixture.flush_all().await;
    let fixture = fixture.kill();
    assert_eq!(same_as_all_rows(&fixture.store), 2);
    // A power cut leads to the same result, because a complete checkpoint is on disk.
    assert_eq!(same_as_all_rows(&fixture.crash().store), 2);
}

/// The flush ends with a full transaction and leaves entries behind, as every flush does under a heavy load.
#[tokio::test]
async fn a_store_that_never_catches_up_writes_checkpoints_too() {
    let mut fixture = Fixture::new();
    let rows = worker::CHECKPOINT_ROWS;
    let value = "v".repeat((FLUSH_EARLY_BYTES / rows) as usize);
    fixture.apply((0..rows).map(|n| put(format!("key {n}"), value.clone())).collect());
    fixture.apply_one(put("not durable yet", "value"));

    fixture.store.log_is_durable_upto(fixture.next - 2);
    fixture.store.flush().await.expect("a flush");
    assert!(fixture.disk.boot().list("").expect("a list").contains(&CHECKPOINT_FILE.to_owned()));
    assert_eq!(same_as_all_rows(&fixture.crash().store), 0);
}

/// The counter-test: without a checkpoint, a boot reads all rows.
#[tokio::test]
async fn without_a_checkpoint_startup_reads_every_row() {
    let fixture = with_checkpoint().await;
    fixture.disk.boot().remove(CHECKPOINT_FILE).expect("removed");
    let fixture = fixture.kill();
    assert_eq!(same_as_all_rows(&fixture.store), rows(&fixture.store));
}

/// A boot reads the rows in the order of the file.
#[tokio::test]
async fn rows_in_reverse_order_make_the_same_index() {
    let fixture = with_checkpoint().await;
    let state = fixture.store.inner.shared.state.read();
    let mut rows = Vec::new();
    let scanned = crate::database::all_rows::scan_after(&state.view, 0, &mut |run| {
        rows.extend(run.map(|(id, encoded)| LoadedRow::decode(id, encoded).expect("a row")));
        Ok(())
    });
    scanned.expect("readable");
    rows.reverse();

    let mut keys = LoadedKeys::default();
    keys.add(rows);
    assert_eq!(testing::compare(&state, &keys.finish(&state.view).expect("loads")), Ok(()));
}

#[tokio::test]
async fn rows_swept_after_the_checkpoint_leave_the_index() {
    let mut fixture = with_checkpoint().await;
    let at = fixture.store.revision();
    for upto in [at - 30, at - 7, at] {
        fixture.apply(vec![put("key 5", "more"), compact(upto)]);
        fixture.flush_all().await;
        sweep_to_the_end(&fixture).await;
        fixture = fixture.kill();
        assert!(same_as_all_rows(&fixture.store) < 4, "the checkpoint was of use");
    }
}

/// Like the test above, but in the middle of a pass. Some rows were replaced before the checkpoint,
/// some after it, and some never. The clock is paused, because the store's timer would otherwise take steps that
/// the test does not see.
#[tokio::test(start_paused = true)]
async fn rows_swept_by_an_unfinished_pass_leave_the_index() {
    let mut fixture = Fixture::new();
    for n in 0..600u32 {
        let key = if n % 5 == 0 { format!("once {n}") } else { format!("key {}", n % 70) };
        fixture.apply_one(if n % 11 == 0 { delete(key, "") } else { put(key, "value") });
    }
    fixture.flush_all().await;
    fixture.store.checkpoint().await.expect("a checkpoint");
    let at = fixture.store.revision();
    for n in 0..50u32 {
        fixture.apply_one(put(format!("key {n}"), "after"));
    }
    fixture.flush_all().await;
    let (mut steps, mut removed) = (0, 0);
    for goal in [at - 250, at + 20] {
        fixture.apply_one(compact(goal));
        let is_behind = |fixture: &Fixture| fixture.store.inner.shared.state.read().view.meta.needs_sweep();
        fixture.flush_all().await;
        while is_behind(&fixture) {
            let before = rows(&fixture.store);
            fixture.store.flush().await.expect("flushes");
            (steps, removed) = (steps + 1, removed + before - rows(&fixture.store));
            fixture = fixture.kill();
            let read = same_as_all_rows(&fixture.store);
            assert_eq!(read < 60, goal <= at, "{read} rows were read after step {steps}");
        }
    }
    assert!(steps > 2 && removed > 200, "{steps} steps, {removed} rows removed");
}

/// A tombstone after the checkpoint may be removed already. If so, no row tells that its key is
/// deleted.
#[tokio::test]
async fn a_sweep_beyond_the_checkpoint_makes_it_useless() {
    let mut fixture = with_checkpoint().await;
    fixture.apply_one(delete("key 5", ""));
    fixture.apply(vec![put("key 6", "more"), compact(fixture.store.revision() + 1)]);
    fixture.flush_all().await;
    sweep_to_the_end(&fixture).await;
    let fixture = fixture.kill();
    assert_eq!(same_as_all_rows(&fixture.store), rows(&fixture.store));
    assert_eq!(fixture.store.get(b"key 5", None), Ok(None));
}

#[tokio::test]
async fn a_checkpoint_of_another_database_is_ignored() {
    let (one, other) = (with_checkpoint().await, with_checkpoint().await);
    let foreign = one.disk.contents(CHECKPOINT_FILE).expect("a checkpoint");
    write_checkpoint(&other, &foreign);
    let other = other.kill();
    assert_eq!(same_as_all_rows(&other.store), rows(&other.store));
}

#[tokio::test]
async fn a_checkpoint_ahead_of_the_database_is_ignored() {
    let mut fixture = with_checkpoint().await;
    let database = fixture.disk.contents(database::STATE_FILE).expect("a database");
    fixture.apply(vec![put("key 1", "later")]);
    fixture.flush_all().await;
    fixture.store.checkpoint().await.expect("a checkpoint");
    fixture.disk.kill();
    // The database is restored from a backup, but the checkpoint is not.
    let file = fixture.disk.boot().open(database::STATE_FILE, true).expect("opens");
    file.set_len(0).and_then(|()| file.write_synced(0, &database)).expect("writes");
    let fixture = Fixture::on(fixture.disk);
    assert_eq!(same_as_all_rows(&fixture.store), rows(&fixture.store));
}

#[tokio::test]
async fn a_snapshot_takes_the_checkpoint_with_it() {
    let (one, other) = (with_checkpoint().await, with_checkpoint().await);
    snapshots::copy(&one.store, &other.store).await;
    assert_eq!(other.disk.contents(CHECKPOINT_FILE), None);
    let other = other.kill();
    assert_eq!(same_as_all_rows(&other.store), rows(&other.store));
    other.store.checkpoint().await.expect("a checkpoint");
    assert_eq!(same_as_all_rows(&other.kill().store), 0);
}

#[tokio::test]
async fn a_corrupt_checkpoint_is_ignored() {
    let fixture = with_checkpoint().await.kill();
    assert_eq!(same_as_all_rows(&fixture.store), 0, "whole, it is of use");
    let len = fixture.disk.contents(CHECKPOINT_FILE).expect("a checkpoint").len() as u64;
    let whole = fixture.disk.contents(CHECKPOINT_FILE).expect("a checkpoint");
    let mut fixture = fixture;
    for offset in (0..len).step_by(11) {
        write_checkpoint(&fixture, &whole);
        fixture.disk.flip(CHECKPOINT_FILE, offset, 0x10).expect("flips");
        fixture = fixture.kill();
        assert_eq!(same_as_all_rows(&fixture.store), rows(&fixture.store), "a bit flipped at {offset}");
        assert_eq!(fixture.disk.contents(CHECKPOINT_FILE), None, "the next boot need not read it");
    }
    for cut in (0..whole.len()).step_by(7) {
        write_checkpoint(&fixture, &whole[..cut]);
        fixture = fixture.kill();
        assert_eq!(same_as_all_rows(&fixture.store), rows(&fixture.store), "cut at {cut}");
    }
    write_checkpoint(&fixture, &whole);
    assert_eq!(same_as_all_rows(&fixture.kill().store), 0, "whole again, it is of use again");
}

#[tokio::test]
async fn a_checkpoint_that_repeats_its_keys_is_refused() {
    let fixture = with_checkpoint().await;
    let whole = fixture.disk.contents(CHECKPOINT_FILE).expect("a checkpoint");
    let edited = snapshots::edit_frames(crate::model::frame::CHECKPOINT, &whole, |frames| {
        frames.insert(1, frames[1].clone())
    });
    write_checkpoint(&fixture, &edited);

    let error = checkpoint::read(&fixture.disk.boot()).map(drop).expect_err("refused");
    assert_eq!(error.to_string(), "a key of the checkpoint is out of place");
}

/// The steps of the checkpoint alternate with writes and flushes.
#[tokio::test]
async fn a_checkpoint_is_consistent_despite_concurrent_writes() {
    let mut fixture = Fixture::new();
    let key = |n: u32| format!("{n:05} {}", "long ".repeat(20));
    fixture.apply_one(Command {
        op: Some(Op::LeaseGrant(LeaseGrant { id: 1, ttl_s: 900 })),
        ..Command::default()
    });
    for first in (0..9_000).step_by(1_000) {
        fixture.apply((first..first + 1_000).map(|n| put(key(n * 2), "1")).collect());
    }
    fixture.apply((0..4_500).map(|n| delete(key(n * 4), "")).collect());
    fixture.flush_all().await;
    let shared = fixture.store.inner.shared.clone();
    let view = shared.state.read().view.clone();
    let mut checkpoint_writer =
        CheckpointWriter::begin(&shared.disk, &view).expect("begins").expect("there are rows");
    let mut steps = 0;
    while !checkpoint_writer.step(&shared).expect("a step") {
        // The writes change keys, delete keys, create deleted keys again, and add new ones. Some
        // are flushed, and they lie before and after the position of the checkpoint.
        let some = |by: u32| (0..9_000).filter(move |n| n % 10 == by);
        fixture.apply(some(steps).map(|n| leased_put(key(n * 2))).collect());
        fixture.apply(some(steps + 1).map(|n| delete(key(n * 2), "")).collect());
        fixture.apply(some(steps + 2).map(|n| put(key(n * 2 + 1), "3")).collect());
        if steps % 2 == 0 {
            fixture.flush_all().await;
        }
        steps += 1;
    }
    assert!(steps >= 3, "{steps} steps");
    fixture.flush_all().await;
    let later = rows(&fixture.store) - view.row_count().expect("counts");
    drop((view, checkpoint_writer));
    let fixture = fixture.kill();
    assert_eq!(same_as_all_rows(&fixture.store), later);
}

fn leased_put(key: String) -> Command {
    let put = Put { key: key.into(), value: Bytes::from_static(b"2"), lease: 1, ..Put::default() };
    Command::from(Op::Put(put))
}

/// The failure of a checkpoint does not stop the node. If the disk has a problem, the log and the
/// database report it.
#[tokio::test]
async fn a_checkpoint_that_cannot_be_written_is_given_up() {
    let mut fixture = with_checkpoint().await;
    fixture.apply(vec![put("key 1", "later")]);
    fixture.flush_all().await;
    fixture.disk.fail_syncs(true);
    fixture.store.checkpoint().await.expect("no error of the store");
    fixture.disk.fail_syncs(false);
    fixture.apply(vec![put("key 1", "later still")]);
    fixture.flush_all().await;
    let fixture = fixture.kill();
    assert_eq!(same_as_all_rows(&fixture.store), 2, "the one before is still there");
}
