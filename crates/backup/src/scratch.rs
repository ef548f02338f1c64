//! The temporary file into which a backup is unpacked.
//!
//! A backup's volume may be nearly full or read-only, and `TMPDIR` may be small or missing. So the file goes to the one
//! with more room. It never takes all of that, because an archiver or a node may be writing there.

use std::fmt::Display;
use std::fs::File;
use std::io::{self, ErrorKind, Seek, Write};
use std::path::{Path, PathBuf};

/// This part of the free space stays free, up to this many bytes.
const RESERVE_DIVISOR: u64 = 8;
const MAX_RESERVE_BYTES: u64 = 256 << 20;

/// The kind of every error of a temporary file. It says nothing about the backup.
pub(crate) const NO_ROOM: ErrorKind = ErrorKind::StorageFull;

pub(crate) struct Scratch {
    file: File,
    dir: PathBuf,
    room_bytes: u64,
}

impl Scratch {
    pub(crate) fn new(beside: Option<&Path>) -> io::Result<Self> {
        let temporary = Self::in_dir(&std::env::temp_dir());
        let is_larger =
            |beside: &Self| !temporary.as_ref().is_ok_and(|it| it.room_bytes >= beside.room_bytes);
        beside.and_then(|dir| Self::in_dir(dir).ok()).filter(is_larger).map_or(temporary, Ok)
    }

    fn in_dir(dir: &Path) -> io::Result<Self> {
        let file = tempfile::tempfile_in(dir).map_err(|error| no_room(dir, error))?;
        // Some file systems report no size.
        let volume = rustix::fs::statvfs(dir).ok().filter(|volume| volume.f_blocks > 0);
        let free = volume.map_or(u64::MAX, |volume| volume.f_bavail.saturating_mul(volume.f_frsize));
        Ok(Self {
            file,
            dir: dir.to_owned(),
            room_bytes: free - (free / RESERVE_DIVISOR).min(MAX_RESERVE_BYTES),
        })
    }

    pub(crate) fn into_file(mut self) -> io::Result<File> {
        self.file.rewind()?;
        Ok(self.file)
    }
}

impl Write for Scratch {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let left = self.room_bytes.checked_sub(bytes.len() as u64);
        self.room_bytes = left.ok_or_else(|| no_room(&self.dir, "it would fill that volume"))?;
        self.file.write_all(bytes).map_err(|error| no_room(&self.dir, error))?;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

fn no_room(dir: &Path, why: impl Display) -> io::Error {
    let advice = "The backup may be intact: set TMPDIR to a directory with room for its full size";
    io::Error::new(NO_ROOM, format!("it cannot be unpacked in {}: {why}. {advice}", dir.display()))
}
