//! The names in the directory of a continuous backup.
//!
//! ```text
//! 0001-2026-01-31T120000Z-8f3a61c2d47e9b05/       a series: its number, its start, and its cluster
//!     00000001-2026-01-31T120000Z-r52.db.zst      a full backup: the open file at its start, its time and revision
//!     00000001.changes
//!     00000002.open
//! ```
//!
//! A *series* is one unbroken history. A gap, another cluster, or a cluster that was rolled back begins the next one.
//! Numbers give the order, because a clock may go back. Other names are ignored. The checksums cover the name, so a
//! series that was renamed takes its first name from the label of a full backup.

use std::fs::{self, DirBuilder};
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::SystemTime;

use bellwether_base::env::Disk;
use bellwether_base::env::disk::sync_directory_of;
use bellwether_base::env::target::remove_abandoned;
use bellwether_base::types::Revision;
use jiff::Timestamp;

use bellwether_base::problem::{Problem, cannot};

use crate::folder::{Folder, names_in};

const FULL: &str = ".db.zst";
const SKIPPABLE_FRAME: u32 = 0x184D_2A5B;
/// No label is longer.
const LABEL_BYTES: u64 = 256;
const LABEL_OF_FULL: &str = "full backup of the Bellwether series ";

#[derive(Clone)]
pub struct Series {
    number: u64,
    name: String,
    pub dir: PathBuf,
    /// Its root is `dir`.
    pub(crate) disk: Arc<dyn Disk>,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct FullBackup {
    /// The changes after this backup are in the files from this number on.
    pub first_file: u64,
    pub revision: Revision,
    pub time: SystemTime,
    pub path: PathBuf,
}

/// The files of a series, in order.
#[derive(Default)]
pub struct Listing {
    pub fulls: Vec<FullBackup>,
    /// The numbers of the change files.
    pub changes: Vec<u64>,
}

/// A time in UTC without colons, which some file systems refuse.
pub fn stamp(time: SystemTime) -> String {
    Timestamp::try_from(time).unwrap_or(Timestamp::MAX).strftime("%Y-%m-%dT%H%M%SZ").to_string()
}

pub(crate) fn parse_stamp(stamp: &str) -> Option<SystemTime> {
    let (hour, minute, second) = (stamp.get(..13)?, stamp.get(13..15)?, stamp.get(15..)?);
    format!("{hour}:{minute}:{second}").parse::<Timestamp>().ok()?.try_into().ok()
}

/// Splits a name of the form `number-stamp-rest`.
fn split(name: &str) -> Option<(u64, SystemTime, &str)> {
    let (head, rest) = name.split_once("Z-")?;
    let (number, stamp) = head.split_once('-')?;
    Some((number.parse().ok()?, parse_stamp(&format!("{stamp}Z"))?, rest))
}

/// A trailer after a compressed backup that says where it belongs. It is a skippable frame of zstd, which every
/// decompressor ignores (RFC 8878, section 3.1.2).
pub fn label(text: &str) -> Vec<u8> {
    [&SKIPPABLE_FRAME.to_le_bytes(), &(text.len() as u32).to_le_bytes(), text.as_bytes()].concat()
}

pub(crate) fn has_label(file: &Path, label: &[u8]) -> io::Result<bool> {
    let (file, mut end) = (fs::File::open(file)?, vec![0; label.len()]);
    let Some(start) = file.metadata()?.len().checked_sub(label.len() as u64) else { return Ok(false) };
    std::os::unix::fs::FileExt::read_exact_at(&file, &mut end, start).map(|()| end == label)
}

/// The text of a file's label, if it has one.
pub(crate) fn read_label(file: &Path) -> Option<String> {
    let file = fs::File::open(file).ok()?;
    let length = file.metadata().ok()?.len();
    let mut end = vec![0; length.min(LABEL_BYTES) as usize];
    std::os::unix::fs::FileExt::read_exact_at(&file, &mut end, length.saturating_sub(LABEL_BYTES)).ok()?;
    (0..end.len()).find_map(|start| {
        let text = std::str::from_utf8(end.get(start + 8..)?).ok()?;
        (label(text) == end[start..]).then(|| text.to_owned())
    })
}

/// The names of a change file while it is open, and after it is closed.
pub(crate) fn names_of_changes(number: u64) -> [String; 2] {
    ["open", "changes"].map(|ending| format!("{number:08}.{ending}"))
}

impl Series {
    fn at(dir: PathBuf) -> Option<Self> {
        // A path into another mount namespace, through /proc, has no canonical form.
        let name = dir.canonicalize().as_ref().unwrap_or(&dir).file_name()?.to_string_lossy().into_owned();
        let mut series = Self { number: 0, name, disk: Arc::new(Folder(dir.clone())), dir };
        let own_number = split(&series.name).map(|(number, ..)| number);

        // A single file from another series must not rename this one.
        let fulls = series.dir.is_dir().then(|| series.list().unwrap_or_default().fulls)?;
        let named: Vec<String> = fulls.iter().filter_map(Self::name_in_label).collect();
        if !named.contains(&series.name) {
            series.name = named.into_iter().next_back().unwrap_or(series.name);
        }
        series.number = own_number.or(split(&series.name).map(|(number, ..)| number))?;
        Some(series)
    }

    fn name_in_label(full: &FullBackup) -> Option<String> {
        let label = read_label(&full.path)?;
        let (name, _revision) = label.strip_prefix(LABEL_OF_FULL)?.split_once(' ')?;
        split(name).map(|_| name.to_owned())
    }

    fn among(dir: &Path, is_candidate: impl Fn(&str) -> bool) -> io::Result<Vec<Self>> {
        let names = names_in(dir)?.into_iter().filter(|name| is_candidate(name));
        let mut all: Vec<Self> = names.filter_map(|name| Self::at(dir.join(name))).collect();
        all.sort_by(|one, other| one.rank().cmp(&other.rank()));
        Ok(all)
    }

    /// The series in a directory, oldest first, or the directory itself if it is a series. A renamed series is left
    /// out, because renaming is how people protect one from `--keep`.
    pub fn all_in(dir: &Path) -> io::Result<Vec<Self>> {
        let mut all = Self::among(dir, |name| split(name).is_some())?;
        all.retain(|series| series.dir.ends_with(&series.name));
        Ok(if all.is_empty() { Vec::from_iter(Self::at(dir.to_owned())) } else { all })
    }

    /// Like [`Series::all_in`], but takes the renamed ones if there are no others.
    pub(crate) fn readable_in(dir: &Path) -> io::Result<Vec<Self>> {
        let all = Self::all_in(dir)?;
        if all.is_empty() { Self::among(dir, |_| true) } else { Ok(all) }
    }

    pub fn create(dir: &Path, cluster: &str) -> io::Result<Self> {
        assert!(cluster.chars().all(|letter| letter.is_ascii_hexdigit()), "the caller has checked the id");
        let number = Self::all_in(dir)?.last().map_or(1, |last| last.number + 1);
        let name = format!("{number:04}-{}-{cluster}", stamp(SystemTime::now()));
        let dir = dir.join(&name);
        DirBuilder::new().mode(0o700).create(&dir)?;
        sync_directory_of(&dir);
        Ok(Self { number, name, disk: Arc::new(Folder(dir.clone())), dir })
    }

    fn rank(&self) -> (u64, &str, &Path) {
        (self.number, &self.name, &self.dir)
    }

    pub fn name(&self) -> &str {
        &self.name
    }

    pub fn cluster(&self) -> &str {
        split(&self.name).map_or("", |(_, _, cluster)| cluster)
    }

    pub fn path_of_full(&self, first_file: u64, revision: Revision) -> PathBuf {
        self.dir.join(format!("{first_file:08}-{}-r{revision}{FULL}", stamp(SystemTime::now())))
    }

    /// The label that proves that a full backup has the right name and series.
    pub fn label_of_full(&self, revision: Revision) -> Vec<u8> {
        label(&format!("{LABEL_OF_FULL}{} at revision {revision}", self.name))
    }

    pub fn list(&self) -> io::Result<Listing> {
        let mut listing = Listing::default();
        for name in self.disk.list("")? {
            let number = name.strip_suffix(".changes").or(name.strip_suffix(".open"));
            listing.changes.extend(number.and_then(|number| number.parse::<u64>().ok()));
            listing.fulls.extend(split(&name).and_then(|(first_file, time, rest)| {
                let revision = rest.strip_prefix('r')?.strip_suffix(FULL)?.parse().ok()?;
                Some(FullBackup { first_file, revision, time, path: self.dir.join(&name) })
            }));
        }
        listing.fulls.sort();
        listing.changes.sort_unstable();
        listing.changes.dedup();
        Ok(listing)
    }

    /// Keeps the newest `keep` full backups of this series' cluster, with the changes after them, and deletes the
    /// cluster's other files. Series of other clusters stay, because this one may have been bootstrapped by mistake.
    pub fn prune(&self, dir: &Path, keep: usize) -> Result<(), Problem> {
        let (all, mut left) = (Self::all_in(dir).map_err(cannot("read", dir))?, keep);
        for series in all.iter().rev().filter(|it| it.cluster() == self.cluster() && it.rank() <= self.rank())
        {
            remove_abandoned(&series.dir);
            let Listing { fulls, changes } = series.list().map_err(cannot("read", &series.dir))?;
            // Another program may be moving the full backups elsewhere, and the changes still continue them.
            if fulls.is_empty() && left > 0 {
                continue;
            }
            let (old, kept) = fulls.split_at(fulls.len().saturating_sub(left));
            left -= kept.len();
            if old.is_empty() && left > 0 {
                continue;
            }

            let first_kept = kept.first().map_or(u64::MAX, |full| full.first_file);
            series.remove(old, changes.into_iter().filter(|number| *number < first_kept))?;
            // This fails, as it should, if the series has any files left.
            let _ = fs::remove_dir(&series.dir);
        }
        Ok(())
    }

    /// The full backups go first, and the changes from the oldest on, so that a crash leaves no gap.
    pub(crate) fn remove(
        &self,
        fulls: &[FullBackup],
        changes: impl Iterator<Item = u64>,
    ) -> Result<(), Problem> {
        let fulls = fulls.iter().filter_map(|full| Some(full.path.file_name()?.to_str()?.to_owned()));
        let mut names = fulls.chain(changes.flat_map(names_of_changes));
        names.try_for_each(|name| self.disk.remove(&name).map_err(cannot("remove", &self.dir.join(&name))))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pruning_keeps_the_newest_full_backups_of_the_cluster_and_all_that_follows_them() {
        let dir = tempfile::tempdir().expect("a directory");
        let all = ["aa", "bb", "aa", "aa"].map(|cluster| {
            let series = Series::create(dir.path(), cluster).expect("a series");
            for number in 1..=4 {
                fs::write(series.dir.join(&names_of_changes(number)[1]), "").expect("written");
            }
            for first_file in [1, 3] {
                fs::write(series.path_of_full(first_file, 10 * first_file), "").expect("written");
            }
            series
        });
        all[3].prune(dir.path(), 3).expect("pruned");

        let left = all.map(|series| {
            let Listing { fulls, changes } = series.list().unwrap_or_default();
            (fulls.iter().map(|full| full.revision).collect::<Vec<_>>(), changes)
        });
        let whole = (vec![10, 30], vec![1, 2, 3, 4]);
        assert_eq!(left, [(vec![], vec![]), whole.clone(), (vec![30], vec![3, 4]), whole]);
        assert_eq!(Series::all_in(dir.path()).expect("readable").len(), 3);
    }
}
