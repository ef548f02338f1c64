//! The contents of a directory in memory, and faults to inject into its files.

use std::collections::BTreeMap;
use std::fs;
use std::io::ErrorKind;
use std::path::Path;
use std::process::Command;

use super::Cluster;

/// The files below a directory, by their relative paths.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Files(pub BTreeMap<String, Vec<u8>>);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Loss {
    Missing,
    Empty,
    /// Cut in the middle of the bytes that were written.
    Truncated,
    /// Replaced by its own copy from an earlier time.
    Older,
}

/// A path and the fault of its file. A path that ends with `/` stands for all files below it.
pub type FileFault = (String, Loss);

impl Files {
    /// Leaves out `LOCK`, which has no data, and which even a node that refuses to start creates.
    pub fn read(dir: &Path) -> Self {
        let mut files = Self::default();
        files.add(dir, "");
        files
    }

    fn add(&mut self, dir: &Path, prefix: &str) {
        for entry in fs::read_dir(dir).expect("a directory").map(|entry| entry.expect("an entry")) {
            let path = format!("{prefix}{}", entry.file_name().to_string_lossy());
            if entry.path().is_dir() {
                self.add(&entry.path(), &format!("{path}/"));
            } else if entry.file_name() != "LOCK" && entry.path().is_file() {
                self.0.insert(path, fs::read(entry.path()).expect("a readable file"));
            }
        }
    }

    /// Replaces the directory.
    pub fn write(&self, dir: &Path) {
        let removed = fs::remove_dir_all(dir);
        assert!(removed.is_ok() || removed.is_err_and(|error| error.kind() == ErrorKind::NotFound));
        fs::create_dir_all(dir).expect("a directory");
        for (path, bytes) in &self.0 {
            let path = dir.join(path);
            fs::create_dir_all(path.parent().expect("a directory")).expect("a directory");
            fs::write(path, bytes).expect("written");
        }
    }

    /// The paths whose files differ from those of `other`, or exist only on one side.
    pub fn changes<'a>(&'a self, other: &'a Self) -> Vec<&'a String> {
        let paths = self.0.keys().chain(other.0.keys().filter(|path| !self.0.contains_key(*path)));
        paths.filter(|path| self.0.get(*path) != other.0.get(*path)).collect()
    }

    pub fn after(&self, faults: &[FileFault], older: &Self) -> Self {
        let mut files = self.clone();
        for (path, loss) in faults {
            let is_hit = |name: &String| name == path || (path.ends_with('/') && name.starts_with(path));
            let hit = files.0.iter_mut().filter(|(name, _)| is_hit(name)).map(|(_, bytes)| bytes);
            match loss {
                Loss::Empty => hit.for_each(Vec::clear),
                Loss::Truncated => hit.for_each(|bytes| {
                    bytes.truncate(bytes.iter().rposition(|byte| *byte != 0).unwrap_or_default() / 2)
                }),
                Loss::Missing | Loss::Older => files.0.retain(|name, _| !is_hit(name)),
            }
            let earlier = older.0.iter().filter(|(name, _)| *loss == Loss::Older && is_hit(name));
            files.0.extend(earlier.map(|(name, bytes)| (name.clone(), bytes.clone())));
        }
        files
    }

    /// Each fault of each file and of the directory `whole`, and each pair of faults at different places. Of faults
    /// with the same result, only the first one counts.
    pub fn faults(&self, older: &Self, whole: &str) -> (Vec<Vec<FileFault>>, Vec<Vec<FileFault>>) {
        let (mut all, mut results) = (Vec::new(), vec![self.clone()]);
        for path in self.0.keys().map(String::as_str).chain([whole]) {
            for loss in [Loss::Missing, Loss::Empty, Loss::Truncated, Loss::Older] {
                let fault = (path.to_owned(), loss);
                let result = self.after(std::slice::from_ref(&fault), older);
                if !results.contains(&result) {
                    results.push(result);
                    all.push(fault);
                }
            }
        }

        let mut pairs = Vec::new();
        for (place, first) in all.iter().enumerate() {
            let is_apart = |second: &&FileFault| {
                second.0 != first.0 && !(second.0 == whole && first.0.starts_with(whole))
            };
            pairs.extend(
                all[place..].iter().filter(is_apart).map(|second| vec![first.clone(), second.clone()]),
            );
        }
        (all.into_iter().map(|fault| vec![fault]).collect(), pairs)
    }
}

pub fn copy_dir(from: &Path, to: &Path) {
    std::fs::create_dir_all(to).expect("a directory beside the original");
    for entry in std::fs::read_dir(from).expect("the original is there") {
        let entry = entry.expect("a readable entry");
        let target = to.join(entry.file_name());
        if entry.file_type().expect("a file type").is_dir() {
            copy_dir(&entry.path(), &target);
        } else {
            std::fs::copy(entry.path(), target).expect("a readable file");
        }
    }
}

/// Unpacks an archive of data directories into the directory of the cluster.
pub fn unpack(archive: &Path, cluster: &Cluster) {
    let data = cluster.data_dir(0);
    unpack_into(archive, data.parent().expect("the directory of the cluster"));
}

pub fn unpack_into(archive: &Path, dir: &Path) {
    let unpacked = Command::new("tar").arg("-xzf").arg(archive).arg("-C").arg(dir).status();
    assert!(
        unpacked.expect("tar runs").success(),
        "the script `make` beside it creates {}",
        archive.display()
    );
}
