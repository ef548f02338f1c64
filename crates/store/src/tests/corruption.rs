//! A database whose file changes under an open store, and its repair.

use rand::RngExt;

use super::*;
use crate::database::STATE_FILE;
use crate::repair::{self, CORRUPT_FILE};

const PAGE_BYTES: usize = 4096;
const KEYS: u32 = 200;

/// A disk whose database has several levels, values larger than a page, and free pages.
async fn filled() -> FakeDisk {
    let mut fixture = Fixture::new();
    for n in 0..KEYS * 2 {
        let value = format!("value {n};").repeat(if n % 50 == 0 { 1000 } else { 60 });
        fixture.apply(vec![put(format!("key {}", n % KEYS), value)]);
        if n % 40 == 0 {
            fixture.flush_all().await;
        }
    }
    fixture.flush_all().await;
    // With a checkpoint, startup does not read the rows, and no cache hides their corruption.
    fixture.store.checkpoint().await.expect("written");
    fixture.disk.kill();
    fixture.disk
}

/// The result of each read path, or `None` where the store has refused.
fn read_results(store: &Store) -> Vec<Option<String>> {
    fn shown<E>(result: Result<impl std::fmt::Debug, E>) -> Option<String> {
        result.ok().map(|result| format!("{result:?}"))
    }
    let sum = |bytes: Vec<u8>| crc32c::crc32c(&bytes);
    let all = PageLimit { rows: usize::MAX, bytes: usize::MAX };
    vec![
        shown(snapshots::try_dump(store).map(sum)),
        shown(backups::try_backup(store).map(sum)),
        shown(store.state_hash()),
        shown(store.hash_of_keys(None).map(|keys| keys.hash)),
        shown(store.history(1, all).map(|page| page.rows)),
        shown(store.range(&everything(None))),
        shown(store.get(b"key 7", Some(20))),
    ]
}

fn scrub(store: &Store) -> io::Result<u64> {
    let (mut scrub, mut bytes) = (store.scrub(), 0);
    while let Some(more) = scrub.step()? {
        bytes += more;
    }
    Ok(bytes)
}

/// Flips a bit of a page that is not blank, or zeroes that page.
fn corrupt_page(disk: &FakeDisk, seed: u64) {
    let (mut rng, file) = (SmallRng::seed_from_u64(seed), disk.contents(STATE_FILE).expect("a database"));
    let pages = file.chunks(PAGE_BYTES).enumerate().filter(|(_, page)| page.iter().any(|byte| *byte != 0));
    let pages: Vec<(usize, &[u8])> = pages.collect();
    let (number, page) = pages[rng.random_range(0..pages.len())];
    let flip = |at, mask| disk.flip(STATE_FILE, (number * PAGE_BYTES + at) as u64, mask).expect("flipped");
    match seed % 2 {
        0 => flip(rng.random_range(0..page.len()), 1 << rng.random_range(0..8)),
        _ => page.iter().enumerate().for_each(|(at, byte)| flip(at, *byte)),
    }
}

#[tokio::test]
async fn corruption_under_an_open_store_is_never_served() {
    let intact = filled().await;
    let expected = read_results(&Fixture::on(intact.copy()).store);
    assert!(expected.iter().all(Option::is_some), "{expected:?}");

    let mut refusals = 0;
    for seed in 0..40 {
        let fixture = Fixture::on(intact.copy());
        corrupt_page(&fixture.disk, seed);
        for (result, expected) in read_results(&fixture.store).iter().zip(&expected) {
            assert!(result.is_none() || result == expected, "seed {seed}: a wrong result");
            assert!(
                result.is_some() || fixture.store.corruption_found().is_some(),
                "seed {seed}: no corruption recorded"
            );
            refusals += usize::from(result.is_none());
        }
    }
    assert!(refusals > 40, "only {refusals} reads have hit the corruption");
}

/// Consensus does this on its own thread, which must not wait for the disk.
#[tokio::test]
async fn beginning_a_snapshot_reads_no_page_of_the_rows() {
    let fixture = Fixture::on(filled().await);
    let file = fixture.disk.contents(STATE_FILE).expect("a database");
    for page in 1..file.len() / PAGE_BYTES {
        fixture.disk.flip(STATE_FILE, (page * PAGE_BYTES) as u64, 1).expect("flipped");
    }

    assert!(fixture.store.image().is_ok());
    assert!(snapshots::try_dump(&fixture.store).is_err(), "every page is corrupt");
}

#[tokio::test]
async fn a_scrub_finds_whatever_the_startup_check_would_find() {
    let intact = filled().await;
    let expected = read_results(&Fixture::on(intact.copy()).store);

    let mut refusals = 0;
    for seed in 0..40 {
        let fixture = Fixture::on(intact.copy());
        let rows_bytes = fixture.store.stats().row_bytes - fixture.store.saved_bytes();
        assert!(scrub(&fixture.store).expect("intact") > rows_bytes);
        corrupt_page(&fixture.disk, seed);
        let is_found = scrub(&fixture.store).is_err();
        assert_eq!(is_found, fixture.store.corruption_found().is_some(), "seed {seed}");

        fixture.disk.kill();
        match open(&fixture.disk) {
            Ok(store) => assert!(read_results(&store) == expected, "seed {seed}: a wrong result"),
            Err(error) => {
                assert!(is_found && CorruptDatabase::is(&error), "seed {seed}: {error}");
                refusals += 1;
            }
        }
    }
    assert!(refusals > 10, "only {refusals} starts have hit the corruption");
}

#[tokio::test]
async fn a_scrub_does_not_mistake_writes_for_corruption() {
    let mut fixture = Fixture::on(filled().await);
    let mut scrub = fixture.store.scrub();
    for n in 0..60 {
        fixture.apply(vec![put(format!("key {n}"), "new ".repeat(500)), compact(fixture.store.revision())]);
        fixture.flush_all().await;
        if n == 30 {
            fixture.store.shrink().await.expect("shrinks");
        }
        if scrub.step().expect("intact").is_none() {
            scrub = fixture.store.scrub();
        }
    }
    assert_eq!(fixture.store.corruption_found(), None);
}

#[tokio::test]
async fn after_a_read_error_nothing_is_written_and_a_restart_loses_nothing() {
    let intact = filled().await;
    let expected = read_results(&Fixture::on(intact.copy()).store);
    let mut fixture = Fixture::on(intact);
    let file = fixture.disk.contents(STATE_FILE);
    fixture.disk.fail_next_read(STATE_FILE).expect("a database");
    assert!(fixture.store.state_hash().is_err());
    assert!(fixture.store.until_corrupt().await.contains(STATE_FILE));

    fixture.apply(vec![put("later", "1")]);
    fixture.store.log_is_durable_upto(fixture.next);
    assert!(fixture.store.flush().await.is_err());
    assert!(fixture.disk.contents(STATE_FILE) == file, "a corrupt database was written to");
    assert!(read_results(&fixture.kill().store) == expected);
}

#[tokio::test]
async fn a_repair_keeps_the_corrupt_database_wherever_the_power_fails() {
    let intact = filled().await;
    let sender = Fixture::on(intact.copy());
    let (snapshot, hash) = (snapshots::dump(&sender.store), sender.store.state_hash().expect("hashes"));
    intact.flip(STATE_FILE, 0, 1).expect("flipped");
    let corrupt = intact.contents(STATE_FILE);
    let repair = |disk: &FakeDisk| {
        let disk: Arc<dyn Disk> = Arc::new(disk.clone());
        let mut writer = repair::receive(&disk)?;
        writer.write(&snapshot)?;
        repair::replace(&disk, writer.finish()?)
    };

    for operations in (0..).map(|step: u64| step + step * step / 8) {
        let disk = intact.copy();
        disk.stop_after(operations);
        let is_repaired = repair(&disk.boot()).is_ok();
        disk.crash(&mut SmallRng::seed_from_u64(operations));

        let database = disk.contents(STATE_FILE);
        assert!(database == corrupt || disk.contents(CORRUPT_FILE) == corrupt, "lost after {operations}");
        if database.is_none() || database == corrupt {
            assert!(!is_repaired, "not durable after {operations}");
            repair(&disk.boot()).expect("another attempt");
        }
        assert_eq!(Fixture::on(disk).store.state_hash().expect("hashes"), hash, "after {operations}");
        if is_repaired {
            break;
        }
    }
}
