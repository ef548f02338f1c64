//! `up --temporary`: a cluster for another program's tests, of which nothing remains.

use std::net::TcpStream;
use std::path::PathBuf;
use std::process::Stdio;

use futures::future::join_all;
use rustix::process::Signal;
use serde_json::Value;
use tokio::process::{Child, Command};

use crate::support::{WAIT_TIMEOUT, child, eventually, output_text, search_path};

fn command(flags: &[&str]) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_bellwether"));
    command.args(["up", "--temporary"]).args(flags).env("PATH", search_path()).kill_on_drop(true);
    command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
    command
}

fn up(flags: &[&str]) -> Child {
    command(flags).spawn().expect("it starts")
}

#[tokio::test(flavor = "multi_thread")]
async fn clusters_run_side_by_side_and_return_the_code_of_their_command() {
    let script = "bellwether node kill node-1 >&2 && bellwether incr runs && exit 7";
    let outputs = join_all([(); 4].map(|()| child::finish(up(&["--run", script])))).await;
    for output in outputs {
        assert_eq!(
            (output.status.code(), &output.stdout[..]),
            (Some(7), &b"1\n"[..]),
            "{}",
            output_text(&output)
        );
    }
}

/// The address of a Unix socket has room for only about 100 bytes.
#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_is_controlled_in_a_directory_of_any_depth() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let deep = dir.path().join("Distributed Systems/".repeat(8));
    std::fs::create_dir_all(&deep).expect("created");

    let script = r#"bellwether node kill node-2 && ls "$BELLWETHER_UP_DIR"/*.sock"#;
    let output =
        child::finish(command(&["--run", script]).env("TMPDIR", &deep).spawn().expect("it starts")).await;

    let text = output_text(&output);
    assert!(output.status.success() && text.contains("node-2 was killed"), "{text}");
    assert!(text.contains(&"Distributed Systems/".repeat(8)), "{text}");
    assert_eq!(std::fs::read_dir(&deep).expect("it is still there").count(), 0);
}

/// The initial members race, so only some of these clusters have one that refuses its first ping.
#[tokio::test(flavor = "multi_thread")]
async fn a_freshly_bootstrapped_cluster_has_no_cut_link() {
    for _ in 0..8 {
        let output = child::finish(up(&["--run", "bellwether status"])).await;
        let text = output_text(&output);
        assert!(text.contains("leads because") && !text.contains("cut off"), "{text}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn nothing_outlives_it() {
    for signal in [Signal::TERM, Signal::KILL] {
        let mut up =
            up(&["--output=json", "--run", "bellwether node pause node-2 >&2; sleep 600 & echo $!; wait"]);
        let mut lines = child::lines(&mut up);
        let ready: Value = serde_json::from_str(&child::next(&mut lines).await).expect("JSON");
        let sleeper = child::next(&mut lines).await;
        let dir = PathBuf::from(ready["env"]["BELLWETHER_UP_DIR"].as_str().expect("a directory"));
        let urls = ready["endpoints"].as_array().expect("a list").iter().filter_map(Value::as_str);
        let addresses: Vec<&str> = urls.map(|url| url.trim_start_matches("http://")).collect();

        let is_running = || std::fs::read(format!("/proc/{sleeper}/cmdline")).is_ok_and(|it| !it.is_empty());
        let listening = || addresses.iter().filter(|address| TcpStream::connect(address).is_ok()).count();
        assert!(dir.exists() && listening() == 3);

        child::signal(&up, signal);
        eventually(WAIT_TIMEOUT, || async {
            let left = (dir.exists(), listening(), is_running());
            (left == (false, 0, false)).then_some(()).ok_or(format!("after {signal:?}: {left:?}"))
        })
        .await;
    }
}
