//! Gives each node a working directory of its own, as a container would.
//!
//! A node may keep its log in its working directory, so it must share that neither with other nodes nor with earlier
//! stages. But its command names files relative to the directory in which the grader runs. So each node gets a *mirror*
//! of that: its files are copied, and whatever is too large for that is a symbolic link. The directories above it are
//! mirrored with links too, for `../node.py` and for tools that search upwards.
//!
//! The grader remembers the times of each copy. So it can tell the files that a node reads or writes, which may be
//! the *leftovers* of a manual run, and the files that the student has edited since.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File, FileTimes, Permissions};
use std::io;
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use bellwether_base::env::guard::Guard;
use tempfile::TempDir;

use super::name;

/// Limits of what is copied for one node. The source of a node and the data of a manual test are far below them, and
/// dependencies far above.
const MAX_ENTRIES: usize = 1000;
const MAX_BYTES: u64 = 64 << 20;
/// A larger executable is a compiled program, which no node writes to.
const MAX_SCRIPT_BYTES: u64 = 1 << 20;
/// Limit of the links for one directory. More entries are those of a place such as /tmp, which holds no project.
const MAX_LINKS: usize = 5000;
/// If the grader is killed, the nodes have ended after this time, and their directories can go.
const CLEANUP_DELAY: Duration = Duration::from_secs(2);
/// The time of the last access to a new copy.
const UNREAD: SystemTime = SystemTime::UNIX_EPOCH;
/// The endings of the files in which nodes keep their state.
const DATA_EXTENSIONS: [&str; 16] = [
    "bin", "csv", "dat", "db", "gob", "json", "jsonl", "log", "ndjson", "pickle", "pkl", "snap", "snapshot",
    "state", "txt", "wal",
];

enum Kind {
    Directory,
    Copy,
    Link,
}

pub(crate) struct Workspace {
    root: TempDir,
    guard: Option<Guard>,
    source: PathBuf,
    /// Relative to the source. A directory comes before its contents.
    entries: Vec<(PathBuf, Kind)>,
    /// The files that new clusters do not get.
    left_out: RefCell<BTreeSet<PathBuf>>,
    clusters: Cell<usize>,
}

/// The copies in one mirror, with the time of their last change when they were made.
type Stamps = BTreeMap<PathBuf, SystemTime>;

impl Workspace {
    pub(crate) fn of_current_directory() -> io::Result<Self> {
        Self::of(&std::env::current_dir()?)
    }

    fn of(source: &Path) -> io::Result<Self> {
        let private = Permissions::from_mode(0o700);
        let root = tempfile::Builder::new().prefix("bellwether-grade-").permissions(private).tempdir()?;
        let guard = Some(Guard::with_directory(CLEANUP_DELAY, root.path())?);
        let entries = plan(source, root.path());
        let left_out = RefCell::default();
        Ok(Self { root, guard, source: source.to_owned(), entries, left_out, clusters: Cell::new(0) })
    }

    /// Leaves these files, and no others, out of the next clusters.
    pub(crate) fn leave_out(&self, files: BTreeSet<PathBuf>) {
        self.left_out.replace(files);
    }

    /// Brings a node's mirror up to date with the source, but keeps all that the node has written.
    pub(crate) fn refresh(&self, directories: &Directories, node: usize) -> io::Result<()> {
        let (work, stamps) = (directories.work(node), &mut directories.stamps.borrow_mut()[node]);
        for (path, _) in stamps.extract_if(.., |path, stamp| is_unchanged(&work.join(path), *stamp)) {
            fs::remove_file(work.join(path))?;
        }
        self.mirror_source(&plan(&self.source, self.root.path()), &work, stamps)
    }

    /// Makes the directories of a new cluster.
    pub(crate) fn add_cluster(&self, nodes: usize) -> io::Result<Directories> {
        self.clusters.update(|count| count + 1);
        let root = self.root.path().join(self.clusters.get().to_string());
        fs::create_dir(&root)?;
        let parent = self.mirror_ancestors(root.join("root"))?;

        let directories = Directories { root, parent, stamps: RefCell::default() };
        for node in 0..nodes {
            fs::create_dir(directories.data(node))?;
            fs::create_dir(directories.work(node))?;
            let mut stamps = Stamps::new();
            self.mirror_source(&self.entries, &directories.work(node), &mut stamps)?;
            directories.stamps.borrow_mut().push(stamps);
        }
        Ok(directories)
    }

    /// Returns the mirror of the directory above the source.
    fn mirror_ancestors(&self, mut mirror: PathBuf) -> io::Result<PathBuf> {
        let mut original = PathBuf::from("/");
        let mut below = self.source.parent().unwrap_or(&self.source).iter().skip(1);
        loop {
            let next = below.next();
            fs::create_dir(&mirror)?;
            for name in
                list(&original).iter().filter_map(|path| path.file_name()).filter(|it| Some(*it) != next)
            {
                symlink(original.join(name), mirror.join(name))?;
            }
            let Some(next) = next else { return Ok(mirror) };
            mirror.push(next);
            original.push(next);
        }
    }

    /// Adds the entries that the mirror lacks, but not the copies in `stamps` that a node has deleted.
    fn mirror_source(&self, entries: &[(PathBuf, Kind)], work: &Path, stamps: &mut Stamps) -> io::Result<()> {
        for (path, kind) in entries {
            let (original, mirror) = (self.source.join(path), work.join(path));
            // The entry may have become small enough for a copy, which must not be written through its link.
            if fs::read_link(&mirror).is_ok_and(|target| target == original) {
                fs::remove_file(&mirror)?;
            }
            if stamps.contains_key(path) || self.left_out.borrow().contains(path) {
                continue;
            }

            match kind {
                Kind::Link => link(&original, &mirror)?,
                _ if mirror.symlink_metadata().is_ok() => {}
                Kind::Directory => fs::create_dir(mirror)?,
                // A file that has gone or cannot be read is missing for the node as it is for the user.
                Kind::Copy => stamps.extend(copy(&original, &mirror).ok().map(|stamp| (path.clone(), stamp))),
            }
        }
        Ok(())
    }
}

impl Drop for Workspace {
    fn drop(&mut self) {
        self.guard.take().into_iter().for_each(Guard::dismiss);
    }
}

/// The directories of one cluster. They are removed when this is dropped, which follows no link.
pub(crate) struct Directories {
    root: PathBuf,
    parent: PathBuf,
    /// For each node.
    stamps: RefCell<Vec<Stamps>>,
}

impl Directories {
    /// The copies that any node has changed or deleted, relative to the source.
    pub(crate) fn changed_files(&self) -> BTreeSet<PathBuf> {
        let mut changed = BTreeSet::new();
        for (node, stamps) in self.stamps.borrow().iter().enumerate() {
            let work = self.work(node);
            let own = stamps.iter().filter(|(path, stamp)| !is_unchanged(&work.join(path), **stamp));
            changed.extend(own.map(|(path, _)| path.clone()));
        }
        // Python renews its cache after any copy. That is no state of a node, and must not earn another attempt.
        changed.retain(|path| !path.iter().any(|part| part == "__pycache__"));
        changed
    }

    /// The copies that any node has read, and that look like its data rather than like its program or its settings.
    pub(crate) fn read_data_files(&self) -> BTreeSet<PathBuf> {
        let stamps = self.stamps.borrow();
        let copies = stamps.iter().enumerate().flat_map(|(node, it)| it.keys().map(move |path| (node, path)));
        let is_read = |copy: PathBuf| {
            // A compiled program may be called `store`, and is read when it starts.
            let plain = copy
                .metadata()
                .ok()
                .filter(|it| it.permissions().mode() & 0o111 == 0 || copy.extension().is_some());
            plain.and_then(|it| it.accessed().ok()) > Some(UNREAD)
        };
        let data =
            copies.filter(|(node, path)| looks_like_data(path) && is_read(self.work(*node).join(path)));
        data.map(|(_, path)| path.clone()).collect()
    }

    pub(crate) fn work(&self, node: usize) -> PathBuf {
        self.parent.join(format!("bellwether-{}", name(node)))
    }

    pub(crate) fn data(&self, node: usize) -> PathBuf {
        self.root.join(name(node))
    }
}

impl Drop for Directories {
    fn drop(&mut self) {
        // The workspace removes what is left.
        let _ = fs::remove_dir_all(&self.root);
    }
}

/// Keeps the time of the last change, by which build tools tell whether their output is current. Returns that time as
/// the copy's file system has stored it.
pub(crate) fn copy(original: &Path, mirror: &Path) -> io::Result<SystemTime> {
    fs::copy(original, mirror)?;
    let copy = File::open(mirror)?;
    // Most file systems record only an access that follows a change.
    copy.set_times(FileTimes::new().set_accessed(UNREAD).set_modified(fs::metadata(original)?.modified()?))?;
    copy.metadata()?.modified()
}

/// A directory that has grown too large for a copy exists in the mirror already, so its entries get the links.
fn link(original: &Path, mirror: &Path) -> io::Result<()> {
    match mirror.symlink_metadata() {
        Err(_) => symlink(original, mirror),
        Ok(known) if known.is_dir() => list(original)
            .iter()
            .try_for_each(|entry| link(entry, &mirror.join(entry.file_name().expect("an entry")))),
        Ok(_) => Ok(()),
    }
}

fn looks_like_data(path: &Path) -> bool {
    let text = path.to_string_lossy();
    path.extension().is_none_or(|extension| DATA_EXTENSIONS.iter().any(|it| extension == *it))
        && !["config", ".env", "node_modules", "package", "settings"].iter().any(|word| text.contains(word))
}

fn is_unchanged(copy: &Path, stamp: SystemTime) -> bool {
    copy.symlink_metadata().and_then(|metadata| metadata.modified()).is_ok_and(|now| now == stamp)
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

/// Copies each entry of the source that fits into the budget as a whole. The `workspace` may lie in the source.
fn plan(source: &Path, workspace: &Path) -> Vec<(PathBuf, Kind)> {
    let mut budget = Budget { entries: MAX_ENTRIES, bytes: MAX_BYTES };
    let mut entries = Vec::new();
    for path in list(source) {
        let mut tree = Vec::new();
        match plan_tree(&path, workspace, budget, &mut tree) {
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
fn plan_tree(
    path: &Path,
    workspace: &Path,
    mut budget: Budget,
    entries: &mut Vec<(PathBuf, Kind)>,
) -> Option<Budget> {
    // Its name is random, and unlike its path it does not depend on links.
    if path.file_name() == workspace.file_name() {
        return Some(budget);
    }
    let metadata = fs::symlink_metadata(path).ok()?;
    // The hidden files of a home directory are secrets, and no part of a project.
    let is_hidden = path.file_name().is_some_and(|name| name.as_encoded_bytes().starts_with(b"."));
    let is_shared = path.ends_with(".git") || (is_hidden && path.parent() == std::env::home_dir().as_deref());
    let is_compiled = metadata.permissions().mode() & 0o111 != 0 && metadata.len() > MAX_SCRIPT_BYTES;
    budget.entries = budget.entries.checked_sub(1)?;

    if metadata.is_file() && !is_shared && !is_compiled {
        budget.bytes = budget.bytes.checked_sub(metadata.len())?;
        entries.push((path.to_owned(), Kind::Copy));
    } else if metadata.is_dir() && !is_shared {
        entries.push((path.to_owned(), Kind::Directory));
        for child in list(path) {
            budget = plan_tree(&child, workspace, budget, entries)?;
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
    fn a_refresh_brings_the_students_edits_and_keeps_the_nodes_files() {
        let project = tempfile::tempdir().expect("a directory");
        let write = |directory: &Path, name: &str, text: &str| {
            fs::write(directory.join(name), text).expect("written")
        };
        for name in ["node.py", "old.py", "state.json", "deleted.log"] {
            write(project.path(), name, "first");
            let file = File::open(project.path().join(name)).expect("a file");
            file.set_modified(SystemTime::UNIX_EPOCH).expect("an own file");
        }
        fs::create_dir(project.path().join("modules")).expect("made");
        write(project.path(), "modules/0", "first");
        symlink("node.py", project.path().join("was-link")).expect("a link");
        let workspace = Workspace::of(project.path()).expect("planned");
        let directories = workspace.add_cluster(1).expect("made");
        let work = directories.work(0);

        write(&work, "state.json", "the node's");
        fs::remove_file(work.join("deleted.log")).expect("a copy");
        assert_eq!(directories.changed_files(), ["deleted.log", "state.json"].map(PathBuf::from).into());

        ["old.py", "was-link"]
            .iter()
            .for_each(|name| fs::remove_file(project.path().join(name)).expect("a file"));
        ["node.py", "new.py", "was-link"].iter().for_each(|name| write(project.path(), name, "second"));
        (0..=MAX_ENTRIES).for_each(|n| write(project.path(), &format!("modules/{n}"), "second"));
        workspace.refresh(&directories, 0).expect("refreshed");
        let read = |name| fs::read_to_string(work.join(name)).unwrap_or_default();
        let names = ["node.py", "new.py", "was-link", "state.json", "old.py", "deleted.log"];
        assert_eq!(names.map(read), ["second", "second", "second", "the node's", "", ""]);
        assert_eq!(["modules/0", "modules/7"].map(read), ["second"; 2]);
    }

    #[test]
    fn a_node_finds_the_files_of_the_project_and_changes_none() {
        let top = tempfile::tempdir().expect("a directory");
        let project = top.path().join("course/project");
        for path in ["data/old.log", ".raft/log", "../shared.py", "../../go.mod"] {
            let path = project.join(path);
            fs::create_dir_all(path.parent().expect("a parent")).expect("made");
            fs::write(path, "original").expect("written");
        }
        File::create(project.join("large.db"))
            .and_then(|file| file.set_len(2 * MAX_SCRIPT_BYTES))
            .expect("made");
        fs::create_dir(project.join("modules")).expect("made");
        (0..=MAX_ENTRIES).for_each(|n| fs::write(project.join(format!("modules/{n}")), "").expect("written"));

        let workspace = Workspace::of(&project).expect("planned");
        let [first, second] = [2, 1].map(|nodes| workspace.add_cluster(nodes).expect("made"));
        for path in ["data/old.log", "data/new.log", ".raft/log", "large.db", "state.json", "../above.log"] {
            fs::write(first.work(0).join(path), "changed").expect("written");
        }

        for directory in [&first.work(1), &second.work(0), &project] {
            for path in
                ["data/old.log", ".raft/log", "../shared.py", "../../go.mod", "../project/data/old.log"]
            {
                assert_eq!(fs::read_to_string(directory.join(path)).expect(path), "original");
            }
            assert!(!directory.join("state.json").exists() && !directory.join("data/new.log").exists());
            assert_eq!(fs::metadata(directory.join("large.db")).expect("a file").len(), 2 * MAX_SCRIPT_BYTES);
        }
        assert!(!second.work(0).join("../above.log").exists() && first.work(0).join("modules").is_symlink());

        drop((first, second));
        drop(workspace);
        assert!(project.join("modules/0").exists() && top.path().join("go.mod").exists());
    }
}
