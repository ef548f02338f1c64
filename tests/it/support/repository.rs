//! The files of this repository, for tests of its documentation and its house rules.

use std::fs;
use std::path::{Path, PathBuf};

pub fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR"))
}

pub fn read(file: impl AsRef<Path>) -> String {
    let path = root().join(file);
    fs::read_to_string(&path).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}

/// The paths of the files and directories in a directory.
pub fn entries(dir: impl AsRef<Path>) -> Vec<PathBuf> {
    let entries = fs::read_dir(root().join(dir)).expect("a directory of the repository");
    entries.map(|entry| entry.expect("a readable entry").path()).collect()
}

/// The Rust files below a directory, except for those in directories with the name `skipped`.
pub fn rust_files(dir: &Path, skipped: &str) -> Vec<PathBuf> {
    let mut files = Vec::new();
    for path in entries(dir) {
        if path.is_dir() && !path.ends_with(skipped) {
            files.extend(rust_files(&path, skipped));
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            files.push(path);
        }
    }
    files
}
