//! A small file system in memory, which a test can fill.
//!
//! It is mounted in the mount namespace of a helper process, and reached through that process's `/proc/PID/root`. So
//! the test needs no root, and the mount ends with the test, even if the test is killed.

use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

/// `cat` keeps the namespace alive until its input is closed.
const HOLD_MOUNT: &str = r#"mount -t tmpfs -o "size=$1" bellwether-test "$2" && echo mounted && exec cat"#;

pub struct SmallDisk {
    holder: Child,
    at: PathBuf,
}

impl SmallDisk {
    /// Makes `at` a link to a new file system. Fails where this user may not create a mount namespace.
    pub fn mount(at: &Path, bytes: u64) -> Result<Self, String> {
        let mount_point = at.with_extension("disk");
        fs::create_dir_all(&mount_point).expect("a directory of the test's own");

        let mut unshare = Command::new("unshare");
        if !rustix::process::geteuid().is_root() {
            unshare.arg("--map-root-user");
        }
        unshare.args(["--mount", "sh", "-c", HOLD_MOUNT, "sh", &bytes.to_string()]).arg(&mount_point);
        unshare.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut holder = unshare.spawn().map_err(|error| format!("unshare: {error}"))?;

        let mut line = String::new();
        BufReader::new(holder.stdout.as_mut().expect("piped")).read_line(&mut line).expect("text");
        if line != "mounted\n" {
            let output = holder.wait_with_output().expect("it ran");
            return Err(String::from_utf8_lossy(&output.stderr).trim().to_owned());
        }

        let inside = format!("/proc/{}/root{}", holder.id(), mount_point.display());
        symlink(inside, at).expect("a link of the test's own");
        let disk = Self { holder, at: at.to_owned() };
        assert!(disk.free() <= bytes, "{} does not lead to the small disk", at.display());
        Ok(disk)
    }

    pub fn free(&self) -> u64 {
        let stat = rustix::fs::statvfs(&self.at).expect("a mounted disk");
        stat.f_bavail * stat.f_frsize
    }

    /// Fills the file system until at most `left` bytes are free.
    pub fn fill(&self, left: u64) {
        let mut ballast = fs::File::options().append(true).create(true).open(self.ballast()).expect("a file");
        // A node may give space back meanwhile.
        while let Some(bytes) = self.free().checked_sub(left).filter(|bytes| *bytes > 0) {
            // It may also write at the same time. Then this write ends early, with a full disk.
            let _ = ballast.write_all(&vec![0; bytes as usize]);
        }
    }

    pub fn make_room(&self) {
        fs::remove_file(self.ballast()).expect("it was filled");
    }

    fn ballast(&self) -> PathBuf {
        self.at.join("ballast")
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        // Waiting closes the helper's input first.
        let _ = self.holder.wait();
    }
}
