//! One student's directory: its fingerprint, its private copy, and the process that grades it.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs::{self, File, Metadata, Permissions};
use std::io;
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::{Path, PathBuf};
use std::time::Duration;

use bellwether_base::env::guard::Guard;
use bellwether_base::env::target::Target;
use serde::Deserialize;
use tokio::time::sleep;

use super::super::assignment::{self, Assignment};
use super::super::cluster::OUTPUT_DELAY;
use super::super::output::Output;
use super::super::process::Process;
use super::super::report::Outcome;
use super::{naming, project};

pub(crate) const DIAGRAM_FILE: &str = "grade.html";
/// The directory with each result and its diagram, under their fingerprint. A run with a wrong flag destroys none.
const SAVED_DIR: &str = ".results";
/// Limits of a submission, which leave room for installed dependencies.
pub(crate) const MAX_ENTRIES: usize = 200_000;
const MAX_BYTES: u64 = 1 << 30;
/// After an interruption, the guards of the nodes have done their work within this time.
const CLEANUP_DELAY: Duration = Duration::from_secs(3);

/// The part of `lab grade --report` that the class needs.
#[derive(Deserialize)]
pub(crate) struct Grade {
    complete: bool,
    pub stages: Vec<StageGrade>,
}

#[derive(Deserialize)]
pub(crate) struct StageGrade {
    pub name: String,
    pub outcome: Outcome,
    pub untested: bool,
    started: bool,
    pub remarks: Vec<String>,
    pub finding: Option<Finding>,
}

#[derive(Deserialize)]
pub(crate) struct Finding {
    pub happened: String,
    pub logs: BTreeMap<String, Vec<String>>,
}

impl Grade {
    /// If not, the cause may be the teacher's machine or the form of the submission.
    pub(crate) fn has_started(&self) -> bool {
        self.stages.iter().any(|stage| stage.started)
    }
}

#[derive(Clone)]
pub(crate) struct Submission {
    pub name: String,
    pub file_name: OsString,
    pub root: PathBuf,
    /// The directories that may have the program, relative to the submission.
    projects: Vec<PathBuf>,
    /// The directory for its result.
    results: PathBuf,
    /// All that its grade depends on besides its files.
    terms: String,
}

impl Submission {
    pub(crate) fn new(directory: &Path, assignment: &Assignment, all_results: &Path, terms: &str) -> Self {
        let file_name = directory.file_name().expect("it is an entry of a directory").to_owned();
        Self {
            name: file_name.to_string_lossy().into_owned(),
            projects: project::find(directory, assignment),
            root: directory.to_owned(),
            results: all_results.join(&file_name),
            terms: terms.to_owned(),
            file_name,
        }
    }

    /// The directory that runs.
    fn source(&self) -> PathBuf {
        self.projects.first().map_or(self.root.clone(), |project| self.root.join(project))
    }

    /// The directory that runs, relative to the folder of all submissions.
    pub(crate) fn directory(&self) -> String {
        let parts = self.projects.iter().take(1).flatten();
        parts.fold(self.name.clone(), |path, part| format!("{path}/{}", part.display()))
    }

    /// The result of an earlier run, if it still holds. Its diagram is then the present one again.
    pub(crate) fn saved_grade(&self, assignment: &Assignment) -> Option<Grade> {
        fs::metadata(self.results.join(SAVED_DIR)).ok().filter(|_| self.projects.len() <= 1)?;
        let saved = self.results.join(SAVED_DIR).join(self.fingerprint(&self.source()).ok()?);
        let grade = serde_json::from_slice(&fs::read(saved.with_extension("json")).ok()?).ok()?;
        // The fingerprint covers nothing beside the directory that runs.
        self.check_zero(&grade, assignment).ok()?;
        fs::copy(saved.with_extension("html"), self.results.join(DIAGRAM_FILE)).ok().and(Some(grade))
    }

    /// An error is not the node's fault, and gives no grade.
    pub(crate) async fn grade(&self, assignment: &Assignment, seed: u64) -> io::Result<Grade> {
        if let [one, other, ..] = &self.projects[..] {
            return Err(io::Error::other(format!(
                "both {one:?} and {other:?} have the program; remove the wrong one"
            )));
        }

        let private = Permissions::from_mode(0o700);
        let scratch = tempfile::Builder::new().prefix("bellwether-class-").permissions(private).tempdir()?;
        let guard = Guard::with_directory(CLEANUP_DELAY, scratch.path())?;
        let graded = self.grade_in(scratch.path(), assignment, seed).await;
        guard.dismiss();
        graded
    }

    async fn grade_in(&self, scratch: &Path, assignment: &Assignment, seed: u64) -> io::Result<Grade> {
        // The copy has the fingerprint, because the original may change meanwhile.
        let [copy, rules, report] =
            ["submission", assignment::FILE_NAME, "report.json"].map(|it| scratch.join(it));
        let copying = {
            let (this, copy) = (self.clone(), copy.clone());
            move || copy_tree(&this.source(), &copy).and_then(|()| this.fingerprint(&copy))
        };
        let fingerprint = tokio::task::spawn_blocking(copying).await??;
        fs::write(&rules, &assignment.essence)?;

        let diagram = self.results.join(DIAGRAM_FILE);
        fs::create_dir_all(self.results.join(SAVED_DIR))?;

        let mut command = vec![std::env::current_exe()?.into_os_string()];
        command.extend(["lab", "grade", "--output", "json", "--seed", &seed.to_string()].map(OsString::from));
        for (flag, path) in [("--assignment", &rules), ("--report", &report), ("--record", &diagram)] {
            command.extend([flag.into(), path.into()]);
        }
        let output = Output::default();
        let status = Process::start(&command, &copy, &[("TMPDIR", scratch.into())], &output)?.wait().await;

        let json = fs::read(&report).unwrap_or_default();
        let grade = serde_json::from_slice::<Grade>(&json).ok();
        let Some(grade) = grade.filter(|grade| grade.complete) else {
            sleep(OUTPUT_DELAY).await;
            let why = output.last_lines().into_iter().rfind(|line| line.starts_with("error"));
            return Err(io::Error::other(why.unwrap_or(format!("its grader ended early ({status})"))));
        };
        self.check_zero(&grade, assignment)?;

        // A program that did not start gets another chance in each run, because the teacher may have installed its tools.
        if grade.has_started() {
            let saved = self.results.join(SAVED_DIR).join(fingerprint);
            Target::open(&saved.with_extension("html"))?.write(&fs::read(diagram)?)?;
            Target::open(&saved.with_extension("json"))?.write(&json)?;
        }
        Ok(grade)
    }

    /// Refuses a grade without any point if the work may be elsewhere in the submission.
    fn check_zero(&self, grade: &Grade, assignment: &Assignment) -> io::Result<()> {
        if grade.stages.iter().all(|stage| stage.outcome != Outcome::Passed)
            && let Some(doubt) = project::doubt(&self.root, assignment, grade.has_started())
        {
            return Err(io::Error::other(format!("it passes no stage, and {doubt}")));
        }
        Ok(())
    }

    fn fingerprint(&self, root: &Path) -> io::Result<String> {
        let mut hasher = blake3::Hasher::new();
        hasher.update(self.terms.as_bytes());
        for (path, metadata) in walk(root)? {
            let full = root.join(&path);
            let content = match metadata.file_type() {
                kind if kind.is_file() => blake3::Hasher::new().update_reader(File::open(full)?)?.finalize(),
                kind if kind.is_symlink() => {
                    blake3::hash(fs::read_link(full)?.as_os_str().as_encoded_bytes())
                }
                _ => blake3::hash(b"directory"),
            };
            let is_executable = metadata.is_file() && metadata.permissions().mode() & 0o100 != 0;
            hasher.update(path.as_os_str().as_encoded_bytes()).update(&[0, is_executable.into()]);
            hasher.update(content.as_bytes());
        }
        Ok(hasher.finalize().to_hex().to_string())
    }
}

/// All directories, files and links below `root`, in order. The history of git is left out, and so are pipes, which
/// could block a reader for ever.
fn walk(root: &Path) -> io::Result<Vec<(PathBuf, Metadata)>> {
    let (mut found, mut bytes) = (Vec::new(), 0_u64);
    let mut unread = vec![PathBuf::new()];
    while let Some(directory) = unread.pop() {
        for entry in fs::read_dir(root.join(&directory)).map_err(naming(&root.join(&directory)))? {
            let entry = entry?;
            let (path, metadata) = (directory.join(entry.file_name()), entry.metadata()?);
            if entry.file_name() == ".git"
                || !(metadata.is_dir() || metadata.is_file() || metadata.is_symlink())
            {
                continue;
            }

            bytes = bytes.saturating_add(if metadata.is_file() { metadata.len() } else { 0 });
            if found.len() == MAX_ENTRIES || bytes > MAX_BYTES {
                return Err(io::Error::other(format!("it has more than {MAX_ENTRIES} files or 1 GiB")));
            }
            unread.extend(metadata.is_dir().then(|| path.clone()));
            found.push((path, metadata));
        }
    }
    found.sort_by(|one, other| one.0.cmp(&other.0));
    Ok(found)
}

fn copy_tree(source: &Path, copy: &Path) -> io::Result<()> {
    fs::create_dir(copy)?;
    for (path, metadata) in walk(source)? {
        let (from, to) = (source.join(&path), copy.join(&path));
        if metadata.is_dir() {
            fs::create_dir(to)?;
        } else if metadata.is_symlink() {
            symlink(fs::read_link(from)?, to)?;
        } else {
            super::super::workdir::copy(&from, &to).map_err(naming(&from))?;
            // A teacher may have protected the submissions, but a build must be able to replace its files.
            fs::set_permissions(to, Permissions::from_mode(metadata.permissions().mode() & 0o777 | 0o600))?;
        }
    }
    Ok(())
}
