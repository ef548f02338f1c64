//! One server process: its start, signals, exit and log.

use std::fs::OpenOptions;
use std::io;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use rustix::process::{Pid, Signal, kill_process};

/// The time between two checks whether a process has ended. It is short, because benchmarks time restarts.
const EXIT_POLL_INTERVAL: Duration = Duration::from_millis(2);
/// The number of log lines that a failed test shows.
const TAIL_LINES: usize = 40;

/// A process that is killed when this value is dropped.
pub struct Process {
    child: Child,
    log: PathBuf,
    pub(crate) paused: bool,
}

impl Process {
    /// Starts a server of the program under test with these settings.
    pub fn start(env: &[(String, String)], log: &Path) -> Self {
        Self::spawn(serve(Command::new(crate::program()), env), log).expect("the binary under test starts")
    }

    /// Starts any command, which appends to this log.
    pub fn spawn(mut command: Command, log: &Path) -> Result<Self> {
        let file = OpenOptions::new().create(true).append(true).open(log).context("a server's log")?;
        let child = command.stdin(Stdio::null()).stdout(file.try_clone()?).stderr(file).spawn();
        let child = child.with_context(|| format!("starting {}", command.get_program().display()))?;
        Ok(Self { child, log: log.to_owned(), paused: false })
    }

    /// Sends a signal without waiting for its effect.
    pub fn signal(&mut self, signal: Signal) -> io::Result<()> {
        match signal {
            Signal::STOP => self.paused = true,
            Signal::CONT => self.paused = false,
            _ => {}
        }
        Ok(kill_process(Pid::from_child(&self.child), signal)?)
    }

    pub fn id(&self) -> u32 {
        self.child.id()
    }

    pub fn exited(&mut self) -> Option<ExitStatus> {
        self.child.try_wait().expect("waiting for an own child")
    }

    /// Waits until the process ends by itself, however long that takes.
    pub(crate) async fn end(&mut self) -> ExitStatus {
        loop {
            match self.exited() {
                Some(status) => return status,
                None => tokio::time::sleep(EXIT_POLL_INTERVAL).await,
            }
        }
    }

    /// Waits until the process ends by itself. Panics at the deadline.
    pub async fn wait(&mut self, deadline: Duration) -> ExitStatus {
        tokio::time::timeout(deadline, self.end()).await.expect("the process ends in time")
    }

    /// The last lines of the log, which all processes of the node share.
    pub fn tail(&self) -> String {
        tail(&self.log)
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        // These calls fail if the process has ended by itself.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Completes a command to `bellwether serve`. It does not inherit the caller's environment, so every other
/// setting has its default.
pub(crate) fn serve(mut command: Command, env: &[(String, String)]) -> Command {
    let env = env.iter().map(|(name, value)| (format!("BELLWETHER_{name}"), value));
    command.arg("serve").env_clear().envs(env);
    command
}

/// Waits until a node has written the lines that it has logged so far.
///
/// A thread of its own writes them, so a response may overtake the line about its request. Logging wakes that thread,
/// and it sleeps again when its queue is empty. Without `/proc`, this returns at once.
pub(crate) fn wait_until_logged(pid: u32) {
    let threads = std::fs::read_dir(format!("/proc/{pid}/task")).into_iter().flatten().flatten();
    let is_writing = |stat: String| stat.contains(" (log) R ") || stat.contains(" (log) D ");
    let deadline = Instant::now() + crate::WAIT_TIMEOUT;
    for thread in threads {
        while std::fs::read_to_string(thread.path().join("stat")).is_ok_and(is_writing)
            && Instant::now() < deadline
        {
            std::thread::sleep(EXIT_POLL_INTERVAL);
        }
    }
}

pub(crate) fn tail(log: &Path) -> String {
    let text = std::fs::read(log).unwrap_or_default();
    let text = String::from_utf8_lossy(&text);
    let lines: Vec<&str> = text.lines().collect();
    lines[lines.len().saturating_sub(TAIL_LINES)..].join("\n")
}
