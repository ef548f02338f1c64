//! A real store is followed into a directory, which then loses files. Each state must be right, or refused.

use std::fs;
use std::sync::Arc;

use bellwether_base::env::Workers;
use bellwether_base::env::fake_disk::FakeDisk;
use bellwether_base::proto::BATCH_FORMAT;
use bellwether_base::proto::log::command::Op;
use bellwether_base::proto::log::{self, CommandBatch};
use bellwether_base::types::LogId;
use bellwether_store::{ChangePage, ChangePageEncoder, PageLimit, Store};
use prost::Message;

use super::RestorePoint::{Newest, Revision as At, Time};
use super::changes::{Appender, ChangesFile, Check};
use super::coverage::Coverage;
use super::series::Series;
use super::*;

/// Each revision adds one key, this long after the one before.
const STEP_MS: u64 = 10_000;
/// A page is read this long after its last revision.
const DELAY_MS: u64 = 4_000;

fn store_on(disk: FakeDisk) -> Store {
    Store::open(Arc::new(disk), &Workers::Threads, 0, Arc::default()).expect("a store")
}

/// Does what `snapshot save --follow` does.
struct Follower {
    store: Store,
    series: Series,
    file: Appender,
    saved: Revision,
}

impl Follower {
    /// Each word of the script is a step: a number writes up to that revision, `page` saves the changes, `skip` loses
    /// them, `full` saves a full backup, and `|` begins the next file.
    async fn run(dir: &Path, script: &str) -> Self {
        let series = Series::create(dir, "ab").expect("a series");
        let file = ChangesFile::of(&series, 1).create().expect("a file");
        let mut this = Self { store: store_on(FakeDisk::new()), series, file, saved: 1 };
        for word in script.split(' ') {
            match word {
                "page" => this.save_page(|_| {}),
                "skip" => this.saved = this.store.revision(),
                "full" => this.save_full().await,
                "|" => this.begin_file(),
                revision => this.write_up_to(revision.parse().expect("a step")),
            }
        }
        this
    }

    fn write_up_to(&self, last: Revision) {
        for revision in self.store.revision() + 1..=last {
            let put = log::Put { key: revision.to_string().into(), ..Default::default() };
            let (time_ms, commands) = (revision * STEP_MS, vec![Op::Put(put).into()]);
            let batch = CommandBatch { format: BATCH_FORMAT, time_ms, commands, lease_clock_ms: time_ms };
            self.store.apply(LogId { term: 1, index: revision - 2 }, &batch, false).expect("applied");
        }
    }

    fn save_page(&mut self, change: impl FnOnce(&mut ChangePage)) {
        let found =
            self.store.history(self.saved, PageLimit { rows: 100, bytes: usize::MAX }).expect("readable");
        let (mut encoder, complete_at_ms) =
            (ChangePageEncoder::after(self.saved), found.upto * STEP_MS + DELAY_MS);
        encoder.add(found);
        let encoded = encoder.finish(&self.store, Some(complete_at_ms)).concat();
        let mut page = ChangePage::decode(&encoded[..]).expect("a page");
        change(&mut page);
        self.saved = self.file.append(&page).expect("written").last;
    }

    async fn save_full(&self) {
        let revision = self.store.revision();
        self.store.log_is_durable_upto(revision);
        self.store.flush().await.expect("flushed");
        let source = self.store.backup_source().and_then(|source| source.backup(&Workers::Threads));
        let mut source = source.expect("a backup");
        let whole = Vec::from_iter(std::iter::from_fn(|| source.next_chunk().expect("a part")).flatten());

        let packed = [zstd::encode_all(&whole[..], 1).expect("packed"), self.series.label_of_full(revision)];
        fs::write(self.series.path_of_full(self.file.file.number, revision), packed.concat())
            .expect("written");
    }

    fn begin_file(&mut self) {
        let next = ChangesFile::of(&self.series, self.file.file.number + 1).create().expect("a file");
        std::mem::replace(&mut self.file, next).close().expect("closed");
    }

    fn changes(&self, number: u64) -> PathBuf {
        ChangesFile::of(&self.series, number).path()
    }

    fn full(&self, place: usize) -> PathBuf {
        self.series.list().expect("readable").fulls.remove(place).path
    }
}

/// The revision of the state that is selected, after a check of its keys.
fn restored(dir: &Path, point: RestorePoint) -> Option<Revision> {
    let backup = choice::select(dir, point, History::Short, drop).ok()?;
    let state = backup.file.look(&Workers::Threads).expect("a selected state is readable");
    assert_eq!(state.keys, state.revision - 1, "changes are missing");
    Some(state.revision)
}

/// The revisions that can be restored, which must be those that `snapshot status` reports.
fn restorable(dir: &Path) -> Vec<Revision> {
    let found = Vec::from_iter(
        (1..15).filter(|at| restored(dir, At(*at)).inspect(|it| assert_eq!(it, at)).is_some()),
    );
    let spans = Coverage::read(dir, Check::Everything).expect("readable").spans;
    assert_eq!(found, Vec::from_iter(spans.iter().flat_map(|span| span.first()..=span.last())));
    found
}

fn flip(path: &Path, from_end: usize) {
    let mut bytes = fs::read(path).expect("a file");
    *bytes.iter_mut().nth_back(from_end).expect("a byte") ^= 1;
    fs::write(path, bytes).expect("written");
}

const SCRIPT: &str = "2 page 3 full page 4 page | 6 page | 7 page | 8 page 9 full 10 page | 11 page 12 page";

#[tokio::test]
async fn every_revision_and_every_time_from_the_first_full_backup_on_is_restored() {
    let dir = tempfile::tempdir().expect("a directory");
    let (follower, dir) = (Follower::run(dir.path(), SCRIPT).await, dir.path());
    assert_eq!(restorable(dir), Vec::from_iter(3..=12));
    assert_eq!(restored(dir, Newest), Some(12));
    let coverage = Coverage::read(dir, Check::Everything).expect("readable");
    assert_eq!((coverage.faults.len(), coverage.notes.len()), (0, 0));

    let covered = 3 * STEP_MS + DELAY_MS..=12 * STEP_MS + DELAY_MS;
    for start in (2..=13).map(|revision| revision * STEP_MS) {
        for time_ms in [start - 1, start, start + DELAY_MS, start + DELAY_MS + 1] {
            let expected = covered.contains(&time_ms).then_some(time_ms / STEP_MS);
            assert_eq!(restored(dir, Time(time_ms)), expected, "at {time_ms} ms");
        }
    }

    let source = |point, history| choice::select(dir, point, history, drop).expect("a state").path;
    assert_eq!(source(At(8), History::Short), follower.full(0));
    assert_eq!(source(At(9), History::Short), follower.full(1));
    assert_eq!(source(At(9), History::Whole), follower.full(0));
}

#[tokio::test]
async fn a_missing_or_corrupt_file_takes_the_states_up_to_the_next_full_backup() {
    let cases: [(&[u64], &[Revision]); 5] = [
        (&[1], &[3, 9, 10, 11, 12]),
        (&[2], &[3, 4, 9, 10, 11, 12]),
        (&[2, 3], &[3, 4, 9, 10, 11, 12]),
        (&[3], &[3, 4, 5, 6, 9, 10, 11, 12]),
        (&[4], &[3, 4, 5, 6, 7, 9]),
    ];
    for (lost, left) in cases {
        for is_missing in [true, false] {
            let dir = tempfile::tempdir().expect("a directory");
            let (follower, dir) = (Follower::run(dir.path(), SCRIPT).await, dir.path());
            for path in lost.iter().map(|number| follower.changes(*number)) {
                if is_missing { fs::remove_file(path) } else { fs::write(path, [0; 100]) }.expect("changed");
            }

            assert_eq!(restorable(dir), left, "without {lost:?}");
            assert_eq!(restored(dir, Newest), left.contains(&12).then_some(12), "without {lost:?}");
            let faults = Coverage::read(dir, Check::Headers).expect("readable").faults;
            assert!(faults[0].contains(&format!("{:08}.changes", lost[0])), "{faults:?}");
            assert!(faults.len() <= lost.len(), "a file is named twice: {faults:?}");
        }
    }
}

#[tokio::test]
async fn corruption_that_no_header_shows_is_avoided_or_refused() {
    let dir = tempfile::tempdir().expect("a directory");
    let (follower, dir) = (Follower::run(dir.path(), SCRIPT).await, dir.path());
    flip(&follower.full(1), 200);
    assert_eq!(restorable(dir), Vec::from_iter(3..=12));
    flip(&follower.changes(3), 10);
    assert_eq!(restorable(dir), Vec::from_iter(3..=6));
    assert_eq!(restored(dir, Newest), None);
}

#[tokio::test]
async fn the_changes_must_reach_a_state_without_a_gap() {
    let cases: [(&str, &[Revision], Option<Revision>); 4] = [
        ("2 full 3 page 4 skip 5 page", &[2, 3], None),
        ("2 full 3 page | 5 full", &[2, 3, 5], Some(5)),
        ("2 full 3 full page", &[2, 3], Some(3)),
        ("2 page", &[], None),
    ];
    for (script, revisions, newest) in cases {
        let dir = tempfile::tempdir().expect("a directory");
        Follower::run(dir.path(), script).await;
        assert_eq!(restorable(dir.path()), revisions, "{script}");
        assert_eq!(restored(dir.path(), Newest), newest, "{script}");
    }
}

#[tokio::test]
async fn a_copy_without_the_open_file_has_no_fault() {
    let dir = tempfile::tempdir().expect("a directory");
    let (follower, dir) = (Follower::run(dir.path(), "2 full 3 page | 4 full page").await, dir.path());
    fs::remove_file(follower.changes(2)).expect("removed");
    assert_eq!((restorable(dir), restored(dir, Newest)), (vec![2, 3, 4], Some(4)));
    assert_eq!(Coverage::read(dir, Check::Everything).expect("readable").faults, [""; 0]);
}

#[tokio::test]
async fn a_revision_that_two_series_have_is_refused() {
    let dir = tempfile::tempdir().expect("a directory");
    for script in ["2 full 4 page", "4 full 5 page"] {
        Follower::run(dir.path(), script).await;
    }
    assert_eq!([3, 4, 5].map(|at| restored(dir.path(), At(at))), [Some(3), None, Some(5)]);

    let refusal = |at| choice::select(dir.path(), At(at), History::Short, drop).err().expect("refused");
    assert!(refusal(4).to_string().contains("is ambiguous"));
    assert!(refusal(6).to_string().contains("does not cover"));
}

#[tokio::test]
async fn a_state_has_the_last_users_before_the_next_change() {
    let dir = tempfile::tempdir().expect("a directory");
    let (mut follower, dir) = (Follower::run(dir.path(), "2 full page").await, dir.path());
    for (revision, time_ms, name) in [(2, 25_000, "a"), (2, 26_000, "b"), (3, 35_000, "c")] {
        follower.write_up_to(revision);
        follower.save_page(|page| {
            let users = vec![log::User { name: name.into(), ..Default::default() }];
            (page.complete_at_ms, page.users) = (time_ms, Some(log::Users { users, ..Default::default() }));
        });
        follower.save_page(|page| page.complete_at_ms = time_ms + 1);
        follower.begin_file();
    }

    let expected = [
        (Time(24_999), ""),
        (Time(25_000), "a"),
        (Time(25_999), "a"),
        (At(2), "b"),
        (Time(31_000), "b"),
        (At(3), "c"),
    ];
    for (place, (point, name)) in expected.into_iter().enumerate() {
        let (disk, backup) =
            (FakeDisk::new(), choice::select(dir, point, History::Short, drop).expect("a state"));
        backup
            .file
            .restore(None, &(Arc::new(disk.clone()) as _), &Workers::Threads, "members".into(), 0)
            .expect("restored");
        let users = store_on(disk).users();
        assert_eq!(String::from_iter(users.users().iter().map(|user| &user.name[..])), name, "case {place}");
    }
}

#[tokio::test]
async fn a_corrupt_scheduled_backup_is_a_fault() {
    let [other, dir] = [(); 2].map(|()| tempfile::tempdir().expect("a directory"));
    assert!(Coverage::read(dir.path(), Check::Headers).is_err(), "an empty directory");
    let full = Follower::run(other.path(), "2 full").await.full(0);
    let [intact, corrupt] = ["01", "02"].map(|day| dir.path().join(format!("2026-01-{day}T120000Z.db.zst")));
    fs::copy(&full, &intact).and_then(|_| fs::copy(&full, &corrupt)).expect("copied");
    flip(&corrupt, 200);

    let Coverage { scheduled, faults, .. } = Coverage::read(dir.path(), Check::Everything).expect("readable");
    assert_eq!(Vec::from_iter(scheduled.into_iter().map(|file| file.path)), [intact]);
    assert_eq!(faults.len(), 1);
}
