//! The rules that all commands follow: how they print, how they report the error of a file, and how they
//! accept the addresses of nodes.

mod completion;
mod grammar;
mod guidance;
mod history;
mod json;
mod locks;
mod messages;
mod password_rotation;
mod plain_text;
mod temporary;
mod undo;
pub mod user;

use std::fs::File;
use std::path::Path;
use std::process::{Command, Output, Stdio};

use rustix::process::Signal;

use crate::support::{Cluster, Request, WAIT_TIMEOUT, child, eventually, free_ports};

/// A file on a disk without free space.
fn full_disk() -> File {
    File::options().write(true).open("/dev/full").expect("Linux has it")
}

/// Runs a command to its end. Standard error is always captured.
fn bellwether(arguments: &[&str], stdout: impl Into<Stdio>) -> Output {
    let mut command = Command::new(env!("CARGO_BIN_EXE_bellwether"));
    command
        .args(arguments)
        .stdin(Stdio::null())
        .stdout(stdout)
        .output()
        .expect("the binary under test starts")
}

/// `put` comes first, because the other commands need its key.
const COMMANDS: [&str; 12] = [
    "put name 1",
    "get name",
    "get name --json",
    "ls",
    "txn --get name",
    "status",
    "status --json",
    "du",
    "member list",
    "auth status",
    "role add reader",
    "del name",
];

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(not(target_os = "linux"), ignore = "only Linux has /dev/full")]
async fn a_full_disk_is_reported_once_and_a_closed_pipe_is_no_error() {
    let cluster = Cluster::started(1, &[]).await;
    // Other tools accept an address without a scheme, too.
    let node = format!("127.0.0.1:{}/", cluster.port(0));
    let with_node = |command: &'static str| {
        command.split(' ').chain(["--endpoint", &node]).map(str::to_owned).collect::<Vec<_>>()
    };
    let local = ["lab list", "completions bash", "docs routes", "--help", "get --help", "--version"];
    let local = local.map(|command| command.split(' ').map(str::to_owned).collect());
    let commands: Vec<Vec<String>> = COMMANDS.into_iter().map(with_node).chain(local).collect();
    for command in &commands {
        let command: Vec<&str> = command.iter().map(String::as_str).collect();
        let output = bellwether(&command, full_disk());
        let printed = String::from_utf8_lossy(&output.stderr).into_owned();
        assert_eq!(output.status.code(), Some(1), "{command:?}: {printed}");
        assert_eq!(printed.matches("error:").count(), 1, "{command:?}: {printed}");
        assert!(printed.contains("cannot write to standard output"), "{command:?}: {printed}");
        if command[0] == "put" {
            assert!(printed.contains("did its work"), "{printed}");
            cluster.get(0, "/key/name").await.expect(200);
        }
    }
    cluster.delete(0, "/key/name").await.expect(404);
    for command in commands.iter().filter(|command| command[0] != "role") {
        let command: Vec<&str> = command.iter().map(String::as_str).collect();
        let (reader, writer) = std::io::pipe().expect("a pipe");
        drop(reader);
        let output = bellwether(&command, writer);
        assert!(output.status.success() && output.stderr.is_empty(), "{command:?}: {output:?}");
    }
}

/// Without its output, a lesson is of no use. A cluster is, because clients may need it.
#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(not(target_os = "linux"), ignore = "only Linux has /dev/full")]
async fn a_full_disk_ends_a_lesson_but_not_a_cluster() {
    let dir = tempfile::tempdir().expect("a directory");
    let path = |name: &str| dir.path().join(name).to_str().expect("utf-8").to_owned();
    let is_reported_once = |printed: &str| {
        printed.matches("error:").count() == 1 && printed.contains("cannot write to standard output")
    };
    let output = bellwether(&["lab", "run", "1-replication", "--record", &path("lesson.html")], full_disk());
    let printed = String::from_utf8_lossy(&output.stderr).into_owned();
    assert!(!output.status.success() && is_reported_once(&printed), "{printed}");
    let recording = std::fs::read_to_string(path("lesson.html")).expect("saved");
    assert!(!recording.contains("PUT /key/name"), "the lesson went on");

    let port = free_ports(1)[0];
    let errors = File::create(path("errors")).expect("a file");
    let mut up = tokio::process::Command::new(env!("CARGO_BIN_EXE_bellwether"))
        .args(["up", "--nodes", "1", "--port", &port.to_string(), "--data-dir", &path("data")])
        .stdin(Stdio::null())
        .stdout(full_disk())
        .stderr(errors)
        .kill_on_drop(true)
        .spawn()
        .expect("the binary under test starts");
    eventually(WAIT_TIMEOUT, || async {
        let reply = Request::get("/readyz").send(port).await.map_err(|error| error.to_string())?;
        if reply.status == 200 { Ok(()) } else { Err(reply.text()) }
    })
    .await;
    child::signal(&up, Signal::INT);
    assert!(up.wait().await.expect("it ends").success());
    let printed = std::fs::read_to_string(path("errors")).expect("text");
    assert!(is_reported_once(&printed), "{printed}");
}

#[test]
fn the_error_of_a_file_names_the_path_and_what_was_tried() {
    let dir = tempfile::tempdir().expect("a directory");
    let path = |name: &str| dir.path().join(name).to_str().expect("utf-8").to_owned();
    std::fs::write(path("file"), "").expect("written");
    // No file can be below another file.
    let (below, new) = (path("file/below"), path("new"));
    let port = free_ports(1)[0].to_string();
    let node = format!("127.0.0.1:{port}");
    for command in [
        &["snapshot", "status", &below][..],
        &["snapshot", "restore", &below, "--data-dir", &new, "--node-id", "node-1"],
        &["recover", &below, "--data-dir", &new, "--node-id", "node-1"],
        &["certs", &below],
        &["man", &below],
        &["get", "name", "--endpoint", &node, "--cacert", &below],
        &["get", "name", "--endpoint", &node, "--user", "alice", "--password-file", &below],
        &["serve", "--data-dir", &below, "--port", &port, "--node-id", "node-1"],
        &["up", "--data-dir", &below, "--port", &port],
    ] {
        let output = bellwether(command, Stdio::piped());
        let printed = String::from_utf8_lossy(&output.stderr).into_owned();
        assert!(!output.status.success(), "{command:?}");
        for part in ["cannot", &below, "os error 20"] {
            assert!(printed.contains(part), "{command:?} does not say {part:?}: {printed}");
        }
    }
    assert!(!Path::new(&new).exists(), "nothing was made for a backup that cannot be read");
}

#[test]
fn docs_lists_the_commands_with_their_actions() {
    let output = bellwether(&["docs", "commands"], Stdio::piped());
    let table = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success(), "{output:?}");
    assert!(table.lines().any(|row| row.starts_with("| `member` |") && row.contains("`list`")), "{table}");
}
