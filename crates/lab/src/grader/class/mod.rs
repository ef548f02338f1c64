//! Grades a folder of submissions with one assignment, several at once.
//!
//! Each `submission` is graded by a process of its own, in a private copy, so that nothing it does to its grader costs
//! anybody else points. Its result is saved with a fingerprint of all that it depends on, so a later run grades only
//! what is missing or has changed. The `table` and the `page` are rewritten after each result.

mod page;
mod project;
mod submission;
mod table;

use std::fs::{self, File, TryLockError};
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use bellwether_base::env::target::Target;
use futures::StreamExt;

use self::submission::Submission;
pub use self::table::Row;
use super::assignment::Assignment;

pub const TABLE_FILE: &str = "grades.csv";
pub const PAGE_FILE: &str = "index.html";
/// The directory with a subdirectory for each submission's result.
const RESULTS_DIR: &str = "submissions";
/// It names the folder whose results these are, so that no other run replaces them.
const LOCK_FILE: &str = ".bellwether-grades";

pub struct Class<'a> {
    assignment: &'a Assignment,
    seed: u64,
    results: PathBuf,
    submissions: Vec<Submission>,
    rows: Vec<Row>,
    /// The files beside the submissions, such as archives that nobody has unpacked.
    left_out: Vec<String>,
    _lock: File,
}

/// Receives the progress of a class.
pub trait ClassListener {
    fn began(&self, name: &str);
    fn ended(&self, row: &Row);
}

impl<'a> Class<'a> {
    /// Finds the submissions in `folder`, and the results of them that still hold.
    pub fn open(folder: &Path, assignment: &'a Assignment, results: &Path, seed: u64) -> io::Result<Self> {
        let (directories, left_out) = list(folder).map_err(naming(folder))?;
        if directories.is_empty() {
            let why = "it has no submissions. Each is a directory of its own, so unpack any archives";
            return Err(naming(folder)(io::Error::other(why)));
        }
        if is_in_submission(results, folder)? {
            let why = "it is inside a submission; choose another directory with --results";
            return Err(naming(results)(io::Error::other(why)));
        }
        let lock = lock(results, folder).map_err(naming(results))?;
        let results = fs::canonicalize(results)?;

        let terms = format!("{} {seed} {}", env!("CARGO_PKG_VERSION"), assignment.essence);
        // The directory for the results may have been there, and empty.
        let is_submission = |directory: &&PathBuf| !directory.join(LOCK_FILE).exists();
        let submission =
            |directory: &PathBuf| Submission::new(directory, assignment, &results.join(RESULTS_DIR), &terms);
        let submissions: Vec<_> = directories.iter().filter(is_submission).map(submission).collect();
        let rows = submissions
            .iter()
            .map(|it| Row::new(it, assignment, it.saved_grade(assignment).map(Ok)))
            .collect();
        Ok(Self { assignment, seed, results, submissions, rows, left_out, _lock: lock })
    }

    pub fn rows(&self) -> &[Row] {
        &self.rows
    }

    /// The facts that a teacher should check before using the grades. The sentences contain the names of files.
    pub fn warnings(&self) -> Vec<String> {
        let mut warnings = Vec::new();
        if !self.left_out.is_empty() {
            let names = self.left_out.join(", ");
            warnings.push(format!(
                "These files are not graded until you unpack or move each into a directory: {names}"
            ));
        }

        let counting = self.assignment.counting_stages();
        let weighted = self.assignment.rules.weights.keys().copied();
        let idle: Vec<&str> =
            weighted.filter(|name| counting.iter().all(|stage| stage.name != *name)).collect();
        if !idle.is_empty() {
            warnings.push(format!(
                "These stages have weights, but are not part of the assignment: {}",
                idle.join(", ")
            ));
        }

        let unstarted = self.rows.iter().filter(|row| row.has_failed_to_start()).count();
        if unstarted > 0 {
            warnings.push(format!(
                "Submissions that did not start: {unstarted}. Read the reasons before you use their zeros, because a missing tool or a misplaced file looks the same as a bug. Each run tries them again."
            ));
        }
        warnings
    }

    /// Grades all submissions without a result, `jobs` at a time. Their processes end when the future is dropped.
    pub async fn grade(&mut self, jobs: usize, listener: &dyn ClassListener) -> io::Result<()> {
        assert!(jobs > 0, "no job would ever begin");
        self.save()?;
        let (assignment, seed, submissions) = (self.assignment, self.seed, &self.submissions);
        let missing: Vec<usize> =
            (0..self.rows.len()).filter(|place| !self.rows[*place].is_graded()).collect();
        let grade = async |place: usize| {
            let submission = &submissions[place];
            listener.began(&submission.name);
            (place, Row::new(submission, assignment, Some(submission.grade(assignment, seed).await)))
        };

        let mut gradings = futures::stream::iter(missing).map(grade).buffer_unordered(jobs);
        while let Some((place, row)) = gradings.next().await {
            self.rows[place] = row;
            self.save()?;
            listener.ended(&self.rows[place]);
        }
        Ok(())
    }

    fn save(&self) -> io::Result<()> {
        for (name, text) in
            [(TABLE_FILE, table::csv(self.assignment, &self.rows)), (PAGE_FILE, page::page(self))]
        {
            let path = self.results.join(name);
            Target::open(&path).and_then(|target| target.write(text.as_bytes())).map_err(naming(&path))?;
        }
        Ok(())
    }
}

fn naming(path: &Path) -> impl FnOnce(io::Error) -> io::Error {
    move |error| io::Error::new(error.kind(), format!("{}: {error}", path.display()))
}

/// Hidden files, and what macOS adds to an archive.
fn is_clutter(path: &Path) -> bool {
    path.file_name().is_some_and(|name| name.as_encoded_bytes().starts_with(b".") || name == "__MACOSX")
}

/// Returns the directories that may be submissions, and the names of the other files, both in order.
fn list(folder: &Path) -> io::Result<(Vec<PathBuf>, Vec<String>)> {
    let mut paths = fs::read_dir(folder)?.map(|entry| Ok(entry?.path())).collect::<io::Result<Vec<_>>>()?;
    paths.retain(|path| {
        !is_clutter(path) && !path.ends_with(super::assignment::FILE_NAME) && !path.join(LOCK_FILE).exists()
    });
    paths.sort_by_cached_key(|path| (path.to_string_lossy().to_lowercase(), path.clone()));

    let (directories, files): (Vec<_>, Vec<_>) = paths.into_iter().partition(|path| path.is_dir());
    let names = files.iter().filter_map(|path| Some(path.file_name()?.to_string_lossy().into_owned()));
    Ok((directories, names.collect()))
}

/// Whether `path`, which need not exist yet, is two or more levels below `folder`.
fn is_in_submission(path: &Path, folder: &Path) -> io::Result<bool> {
    let path = std::path::absolute(path)?;
    let resolved = path.ancestors().find_map(|known| {
        let rest = path.strip_prefix(known).expect("an ancestor");
        Some(fs::canonicalize(known).ok()?.join(rest))
    });
    let resolved = resolved.expect("the root exists");
    Ok(resolved.strip_prefix(fs::canonicalize(folder)?).is_ok_and(|below| below.components().count() > 1))
}

fn lock(results: &Path, folder: &Path) -> io::Result<File> {
    fs::create_dir_all(results)?;
    let path = results.join(LOCK_FILE);
    if !path.exists() && fs::read_dir(results)?.flatten().any(|entry| !is_clutter(&entry.path())) {
        return Err(io::Error::other(
            "it has other files than results; choose a new directory with --results",
        ));
    }

    let mut file = File::options().create(true).append(true).open(&path)?;
    // Any other error is that of a network file system without locks.
    if let Err(TryLockError::WouldBlock) = file.try_lock() {
        return Err(io::Error::other("another grading is writing its results there"));
    }

    // A relative path still holds when both directories have moved together.
    let (folder, results) = (fs::canonicalize(folder)?, fs::canonicalize(results)?);
    let folder = folder.strip_prefix(results.parent().unwrap_or(&results)).unwrap_or(&folder);
    let (own, known) = (format!("{}/", folder.display()), fs::read_to_string(path)?);
    if known.is_empty() {
        file.write_all(own.as_bytes())?;
    } else if known != own {
        return Err(io::Error::other(format!(
            "it has the results of {known}; choose a new directory with --results"
        )));
    }
    Ok(file)
}
