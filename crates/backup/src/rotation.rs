//! The directory of `snapshot save --every`: the names of its backups, and which of them `--keep` may delete.
//!
//! A name proves nothing. Two clusters may share a directory, and a cluster that was bootstrapped again by mistake
//! would replace every good backup by an empty one. So each automatic backup ends with a *label* that names its
//! cluster, and only backups with the label of the newest one are deleted. Backups that may be stale have names of
//! their own, so that they displace only each other.

use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use bellwether_base::env::disk::directory_of;

use crate::folder::names_in;
use crate::series::{self, has_label};
use bellwether_base::problem::{Problem, cannot};

/// The form of the names before their ending: the time in UTC. Each 0 stands for any digit.
const NAME_FORM: &str = "0000-00-00T000000Z";
const LABEL: &str = "automatic backup of the Bellwether cluster ";

/// A file that `--every` has saved from a node with a leader.
#[derive(Clone)]
pub struct ScheduledBackup {
    pub path: PathBuf,
    /// When it began, rounded down to the second.
    pub time: SystemTime,
    /// `None` if the file has no label, because it is cut off or an early version has saved it.
    pub cluster: Option<String>,
}

/// Oldest first.
pub fn list(dir: &Path) -> Result<Vec<ScheduledBackup>, Problem> {
    let mut names = names_in(dir).map_err(cannot("read", dir))?;
    names.sort();
    let backups = names.iter().filter_map(|name| {
        let time = series::parse_stamp(name.strip_suffix(&ending(false))?)?;
        let path = dir.join(name);
        let cluster = series::read_label(&path).and_then(|text| Some(text.strip_prefix(LABEL)?.to_owned()));
        Some(ScheduledBackup { path, time, cluster })
    });
    Ok(backups.collect())
}

fn ending(is_stale: bool) -> String {
    format!("{}.db.zst", if is_stale { ".stale" } else { "" })
}

/// The name of an automatic backup, in the form [`NAME_FORM`].
fn name_at(time: SystemTime, is_stale: bool) -> String {
    series::stamp(time) + &ending(is_stale)
}

/// The file for a backup with this label. It replaces none that another cluster has saved in the same second.
pub fn next_file(dir: &Path, label: &[u8], is_stale: bool) -> PathBuf {
    let mut time = SystemTime::now();
    loop {
        let file = dir.join(name_at(time, is_stale));
        if !file.exists() || has_label(&file, label).unwrap_or(false) {
            return file;
        }
        time += Duration::from_secs(1);
    }
}

pub fn label_of(cluster: &str) -> Vec<u8> {
    series::label(&format!("{LABEL}{cluster}"))
}

fn has_automatic_name(file: &Path, is_stale: bool) -> bool {
    let name = file.file_name().unwrap_or_default().as_encoded_bytes();
    let Some(name) = name.strip_suffix(ending(is_stale).as_bytes()) else { return false };
    let fits = |(byte, form): (&u8, u8)| if form == b'0' { byte.is_ascii_digit() } else { *byte == form };
    name.len() == NAME_FORM.len() && name.iter().zip(NAME_FORM.bytes()).all(fits)
}

/// Deletes the oldest backups with this label beside `newest`. That one stays even if the clock has gone back, so
/// that its name is not the last. Returns how many files have the name of an automatic backup, but not the label.
pub fn delete_oldest(newest: &Path, label: &[u8], keep: usize) -> Result<usize, Problem> {
    let dir = directory_of(newest);
    let files = fs::read_dir(dir).map_err(cannot("read", dir))?.filter_map(|entry| Some(entry.ok()?.path()));
    let is_stale = has_automatic_name(newest, true);
    let files =
        files.filter(|file| has_automatic_name(file, is_stale) && file.file_name() != newest.file_name());
    let (mut own, others): (Vec<PathBuf>, Vec<PathBuf>) =
        files.partition(|file| file.is_file() && has_label(file, label).unwrap_or(false));

    // The names begin with the time, so their order is that of the backups.
    own.sort();
    own.truncate((own.len() + 1).saturating_sub(keep));
    for file in own {
        match fs::remove_file(&file) {
            // Another process saves to the same directory.
            Err(error) if error.kind() == ErrorKind::NotFound => {}
            removed => removed.map_err(cannot("remove", &file))?,
        }
    }
    Ok(others.len())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_old_automatic_backups_of_the_same_cluster_are_deleted() {
        let dir = tempfile::tempdir().expect("a directory");
        let at = |hour: u64| {
            dir.path().join(name_at(SystemTime::UNIX_EPOCH + Duration::from_secs(3600 * hour), false))
        };
        let (ours, theirs, by_hand) = (label_of("a"), label_of("b"), dir.path().join("0.db.zst"));
        // The clock has gone back, and the newest backup is that of hour 3.
        let files = [
            (at(1), &theirs[..], true),
            (at(2), b"no label", true),
            (at(3), &ours, true),
            (at(4), &ours, false),
            (at(5), &ours, true),
            (by_hand, &ours, true),
        ];
        files.iter().for_each(|(file, bytes, _)| fs::write(file, bytes).expect("written"));

        assert_eq!(delete_oldest(&at(3), &ours, 2).expect("deleted"), 2);
        files.iter().for_each(|(file, _, stays)| assert_eq!(file.exists(), *stays, "{}", file.display()));
    }
}
