//! Cuts the power of a series at every operation, also while it recovers from the last cut.

use std::io;
use std::sync::Arc;

use bellwether_base::env::Disk;
use bellwether_base::env::fake_disk::FakeDisk;
use bellwether_base::types::Revision;
use bellwether_store::ChangePage;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use crate::changes::{ChangesFile, Check, RecordHeader, recover_end};
use crate::series::Series;

const SEEDS: u64 = 500;

fn on_fake_disk(series: &Series) -> (Series, FakeDisk) {
    let (mut series, disk) = (series.clone(), FakeDisk::new());
    series.disk = Arc::new(disk.clone());
    (series, disk)
}

fn new_series() -> Series {
    Series::create(tempfile::tempdir().expect("a directory").path(), "ab").expect("a series")
}

/// Continues the series with two files, as `snapshot save --follow` does. `saved` is the last durable revision.
fn follow(series: &Series, saved: &mut Revision) -> io::Result<()> {
    let (file, RecordHeader { mut last, .. }) =
        recover_end(series, &series.list()?.changes)?.unwrap_or_default();
    if last < *saved {
        return Err(io::Error::other(format!("revision {saved} is lost")));
    }

    for number in [file + 1, file + 2] {
        let mut open = ChangesFile::of(series, number).create()?;
        for _ in 0..2 {
            let mut page = ChangePage::at(last);
            page.last += 1;
            last = open.append(&page)?.last;
            *saved = last;
            // A page without changes is not synced.
            open.append(&ChangePage::at(last))?;
        }
        open.close()?;
    }
    Ok(())
}

fn survives(series: &Series, seed: u64, ignores_syncs: bool) -> io::Result<()> {
    let ((series, disk), mut rng, mut saved) = (on_fake_disk(series), StdRng::seed_from_u64(seed), 0);
    disk.ignore_syncs(ignores_syncs);
    for _ in 0..4 {
        disk.stop_after(rng.random_range(0..30));
        follow(&series, &mut saved).or_else(|error| if disk.stopped() { Ok(()) } else { Err(error) })?;
        disk.crash(&mut rng);
    }
    follow(&series, &mut saved)?;

    let mut revisions = Vec::new();
    for number in series.list()?.changes {
        let mut records = ChangesFile::of(&series, number).read()?;
        while let Some(header) = records.next(Check::Everything)? {
            revisions.extend(header.after + 1..=header.last);
        }
    }
    match revisions.iter().copied().eq(1..=saved) {
        true => Ok(()),
        false => Err(io::Error::other(format!("{saved} revisions were saved, but it has {revisions:?}"))),
    }
}

#[test]
fn every_saved_revision_survives_once_and_in_order() {
    let series = new_series();
    (0..SEEDS).for_each(|seed| {
        survives(&series, seed, false).unwrap_or_else(|error| panic!("seed {seed}: {error}"))
    });
    assert!((0..SEEDS).any(|seed| survives(&series, seed, true).is_err()), "a missing sync goes unnoticed");
}

#[test]
fn a_page_without_changes_survives_once_it_is_synced() {
    let series = new_series();
    for seed in 0..SEEDS {
        let (series, disk) = on_fake_disk(&series);
        let (mut open, mut page) =
            (ChangesFile::of(&series, 1).create().expect("created"), ChangePage::at(1));
        page.complete_at_ms = 7;
        open.append(&page).and_then(|_| open.sync()).expect("written");
        disk.crash(&mut StdRng::seed_from_u64(seed));
        let end = recover_end(&series, &[1]).expect("readable");
        assert_eq!(end.map(|(_, header)| header.known_until_ms()), Some(7), "seed {seed}");
    }
}

#[test]
fn pruning_leaves_no_full_backup_without_its_changes() {
    let series = new_series();
    for seed in 0..SEEDS {
        let ((series, disk), mut rng) = (on_fake_disk(&series), StdRng::seed_from_u64(seed));
        disk.open("00000001-2026-01-31T120000Z-r1.db.zst", true).expect("a full backup");
        follow(&series, &mut 0).expect("two files");
        let before = series.list().expect("readable");

        disk.stop_after(rng.random_range(0..6));
        assert!(series.remove(&before.fulls, 1..=2).is_ok() || disk.stopped(), "seed {seed}");
        disk.crash(&mut rng);
        let after = series.list().expect("readable");
        assert!(after.fulls.is_empty() || after.changes == before.changes, "seed {seed}");
    }
}
