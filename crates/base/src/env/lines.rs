//! A file outside the data directory to which a node appends lines, and which logrotate may rename or truncate.
//!
//! The file is opened again for each batch, so a rotation needs no signal. It is opened for appending, so a truncation
//! leaves no hole.
//!
//! Under systemd, standard output is a socket, which cannot be opened by path. So paths such as `/dev/stdout` are
//! mapped to the file descriptor.

use std::fs::{File, OpenOptions};
use std::io::{self, ErrorKind, Write};
use std::os::fd::AsFd;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use super::disk::cannot;

/// Only the owner may read a new file, because its lines name users and keys.
const PRIVATE: u32 = 0o600;

const STDOUT: [&str; 4] = ["-", "/dev/stdout", "/dev/fd/1", "/proc/self/fd/1"];
const STDERR: [&str; 3] = ["/dev/stderr", "/dev/fd/2", "/proc/self/fd/2"];

pub struct LineFile(PathBuf);

/// Duplicates standard output or standard error, if the path names one of them.
fn standard_stream(path: &Path) -> Option<io::Result<File>> {
    let is_among = |names: &[&str]| names.iter().any(|name| path == Path::new(name));
    let copy = match (is_among(&STDOUT), is_among(&STDERR)) {
        (true, _) => io::stdout().as_fd().try_clone_to_owned(),
        (_, true) => io::stderr().as_fd().try_clone_to_owned(),
        _ => return None,
    };
    Some(copy.map(File::from))
}

impl LineFile {
    /// Whether the path names standard output or standard error.
    pub fn is_stream(path: &Path) -> bool {
        standard_stream(path).is_some()
    }

    /// Creates the file if it is missing. Ends its last line, if a crash has cut that off.
    pub fn open(path: &Path) -> io::Result<Self> {
        let this = Self(path.to_owned());
        let mut file = this.reopen()?;
        if let Some(end) = file.metadata()?.len().checked_sub(1) {
            let mut last = [0];
            let read = File::open(path).and_then(|file| file.read_exact_at(&mut last, end));
            if read.is_ok() && last != *b"\n" {
                // A full disk is reported by the first append.
                let _ = file.write_all(b"\n");
            }
        }
        Ok(this)
    }

    fn reopen(&self) -> io::Result<File> {
        let by_name = || OpenOptions::new().append(true).create(true).mode(PRIVATE).open(&self.0);
        standard_stream(&self.0).unwrap_or_else(by_name).map_err(cannot("open", &self.0))
    }

    /// Moves `lines` to the end of the file, without a sync. After an error, `lines` has those that were not written.
    pub fn append(&self, lines: &mut Vec<u8>) -> io::Result<()> {
        if lines.is_empty() {
            return Ok(());
        }
        let (mut file, mut written) = (self.reopen()?, 0);
        let error = loop {
            match file.write(&lines[written..]) {
                Ok(0) => break ErrorKind::WriteZero.into(),
                Ok(bytes) => written += bytes,
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) => break error,
            }
            if written == lines.len() {
                lines.clear();
                return Ok(());
            }
        };

        // A full disk may have accepted half a line. Truncate it, because the rest may go to the next file.
        let whole = lines[..written].iter().rposition(|byte| *byte == b'\n').map_or(0, |end| end + 1);
        let shorten = |length: u64| file.set_len(length.saturating_sub((written - whole) as u64));
        let is_taken_back = whole < written && file.metadata().and_then(|it| shorten(it.len())).is_ok();
        lines.drain(..if is_taken_back { whole } else { written });
        Err(cannot("write to", &self.0)(error))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_that_a_crash_cut_off_does_not_spoil_the_next() {
        let dir = tempfile::tempdir().expect("a directory");
        let path = dir.path().join("lines");
        std::fs::write(&path, "one\ntw").expect("written");
        for line in ["three\n", "four\n"] {
            LineFile::open(&path).and_then(|file| file.append(&mut line.into())).expect("appended");
        }
        assert_eq!(std::fs::read_to_string(&path).expect("text"), "one\ntw\nthree\nfour\n");
    }
}
