//! The command line and the client library, as users run them.

use std::path::Path;
use std::process::{Command, Output};

use bellwether_client::Client;

use super::Cluster;

pub fn bellwether(arguments: &[&str]) -> Output {
    bare_command().args(arguments).output().expect("it runs")
}

/// The program, without any setting. It keeps the tests' own `HOME`, or it would look up the caller's, and find the
/// contexts there.
pub fn bare_command() -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_bellwether"));
    command.env_clear().envs(std::env::var_os("HOME").map(|home| ("HOME", home)));
    command
}

/// Runs a command that must succeed, and returns its standard output.
#[track_caller]
pub fn run_ok(arguments: &[&str]) -> String {
    let output = bellwether(arguments);
    assert!(output.status.success(), "{arguments:?}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).expect("text")
}

/// The `PATH` of a shell in which `bellwether` is the program under test.
pub fn search_path() -> String {
    let binaries = Path::new(env!("CARGO_BIN_EXE_bellwether")).parent().expect("a directory");
    format!("{}:{}", binaries.display(), std::env::var("PATH").unwrap_or_default())
}

/// Everything that a command has printed.
pub fn output_text(output: &Output) -> String {
    String::from_utf8_lossy(&[&output.stdout[..], &output.stderr].concat()).into_owned()
}

/// A client of all nodes.
pub fn client(cluster: &Cluster) -> Client {
    Client::new(cluster.urls()).expect("valid")
}

/// Writes a script that starts `program` in a mount namespace of its own, after the shell command `mounts`. Returns
/// false if this user cannot create one.
pub fn write_start_with_mounts(script: &Path, mounts: &str, program: &str) -> bool {
    let unshare = "PATH=/usr/bin:/bin exec unshare --mount --map-root-user";
    let text = format!("#!/bin/sh\n{unshare} sh -c '{mounts} && exec {program} \"$@\"' sh \"$@\"\n");
    std::fs::write(script, text).expect("written");
    std::fs::set_permissions(script, std::os::unix::fs::PermissionsExt::from_mode(0o755)).expect("changed");
    Command::new("sh")
        .args(["-c", &format!("{unshare} sh -c '{mounts}'")])
        .output()
        .expect("a shell")
        .status
        .success()
}
