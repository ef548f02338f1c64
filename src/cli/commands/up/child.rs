//! One task for each child process. The task owns the process, so a signal can only reach a process that has
//! not been reaped, and never a foreign process that got the same process id.

use std::io;
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};
use tokio::io::{AsyncBufReadExt, AsyncRead, BufReader};
use tokio::process::{Child, Command};
use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use tokio::time::Instant;

use super::event_log::Terminal;
use super::plan::NodeSpec;
use crate::cli::logging;

/// The time for which a node may drain after SIGTERM before it is killed.
const STOP_GRACE: Duration = Duration::from_secs(10);
/// The time to wait for the last lines of a dead node. A child of the node could keep the pipe open forever.
const LAST_WORDS: Duration = Duration::from_millis(500);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Order {
    Kill,
    /// Sends SIGTERM, and SIGKILL if the node still runs after [`STOP_GRACE`].
    Stop,
    Pause,
    Resume,
}

/// Reports that a node's process has ended.
#[derive(Debug)]
pub struct Ended {
    pub index: usize,
    pub status: io::Result<ExitStatus>,
    /// The time at which the process ended. For a killed process, the time of the order: the other nodes may
    /// notice the end before `up` does.
    pub at: String,
}

/// Starts the node. Orders go into the returned channel, and `ended` reports the end of the process.
pub fn start(
    index: usize,
    spec: &NodeSpec,
    ended: mpsc::UnboundedSender<Ended>,
    terminal: &Terminal,
) -> io::Result<mpsc::UnboundedSender<Order>> {
    let mut command = Command::new(&spec.program);
    for name in &spec.hidden_env {
        command.env_remove(name);
    }
    let mut child = command
        .args(&spec.args)
        .envs(spec.env.iter().map(|(name, value)| (name, value)))
        .stdin(Stdio::piped())
        .stdout(Stdio::null())
        .stderr(Stdio::piped())
        // The node has a process group of its own, so Ctrl-C reaches only `up`, which then stops the nodes in
        // order.
        .process_group(0)
        .kill_on_drop(true)
        .spawn()?;
    let (orders, inbox) = mpsc::unbounded_channel();
    let words = child.stderr.take().map(|stderr| {
        let (name, terminal) = (spec.name.clone(), terminal.clone());
        tokio::spawn(relay(index, name, stderr, terminal))
    });
    tokio::spawn(tend(index, child, words, inbox, ended));
    Ok(orders)
}

/// Sends the node's output to the terminal, line by line.
async fn relay(index: usize, name: String, stderr: impl AsyncRead + Unpin, terminal: Terminal) {
    let mut reader = BufReader::new(stderr);
    let mut said_at = logging::now();
    let mut line = Vec::new();
    // Reads bytes instead of `lines()`: one invalid byte in a panic message must not end the output.
    while matches!(reader.read_until(b'\n', &mut line).await, Ok(read) if read > 0) {
        said_at = terminal.node_line(index, &name, String::from_utf8_lossy(&line).trim_end(), said_at);
        line.clear();
    }
}

/// Executes orders until the process ends.
async fn tend(
    index: usize,
    mut child: Child,
    words: Option<JoinHandle<()>>,
    mut orders: mpsc::UnboundedReceiver<Order>,
    ended: mpsc::UnboundedSender<Ended>,
) {
    // `wait` would close standard input, and the node stops when its standard input ends.
    let stdin = child.stdin.take();
    let mut kill_at: Option<Instant> = None;
    let mut killed_at = None;
    let status = loop {
        let overdue = tokio::time::sleep_until(kill_at.unwrap_or_else(Instant::now));
        tokio::select! {
            biased;
            status = child.wait() => break status,
            Some(order) = orders.recv() => {
                match order {
                    Order::Kill => killed_at = Some(logging::now()),
                    Order::Stop => kill_at = Some(Instant::now() + STOP_GRACE),
                    Order::Pause | Order::Resume => {}
                }
                execute(&child, order);
            }
            () = overdue, if kill_at.is_some() => {
                execute(&child, Order::Kill);
                kill_at = None;
            }
        }
    };
    let at = killed_at.unwrap_or_else(logging::now);
    drop(stdin);
    if let Some(words) = words {
        let _ = tokio::time::timeout(LAST_WORDS, words).await;
    }
    // The receiver only disappears when `up` itself ends.
    let _ = ended.send(Ended { index, status, at });
}

fn execute(child: &Child, order: Order) {
    let signals: &[Signal] = match order {
        Order::Kill => &[Signal::KILL],
        // A paused process receives SIGTERM only after it continues.
        Order::Stop => &[Signal::TERM, Signal::CONT],
        Order::Pause => &[Signal::STOP],
        Order::Resume => &[Signal::CONT],
    };
    let pid = child.id().and_then(|id| i32::try_from(id).ok()).and_then(Pid::from_raw);
    for signal in signals {
        // A failure means that the process has just ended, which `wait` reports.
        let _ = pid.map(|pid| kill_process(pid, *signal));
    }
}

/// The end of a process as text.
pub fn describe(status: &io::Result<ExitStatus>) -> String {
    use std::os::unix::process::ExitStatusExt;
    match status {
        Ok(status) => match (status.code(), status.signal()) {
            (Some(code), _) => format!("ended with exit code {code}"),
            (None, Some(9)) => "was killed (-9)".to_owned(),
            (None, Some(signal)) => format!("was ended by signal {signal}"),
            (None, None) => "ended".to_owned(),
        },
        Err(error) => format!("is lost: {error}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Runs a shell script as a node, sends it the orders in `given`, and returns how it ended.
    async fn fate(script: &str, given: &[Order]) -> String {
        let spec = NodeSpec {
            name: "node-1".to_owned(),
            port: 0,
            url: String::new(),
            data_dir: "".into(),
            program: "/bin/sh".into(),
            args: vec!["-c".into(), script.into()],
            env: Vec::new(),
            hidden_env: Vec::new(),
        };
        let (ended, mut ends) = mpsc::unbounded_channel();
        let orders = start(3, &spec, ended, &Terminal::new(false, None).0).expect("a shell");
        given.iter().for_each(|order| orders.send(*order).expect("it runs"));
        let end = ends.recv().await.expect("it ends");
        assert_eq!(end.index, 3);
        describe(&end.status)
    }

    #[tokio::test]
    async fn ends_are_told_apart() {
        assert_eq!(fate("exit 7", &[]).await, "ended with exit code 7");
        assert_eq!(fate("exec sleep 600", &[Order::Kill]).await, "was killed (-9)");
        assert_eq!(fate("exec sleep 600", &[Order::Stop]).await, "was ended by signal 15");
    }

    #[tokio::test]
    async fn a_paused_node_can_be_stopped() {
        assert_eq!(fate("exec sleep 600", &[Order::Pause, Order::Stop]).await, "was ended by signal 15");
    }

    #[tokio::test]
    async fn standard_input_stays_open_while_the_node_is_tended() {
        let fate = tokio::time::timeout(Duration::from_millis(200), fate("read line; exit 1", &[])).await;
        assert!(fate.is_err(), "the node saw the end of its input: {fate:?}");
    }
}
