//! Compressed rows: when a database gets them, and that nothing outside of it can tell.

use super::backups::try_backup;
use super::snapshots::copy;
use super::*;

const KEYS: u32 = 300;
const VALUE_BYTES: usize = 17_000;

fn value(number: u32) -> Vec<u8> {
    format!("field {number:04}: value; ").bytes().cycle().take(VALUE_BYTES).collect()
}

fn puts() -> Vec<Command> {
    (0..KEYS).map(|number| put(format!("key {number:04}"), value(number))).collect()
}

fn database_format(store: &Store) -> u32 {
    store.inner.shared.state.read().view.meta.format
}

fn assert_has_all_values(store: &Store) {
    let found = store.range(&everything(None)).expect("readable").kvs;
    assert!(found.iter().map(|kv| kv.value.to_vec()).eq((0..KEYS).map(value)));
}

/// A database whose values were written before the upgrade was finished.
async fn upgraded() -> Fixture {
    let mut fixture = Fixture::new();
    fixture.apply_uncompressed(puts());
    fixture.flush_all().await;
    assert_eq!((database_format(&fixture.store), fixture.store.saved_bytes()), (2, 0));

    fixture.apply_one(Op::LeaseTick(LeaseTick {}).into());
    fixture.flush_all().await;
    assert_eq!((database_format(&fixture.store), fixture.store.saved_bytes()), (4, 0));
    fixture
}

#[tokio::test]
async fn no_database_is_compressed_while_a_rollback_is_possible() {
    let (mut fixture, follower) = (Fixture::new(), Fixture::new());
    fixture.apply_uncompressed(puts());
    fixture.flush_all().await;
    fixture.store.shrink().await.expect("shrinks");
    copy(&fixture.store, &follower.store).await;

    for store in [&fixture.store, &follower.store] {
        assert_eq!((database_format(store), store.saved_bytes()), (2, 0));
    }
}

#[tokio::test]
async fn hashes_backups_and_the_quota_do_not_depend_on_which_rows_are_compressed() {
    let (plain, shrunk, follower) = (upgraded().await, upgraded().await, Fixture::new());
    shrunk.store.shrink().await.expect("shrinks");
    copy(&plain.store, &follower.store).await;

    let seen = |store: &Store| {
        let hashes =
            (store.state_hash().expect("readable"), store.hash_of_keys(None).expect("readable").hash);
        (hashes, try_backup(store).expect("a backup"), store.stats().row_bytes)
    };
    for compressed in [shrunk.crash(), follower.crash()] {
        assert!(compressed.store.stats().disk_bytes < plain.store.stats().disk_bytes / 4);
        assert!(seen(&compressed.store) == seen(&plain.store));
        assert_has_all_values(&compressed.store);
    }
}

#[tokio::test]
async fn the_sweep_counts_compressed_and_plain_rows_as_they_were_added() {
    let mut fixture = upgraded().await;
    let row_bytes = fixture.store.stats().row_bytes;
    fixture.apply(puts());
    fixture.flush_all().await;
    assert!(fixture.store.saved_bytes() > row_bytes * 9 / 10);
    assert_has_all_values(&fixture.store);

    fixture.apply(vec![delete("key", "kez"), put("last", "")]);
    let revision = fixture.store.revision();
    fixture.apply_one(compact(revision));
    fixture.flush_all().await;
    fixture.store.swept(revision).await;
    assert_eq!(fixture.store.saved_bytes(), 0);
    assert!(fixture.store.stats().row_bytes < 20, "{:?}", fixture.store.stats());
}
