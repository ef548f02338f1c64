//! The directory of a series as a [`Disk`].
//!
//! Unlike a node's directory, it has no lock, may be read-only, and may be a share that cannot sync a directory. A file
//! is opened either to read or, with `create`, to write, because mounted object stores refuse both at once.

use std::fs;
use std::io::{self, ErrorKind};
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bellwether_base::env::disk::{sync_data, sync_directory};
use bellwether_base::env::{Disk, File};

pub(crate) struct Folder(pub PathBuf);

#[derive(Debug)]
struct PlainFile(fs::File);

pub(crate) fn names_in(dir: &Path) -> io::Result<Vec<String>> {
    let names = fs::read_dir(dir)?.map(|entry| Ok(entry?.file_name().into_string().ok()));
    names.filter_map(Result::transpose).collect()
}

impl Disk for Folder {
    fn open(&self, path: &str, create: bool) -> io::Result<Arc<dyn File>> {
        let mut options = fs::File::options();
        options.read(!create).write(create).create(create).mode(0o600);
        Ok(Arc::new(PlainFile(options.open(self.0.join(path))?)))
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        fs::rename(self.0.join(from), self.0.join(to))
    }

    fn remove(&self, path: &str) -> io::Result<()> {
        match fs::remove_file(self.0.join(path)) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
            removed => removed,
        }
    }

    fn list(&self, dir: &str) -> io::Result<Vec<String>> {
        let mut names = names_in(&self.0.join(dir))?;
        names.sort();
        Ok(names)
    }

    fn sync_dir(&self, dir: &str) -> io::Result<()> {
        sync_directory(&self.0.join(dir));
        Ok(())
    }

    fn free_bytes(&self) -> Option<u64> {
        None
    }
}

impl File for PlainFile {
    fn len(&self) -> io::Result<u64> {
        Ok(self.0.metadata()?.len())
    }

    fn read_at(&self, offset: u64, out: &mut [u8]) -> io::Result<()> {
        self.0.read_exact_at(out, offset)
    }

    fn write_at(&self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        self.0.write_all_at(bytes, offset)
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.0.set_len(len)
    }

    fn sync(&self) -> io::Result<()> {
        sync_data(&self.0)
    }
}
