//! Commands that run while a test goes on. Each wait for them panics after [`WAIT_TIMEOUT`].

use std::process::{ExitStatus, Output, Stdio};

use rustix::process::{Pid, Signal, kill_process};
use tokio::io::{AsyncBufReadExt, BufReader, Lines};
use tokio::process::{Child, ChildStdout, Command};
use tokio::time::timeout;

use super::{Cluster, WAIT_TIMEOUT};

/// The program under test, with all nodes as its endpoints. Its standard output is captured.
pub fn command(cluster: &Cluster) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_bellwether"));
    command.env("BELLWETHER_ENDPOINT", cluster.urls().join(","));
    command.stdin(Stdio::null()).stdout(Stdio::piped()).kill_on_drop(true);
    command
}

pub fn lines(child: &mut Child) -> Lines<BufReader<ChildStdout>> {
    BufReader::new(child.stdout.take().expect("captured")).lines()
}

pub async fn next(lines: &mut Lines<BufReader<ChildStdout>>) -> String {
    let line = timeout(WAIT_TIMEOUT, lines.next_line()).await.expect("a line in time");
    line.expect("text").expect("the command still runs")
}

pub fn signal(child: &Child, signal: Signal) {
    let pid = child.id().and_then(|id| Pid::from_raw(id.cast_signed())).expect("it runs");
    kill_process(pid, signal).expect("it runs");
}

pub async fn end(child: &mut Child) -> ExitStatus {
    timeout(WAIT_TIMEOUT, child.wait()).await.expect("it ends").expect("it ran")
}

/// Waits for the end of the command, and returns what it has printed.
pub async fn finish(child: Child) -> Output {
    timeout(WAIT_TIMEOUT, child.wait_with_output()).await.expect("it ends").expect("it ran")
}
