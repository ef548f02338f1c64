//! A file system in the mount namespace of a helper process.
//!
//! It is reached through that process's `/proc/PID/root`, and the helper ends when its input does. So the mount ends
//! with the test, even if the test is killed.

use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::os::unix::fs::symlink;
use std::path::Path;
use std::process::{Child, Command, Stdio};

use anyhow::{Context, Result, bail};

pub(crate) struct Mount {
    holder: Child,
}

impl Mount {
    /// Makes `at` a link to a new file system. The `helper` gets the mount point and then the `argument`, and prints
    /// `ready` when it has mounted.
    pub(crate) fn new(at: &Path, helper: &[&str], argument: Option<u64>) -> Result<Self> {
        let mount_point = at.with_extension("disk");
        fs::create_dir_all(&mount_point)?;

        let mut unshare = Command::new("unshare");
        if !rustix::process::geteuid().is_root() {
            unshare.arg("--map-root-user");
        }
        unshare.arg("--mount").args(helper).arg(&mount_point).args(argument.map(|it| it.to_string()));
        unshare.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut mount = Self { holder: unshare.spawn().context("unshare")? };
        mount.wait_ready()?;

        // An absolute link on the way would lead back out of the namespace.
        symlink(format!("/proc/{}/root{}", mount.holder.id(), mount_point.canonicalize()?.display()), at)?;
        Ok(mount)
    }

    /// Sends a line to the helper, and waits until it is ready again.
    pub(crate) fn command(&mut self, line: &str) -> Result<()> {
        writeln!(self.holder.stdin.as_mut().expect("piped"), "{line}")?;
        self.wait_ready()
    }

    fn wait_ready(&mut self) -> Result<()> {
        let mut line = String::new();
        BufReader::new(self.holder.stdout.as_mut().expect("piped")).read_line(&mut line)?;
        if line == "ready\n" {
            return Ok(());
        }
        self.holder.wait()?;
        bail!("{}", std::io::read_to_string(self.holder.stderr.as_mut().expect("piped"))?.trim())
    }
}

impl Drop for Mount {
    fn drop(&mut self) {
        // Waiting closes the helper's input first.
        let _ = self.holder.wait();
    }
}
