//! How a new segment gets its space on a file system that refuses to reserve it.

use super::*;
use crate::segment::Preallocation;

/// A file whose `allocate` fails with this kind of error.
#[derive(Debug)]
struct Refusing(io::ErrorKind, Arc<dyn File>);

impl File for Refusing {
    fn allocate(&self, _len: u64) -> io::Result<()> {
        Err(self.0.into())
    }

    fn len(&self) -> io::Result<u64> {
        self.1.len()
    }

    fn read_at(&self, offset: u64, out: &mut [u8]) -> io::Result<()> {
        self.1.read_at(offset, out)
    }

    fn write_at(&self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        self.1.write_at(offset, bytes)
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.1.set_len(len)
    }

    fn sync(&self) -> io::Result<()> {
        self.1.sync()
    }
}

/// Returns the length of the prepared file.
fn allocate(refusal: io::ErrorKind, bytes: u64) -> io::Result<u64> {
    let file = Refusing(refusal, FakeDisk::new().open("spare", true)?);
    Preallocation::Allocated.prepare(&file, bytes)?;
    file.len()
}

#[test]
fn zeros_are_written_only_where_space_cannot_be_reserved_at_all() {
    // Zeros are written a mebibyte at a time, so the last part is shorter.
    let bytes = 3 << 19;
    assert_eq!(allocate(io::ErrorKind::Unsupported, bytes).expect("zeroed"), bytes);

    let error = allocate(io::ErrorKind::StorageFull, bytes).expect_err("no room");
    assert_eq!(error.kind(), io::ErrorKind::StorageFull);
}
