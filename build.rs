//! Tells the program its commit, for `--version`. Without a Git repository, the variable `BUILD_COMMIT` can name it.

use std::path::Path;
use std::process::Command;

fn git(arguments: &[&str]) -> Option<String> {
    let output =
        Command::new("git").args(arguments).output().ok().filter(|output| output.status.success())?;
    Some(String::from_utf8(output.stdout).ok()?.trim().to_owned())
}

fn main() {
    println!("cargo::rerun-if-env-changed=BUILD_COMMIT");
    // Sources that were unpacked inside another repository are not of its commit.
    if std::env::var_os("BUILD_COMMIT").is_some() || !Path::new(".git").exists() {
        return;
    }

    // The first file changes with the branch, and the second one with each commit.
    let files = ["HEAD", "logs/HEAD"].into_iter().filter_map(|file| git(&["rev-parse", "--git-path", file]));
    files.filter(|file| Path::new(file).exists()).for_each(|file| println!("cargo::rerun-if-changed={file}"));
    if let Some(commit) = git(&["rev-parse", "--short", "HEAD"]) {
        println!("cargo::rustc-env=BUILD_COMMIT={commit}");
    }
}
