//! Power cuts at every single change of the disk, and errors that must not be hidden.

use std::collections::BTreeSet;

use super::*;

/// Entries that put, delete and compact. Every call returns the same entries.
fn entries() -> Vec<Vec<Command>> {
    let mut entries = Vec::new();
    for n in 0..12u8 {
        let key = format!("key {}", n % 5);
        entries.push(vec![put(key.clone(), vec![n; 2_000]), put("all", vec![n])]);
        if n % 4 == 3 {
            entries.push(vec![delete(key, "")]);
            entries.push(vec![compact(u64::from(n) + 2)]);
        }
    }
    entries
}

/// The state hash after each entry, from a store that never fails.
fn hashes() -> Vec<[u8; 32]> {
    let mut fixture = Fixture::new();
    let mut hashes = vec![fixture.store.state_hash().expect("hashes").1];
    for entry in entries() {
        fixture.apply(entry);
        hashes.push(fixture.store.state_hash().expect("hashes").1);
    }
    hashes
}

/// The way in which the node stops.
#[derive(Clone, Copy, Debug)]
enum End {
    /// The power is cut. The seed decides which unsynced data the disk keeps.
    Power(u64),
    /// The process is killed, as by `kill -9`. All written data stays.
    Kill,
}

impl End {
    fn of(self, disk: &FakeDisk) {
        match self {
            End::Power(seed) => disk.crash(&mut SmallRng::seed_from_u64(seed)),
            End::Kill => disk.kill(),
        }
    }
}

/// Applies and flushes until the disk fails. Returns the number of entries that were certainly
/// flushed.
async fn run_until_failure(disk: &FakeDisk) -> usize {
    match open(disk) {
        Ok(store) => apply_and_flush(&store).await,
        Err(_) => 0,
    }
}

async fn apply_and_flush(store: &Store) -> usize {
    let mut flushed = 0;
    for (index, commands) in entries().into_iter().enumerate() {
        let at = LogId { term: 1, index: index as u64 };
        if store.apply(at, &batch(at.index, commands), true).is_err() {
            break;
        }
        store.log_is_durable_upto(at.index);
        if store.flush().await.is_ok() {
            flushed = index + 1;
        }
    }
    flushed
}

#[tokio::test(start_paused = true)]
async fn after_a_crash_at_any_change_the_state_is_that_after_some_entry() {
    let hashes = hashes();
    let whole = FakeDisk::new();
    assert_eq!(run_until_failure(&whole).await, entries().len());
    let changes = whole.stats().operations;
    assert!(changes > 200, "the script does little: {changes} operations");
    let mut found = BTreeSet::new();
    for count in 0..=changes {
        let end = if count % 3 == 2 { End::Kill } else { End::Power(count) };
        let disk = FakeDisk::new();
        disk.stop_after(count);
        let flushed = run_until_failure(&disk).await;
        end.of(&disk);
        let store = open(&disk).expect("opens after the crash");
        let applied = store.applied().last.map_or(0, |last| last.index as usize + 1);
        assert!(
            applied >= flushed,
            "flush said {flushed} entries, {applied} were there (change {count}, {end:?})"
        );
        assert_eq!(store.state_hash().expect("hashes").1, hashes[applied], "change {count}, {end:?}");
        found.insert(applied);
    }
    assert_eq!(found.len(), hashes.len(), "every state was found after some crash: {found:?}");
}

/// The counter-test: on a disk that ignores syncs, flushed entries are lost.
#[tokio::test(start_paused = true)]
async fn without_syncs_flushed_entries_are_lost() {
    let disk = FakeDisk::new();
    disk.ignore_syncs(true);
    let flushed = run_until_failure(&disk).await;
    End::Power(1).of(&disk);
    let kept = open(&disk).map_or(0, |store| store.applied().last.map_or(0, |last| last.index as usize + 1));
    assert!(kept < flushed, "{kept} of {flushed} entries");
}

#[tokio::test(start_paused = true)]
async fn nothing_beyond_the_durable_log_index_reaches_the_database() {
    let mut fixture = Fixture::new();
    fixture.apply(vec![put("a", "1")]);
    fixture.apply(vec![put("b", "2")]);
    fixture.store.flush().await.expect("flushes");
    assert_eq!(fixture.store.durable().last, None, "the log said nothing yet");
    fixture.store.log_is_durable_upto(0);
    fixture.store.flush().await.expect("flushes");
    assert_eq!(fixture.store.durable().last.map(|last| last.index), Some(0));
    assert!(fixture.store.get(b"b", None).expect("readable").is_some(), "visible all the same");
    let fixture = fixture.crash();
    assert_eq!(fixture.store.get(b"b", None), Ok(None));
}

#[tokio::test(start_paused = true)]
async fn the_timer_flushes_by_itself() {
    let mut fixture = Fixture::new();
    fixture.apply(vec![put("a", "1")]);
    // The log is not durable yet, so this flush has nothing to do. The timer must flush later.
    fixture.store.flush().await.expect("flushes");
    assert_eq!(fixture.store.stats().tail_rows, 1);
    fixture.store.log_is_durable_upto(0);
    eventually(|| fixture.store.stats().tail_rows == 0).await;
    assert_eq!(fixture.store.stats().tail_bytes, 0);
    assert!(fixture.store.stats().disk_bytes > 0);
}

#[tokio::test(start_paused = true)]
async fn a_failed_flush_is_final() {
    let mut fixture = Fixture::new();
    fixture.apply(vec![put("a", "1")]);
    fixture.store.log_is_durable_upto(0);
    fixture.disk.fail_next_sync();
    assert!(fixture.store.flush().await.is_err());
    let batch = batch(1, vec![put("b", "2")]);
    assert!(fixture.store.apply(LogId { term: 1, index: 1 }, &batch, true).is_err());
    // The disk works again, but the error is final until a restart.
    assert!(fixture.store.flush().await.is_err());
    assert_eq!(fixture.store.durable().last, None);
    let fixture = fixture.crash();
    assert_eq!(fixture.store.applied().last, None);
}

#[tokio::test(start_paused = true)]
async fn a_full_disk_fails_the_flush_and_loses_nothing_before_it() {
    let mut fixture = Fixture::new();
    fixture.apply(vec![put("a", "1")]);
    fixture.flush_all().await;
    let before = fixture.store.state_hash().expect("hashes");
    fixture.disk.set_capacity(Some(fixture.store.stats().disk_bytes));
    for n in 0..40u8 {
        fixture.apply(vec![put(format!("key {n}"), vec![n; 100_000])]);
    }
    fixture.store.log_is_durable_upto(fixture.next);
    let error = fixture.store.flush().await.expect_err("no room");
    assert_eq!(error.kind(), io::ErrorKind::StorageFull, "{error}");
    assert!(fixture.store.flush().await.is_err(), "final");
    let disk = fixture.disk.clone();
    let fixture = fixture.crash();
    assert_eq!(fixture.store.state_hash().expect("opens on a full disk"), before);
    disk.set_capacity(None);
    let mut fixture = fixture.kill();
    fixture.apply(vec![put("b", "2")]);
    fixture.flush_all().await;
}

#[tokio::test(start_paused = true)]
async fn entries_come_in_order() {
    let mut fixture = Fixture::new();
    fixture.apply(vec![put("a", "1")]);
    let batch = batch(1, vec![put("a", "2")]);
    assert!(fixture.store.apply(LogId { term: 1, index: 0 }, &batch, true).is_err(), "applied twice");
}

/// The bit is in the value of a row, so only the checksum of the page can reveal the change.
#[tokio::test(start_paused = true)]
async fn a_flipped_bit_in_any_value_is_refused() {
    let mut fixture = Fixture::new();
    let value = |n: u32| format!("the value of key {n:04}, ").repeat(30);
    for n in 0..200 {
        fixture.apply_uncompressed(vec![put(format!("key {n}"), value(n))]);
    }
    fixture.flush_all().await;
    let Fixture { disk, store, .. } = fixture;
    drop(store);
    disk.kill();
    for n in (0..200).step_by(9) {
        let database = disk.contents(database::STATE_FILE).expect("a database");
        let value = value(n);
        // The value may also be in pages that are no longer in use. Its last place is in a current
        // page.
        let place = database.windows(value.len()).rposition(|bytes| bytes == value.as_bytes());
        let place = place.expect("the value as it is") as u64;
        disk.flip(database::STATE_FILE, place + 7, 0x10).expect("flips");
        let refused = open(&disk).err().expect("it opened").to_string();
        assert!(refused.starts_with("DATA_DIR/state.redb is corrupt"), "{refused}");
        disk.flip(database::STATE_FILE, place + 7, 0x10).expect("flips back");
    }
    let store = open(&disk).expect("opens, whole again");
    let found = store.get(b"key 199", None).expect("reads").expect("a key");
    assert_eq!(found.value, value(199).as_bytes());
}
