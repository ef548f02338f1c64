//! The data of released versions still opens, and a cluster of the last one upgrades.
//!
//! Each version has two files in `released/`, named after its commit: `COMMIT.tar.gz` has the data directories of a
//! cluster, and `COMMIT.expected.json` the replies of that cluster to questions about its data ([`data`]).
//! `released/make` creates both with the program of that version. `264b1d2e-unfinished` is a cluster of 0.9.0 that
//! was upgraded to 0.10.0 without `upgrade finish`.
//!
//! `bf4510d7.refused-copy.tar.gz` has a directory that its cluster has refused as an older copy. `COMMIT.backup.db.zst`
//! is a backup that the version has saved, and `COMMIT.backup.json` has the keys of its cluster ([`backups`]).
//! `a2804260.archive.tar.gz` has the same keys in the directories of `--follow` and `--every`.
//!
//! A later version never changes these files. For a new release, add its commit to [`COMMITS`], and its files.

mod backups;
pub mod data;
mod upgrade;
mod wire_text;

use std::path::{Path, PathBuf};

use serde::de::DeserializeOwned;

/// The clusters of released versions, the oldest first.
const COMMITS: [&str; 12] = [
    "deb0c8d",
    "5cafb0b",
    "c134f28",
    "d3958dc",
    "bf4510d7",
    "a2804260",
    "084428dc",
    "7207e981",
    "5898cd97",
    "6465bce4",
    "264b1d2e-unfinished",
    "264b1d2e",
];

fn path(file: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/it/released").join(file)
}

fn read<T: DeserializeOwned>(file: &str) -> T {
    let text = std::fs::read(path(file)).unwrap_or_else(|error| panic!("{file}: {error}"));
    serde_json::from_slice(&text).unwrap_or_else(|error| panic!("{file}: {error}"))
}
