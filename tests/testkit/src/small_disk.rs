//! A small file system in memory, which a test can fill. It needs no root.

use std::fs;
use std::io::Write;
use std::path::{Path, PathBuf};

use crate::mount::Mount;

/// `cat` keeps the namespace alive until its input is closed.
const HOLD_MOUNT: &str = r#"mount -t tmpfs -o "size=$2" bellwether-test "$1" && echo ready && exec cat"#;

pub struct SmallDisk {
    _mount: Mount,
    at: PathBuf,
}

impl SmallDisk {
    /// Makes `at` a link to a new file system. Fails where this user may not create a mount namespace.
    pub fn mount(at: &Path, bytes: u64) -> Result<Self, String> {
        let mount = Mount::new(at, &["sh", "-c", HOLD_MOUNT, "sh"], Some(bytes));
        let disk = Self { _mount: mount.map_err(|error| format!("{error:#}"))?, at: at.to_owned() };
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
