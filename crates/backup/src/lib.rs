//! Backups on this machine: single files, and the directories of `snapshot save --follow`.
//!
//! [`open`] selects a state of either kind as one [`Backup`], from which a command restores a node or reads [`Keys`]. A
//! directory has series (`series`) of full backups and change files (`changes`). `coverage` finds the states that can
//! be restored from them. `rotation` keeps the files of `snapshot save --every`, and `choice` decides between those and
//! the series, and between clusters.
//!
//! A series reaches its change files through the `Disk` seam, so that tests can cut its power.
#![allow(clippy::disallowed_methods, clippy::disallowed_types, reason = "it runs outside of a node")]

pub mod changes;
mod choice;
pub mod coverage;
#[cfg(test)]
mod coverage_tests;
mod folder;
#[cfg(test)]
mod fuzz;
mod keys;
#[cfg(test)]
mod power_cuts;
mod prefix_history;
pub mod rotation;
mod scratch;
pub mod series;
mod unpack;

use std::path::{Path, PathBuf};
use std::time::SystemTime;

use bellwether_base::at::{At, describe_revision, format_time, timestamp};
use bellwether_base::types::Revision;
use bellwether_store::{BackupFile, RevisionTime};

pub use self::keys::{KeyFilter, Keys};
pub use self::unpack::Unpacked;
use bellwether_base::problem::{Problem, cannot};

/// A revision may be this much younger than its recorded time.
const PRECISION_MS: u64 = 1000;
/// A time that goes back by more than this indicates a wrong clock, and not just clock skew between leaders.
const SKEW_MS: u64 = 5000;

pub const POSSIBLY_STALE: &str =
    "its node had no contact with a leader, so it may lack writes that were acknowledged before it was saved";

pub const PARTIAL: &str = "it was salvaged from a corrupt directory, and a part of the data is missing";

/// Tells the user something that is no error.
pub type Note = fn(String);

/// How far back the changes of a continuous backup are read.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum History {
    /// From the newest full backup from which the state can be restored.
    Short,
    Whole,
}

/// One state, with the history that leads to it.
pub struct Backup {
    pub file: BackupFile<Unpacked>,
    /// The file, or the full backup in a directory.
    pub path: PathBuf,
}

/// Selects a state, by default the newest one.
pub fn open(
    path: &Path,
    at: Option<At>,
    history: History,
    skips_hash: bool,
    note: Note,
) -> Result<Backup, Problem> {
    let point = at.map_or(RestorePoint::Newest, RestorePoint::of);
    if path.is_dir() {
        choice::select(path, point, history, note)
    } else {
        open_at(path, point, skips_hash, note)
    }
}

fn open_at(path: &Path, point: RestorePoint, skips_hash: bool, note: Note) -> Result<Backup, Problem> {
    let mut file = open_file(path, skips_hash).map_err(cannot("read", path))?;
    if file.is_possibly_stale().map_err(cannot("read", path))? {
        note(format!("warning: {}: {POSSIBLY_STALE}", path.display()));
    }
    if file.is_partial().map_err(cannot("read", path))? {
        note(format!("warning: {}: {PARTIAL}", path.display()));
    }

    let until = match point {
        RestorePoint::Newest => None,
        RestorePoint::Revision(revision) => Some(revision),
        RestorePoint::Time(time_ms) => {
            revision_in_file(&file.times().map_err(cannot("read", path))?, time_ms, note)?
        }
    };
    if let Some(revision) = until {
        file = file.until(revision).map_err(cannot("read", path))?;
    }
    Ok(Backup { file, path: path.to_owned() })
}

fn open_file(path: &Path, skips_hash: bool) -> std::io::Result<BackupFile<Unpacked>> {
    BackupFile::open(Unpacked::open(path)?, skips_hash)
}

/// The value of `--at`, on this machine's clock.
#[derive(Clone, Copy)]
enum RestorePoint {
    Newest,
    Revision(Revision),
    Time(u64),
}

impl RestorePoint {
    fn of(at: At) -> Self {
        match at {
            At::Revision(revision) => Self::Revision(revision),
            At::Ago(ago) if ago.is_zero() => Self::Newest,
            At::Ago(ago) => {
                Self::Time(now_ms().saturating_sub(ago.as_millis().try_into().unwrap_or(u64::MAX)))
            }
            At::Time(time) => Self::Time(time.as_millisecond().try_into().unwrap_or(0)),
        }
    }
}

fn now_ms() -> u64 {
    SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_millis().try_into().unwrap_or(u64::MAX)
}

pub fn time(time_ms: u64) -> SystemTime {
    SystemTime::UNIX_EPOCH + timestamp(time_ms).as_duration().unsigned_abs()
}

/// Returns `None` for the file's last revision.
fn revision_in_file(times: &[RevisionTime], time_ms: u64, note: Note) -> Result<Option<Revision>, Problem> {
    let (Some(first), Some(last)) = (times.first(), times.last()) else {
        return Err(Problem::usage("the backup has no times, as those of etcd and of older versions")
            .hint("give --at a revision, as `bellwether history KEY --from BACKUP` lists them"));
    };
    if time_ms < first.time_ms {
        let hint = format!(
            "its oldest time is {}, revision {}",
            format_time(first.time_ms.next_multiple_of(1000)),
            first.revision
        );
        return Err(Problem::error(format!(
            "{} is before the backup's history begins",
            format_time(time_ms)
        ))
        .hint(hint));
    }
    require_steady_clock(times.iter().map(|it| it.time_ms), time_ms)?;

    if time_ms >= last.time_ms {
        note(format!(
            "note: this is the end of the backup, whose last change is from {}. It has no later ones",
            format_time(last.time_ms)
        ));
        return Ok(None);
    }
    Ok(Some(revision_at(times, time_ms, last.revision, note)))
}

/// Fails if these times, which are in the order of their revisions, pass `time_ms` more than once.
fn require_steady_clock(times: impl Iterator<Item = u64>, time_ms: u64) -> Result<(), Problem> {
    let mut after = times.skip_while(|time| *time <= time_ms);
    let Some(first) = after.next() else { return Ok(()) };
    if after.any(|time| time <= time_ms && time + SKEW_MS < first) {
        return Err(Problem::usage("the time is ambiguous, because a clock of the cluster was wrong")
            .hint("give --at a revision, as `bellwether history KEY --from BACKUP` lists them"));
    }
    Ok(())
}

/// The newest revision up to `last` whose recorded time is not after `time_ms`. Tells the user, who can then see a
/// mistake such as a wrong time zone.
fn revision_at(times: &[RevisionTime], time_ms: u64, last: Revision, note: Note) -> Revision {
    let (before, after) = times.split_at(times.iter().take_while(|it| it.time_ms <= time_ms).count());
    let revision = after.first().map_or(last, |next| next.revision.saturating_sub(1).min(last));
    let is_recent = |it: &&RevisionTime| time_ms < it.time_ms + PRECISION_MS;
    let certain = before.last().filter(is_recent).map_or(revision, |it| it.revision);

    let asked = timestamp(time_ms).to_string();
    note(describe_revision(Some(&asked), revision, before.last().map(|it| format_time(it.time_ms)), certain));
    revision
}

#[cfg(test)]
mod tests {
    use super::*;

    fn times(pairs: &[(Revision, u64)]) -> Vec<RevisionTime> {
        pairs.iter().map(|&(revision, seconds)| RevisionTime { revision, time_ms: seconds * 1000 }).collect()
    }

    #[test]
    fn a_time_selects_the_last_revision_before_it() {
        let times = times(&[(2, 100), (7, 110), (8, 120)]);
        let at = |seconds: u64| {
            revision_in_file(&times, seconds * 1000, drop).map_err(|failure| failure.to_string())
        };
        assert_eq!([at(100), at(109), at(110), at(120)], [Ok(Some(6)), Ok(Some(6)), Ok(Some(7)), Ok(None)]);
        assert!(at(99).is_err_and(|why| why.contains("00:01:40Z, revision 2")));
        assert!(revision_in_file(&[], 1, drop).is_err());
    }

    #[test]
    fn a_time_that_a_wrong_clock_has_shown_twice_is_refused() {
        let times = times(&[(2, 100), (3, 200), (4, 150), (5, 300), (6, 298)]);
        let is_refused = |seconds: u64| revision_in_file(&times, seconds * 1000, drop).is_err();
        assert_eq!([120, 160, 250, 299].map(is_refused), [false, true, false, false]);
    }
}
