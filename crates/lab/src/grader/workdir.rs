//! Gives each node a working directory of its own, as a container would.
//!
//! A node may keep its log in its working directory, so it must share that neither with other nodes nor with earlier
//! stages. But its command names files relative to the directory in which the grader runs. So each node gets a
//! *mirror* of that: small files are copied, and everything else is a symbolic link. The directories above it are mirrored
//! with links too, for `../node.py` and for tools that search upwards.

use std::cell::Cell;
use std::ffi::OsStr;
use std::fs::{self, File, Permissions};
use std::io;
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::{Path, PathBuf};

use tempfile::TempDir;

/// Limits of what is copied for one node. The source of a node is far below them, and its dependencies far above.
const MAX_ENTRIES: usize = 1000;
const MAX_BYTES: u64 = 16 << 20;
const MAX_FILE_BYTES: u64 = 1 << 20;
/// Limit of the links for one directory. More entries are those of a place such as /tmp, which holds no project.
const MAX_LINKS: usize = 5000;

enum Kind {
    Directory,
    Copy,
    Link,
}

pub struct Workspace {
    root: TempDir,
    source: PathBuf,
    /// The mirror of the directory above the source, in which the nodes' directories lie.
    parent: PathBuf,
    /// Relative to the source. A directory comes before its contents.
    entries: Vec<(PathBuf, Kind)>,
    made: Cell<usize>,
}

impl Workspace {
    pub fn of_current_directory() -> io::Result<Self> {
        Self::of(&std::env::current_dir()?)
    }

    fn of(source: &Path) -> io::Result<Self> {
        // Planned first, because the workspace may lie in the source.
        let entries = plan(source);
        let private = Permissions::from_mode(0o700);
        let root = tempfile::Builder::new().prefix("bellwether-grade-").permissions(private).tempdir()?;

        let mut parent = root.path().join("root");
        let mut original = PathBuf::from("/");
        let mut below = source.parent().unwrap_or(source).iter().skip(1);
        loop {
            let next = below.next();
            fs::create_dir(&parent)?;
            for name in
                list(&original).iter().filter_map(|path| path.file_name()).filter(|it| Some(*it) != next)
            {
                symlink(original.join(name), parent.join(name))?;
            }
            let Some(next) = next else { break };
            parent.push(next);
            original.push(next);
        }
        Ok(Self { root, source: source.to_owned(), parent, entries, made: Cell::new(0) })
    }

    /// Makes the directories of a new node.
    pub fn add_node(&self) -> io::Result<NodeDirectories> {
        self.made.update(|made| made + 1);
        let name = format!("bellwether-node-{}", self.made.get());
        let directories =
            NodeDirectories { work: self.parent.join(&name), data: self.root.path().join(&name) };
        fs::create_dir(&directories.data)?;
        fs::create_dir(&directories.work)?;

        for (path, kind) in &self.entries {
            let (original, mirror) = (self.source.join(path), directories.work.join(path));
            match kind {
                Kind::Directory => fs::create_dir(mirror)?,
                // A file that has gone or cannot be read is missing for the node as it is for the user.
                Kind::Copy => drop(copy(&original, &mirror)),
                Kind::Link => symlink(original, mirror)?,
            }
        }
        Ok(directories)
    }
}

/// They are removed when this is dropped. That follows no link.
pub struct NodeDirectories {
    pub work: PathBuf,
    pub data: PathBuf,
}

impl Drop for NodeDirectories {
    fn drop(&mut self) {
        // The workspace removes what is left.
        let _ = [&self.work, &self.data].map(fs::remove_dir_all);
    }
}

/// Keeps the time of the last change, by which build tools tell whether their output is current.
fn copy(original: &Path, mirror: &Path) -> io::Result<()> {
    fs::copy(original, mirror)?;
    File::open(mirror)?.set_modified(fs::metadata(original)?.modified()?)
}

/// The files of a directory, and then its subdirectories. One that cannot be read has none.
fn list(directory: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(directory).into_iter().flatten().flatten().take(MAX_LINKS);
    let mut paths: Vec<PathBuf> = entries.map(|entry| entry.path()).collect();
    paths.sort_by_cached_key(|path| (path.is_dir(), path.clone()));
    paths
}

#[derive(Clone, Copy)]
struct Budget {
    entries: usize,
    bytes: u64,
}

/// Copies each entry of the source that fits into the budget as a whole.
fn plan(source: &Path) -> Vec<(PathBuf, Kind)> {
    let mut budget = Budget { entries: MAX_ENTRIES, bytes: MAX_BYTES };
    let mut entries = Vec::new();
    for path in list(source) {
        let mut tree = Vec::new();
        match plan_tree(&path, budget, &mut tree) {
            Some(rest) => budget = rest,
            None => tree = vec![(path, Kind::Link)],
        }
        entries.extend(tree);
    }
    let relative = |(path, kind): (PathBuf, Kind)| {
        (path.strip_prefix(source).expect("it was found there").to_owned(), kind)
    };
    entries.into_iter().map(relative).collect()
}

/// Returns the rest of the budget, unless the tree exceeds it.
fn plan_tree(path: &Path, mut budget: Budget, entries: &mut Vec<(PathBuf, Kind)>) -> Option<Budget> {
    let metadata = fs::symlink_metadata(path).ok()?;
    let is_hidden = path.file_name().and_then(OsStr::to_str).is_some_and(|name| name.starts_with('.'));
    budget.entries = budget.entries.checked_sub(1)?;

    if metadata.is_file() && metadata.len() <= MAX_FILE_BYTES {
        budget.bytes = budget.bytes.checked_sub(metadata.len())?;
        entries.push((path.to_owned(), Kind::Copy));
    } else if metadata.is_dir() && !is_hidden {
        entries.push((path.to_owned(), Kind::Directory));
        for child in list(path) {
            budget = plan_tree(&child, budget, entries)?;
        }
    } else {
        entries.push((path.to_owned(), Kind::Link));
    }
    Some(budget)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_finds_the_files_of_the_project_and_changes_none() {
        let top = tempfile::tempdir().expect("a directory");
        let project = top.path().join("course/project");
        for path in ["data/old.log", "../shared.py", "../../go.mod"] {
            let path = project.join(path);
            fs::create_dir_all(path.parent().expect("a parent")).expect("made");
            fs::write(path, "original").expect("written");
        }
        fs::create_dir(project.join("modules")).expect("made");
        (0..=MAX_ENTRIES).for_each(|n| fs::write(project.join(format!("modules/{n}")), "").expect("written"));

        let workspace = Workspace::of(&project).expect("planned");
        let [one, other] = [(); 2].map(|()| workspace.add_node().expect("made"));
        for path in ["data/old.log", "data/new.log", "state.json"] {
            fs::write(one.work.join(path), "changed").expect("written");
        }

        for directory in [&other.work, &project] {
            for path in ["data/old.log", "../shared.py", "../../go.mod", "../project/data/old.log"] {
                assert_eq!(fs::read_to_string(directory.join(path)).expect(path), "original");
            }
            assert!(!directory.join("state.json").exists() && !directory.join("data/new.log").exists());
        }
        assert!(one.work.join("modules").is_symlink());

        drop((one, other));
        drop(workspace);
        assert!(project.join("modules/0").exists() && top.path().join("go.mod").exists());
    }
}
