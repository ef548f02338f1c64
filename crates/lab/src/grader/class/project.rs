//! Finds the directory of a submission in which the assignment's commands can run.
//!
//! Students pack their directory, or one above it, and often the handout beside it. The only assignment file marks
//! the right one, because `lab grade` ran there. Otherwise the files that the commands name do. If several have them, a
//! guess could grade the handout, so the teacher must choose.

use std::fs;
use std::path::{Component, Path, PathBuf};

use super::super::assignment::{self, Assignment};
use super::super::excerpt;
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

/// The words of the assignment's commands that may be files of this submission, and the directories with one of them.
fn named_files(submission: &Path, assignment: &Assignment) -> (Vec<PathBuf>, Vec<PathBuf>) {
    let search = |follows_cd| {
        let files = paths_in_commands(assignment, follows_cd);
        let found = all_with(submission, &files);
        (files, found)
    };
    let (files, found) = search(true);
    // Only a shell could follow every `cd`, such as `cd -` or `cd $PWD`.
    if found.is_empty() { search(false) } else { (files, found) }
}

fn paths_in_commands(assignment: &Assignment, follows_cd: bool) -> Vec<PathBuf> {
    let file_of = |word| MANIFESTS.iter().find(|(tool, _)| *tool == word).map_or(word, |(_, file)| *file);
    let mut files = Vec::new();
    for command in [&assignment.command].into_iter().chain(&assignment.rules.build) {
        let words = command
            .iter()
            .filter_map(|it| it.to_str())
            .flat_map(|it| it.split([' ', '\n', ';', '&', '(', ')', '=', '"', '\'']));
        let mut words = words.filter(|word| !word.is_empty());
        let mut directory = PathBuf::new();
        while let Some(word) = words.next() {
            match word {
                "cd" if follows_cd => directory.extend(words.next()),
                _ => files.push(directory.join(file_of(word))),
            }
        }
    }
    files.retain(|file| file.components().all(|it| matches!(it, Component::Normal(_) | Component::CurDir)));
    files
}

/// All candidates, relative to the submission.
pub(crate) fn find(submission: &Path, assignment: &Assignment) -> Vec<PathBuf> {
    let (files, found) = named_files(submission, assignment);
    let found = outermost(found);
    let [marked] = &outermost(all_with(submission, &[assignment::FILE_NAME.into()]))[..] else {
        return found;
    };
    let root = submission.join(marked);
    let inside: Vec<PathBuf> = found.iter().filter(|it| it.starts_with(marked)).cloned().collect();

    // `make -C src` enters the inner directory itself, and so may a `cd` that was not followed.
    let enters_inner = inside
        .iter()
        .any(|it| files.iter().any(|file| root.join(file) == submission.join(it) || file == Path::new("cd")));
    // A command such as `gcc *.c` names no file.
    if enters_inner || (found.is_empty() && !shares_program(submission, &root)) {
        return vec![marked.clone()];
    }
    if inside.is_empty() { found } else { inside }
}

/// Names the directories with the program other than the one that runs, which may be only a draft.
pub(crate) fn other_copies(submission: &Path, assignment: &Assignment) -> Option<String> {
    let chosen = find(submission, assignment);
    let (_, found) = named_files(submission, assignment);
    let others: Vec<_> = found.iter().filter(|it| !chosen.contains(it)).map(|it| format!("{it:?}")).collect();
    (!others.is_empty()).then(|| format!("the work may be in {}", excerpt(&others.join(" or "), 200)))
}

/// A reason to think that a submission without any point has its work elsewhere than in the directory that ran.
pub(crate) fn doubt(submission: &Path, assignment: &Assignment, has_started: bool) -> Option<String> {
    let (files, found) = named_files(submission, assignment);
    let is_packed = |file: &PathBuf| {
        file.extension().is_some_and(|it| ARCHIVES.iter().any(|archive| it == *archive))
            && !file.with_extension("").is_dir()
    };
    let has_file_name =
        files.iter().any(|file| file.extension().is_some() && !file.to_string_lossy().contains('*'));

    if let Some(copies) = other_copies(submission, assignment) {
        Some(format!("{copies}; keep only the right directory"))
    } else if let Some(archive) = directories(submission).iter().flat_map(|it| entries(it)).find(is_packed) {
        Some(format!("it has the archive {:?}; unpack and remove that", archive.file_name()?))
    } else {
        let is_missing =
            !has_started && found.is_empty() && (has_file_name || find(submission, assignment).is_empty());
        is_missing.then(|| "it has none of the files that the assignment names".to_owned())
    }
}

fn outermost(mut found: Vec<PathBuf>) -> Vec<PathBuf> {
    found.dedup_by(|inner, outer| inner.starts_with(outer));
    found
}

/// The directories with one of these files, relative to the submission, each right before those inside it.
fn all_with(submission: &Path, files: &[PathBuf]) -> Vec<PathBuf> {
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
