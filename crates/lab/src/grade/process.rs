//! One run of the student's command, and the explanation if it does not start.

use std::collections::{BTreeSet, VecDeque};
use std::ffi::OsString;
use std::io::{self, ErrorKind};
use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::Arc;
use std::time::Duration;

use bellwether_base::env::guard::Guard;
use parking_lot::Mutex;
use rustix::process::{Pid, Signal, WaitId, WaitIdOptions, kill_process_group, waitid};
use tokio::io::AsyncReadExt;
use tokio::net::unix::pipe::Receiver;

use super::excerpt;

/// The end of a node's output that is kept, and the part of it that a finding shows.
const OUTPUT_BYTES: usize = 16 * 1024;
const LAST_LINES: usize = 8;
const LINE_CHARS: usize = 200;

/// The end of a node's standard output and standard error, over all its runs. Clones share it.
#[derive(Clone, Default)]
pub struct Output(Arc<Mutex<VecDeque<u8>>>);

impl Output {
    pub fn add(&self, bytes: &[u8]) {
        let mut kept = self.0.lock();
        kept.extend(bytes);
        let surplus = kept.len().saturating_sub(OUTPUT_BYTES);
        kept.drain(..surplus);
    }

    pub fn text(&self) -> String {
        String::from_utf8_lossy(self.0.lock().make_contiguous()).into_owned()
    }

    /// Equal lines count as one, so that a chatty node does not hide its last words.
    pub fn last_lines(&self) -> Vec<String> {
        let text = self.text();
        let mut seen = BTreeSet::from([""]);
        let lines = text.lines().rev().map(str::trim_end).filter(|line| seen.insert(line)).take(LAST_LINES);
        let mut lines: Vec<String> = lines.map(|line| excerpt(line, LINE_CHARS)).collect();
        lines.reverse();
        lines
    }

    async fn collect(self, mut pipe: Receiver) {
        let mut buffer = [0; 8192];
        while let Ok(read @ 1..) = pipe.read(&mut buffer).await {
            self.add(&buffer[..read]);
        }
    }
}

/// The command and everything that it starts are killed when this is dropped, or when the grader is killed.
pub struct Process {
    child: Child,
    guard: Option<Guard>,
}

impl Process {
    pub fn start(command: &[OsString], env: &[(&str, OsString)], output: &Output) -> io::Result<Self> {
        let (program, arguments) = command.split_first().ok_or(ErrorKind::InvalidInput)?;
        let mut guard = Guard::start(Duration::from_secs(1))?;
        let (reader, writer) = io::pipe()?;
        let reader = Receiver::from_owned_fd(reader.into())?;

        let mut command = Command::new(program);
        command.args(arguments).envs(env.iter().cloned()).envs([guard.variable()]).process_group(0);
        let child = match command.stdin(Stdio::null()).stdout(writer.try_clone()?).stderr(writer).spawn() {
            Ok(child) => child,
            Err(error) => {
                guard.dismiss();
                return Err(error);
            }
        };

        guard.watch(Pid::from_child(&child));
        tokio::spawn(output.clone().collect(reader));
        Ok(Self { child, guard: Some(guard) })
    }

    /// Signals the command and its descendants, which may have groups of their own.
    pub fn signal(&self, signal: Signal) {
        let others = self.guard.iter().flat_map(Guard::groups);
        for group in std::iter::once(Pid::from_child(&self.child)).chain(others) {
            // A group may have ended since it was found.
            let _ = kill_process_group(group, signal);
        }
    }

    /// How the command has ended, if it has. It is not reaped, so its group's number stays reserved until the drop.
    pub fn ended(&self) -> Option<ExitStatus> {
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

/// The hint for a command that the system could not start.
pub fn explain_spawn(program: &str, error: &io::Error) -> String {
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
pub fn explain_end(status: ExitStatus, output: &str, has_listened: bool) -> &'static str {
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
    ]) {
        "The program has a syntax error, or does not compile. Its last lines name the place."
    } else if status.code() == Some(127) {
        "The shell did not find a program or an interpreter. Install it, or check PATH."
    } else if mentions(&["can't open file", "cannot find module", "no module named", "no such file"]) {
        "A file or a module is missing. The command runs in the directory in which you started the grader."
    } else if status.success() {
        "The command must keep running in the foreground. Check that it starts its server, and then waits."
    } else {
        "The node crashed. Its last lines should say why: an error in a request or from a peer, such as invalid JSON, must not end it."
    }
}
