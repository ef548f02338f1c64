//! A disk over a directory that must stay as it is. Unchanged data is read from the directory, and changes go
//! to temporary files.
//!
//! For example, a node was killed while it wrote its log. The log can only be opened if the torn tail is truncated, so
//! the overlay truncates it, while the file in the directory stays unchanged.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io::{self, ErrorKind};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::Mutex;

use super::disk::{LOCK_FILE, cannot, files_in, not_locked};
use super::{Disk, File, FileLock};

/// The path of etcd's database within its data directory. A running etcd holds a lock on it.
pub(super) const ETCD_DATABASE: &str = "member/snap/db";
/// The unit in which changes are kept. With smaller blocks, reading a log would take more calls.
const BLOCK_BYTES: u64 = 64 * 1024;

/// The files that were opened, created or renamed, by their paths. `None` stands for a removed file.
type Files = BTreeMap<String, Option<Arc<OverlayFile>>>;

pub struct OverlayDisk {
    /// The directory, which is only read.
    root: PathBuf,
    /// The directory for the temporary files. They are unlinked, so they disappear with this process.
    temporary: PathBuf,
    files: Mutex<Files>,
    /// Keeps other processes from using the directory. `None` if no process has ever locked it.
    _lock: Option<FileLock>,
}

impl OverlayDisk {
    /// Fails if the directory is missing, or if a node uses it.
    pub fn open(root: &Path, temporary: &Path) -> io::Result<Self> {
        Self::locked_by(LOCK_FILE, root, temporary)
    }

    /// Opens the data directory of etcd. Fails if etcd uses it. As long as this disk exists, an etcd that is started
    /// there waits.
    pub fn of_etcd(root: &Path, temporary: &Path) -> io::Result<Self> {
        Self::locked_by(ETCD_DATABASE, root, temporary)
    }

    fn locked_by(lock: &str, root: &Path, temporary: &Path) -> io::Result<Self> {
        drop(fs::read_dir(root)?);
        let path = root.join(lock);
        let lock = match fs::File::open(&path) {
            Err(error) if error.kind() == ErrorKind::NotFound => None,
            other => Some(other.map_err(cannot("open", &path))?),
        };
        let lock = lock.map(FileLock::shared).transpose().map_err(|error| not_locked(root, error))?;
        let (root, temporary) = (root.to_owned(), temporary.to_owned());
        Ok(Self { root, temporary, files: Mutex::default(), _lock: lock })
    }

    fn find(&self, files: &mut Files, path: &str) -> io::Result<Arc<OverlayFile>> {
        if let Some(known) = files.get(path) {
            return known.clone().ok_or_else(|| ErrorKind::NotFound.into());
        }
        let below = self.root.join(path);
        let below = fs::File::open(&below).map_err(cannot("open", &below))?;
        self.add(files, path, Some(below))
    }

    fn add(&self, files: &mut Files, path: &str, below: Option<fs::File>) -> io::Result<Arc<OverlayFile>> {
        let above = tempfile::tempfile_in(&self.temporary);
        let above = above.map_err(cannot("create a temporary file in", &self.temporary))?;
        let len = below.as_ref().map_or(Ok(0), |below| below.metadata().map(|known| known.len()))?;
        let changes = Mutex::new(Changes { len, kept: len, blocks: BTreeSet::new() });
        let file = Arc::new(OverlayFile { below, above, changes });
        files.insert(path.to_owned(), Some(file.clone()));
        Ok(file)
    }
}

impl Disk for OverlayDisk {
    fn open(&self, path: &str, create: bool) -> io::Result<Arc<dyn File>> {
        let mut files = self.files.lock();
        let file = match self.find(&mut files, path) {
            Err(error) if create && error.kind() == ErrorKind::NotFound => {
                self.add(&mut files, path, None)?
            }
            found => found?,
        };
        Ok(file)
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        let mut files = self.files.lock();
        let file = self.find(&mut files, from)?;
        files.insert(from.to_owned(), None);
        files.insert(to.to_owned(), Some(file));
        Ok(())
    }

    fn remove(&self, path: &str) -> io::Result<()> {
        self.files.lock().insert(path.to_owned(), None);
        Ok(())
    }

    fn list(&self, dir: &str) -> io::Result<Vec<String>> {
        let mut names: BTreeSet<String> = files_in(&self.root.join(dir))?.into_iter().collect();
        for (path, file) in self.files.lock().iter() {
            let (parent, name) = path.rsplit_once('/').unwrap_or(("", path));
            if parent == dir {
                match file {
                    Some(_) => names.insert(name.to_owned()),
                    None => names.remove(name),
                };
            }
        }
        Ok(names.into_iter().collect())
    }

    fn sync_dir(&self, _dir: &str) -> io::Result<()> {
        Ok(())
    }

    /// Reports no free space, so that no log segment is preallocated and no smaller database is built.
    fn free_bytes(&self) -> Option<u64> {
        Some(0)
    }
}

#[derive(Debug)]
struct OverlayFile {
    /// The file in the directory, or `None` if this file is new.
    below: Option<fs::File>,
    /// The changed blocks, at the same offsets as in the whole file.
    above: fs::File,
    changes: Mutex<Changes>,
}

#[derive(Debug)]
struct Changes {
    /// The length of the file.
    len: u64,
    /// The length of the part of `below` that is still visible. After a truncation, zeros follow it.
    kept: u64,
    /// The numbers of the blocks in `above`. Each of them is complete there.
    blocks: BTreeSet<u64>,
}

impl OverlayFile {
    /// Reads bytes of a single block.
    fn read_in_block(&self, changes: &Changes, offset: u64, out: &mut [u8]) -> io::Result<()> {
        if changes.blocks.contains(&(offset / BLOCK_BYTES)) {
            return self.above.read_exact_at(out, offset);
        }
        let kept = changes.kept.saturating_sub(offset).min(out.len() as u64) as usize;
        let (kept, cut) = out.split_at_mut(kept);
        cut.fill(0);
        self.below.as_ref().map_or(Ok(()), |below| below.read_exact_at(kept, offset))
    }

    /// Copies a block to `above`, where parts of it can be changed.
    fn copy_block(&self, changes: &mut Changes, block: u64) -> io::Result<()> {
        if !changes.blocks.contains(&block) {
            let mut bytes = vec![0; BLOCK_BYTES as usize];
            self.read_in_block(changes, block * BLOCK_BYTES, &mut bytes)?;
            self.above.write_all_at(&bytes, block * BLOCK_BYTES)?;
            changes.blocks.insert(block);
        }
        Ok(())
    }
}

impl File for OverlayFile {
    fn len(&self) -> io::Result<u64> {
        Ok(self.changes.lock().len)
    }

    fn read_at(&self, offset: u64, out: &mut [u8]) -> io::Result<()> {
        let changes = self.changes.lock();
        if offset.saturating_add(out.len() as u64) > changes.len {
            return Err(ErrorKind::UnexpectedEof.into());
        }
        let first = (BLOCK_BYTES - offset % BLOCK_BYTES).min(out.len() as u64) as usize;
        let (first, others) = out.split_at_mut(first);
        let mut at = offset;
        for part in std::iter::once(first).chain(others.chunks_mut(BLOCK_BYTES as usize)) {
            self.read_in_block(&changes, at, part)?;
            at += part.len() as u64;
        }
        Ok(())
    }

    fn write_at(&self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        let mut changes = self.changes.lock();
        let end = offset + bytes.len() as u64;
        for block in offset / BLOCK_BYTES..end.div_ceil(BLOCK_BYTES) {
            self.copy_block(&mut changes, block)?;
        }
        self.above.write_all_at(bytes, offset)?;
        changes.len = changes.len.max(end);
        Ok(())
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        let mut changes = self.changes.lock();
        if len < changes.len {
            changes.kept = changes.kept.min(len);
            drop(changes.blocks.split_off(&len.div_ceil(BLOCK_BYTES)));
            if changes.blocks.contains(&(len / BLOCK_BYTES)) {
                let cut = vec![0; (BLOCK_BYTES - len % BLOCK_BYTES) as usize];
                self.above.write_all_at(&cut, len)?;
            }
        }
        changes.len = len;
        Ok(())
    }

    fn sync(&self) -> io::Result<()> {
        Ok(())
    }
}
