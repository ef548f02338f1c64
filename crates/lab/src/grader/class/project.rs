//! Finds the directory of a submission in which the assignment's commands can run.
//!
//! Students pack their directory, or one above it, and often the handout beside it. The files that the commands name
//! mark the right one. If several have them, a guess could grade the handout, so the teacher must choose.

use std::fs;
use std::path::{Component, Path, PathBuf};

use super::super::assignment::{self, Assignment};
use super::is_clutter;
use super::submission::MAX_ENTRIES;

const MAX_NESTING: usize = 4;
/// The files that build tools read without being told.
const MANIFESTS: [(&str, &str); 5] = [
    ("npm", "package.json"),
    ("cargo", "Cargo.toml"),
    ("go", "go.mod"),
    ("make", "Makefile"),
    ("mvn", "pom.xml"),
];

/// All candidates, relative to the submission.
pub fn find(submission: &Path, assignment: &Assignment) -> Vec<PathBuf> {
    let commands = assignment.command.iter().chain(assignment.rules.build.iter().flatten());
    let words =
        commands.filter_map(|it| it.to_str()).flat_map(|it| it.split([' ', '\n', ';', '&', '"', '\'']));
    let file_of = |word| MANIFESTS.iter().find(|(tool, _)| *tool == word).map_or(word, |(_, file)| *file);
    let is_inside = |file: &&str| {
        Path::new(file).components().all(|it| matches!(it, Component::Normal(_) | Component::CurDir))
    };
    let files: Vec<&str> = words.map(file_of).filter(is_inside).collect();

    let found = outermost_with(submission, &files);
    if !found.is_empty() {
        return found;
    }
    // A command such as `gcc *.c` names no file.
    match &outermost_with(submission, &[assignment::FILE_NAME])[..] {
        [only] if !shares_program(submission, &submission.join(only)) => vec![only.clone()],
        _ => Vec::new(),
    }
}

fn outermost_with(submission: &Path, files: &[&str]) -> Vec<PathBuf> {
    let (mut found, mut level) = (Vec::new(), vec![submission.to_owned()]);
    for _ in 0..=MAX_NESTING {
        found.extend(level.extract_if(.., |it| files.iter().any(|file| it.join(file).is_file())));
        let entries = level.iter().flat_map(fs::read_dir).flatten().flatten().take(MAX_ENTRIES);
        let directories = entries.filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir()));
        level = directories.map(|entry| entry.path()).filter(|path| !is_clutter(path)).collect();
    }
    found.sort();
    found.iter().map(|it| it.strip_prefix(submission).expect("it was found there").to_owned()).collect()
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
