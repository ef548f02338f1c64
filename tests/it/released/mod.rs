//! The requests and commands of released versions still work, and their data still opens.
//!
//! Each released version has three files in `released/`, named after its commit:
//!
//! - `COMMIT.json` lists the commands, settings, requests, replies and exit codes that this version added
//!   ([`surface`]).
//! - `COMMIT.tar.gz` has the data directories of a cluster, and `COMMIT.expected.json` the replies of that
//!   cluster to questions about its data ([`data`]). `released/make` creates both with the program of that
//!   version.
//!
//! `bf4510d7.refused-copy.tar.gz` has a directory that its cluster has refused as an older copy. `COMMIT.backup.db.zst`
//! is a backup that the version has saved, and `COMMIT.backup.json` has the keys of its cluster ([`backups`]).
//! `a2804260.archive.tar.gz` has the same keys in the directories of `--follow` and `--every`.
//!
//! A later version never changes these files. For a new release, add its commit to [`COMMITS`], and its files.

mod backups;
pub mod data;
mod paths;
mod surface;
mod upgrade;
mod wire_text;

use std::path::{Path, PathBuf};

use serde::de::DeserializeOwned;

/// The released versions, the oldest first.
const COMMITS: [&str; 3] = ["deb0c8d", "5cafb0b", "c134f28"];

fn path(file: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/it/released").join(file)
}

fn read<T: DeserializeOwned>(file: &str) -> T {
    let text = std::fs::read(path(file)).unwrap_or_else(|error| panic!("{file}: {error}"));
    serde_json::from_slice(&text).unwrap_or_else(|error| panic!("{file}: {error}"))
}
