//! One process of the student's command, and the explanation if it does not start.

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::io::{self, ErrorKind};
use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::path::Path;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::Duration;

use bellwether_base::env::guard::Guard;
use bellwether_base::env::{Workers, platform};
use rustix::process::{Pid, Signal, WaitId, WaitIdOptions, kill_process_group, waitid};
use tokio::io::AsyncReadExt;
use tokio::net::unix::pipe::Receiver;
use tokio::time::sleep;

use super::output::Output;

const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// A process that prints more must wait, so that it cannot take the grader's time from its stages.
const MAX_BYTES_PER_MS: u64 = 4096;

/// The command and everything that it starts are killed when this is dropped, or when the grader is killed.
pub(crate) struct Process {
    child: Child,
    guard: Option<Guard>,
    frozen_groups: Vec<Pid>,
}

impl Process {
    pub(crate) fn start(
        command: &[OsString],
        directory: &Path,
        env: &[(&str, OsString)],
        output: &Output,
    ) -> io::Result<Self> {
        let (program, arguments) = command.split_first().ok_or(ErrorKind::InvalidInput)?;
        let mut guard = Guard::start(Duration::from_secs(1))?;
        let (reader, writer) = io::pipe()?;
        let reader = Receiver::from_owned_fd(reader.into())?;

        let mut command = Command::new(program);
        command.args(arguments).envs(env.iter().cloned()).envs([guard.variable()]).process_group(0);
        command.current_dir(directory).env("PWD", directory);
        let child = match command.stdin(Stdio::null()).stdout(writer.try_clone()?).stderr(writer).spawn() {
            Ok(child) => child,
            Err(error) => {
                guard.dismiss();
                return Err(error);
            }
        };

        guard.watch(Pid::from_child(&child));
        output.begin_run();
        tokio::spawn(collect(reader, output.clone()));
        Ok(Self { child, guard: Some(guard), frozen_groups: Vec::new() })
    }

    /// The descendants of the command may have groups of their own.
    fn groups(&self) -> Vec<Pid> {
        std::iter::once(Pid::from_child(&self.child))
            .chain(self.guard.iter().flat_map(Guard::groups))
            .collect()
    }

    /// Returns the groups that it was sent to.
    fn signal(&self, signal: Signal) -> Vec<Pid> {
        // The search for other groups takes a while, and the node should not run on meanwhile.
        let own = Pid::from_child(&self.child);
        let _ = kill_process_group(own, signal);
        let groups = self.groups();
        for group in groups.iter().filter(|group| **group != own) {
            // A group may have ended since it was found.
            let _ = kill_process_group(*group, signal);
        }
        groups
    }

    pub(crate) fn freeze(&mut self) {
        let groups = self.signal(Signal::STOP);
        self.frozen_groups.extend(groups);
    }

    /// Frozen processes make no new groups. A search would only hold up the node's first messages, on whose speed some
    /// stages depend.
    pub(crate) fn thaw(&mut self) {
        for group in self.frozen_groups.drain(..) {
            let _ = kill_process_group(group, Signal::CONT);
        }
    }

    pub(crate) fn is_frozen(&self) -> bool {
        !self.frozen_groups.is_empty()
    }

    /// The TCP ports on which the command and its descendants listen, if the system tells.
    ///
    /// On a busy machine, reading the sockets takes longer than an election timeout. That gets a thread of its own,
    /// because the grader's thread carries the messages of the other nodes.
    pub(crate) fn listening_ports(&self) -> impl Future<Output = io::Result<Option<BTreeSet<u16>>>> + use<> {
        let groups = self.groups();
        // If the system has no thread left, this fails, whereas `spawn_blocking` would panic.
        Workers::Threads.run("ports", move || platform::listening_ports(&groups))
    }

    pub(crate) async fn wait(&self) -> ExitStatus {
        loop {
            match self.ended() {
                Some(status) => return status,
                None => sleep(POLL_INTERVAL).await,
            }
        }
    }

    /// How the command has ended, if it has. It is not reaped, so its group's number stays reserved until the drop.
    pub(crate) fn ended(&self) -> Option<ExitStatus> {
        let flags = WaitIdOptions::EXITED | WaitIdOptions::NOHANG | WaitIdOptions::NOWAIT;
        let status = waitid(WaitId::Pid(Pid::from_child(&self.child)), flags).ok()??;
        Some(ExitStatus::from_raw(
            status.exit_status().map(|code| code << 8).or(status.terminating_signal())?,
        ))
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        self.signal(Signal::KILL);
        // The command may have left its own group.
        let _ = self.child.kill().and_then(|()| self.child.wait());
        self.guard.take().into_iter().for_each(Guard::dismiss);
    }
}

async fn collect(mut pipe: Receiver, output: Output) {
    let mut buffer = vec![0; 64 * 1024];
    while let Ok(read @ 1..) = pipe.read(&mut buffer).await {
        output.add(&buffer[..read]);
        // A flood in small pieces fills the pipe meanwhile, and then comes in large ones.
        sleep(Duration::from_millis(read as u64 / MAX_BYTES_PER_MS)).await;
    }
}

/// The hint for a command that the system could not start.
pub(crate) fn explain_spawn(program: &str, error: &io::Error) -> String {
    match error.kind() {
        ErrorKind::NotFound if program == "python" => {
            "The interpreter python is missing. Many systems call it python3.".to_owned()
        }
        ErrorKind::NotFound if program.contains(' ') => {
            "Write the command after `--` without quotes around it, because no shell splits it into words.".to_owned()
        }
        ErrorKind::NotFound => format!(
            "The program or interpreter {program} is missing: install it, check PATH, or give its path. For a script, \
             name the interpreter first, as in `-- python3 node.py`, and check its #! line."
        ),
        _ => "For a script, name the interpreter first, as in `-- python3 node.py`, or make the file executable."
            .to_owned(),
    }
}

/// The hint for a command that has ended by itself with this output.
pub(crate) fn explain_end(status: ExitStatus, output: &str, has_listened: bool) -> &'static str {
    let output = output.to_lowercase();
    if output.contains("address already in use") || output.contains("eaddrinuse") {
        return "Its port is in use. Listen on the port in the variable PORT, which differs for each node, and on no fixed one. To listen there again right after a restart, set SO_REUSEADDR (allow_reuse_address in Python).";
    }

    // JSON.parse throws a SyntaxError, too, so the other words count only at the first start.
    let mentions = |words: &[&str]| !has_listened && words.iter().any(|word| output.contains(word));
    if mentions(&[
        "syntaxerror",
        "syntax error",
        "indentationerror",
        "taberror",
        "error ts",
        "could not compile",
        "compilation failed",
        "# command-line-arguments",
    ]) {
        "The program has a syntax error, or does not compile. Its output names the place."
    } else if status.code() == Some(127) {
        "The shell did not find a program or an interpreter. Install it, or check PATH."
    } else if mentions(&["can't open file", "cannot find module", "no module named", "no such file"]) {
        "A file or a module is missing. The command runs in a copy of the directory in which you started the grader."
    } else if status.success() {
        "The command must keep running in the foreground. Check that it starts its server, and then waits."
    } else {
        "The node crashed. Its last lines should say why. If the cause is a bad request, such as invalid JSON, answer that with an error instead."
    }
}
