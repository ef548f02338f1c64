//! Tests of backups, of their restore, and of corrupt backups.

use super::compaction::{rows_in_database, sweep_to_the_end};
use super::*;
use bellwether_base::env::workers::Workers;

pub(crate) fn try_backup(store: &Store) -> io::Result<Vec<u8>> {
    let mut backup = store.backup_source()?.backup(&Workers::Threads)?;
    let mut file = Vec::new();
    while let Some(part) = backup.next_chunk()? {
        file.extend_from_slice(&part);
    }
    assert_eq!(file.len() as u64, backup.bytes());
    Ok(file)
}

fn backed_up(store: &Store) -> Vec<u8> {
    try_backup(store).expect("a backup")
}

/// Both read past redb, which meanwhile reuses every page that their view does not keep.
#[tokio::test(start_paused = true)]
async fn a_backup_and_a_snapshot_keep_their_state_while_the_file_changes() {
    let mut fixture = Fixture::new();
    let overwrite = async |fixture: &mut Fixture, round: u32| {
        let earlier = fixture.store.revision();
        for n in (0..600).step_by(1 + round as usize % 3) {
            let value = format!("{round} {n};").repeat(if n % 97 == 0 { 3000 } else { 1 + n % 20 });
            fixture.apply(vec![put(format!("key {n}"), value), delete(format!("key {}", n * 7 % 900), "")]);
        }
        fixture.apply(vec![compact(earlier)]);
        fixture.flush_all().await;
        sweep_to_the_end(fixture).await;
    };
    for round in 0..3 {
        overwrite(&mut fixture, round).await;
    }
    let expected = [backed_up(&fixture.store), snapshots::dump(&fixture.store)];
    let source = fixture.store.backup_source().expect("a source");
    let mut image = fixture.store.image().expect("an image");

    for round in 3..9 {
        overwrite(&mut fixture, round).await;
        fixture.store.release_space().await.expect("released");
    }
    fixture.store.shrink().await.expect("shrinks");

    let mut backup = source.backup(&Workers::Threads).expect("a backup");
    let parts: Vec<_> = std::iter::from_fn(|| backup.next_chunk().expect("intact")).collect();
    let chunks: Vec<_> = std::iter::from_fn(|| image.next_chunk().expect("intact")).collect();
    assert!([parts.concat(), chunks.concat()] == expected);
}

/// A store restored from the backup. Its history begins `ahead` revisions after the end of the
/// backup.
pub(crate) fn restored(file: &[u8], ahead: Revision) -> Fixture {
    let disk = FakeDisk::new();
    let backup = BackupFile::open(file, false).expect("whole");
    let target: Arc<dyn Disk> = Arc::new(disk.boot());
    backup
        .restore(None, &target, &Workers::Threads, Bytes::from_static(b"members"), ahead)
        .expect("restores");
    Fixture::on(disk)
}

#[tokio::test]
async fn a_restored_store_has_the_keys_their_history_and_the_leases() {
    let mut fixture = Fixture::new();
    fixture.apply(vec![grant(7, 100), put_with("leased", 7)]);
    for n in 0..500u32 {
        fixture.apply(vec![
            put(format!("key {}", n % 40), vec![n as u8; 3000]),
            delete(format!("key {}", n % 7), ""),
        ]);
    }
    fixture.apply(vec![compact(300)]);
    fixture.flush_all().await;
    let file = backed_up(&fixture.store);
    let same = restored(&file, 0);
    assert_eq!(same.store.revisions(), fixture.store.revisions());
    for at in [None, Some(300), Some(400)] {
        let read = |store: &Store| store.range(&everything(at)).expect("reads").kvs;
        assert_eq!(read(&same.store), read(&fixture.store), "at {at:?}");
    }
    assert_eq!(same.store.lease_keys(7, None, 9), ["leased"]);
    let hash = |store: &Store| store.hash_of_keys(None).expect("hashes").hash;
    assert_eq!(hash(&same.store), hash(&fixture.store));

    let mut later = restored(&file, 1000);
    let begins_at = fixture.store.revision() + 1000;
    assert_eq!(later.store.revisions(), (begins_at, begins_at), "nothing before can be read");
    assert_eq!(
        later.store.range(&everything(None)).expect("reads").kvs,
        fixture.store.range(&everything(None)).expect("reads").kvs
    );
    let latest = restored(&backed_up(&later.store), 1000);
    assert_eq!(latest.store.revision(), begins_at + 1000, "raised again, though nothing was written");
    later.next = 1;
    later.apply_one(put("a", "1"));
    assert_eq!(later.store.revision(), begins_at + 1);
}

#[tokio::test(start_paused = true)]
async fn the_history_that_a_restore_hides_is_swept() {
    for live in 0..3 {
        let mut fixture = Fixture::new();
        fixture.apply(vec![put("gone", "1"), delete("gone", "")]);
        for value in ["1", "2"] {
            for n in 0..live {
                fixture.apply_one(put(format!("key {n}"), value));
            }
        }
        fixture.flush_all().await;

        let later = restored(&backed_up(&fixture.store), 1000);
        sweep_to_the_end(&later).await;
        assert_eq!(rows_in_database(&later.store), live);
    }
}

#[tokio::test]
async fn a_flipped_bit_anywhere_and_any_cut_is_refused() {
    let mut fixture = Fixture::new();
    fixture.apply_one(put("a", "1"));
    fixture.flush_all().await;
    let mut file = backed_up(&fixture.store);
    // These workers need no thread for each of the many backups.
    let workers = Workers::Tasks { delay: || Duration::ZERO };
    let look = |file: &[u8]| BackupFile::open(file, false)?.look(&workers);
    for at in 0..file.len() {
        file[at] ^= 1 << (at % 8);
        assert!(look(&file).is_err(), "byte {at}");
        file[at] ^= 1 << (at % 8);
    }
    for len in (0..file.len()).step_by(97) {
        assert!(look(&file[..len]).is_err(), "cut at {len}");
    }
    let Restored { keys, revision, .. } = look(&file).expect("whole");
    assert_eq!((keys, revision), (1, 2), "the twin");
    for part_bytes in [1, 31, 32, 33, 4096, file.len()] {
        let is_whole = |file: &[u8]| {
            let mut check = HashCheck::default();
            file.chunks(part_bytes).for_each(|part| check.add(part));
            check.end().is_ok()
        };
        assert!(is_whole(&file), "in parts of {part_bytes} bytes");
        assert!(!is_whole(&file[1..]) && !is_whole(&[]), "in parts of {part_bytes} bytes");
    }
}
