//! Ends a command when this process dies without a chance to do so: by `kill -9`, or for lack of memory.
//!
//! The guard is a shell that reads a pipe, whose other end only this process has. However this process ends, the
//! kernel closes the pipe, and the guard then ends the command's process group.

use std::io::{self, Write};
use std::os::unix::process::CommandExt;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use rustix::process::Pid;

/// The longest time between SIGTERM and SIGKILL. Much later, the number of the group may belong to another one.
const MAX_GRACE: Duration = Duration::from_secs(10);

const SCRIPT: &str = r#"trap '' HUP INT TERM
read -r group || exit
read -r nothing
kill -s TERM -- "-$group" || exit
kill -s CONT -- "-$group"
sleep "$1"
kill -s KILL -- "-$group""#;

/// If this is dropped without [`Guard::dismiss`], the command ends, too.
pub struct Guard(Child);

impl Guard {
    pub fn start(grace: Duration) -> io::Result<Self> {
        let seconds = format!("{:.1}", grace.min(MAX_GRACE).as_secs_f64());
        let mut shell = Command::new("/bin/sh");
        shell.args(["-c", SCRIPT, "guard", &seconds]).env_clear().env("PATH", "/usr/bin:/bin");
        shell.envs(std::env::var_os("PATH").map(|path| ("PATH", path)));
        // A signal to the whole group of this process must not end the guard.
        shell.process_group(0).stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null());
        shell.spawn().map(Self)
    }

    pub fn watch(&mut self, group: Pid) {
        if let Some(pipe) = &mut self.0.stdin {
            // A failure means that somebody has killed the guard.
            let _ = pipe.write_all(format!("{}\n", group.as_raw_nonzero()).as_bytes());
        }
    }

    /// Ends the guard, and leaves the processes of the group alone.
    pub fn dismiss(mut self) {
        let _ = self.0.kill().and_then(|()| self.0.wait());
    }
}
