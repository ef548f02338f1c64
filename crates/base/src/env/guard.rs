//! Ends a command when this process dies without a chance to do so: by `kill -9`, or for lack of memory.
//!
//! The guard is a shell that reads a pipe, whose other end only this process has. However this process ends, the
//! kernel closes the pipe, and the guard then ends the command's process group.
//!
//! Programs such as `timeout` make groups of their own, and this process may die before it has told the guard of
//! the first one. So the guard also finds the command's processes by a variable in their environment, on systems
//! with `/proc`.

use std::io::{self, Write};
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, UNIX_EPOCH};

use rustix::process::{Pid, getpgid};

use super::platform;

/// The longest time between SIGTERM and SIGKILL. Much later, the number of the group may belong to another one.
const MAX_GRACE: Duration = Duration::from_secs(10);
const VARIABLE: &str = "_BELLWETHER_GUARD";

const SCRIPT: &str = r#"trap '' HUP INT TERM
read -r first
read -r nothing
groups=$({
    echo "$first"
    for file in $(grep -lF "$2" /proc/[0-9]*/environ); do
        sed 's/.*) . [0-9]* \([0-9]*\) .*/\1/' "${file%environ}stat"
    done
} | sort -u)
send() { for group in $groups; do kill -s "$1" -- "-$group"; done; }
send TERM
send CONT
sleep "$1"
send KILL
[ -z "$3" ] || rm -rf -- "$3""#;

/// If this is dropped without [`Guard::dismiss`], the command ends, too.
#[derive(Debug)]
pub struct Guard {
    shell: Child,
    /// A string that is unique to this guard.
    mark: String,
}

impl Guard {
    pub fn start(grace: Duration) -> io::Result<Self> {
        Self::with_directory(grace, Path::new(""))
    }

    /// This guard also deletes a temporary directory, after it has ended the processes.
    pub fn with_directory(grace: Duration, directory: &Path) -> io::Result<Self> {
        let seconds = format!("{:.1}", grace.min(MAX_GRACE).as_secs_f64());
        let mark = format!("{}-{}", std::process::id(), UNIX_EPOCH.elapsed().unwrap_or_default().as_nanos());
        let mut shell = Command::new("/bin/sh");
        shell.args(["-c", SCRIPT, "guard", &seconds, &mark]).arg(directory).env_clear();
        shell.envs(std::env::var_os("PATH").map(|path| ("PATH", path)));
        // A signal to the whole group of this process must not end the guard.
        shell.process_group(0).stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null());
        Ok(Self { shell: shell.spawn()?, mark })
    }

    /// The environment variable that marks the command's processes.
    pub fn variable(&self) -> (&'static str, &str) {
        (VARIABLE, &self.mark)
    }

    /// The process groups of everything that the command has started, as far as the system reports them.
    pub fn groups(&self) -> Vec<Pid> {
        let group = |pid: u32| getpgid(Some(Pid::from_raw(pid.try_into().ok()?)?)).ok();
        let mut groups: Vec<Pid> =
            platform::processes_with(&self.mark).into_iter().filter_map(group).collect();
        groups.sort_by_key(|group| group.as_raw_nonzero());
        groups.dedup();
        groups
    }

    pub fn watch(&mut self, group: Pid) {
        if let Some(pipe) = &mut self.shell.stdin {
            // A failure means that somebody has killed the guard.
            let _ = pipe.write_all(format!("{}\n", group.as_raw_nonzero()).as_bytes());
        }
    }

    /// Ends the guard, and leaves the processes of the group alone.
    pub fn dismiss(mut self) {
        let _ = self.shell.kill().and_then(|()| self.shell.wait());
    }
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use std::os::unix::process::ExitStatusExt;

    use super::*;

    #[test]
    fn a_command_ends_even_if_the_guard_was_not_told_of_it() {
        let guard = Guard::start(Duration::from_secs(1)).expect("a shell");
        let mut command = Command::new("sh");
        command.args(["-c", "echo; sleep 60"]).envs([guard.variable()]).process_group(0);
        let mut command = command.stdout(Stdio::piped()).spawn().expect("a shell");
        io::Read::read_exact(command.stdout.as_mut().expect("piped"), &mut [0]).expect("it runs");
        drop(guard);
        assert!(command.wait().expect("it ran").signal().is_some());
    }
}
