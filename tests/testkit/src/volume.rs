//! A disk like those that users have: real ext4 with a journal, on a model of a cloud volume (`volume/volume.c`).
//!
//! A local disk may flush in a tenth of a millisecond, and so hide every needless flush. It also keeps the writes that
//! were never flushed, which a volume can lose.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use rustix::fs::{major, minor};

use crate::mount::Mount;

const HELPER: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/volume/hold.sh");

pub struct Volume(Mount);

impl Volume {
    pub const LIMITS: &str = "1 ms for a flush, 125 MB/s and 3,000 operations a second";

    /// Makes `at` a link to a new volume. Only one with a seed can lose power, because that costs CPU time.
    pub fn mount(at: &Path, seed: Option<u64>) -> Result<Self> {
        let mount = Mount::new(at, &[HELPER], seed);
        mount.map(Self).context("cannot mount a volume, which needs root and libfuse3-dev")
    }

    /// From now on, every write and flush fails.
    pub fn cut_power(&mut self) {
        self.0.command("cut").expect("a mounted volume");
    }

    /// Loses the page cache and half of the unflushed sectors, and replays the journal. No file may be open.
    pub fn restore_power(&mut self) {
        self.0.command("restore").expect("the file system survives");
    }
}

/// The kernel's directory for the block device that holds this file. `None` if it has no single one, as on btrfs.
pub fn block_device(file: &Path) -> Option<PathBuf> {
    let device = fs::metadata(file).ok()?.dev() as rustix::fs::Dev;
    fs::canonicalize(format!("/sys/dev/block/{}:{}", major(device), minor(device))).ok()
}

/// How often the kernel has flushed this [`block_device`].
pub(crate) fn flushes(device: &Path) -> Option<u64> {
    /// The position in `stat`.
    const FLUSHES: usize = 15;
    // Only a whole disk counts them.
    let disk = if device.join("partition").exists() { device.parent()? } else { device };
    fs::read_to_string(disk.join("stat")).ok()?.split_whitespace().nth(FLUSHES)?.parse().ok()
}
