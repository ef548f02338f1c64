//! Finds the directory of a submission in which the assignment's commands can run.
//!
//! Students pack their directory, or one above it, and often the handout beside it. The files that the commands name
//! mark the right one. If several have them, a guess could grade the handout, so the teacher must choose.

use std::fs;
use std::path::{Component, Path, PathBuf};

use super::super::assignment::{self, Assignment};
use super::is_clutter;
use super::submission::MAX_ENTRIES;

const MAX_NESTING: usize = 8;
const ARCHIVES: [&str; 6] = ["7z", "gz", "rar", "tar", "tgz", "zip"];
/// The files that build tools read without being told.
const MANIFESTS: [(&str, &str); 5] = [
    ("npm", "package.json"),
    ("cargo", "Cargo.toml"),
    ("go", "go.mod"),
    ("make", "Makefile"),
    ("mvn", "pom.xml"),
];

/// The words of the assignment's commands that may be files of a submission.
fn named_files(assignment: &Assignment) -> Vec<&str> {
    let commands = assignment.command.iter().chain(assignment.rules.build.iter().flatten());
    let words =
        commands.filter_map(|it| it.to_str()).flat_map(|it| it.split([' ', '\n', ';', '&', '"', '\'']));
    let file_of = |word| MANIFESTS.iter().find(|(tool, _)| *tool == word).map_or(word, |(_, file)| *file);
    let is_inside = |file: &&str| {
        Path::new(file).components().all(|it| matches!(it, Component::Normal(_) | Component::CurDir))
    };
    words.map(file_of).filter(is_inside).collect()
}

/// All candidates, relative to the submission.
pub fn find(submission: &Path, assignment: &Assignment) -> Vec<PathBuf> {
    let found = outermost_with(submission, &named_files(assignment));
    if !found.is_empty() {
        return found;
    }
    // A command such as `gcc *.c` names no file.
    match &outermost_with(submission, &[assignment::FILE_NAME])[..] {
        [only] if !shares_program(submission, &submission.join(only)) => vec![only.clone()],
        _ => Vec::new(),
    }
}

/// A reason to think that a submission without any point has its work elsewhere than in the directory that ran.
pub fn doubt(submission: &Path, assignment: &Assignment, has_started: bool) -> Option<String> {
    let files = named_files(assignment);
    let found = all_with(submission, &files);
    let is_packed = |file: &PathBuf| {
        file.extension().is_some_and(|it| ARCHIVES.iter().any(|archive| it == *archive))
            && !file.with_extension("").is_dir()
    };
    let has_file_name = files.iter().any(|file| Path::new(file).extension().is_some() && !file.contains('*'));

    if let [_, inner, ..] = &found[..] {
        Some(format!("{inner:?} has the program, too; remove the wrong one"))
    } else if let Some(archive) = directories(submission).iter().flat_map(|it| entries(it)).find(is_packed) {
        Some(format!("it has the archive {:?}; unpack and remove that", archive.file_name()?))
    } else {
        let is_missing =
            !has_started && found.is_empty() && (has_file_name || find(submission, assignment).is_empty());
        is_missing.then(|| "it has none of the files that the assignment names".to_owned())
    }
}

fn outermost_with(submission: &Path, files: &[&str]) -> Vec<PathBuf> {
    let mut found = all_with(submission, files);
    found.dedup_by(|inner, outer| inner.starts_with(outer));
    found
}

/// The directories with one of these files, relative to the submission, each right before those inside it.
fn all_with(submission: &Path, files: &[&str]) -> Vec<PathBuf> {
    let mut found = directories(submission);
    found.retain(|it| files.iter().any(|file| it.join(file).is_file()));
    found.sort();
    found.iter().map(|it| it.strip_prefix(submission).expect("it was found there").to_owned()).collect()
}

fn directories(submission: &Path) -> Vec<PathBuf> {
    let (mut all, mut level) = (Vec::new(), vec![submission.to_owned()]);
    for _ in 0..=MAX_NESTING {
        let below = level.iter().flat_map(|it| entries(it)).take(MAX_ENTRIES);
        let below = below.filter(|it| it.is_dir() && !it.is_symlink()).collect();
        all.append(&mut std::mem::replace(&mut level, below));
    }
    all
}

/// Without installed dependencies, which have manifests of their own.
fn entries(directory: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    let paths = fs::read_dir(directory).into_iter().flatten().flatten().map(|entry| entry.path());
    paths.filter(|path| !is_clutter(path) && !path.ends_with("node_modules"))
}

/// Whether both directories have an entry of the same name, apart from texts and from the way to the inner one.
fn shares_program(outer: &Path, inner: &Path) -> bool {
    let entries = fs::read_dir(inner).into_iter().flatten().flatten();
    let mut twins = entries.map(|entry| outer.join(entry.file_name()));
    twins.any(|twin| {
        let is_text = twin.extension().is_some_and(|it| it == "md" || it == "txt" || it == "pdf");
        outer != inner && twin.exists() && !is_clutter(&twin) && !is_text && !inner.starts_with(&twin)
    })
}
