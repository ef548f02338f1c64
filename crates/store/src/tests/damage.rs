//! A table whose file changes under an open store, and its repair.

use rand::RngExt;

use super::*;
use crate::repair::{self, DAMAGED_FILE};
use crate::table::STATE_FILE;

const PAGE_BYTES: usize = 4096;
const KEYS: u32 = 200;

/// A disk whose table has several levels, values larger than a page, and free pages.
async fn filled() -> FakeDisk {
    let mut bench = Bench::new();
    for n in 0..KEYS * 2 {
        let value = format!("value {n};").repeat(if n % 50 == 0 { 1000 } else { 60 });
        bench.apply(vec![put(format!("key {}", n % KEYS), value)]);
        if n % 40 == 0 {
            bench.flush_all().await;
        }
    }
    bench.flush_all().await;
    // With a checkpoint, a start leaves the rows on the disk, and no cache hides their damage.
    bench.store.checkpoint().await.expect("written");
    bench.disk.kill();
    bench.disk
}

/// The answer of each way out of the table, or `None` where the store has refused.
fn answers(store: &Store) -> Vec<Option<String>> {
    fn shown<E>(answer: Result<impl std::fmt::Debug, E>) -> Option<String> {
        answer.ok().map(|answer| format!("{answer:?}"))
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
fn spoil(disk: &FakeDisk, seed: u64) {
    let (mut rng, file) = (SmallRng::seed_from_u64(seed), disk.contents(STATE_FILE).expect("a table"));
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
async fn damage_under_an_open_store_never_leaves_the_table() {
    let sound = filled().await;
    let right = answers(&Bench::on(sound.copy()).store);
    assert!(right.iter().all(Option::is_some), "{right:?}");

    let mut refusals = 0;
    for seed in 0..40 {
        let bench = Bench::on(sound.copy());
        spoil(&bench.disk, seed);
        for (answer, right) in answers(&bench.store).iter().zip(&right) {
            assert!(answer.is_none() || answer == right, "seed {seed}: a wrong answer");
            assert!(answer.is_some() || bench.store.damage_found().is_some(), "seed {seed}: no damage");
            refusals += usize::from(answer.is_none());
        }
    }
    assert!(refusals > 40, "only {refusals} reads have met the damage");
}

#[tokio::test]
async fn a_scrub_finds_whatever_a_start_would_find() {
    let sound = filled().await;
    let right = answers(&Bench::on(sound.copy()).store);

    let mut refusals = 0;
    for seed in 0..40 {
        let bench = Bench::on(sound.copy());
        assert!(scrub(&bench.store).expect("sound") > u64::from(KEYS) * 1000);
        spoil(&bench.disk, seed);
        let is_found = scrub(&bench.store).is_err();
        assert_eq!(is_found, bench.store.damage_found().is_some(), "seed {seed}");

        bench.disk.kill();
        match open(&bench.disk) {
            Ok(store) => assert!(answers(&store) == right, "seed {seed}: a wrong answer"),
            Err(error) => {
                assert!(is_found && DamagedTable::is(&error), "seed {seed}: {error}");
                refusals += 1;
            }
        }
    }
    assert!(refusals > 10, "only {refusals} starts have met the damage");
}

#[tokio::test]
async fn a_scrub_takes_no_write_for_damage() {
    let mut bench = Bench::on(filled().await);
    let mut scrub = bench.store.scrub();
    for n in 0..60 {
        bench.apply(vec![put(format!("key {n}"), "new ".repeat(500)), compact(bench.store.revision())]);
        bench.flush_all().await;
        if n == 30 {
            bench.store.shrink().await.expect("shrinks");
        }
        if scrub.step().expect("sound").is_none() {
            scrub = bench.store.scrub();
        }
    }
    assert_eq!(bench.store.damage_found(), None);
}

#[tokio::test]
async fn after_a_read_error_nothing_is_written_and_the_next_start_has_everything() {
    let sound = filled().await;
    let right = answers(&Bench::on(sound.copy()).store);
    let mut bench = Bench::on(sound);
    let file = bench.disk.contents(STATE_FILE);
    bench.disk.fail_next_read(STATE_FILE).expect("a table");
    assert!(bench.store.state_hash().is_err());
    assert!(bench.store.until_damaged().await.contains(STATE_FILE));

    bench.apply(vec![put("later", "1")]);
    bench.store.log_is_durable_upto(bench.next);
    assert!(bench.store.flush().await.is_err());
    assert!(bench.disk.contents(STATE_FILE) == file, "a damaged table was written to");
    assert!(answers(&bench.kill().store) == right);
}

#[tokio::test]
async fn a_repair_keeps_the_damaged_table_wherever_the_power_fails() {
    let sound = filled().await;
    let sender = Bench::on(sound.copy());
    let (snapshot, hash) = (snapshots::dump(&sender.store), sender.store.state_hash().expect("hashes"));
    sound.flip(STATE_FILE, 0, 1).expect("flipped");
    let damaged = sound.contents(STATE_FILE);
    let repair = |disk: &FakeDisk| {
        let disk: Arc<dyn Disk> = Arc::new(disk.clone());
        let mut writer = repair::receive(&*disk)?;
        writer.write(&snapshot)?;
        repair::replace(&disk, &writer.finish()?)
    };

    for operations in (0..).map(|step: u64| step + step * step / 8) {
        let disk = sound.copy();
        disk.stop_after(operations);
        let is_repaired = repair(&disk.boot()).is_ok();
        disk.crash(&mut SmallRng::seed_from_u64(operations));

        let table = disk.contents(STATE_FILE);
        assert!(table == damaged || disk.contents(DAMAGED_FILE) == damaged, "lost after {operations}");
        if table.is_none() || table == damaged {
            assert!(!is_repaired, "not durable after {operations}");
            repair(&disk.boot()).expect("another attempt");
        }
        assert_eq!(Bench::on(disk).store.state_hash().expect("hashes"), hash, "after {operations}");
        if is_repaired {
            break;
        }
    }
}
