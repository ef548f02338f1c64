//! Snapshots and checkpoints of arbitrary bytes. Reading them must never panic, and a snapshot must
//! only be accepted as it was sent.

use super::snapshots::{dump, offer};
use super::*;
use crate::boot::checkpoint::{self, CHECKPOINT_FILE};
use bellwether_fuzz::{explore, mutate};

/// The magic word before the first frame, and the header of a frame: kind, two lengths, checksum.
const MAGIC_BYTES: usize = 8;
const HEAD_BYTES: usize = 13;

/// Gives every frame that can be found a valid checksum.
fn reseal(bytes: &mut [u8]) {
    let mut at = MAGIC_BYTES;
    while let Some(head) = bytes.get(at..at + HEAD_BYTES) {
        let stored = u32::from_le_bytes([head[5], head[6], head[7], head[8]]) as usize;
        let end = at.saturating_add(HEAD_BYTES).saturating_add(stored);
        let Some(stored) = bytes.get(at + HEAD_BYTES..end) else { return };
        let crc = crc32c::crc32c_append(crc32c::crc32c(&head[..9]), stored).to_le_bytes();
        bytes[at + 9..at + HEAD_BYTES].copy_from_slice(&crc);
        at = end;
    }
}

fn explore_snapshots(max_bytes: usize, resealed: bool, image: impl Fn(&[u8], &[u8]) -> Vec<u8>) {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build().expect("a runtime");
    runtime.block_on(async {
        let mut fixture = Fixture::new();
        for n in 0..20u8 {
            fixture.apply(vec![
                put(format!("key {}", n % 13), vec![n; 300]),
                delete(format!("key {}", n % 7), ""),
                keyed(n, 1, increment("n", 1)),
            ]);
        }
        fixture.flush_all().await;
        let (original, receiver) = (dump(&fixture.store), Fixture::new());
        offer(&receiver.store, &original).expect("what was sent is taken");
        explore(max_bytes, |input| {
            let sent = image(&original, input);
            // zstd ignores some bits, so different bytes can stand for the same rows. Only the
            // checksums notice such a change. The content of the rows and of the header is also
            // protected by the hash in the footer.
            let taken = offer(&receiver.store, &sent).ok().map(|taken| taken.applied);
            // Until then, the fake disk keeps each file that a crash could bring back.
            receiver.disk.sync_dir("").expect("synced");
            let same = if resealed { taken == Some(fixture.store.durable()) } else { sent == original };
            assert!(taken.is_none() || same, "a corrupt snapshot was accepted");
        });
    });
}

#[test]
fn a_corrupt_snapshot_is_refused() {
    explore_snapshots(64, false, |original, script| {
        let mut bytes = original.to_vec();
        mutate(&mut bytes, script);
        bytes
    });
}

/// With valid checksums, the corruption reaches zstd, protobuf and the rows. The hash of everything is
/// in the footer.
#[test]
fn a_corrupt_snapshot_with_valid_checksums_is_refused() {
    explore_snapshots(64, true, |original, script| {
        let mut bytes = original.to_vec();
        mutate(&mut bytes, script);
        reseal(&mut bytes);
        bytes
    });
}

#[test]
fn a_snapshot_of_random_bytes_is_refused() {
    explore_snapshots(4096, false, |original, input| [&original[..MAGIC_BYTES], input].concat());
}

/// With valid checksums, a corrupt checkpoint may be accepted, but it must never cause a panic.
#[test]
fn a_corrupt_checkpoint_is_read_or_refused() {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build().expect("a runtime");
    runtime.block_on(async {
        let fixture = checkpoints::with_checkpoint().await;
        let original = fixture.disk.contents(CHECKPOINT_FILE).expect("a checkpoint");
        let (disk, view) = (fixture.disk.boot(), fixture.store.inner.shared.state.read().view.clone());
        let file = disk.open(CHECKPOINT_FILE, false).expect("opens");
        explore(64, |script| {
            let mut bytes = original.clone();
            mutate(&mut bytes, script);
            reseal(&mut bytes);
            file.set_len(0)
                .and_then(|()| file.write_at(0, &bytes))
                .and_then(|()| file.sync())
                .expect("writes");
            let state = StoreState::open(view.clone(), checkpoint::read(&disk), &Workers::Threads)
                .expect("the database is intact");
            assert_eq!(state.applied, fixture.store.durable());
        });
    });
}
