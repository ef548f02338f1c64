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
const OUTPUT_DRAIN_TIMEOUT: Duration = Duration::from_millis(500);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum NodeCommand {
    Kill,
    /// Sends SIGTERM, and SIGKILL if the node still runs after [`STOP_GRACE`].
    Stop,
    Pause,
    Resume,
}

/// Reports that a node's process has ended.
#[derive(Debug)]
pub(crate) struct NodeExit {
    pub index: usize,
    pub status: io::Result<ExitStatus>,
    /// The time at which the process ended. For a killed process, the time of the command, because the other nodes may
    /// notice the exit before `up` does.
    pub at: String,
}

/// Starts the node. Commands go into the returned channel, and `ended` reports the exit of the process.
pub(crate) fn start(
    index: usize,
    spec: &NodeSpec,
    ended: mpsc::UnboundedSender<NodeExit>,
    terminal: &Terminal,
) -> io::Result<mpsc::UnboundedSender<NodeCommand>> {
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
    let (commands, inbox) = mpsc::unbounded_channel();
    let relay_task = child.stderr.take().map(|stderr| {
        let (name, terminal) = (spec.name.clone(), terminal.clone());
        tokio::spawn(relay(index, name, stderr, terminal))
    });
    tokio::spawn(monitor(index, child, relay_task, inbox, ended));
    Ok(commands)
}

/// Sends the node's output to the terminal, line by line.
async fn relay(index: usize, name: String, stderr: impl AsyncRead + Unpin, terminal: Terminal) {
    let mut reader = BufReader::new(stderr);
    let mut last_line_at = logging::now();
    let mut line = Vec::new();
    // Reads bytes instead of `lines()`: one invalid byte in a panic message must not end the output.
    while matches!(reader.read_until(b'\n', &mut line).await, Ok(read) if read > 0) {
        last_line_at =
            terminal.node_line(index, &name, String::from_utf8_lossy(&line).trim_end(), last_line_at);
        line.clear();
    }
}

/// Executes commands until the process exits.
async fn monitor(
    index: usize,
    mut child: Child,
    relay_task: Option<JoinHandle<()>>,
    mut commands: mpsc::UnboundedReceiver<NodeCommand>,
    ended: mpsc::UnboundedSender<NodeExit>,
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
            Some(command) = commands.recv() => {
                match command {
                    NodeCommand::Kill => killed_at = Some(logging::now()),
                    NodeCommand::Stop => kill_at = Some(Instant::now() + STOP_GRACE),
                    NodeCommand::Pause | NodeCommand::Resume => {}
                }
                execute(&child, command);
            }
            () = overdue, if kill_at.is_some() => {
                execute(&child, NodeCommand::Kill);
                kill_at = None;
            }
        }
    };
    let at = killed_at.unwrap_or_else(logging::now);
    drop(stdin);
    if let Some(relay_task) = relay_task {
        let _ = tokio::time::timeout(OUTPUT_DRAIN_TIMEOUT, relay_task).await;
    }
    // The receiver only disappears when `up` itself ends.
    let _ = ended.send(NodeExit { index, status, at });
}

fn execute(child: &Child, command: NodeCommand) {
    let signals: &[Signal] = match command {
        NodeCommand::Kill => &[Signal::KILL],
        // A paused process receives SIGTERM only after it continues.
        NodeCommand::Stop => &[Signal::TERM, Signal::CONT],
        NodeCommand::Pause => &[Signal::STOP],
        NodeCommand::Resume => &[Signal::CONT],
    };
    let pid = child.id().and_then(|id| i32::try_from(id).ok()).and_then(Pid::from_raw);
    for signal in signals {
        // A failure means that the process has just ended, which `wait` reports.
        let _ = pid.map(|pid| kill_process(pid, *signal));
    }
}

/// Describes an exit status.
pub(crate) fn describe(status: &io::Result<ExitStatus>) -> String {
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

    /// Runs a shell script as a node, sends it the commands in `given`, and returns how it ended.
    async fn run_script(script: &str, given: &[NodeCommand]) -> String {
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
        let commands = start(3, &spec, ended, &Terminal::new(false, None).0).expect("a shell");
        given.iter().for_each(|command| commands.send(*command).expect("it runs"));
        let end = ends.recv().await.expect("it ends");
        assert_eq!(end.index, 3);
        describe(&end.status)
    }

    #[tokio::test]
    async fn exit_statuses_are_described() {
        assert_eq!(run_script("exit 7", &[]).await, "ended with exit code 7");
        assert_eq!(run_script("exec sleep 600", &[NodeCommand::Kill]).await, "was killed (-9)");
        assert_eq!(run_script("exec sleep 600", &[NodeCommand::Stop]).await, "was ended by signal 15");
    }

    #[tokio::test]
    async fn a_paused_node_can_be_stopped() {
        assert_eq!(
            run_script("exec sleep 600", &[NodeCommand::Pause, NodeCommand::Stop]).await,
            "was ended by signal 15"
        );
    }

    #[tokio::test]
    async fn standard_input_stays_open_while_the_node_runs() {
        let outcome =
            tokio::time::timeout(Duration::from_millis(200), run_script("read line; exit 1", &[])).await;
        assert!(outcome.is_err(), "the node saw the end of its input: {outcome:?}");
    }
}
