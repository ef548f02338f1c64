//! A file whose changes stay in memory, for a library that writes even if it is only asked to read.
//!
//! Each read looks at all changes, so this suits a few small ones. [`super::overlay`] is for large ones, and
//! needs real files.

use std::io;
use std::sync::Arc;

use parking_lot::Mutex;

use super::File;

#[derive(Debug)]
pub struct Scratch {
    /// The underlying file, which is never written.
    below: Arc<dyn File>,
    changes: Mutex<Changes>,
}

#[derive(Debug)]
struct Changes {
    len: u64,
    /// The length of the part of `below` that is still visible. After a truncation, zeros follow it.
    kept: u64,
    /// Offsets and bytes, oldest first.
    writes: Vec<(u64, Vec<u8>)>,
}

impl Scratch {
    pub fn over(below: Arc<dyn File>) -> io::Result<Self> {
        let len = below.len()?;
        Ok(Self { below, changes: Mutex::new(Changes { len, kept: len, writes: Vec::new() }) })
    }
}

impl File for Scratch {
    fn len(&self) -> io::Result<u64> {
        Ok(self.changes.lock().len)
    }

    fn read_at(&self, offset: u64, out: &mut [u8]) -> io::Result<()> {
        let changes = self.changes.lock();
        let end = offset.saturating_add(out.len() as u64);
        if end > changes.len {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }

        let (kept, cut) = out.split_at_mut((changes.kept.clamp(offset, end) - offset) as usize);
        if !kept.is_empty() {
            self.below.read_at(offset, kept)?;
        }
        cut.fill(0);

        for (at, bytes) in &changes.writes {
            let (from, to) = (offset.max(*at), end.min(at + bytes.len() as u64));
            if from < to {
                let written = &bytes[(from - at) as usize..(to - at) as usize];
                out[(from - offset) as usize..(to - offset) as usize].copy_from_slice(written);
            }
        }
        Ok(())
    }

    fn write_at(&self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        let mut changes = self.changes.lock();
        changes.len = changes.len.max(offset + bytes.len() as u64);
        changes.writes.push((offset, bytes.to_vec()));
        Ok(())
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        let mut changes = self.changes.lock();
        changes.len = len;
        changes.kept = changes.kept.min(len);
        changes.writes.iter_mut().for_each(|(at, bytes)| bytes.truncate(len.saturating_sub(*at) as usize));
        Ok(())
    }

    fn sync(&self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::env::Disk;
    use crate::env::fake_disk::FakeDisk;

    #[test]
    fn changes_are_read_back_and_never_reach_the_file() {
        let disk = FakeDisk::new();
        let file = disk.open("file", true).expect("a file");
        file.write_at(0, b"abcdefgh").expect("written");
        let scratch = Scratch::over(file).expect("a length");
        scratch.write_at(1, b"XY").expect("written");
        scratch.write_at(4, b"123").expect("written");
        scratch.set_len(5).expect("cut");
        scratch.write_at(7, b"Z").expect("written");

        let mut read = [9; 6];
        scratch.read_at(2, &mut read).expect("read");
        assert_eq!(&read, b"Yd1\0\0Z");
        assert!(scratch.read_at(3, &mut read).is_err(), "past its end");
        assert_eq!(disk.contents("file").expect("the file"), b"abcdefgh");
    }
}
