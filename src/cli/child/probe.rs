//! Repeats the user's readiness command until it succeeds.

use std::ffi::{OsStr, OsString};
use std::io;
use std::process::Stdio;
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process_group};
use tokio::io::AsyncReadExt;
use tokio::process::ChildStderr;
use tokio::time::{Instant, sleep, timeout};

use super::command_in_own_group;

/// The pauses double from the first to the longest, so that a program which is ready at once is not kept waiting.
const FIRST_PAUSE: Duration = Duration::from_millis(10);
const LONGEST_PAUSE: Duration = Duration::from_millis(250);
/// The least time for one call. The deadline may have passed only because this process was paused.
const MIN_CALL_TIMEOUT: Duration = Duration::from_secs(1);
/// Enough of the command's standard error for its last message.
const KEPT_BYTES: usize = 1024;

/// Runs `script` in a shell until it exits with 0. After `limit`, the error tells how the last call went.
pub(crate) async fn until_success(
    script: &OsStr,
    env: &[(&str, Option<OsString>)],
    limit: Duration,
) -> Result<(), String> {
    let deadline = Instant::now() + limit;
    let mut pause = FIRST_PAUSE;
    loop {
        sleep(pause).await;
        pause = LONGEST_PAUSE.min(2 * pause);

        let began = Instant::now();
        let left = deadline.saturating_duration_since(began).max(MIN_CALL_TIMEOUT);
        let why = match timeout(left, call(script, env)).await {
            Ok(Ok(Ok(()))) => return Ok(()),
            Ok(Ok(Err(why))) => why,
            Ok(Err(error)) => format!("cannot be run: {error}"),
            Err(_) => "did not end".to_owned(),
        };
        if Instant::now() >= deadline {
            return Err(why);
        }
    }
}

/// Kills what is left of a call, also of one that is cancelled.
struct ProcessGroup(Pid);

impl Drop for ProcessGroup {
    fn drop(&mut self) {
        // A failure means that nothing is left.
        let _ = kill_process_group(self.0, Signal::KILL);
    }
}

async fn call(script: &OsStr, env: &[(&str, Option<OsString>)]) -> io::Result<Result<(), String>> {
    let mut command = command_in_own_group("/bin/sh".as_ref(), env);
    command.arg("-c").arg(script).stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::piped());
    let mut child = command.spawn()?;
    let group = child.id().and_then(|id| Pid::from_raw(id.cast_signed())).map(ProcessGroup);
    let mut stderr = child.stderr.take().expect("it is piped");

    // A process in the background may keep the pipe open, so only the shell's exit ends the call.
    let mut said = Vec::new();
    let status = tokio::select! {
        status = child.wait() => status?,
        () = keep_tail(&mut stderr, &mut said) => child.wait().await?,
    };
    drop(group);
    if status.success() {
        return Ok(Ok(()));
    }

    let _ = timeout(FIRST_PAUSE, keep_tail(&mut stderr, &mut said)).await;
    let said = String::from_utf8_lossy(&said);
    let last_line = said.trim_end().lines().next_back().map(|line| format!(": {line}")).unwrap_or_default();
    let end =
        status.code().map_or_else(|| "was killed".to_owned(), |code| format!("exited with code {code}"));
    Ok(Err(end + &last_line))
}

async fn keep_tail(stderr: &mut ChildStderr, tail: &mut Vec<u8>) {
    while matches!(stderr.read_buf(tail).await, Ok(1..)) {
        tail.drain(..tail.len().saturating_sub(KEPT_BYTES));
    }
}
