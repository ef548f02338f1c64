//! An in-memory disk that simulates power loss, ignored syncs, I/O errors, a full disk and bit rot.
//!
//! The disk keeps two images of every file: the data that the process sees, and the data that would survive a
//! power cut. A sync copies writes from the first image to the second; a directory sync does the same for
//! names. [`FakeDisk::crash`] drops all or some of the writes in between, and tears the last write that it
//! keeps. The result depends only on the calls and on the generator that `crash` gets, so the same seed
//! repeats the same history.
//!
//! The disk does not simulate two un-synced writes that reach a file in another order (only the last one may
//! be torn), nor the loss of synced data.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::io;
use std::sync::Arc;

use parking_lot::Mutex;
use rand::{Rng, RngExt};

use super::{Disk, File};

/// The size that a disk writes in one piece. A torn write keeps a prefix, or some whole sectors.
const SECTOR_BYTES: u64 = 512;

/// Statistics of a [`FakeDisk`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DiskStats {
    /// Calls that could change the data on the disk: writes, lengths, syncs, names.
    pub operations: u64,
    pub writes: u64,
    pub written_bytes: u64,
    pub syncs: u64,
    pub crashes: u64,
    /// Un-synced writes that a crash has dropped.
    pub lost_writes: u64,
    pub torn_writes: u64,
    /// Calls on handles from before a crash, or after the limit of [`FakeDisk::stop_after`].
    pub refused: u64,
}

#[derive(Clone, Debug)]
enum FileChange {
    Write(u64, Vec<u8>),
    Len(u64),
}

impl FileChange {
    fn apply(&self, image: &mut Vec<u8>) {
        match self {
            Self::Len(len) => image.resize(*len as usize, 0),
            Self::Write(offset, bytes) => {
                let end = *offset as usize + bytes.len();
                if image.len() < end {
                    image.resize(end, 0);
                }
                image[*offset as usize..end].copy_from_slice(bytes);
            }
        }
    }

    /// Applies only a part of a write: a prefix, or some of its sectors.
    fn apply_torn(&self, image: &mut Vec<u8>, rng: &mut impl Rng) {
        let Self::Write(offset, bytes) = self else { return };
        if rng.random_bool(0.5) {
            let keep = rng.random_range(0..=bytes.len());
            return Self::Write(*offset, bytes[..keep].to_vec()).apply(image);
        }
        let mut at = 0;
        while at < bytes.len() {
            let to_boundary = SECTOR_BYTES - (offset + at as u64) % SECTOR_BYTES;
            let end = bytes.len().min(at + to_boundary as usize);
            if rng.random_bool(0.5) {
                Self::Write(offset + at as u64, bytes[at..end].to_vec()).apply(image);
            }
            at = end;
        }
    }
}

#[derive(Default)]
struct Inode {
    seen: Vec<u8>,
    durable: Vec<u8>,
    /// Changes that are in `seen` and not yet in `durable`, in order.
    pending: Vec<FileChange>,
    fail_next_read: bool,
}

type SharedInode = Arc<Mutex<Inode>>;
type Names = BTreeMap<String, SharedInode>;

enum NameChange {
    Link(String, SharedInode),
    Unlink(String),
    Rename(String, String),
}

impl NameChange {
    fn directory(&self) -> &str {
        match self {
            NameChange::Link(path, _) | NameChange::Unlink(path) | NameChange::Rename(_, path) => {
                split(path).0
            }
        }
    }

    fn apply(&self, names: &mut Names) {
        match self {
            NameChange::Link(path, inode) => {
                names.insert(path.clone(), inode.clone());
            }
            NameChange::Unlink(path) => {
                names.remove(path);
            }
            NameChange::Rename(from, to) => {
                if let Some(inode) = names.remove(from) {
                    names.insert(to.clone(), inode);
                }
            }
        }
    }
}

fn split(path: &str) -> (&str, &str) {
    path.rsplit_once('/').unwrap_or(("", path))
}

#[derive(Default)]
struct DiskState {
    /// The number of the current boot. Every crash increments it, and each handle remembers its own.
    boot_id: u64,
    names: Names,
    durable_names: Names,
    pending_names: Vec<NameChange>,
    /// Every name that a file has ever had.
    past_names: BTreeSet<String>,
    /// The number of operations that still succeed before the power fails.
    operations_left: Option<u64>,
    capacity: Option<u64>,
    fail_syncs: bool,
    fail_next_sync: bool,
    ignore_syncs: bool,
    stats: DiskStats,
}

impl DiskState {
    fn check_boot(&mut self, boot_id: u64) -> io::Result<()> {
        if self.boot_id == boot_id && self.operations_left != Some(0) {
            return Ok(());
        }
        self.stats.refused += 1;
        Err(io::Error::other("the power is gone"))
    }

    /// Counts a call that changes something.
    fn check_change(&mut self, boot_id: u64) -> io::Result<()> {
        self.check_boot(boot_id)?;
        self.stats.operations += 1;
        if let Some(left) = &mut self.operations_left {
            *left -= 1;
        }
        Ok(())
    }

    fn check_sync(&mut self, boot_id: u64) -> io::Result<()> {
        self.check_change(boot_id)?;
        self.stats.syncs += 1;
        if self.fail_syncs {
            return Err(io::Error::other("the disk failed to sync"));
        }
        Ok(())
    }

    fn used(&self) -> u64 {
        self.names.values().map(|inode| inode.lock().seen.len() as u64).sum()
    }

    fn room(&self) -> Option<u64> {
        self.capacity.map(|capacity| capacity.saturating_sub(self.used()))
    }
}

/// A simulated disk, described in the module's documentation. All clones share it.
#[derive(Clone, Default)]
pub struct FakeDisk {
    state: Arc<Mutex<DiskState>>,
    /// The boot to which this handle is bound. `None` means the current boot.
    boot_id: Option<u64>,
}

impl fmt::Debug for FakeDisk {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let state = self.state.lock();
        let names: Vec<&String> = state.names.keys().collect();
        f.debug_struct("FakeDisk").field("names", &names).field("stats", &state.stats).finish()
    }
}

impl FakeDisk {
    pub fn new() -> Self {
        Self::default()
    }

    /// Returns a handle that a crash invalidates, as it would end a process. So leftover tasks of an old store cannot
    /// reach the disk of a new one.
    pub fn boot(&self) -> Self {
        Self { boot_id: Some(self.state.lock().boot_id), ..self.clone() }
    }

    /// Ends the process, but keeps the power. Everything that the process wrote stays, synced or not, until a
    /// power cut.
    pub fn kill(&self) {
        let mut state = self.state.lock();
        state.boot_id += 1;
        state.operations_left = None;
    }

    /// Cuts the power. Every file keeps its synced bytes and a random part of the rest. Every directory keeps
    /// its synced names and a random prefix of the later changes. Open handles fail from now on. Call this
    /// before the node's tasks are dropped, so that they cannot write anything while they end.
    pub fn crash(&self, rng: &mut impl Rng) {
        let mut state = self.state.lock();
        state.boot_id += 1;
        state.operations_left = None;
        state.stats.crashes += 1;
        let changes = std::mem::take(&mut state.pending_names);
        let keep = rng.random_range(0..=changes.len());
        for change in &changes[..keep] {
            change.apply(&mut state.durable_names);
        }
        state.names = state.durable_names.clone();
        let inodes: Vec<SharedInode> = state.names.values().cloned().collect();
        for inode in inodes {
            apply_crash(&mut inode.lock(), &mut state.stats, rng);
        }
    }

    /// Allows `operations` more changes. After that, every call fails as if the power were gone, until
    /// [`FakeDisk::crash`].
    pub fn stop_after(&self, operations: u64) {
        self.state.lock().operations_left = Some(operations);
    }

    /// Whether the limit of [`FakeDisk::stop_after`] was reached.
    pub fn stopped(&self) -> bool {
        self.state.lock().operations_left == Some(0)
    }

    /// Flips the bits of `mask` in one byte, without the knowledge of the process.
    pub fn flip(&self, path: &str, offset: u64, mask: u8) -> io::Result<()> {
        let state = self.state.lock();
        let inode = state.names.get(path).ok_or(io::ErrorKind::NotFound)?;
        let mut inode = inode.lock();
        let offset = offset as usize;
        *inode.seen.get_mut(offset).ok_or(io::ErrorKind::UnexpectedEof)? ^= mask;
        if let Some(byte) = inode.durable.get_mut(offset) {
            *byte ^= mask;
        }
        Ok(())
    }

    /// Makes the next read of a file fail.
    pub fn fail_next_read(&self, path: &str) -> io::Result<()> {
        self.state.lock().names.get(path).ok_or(io::ErrorKind::NotFound)?.lock().fail_next_read = true;
        Ok(())
    }

    /// Another disk with the files that the process sees now, like the snapshot of a volume.
    pub fn copy(&self) -> Self {
        let copy = |(path, inode): (&String, &SharedInode)| {
            let seen = inode.lock().seen.clone();
            (path.clone(), Arc::new(Mutex::new(Inode { durable: seen.clone(), seen, ..Inode::default() })))
        };
        let names: Names = self.state.lock().names.iter().map(copy).collect();
        let state = DiskState { durable_names: names.clone(), names, ..DiskState::default() };
        Self { state: Arc::new(Mutex::new(state)), boot_id: None }
    }

    /// Deletes all files behind the back of the process, whose open handles still work.
    pub fn delete_all(&self) {
        let mut state = self.state.lock();
        (state.names, state.durable_names, state.pending_names) = Default::default();
    }

    /// Limits the total size of all files to `bytes`. A write beyond the limit fails, and keeps the part that
    /// fits.
    pub fn set_capacity(&self, bytes: Option<u64>) {
        self.state.lock().capacity = bytes;
    }

    /// Makes all syncs fail. They report an error and make nothing durable.
    pub fn fail_syncs(&self, fail: bool) {
        self.state.lock().fail_syncs = fail;
    }

    /// Makes the next sync of a file fail, as kernels do: the sync reports an error, and its data never
    /// reaches the disk, although the data can still be read and later syncs succeed.
    pub fn fail_next_sync(&self) {
        self.state.lock().fail_next_sync = true;
    }

    /// Makes all syncs report success without making anything durable. A durability test must notice that.
    pub fn ignore_syncs(&self, ignore: bool) {
        self.state.lock().ignore_syncs = ignore;
    }

    /// The paths of all files, including those that were renamed or removed.
    pub fn all_paths(&self) -> BTreeSet<String> {
        self.state.lock().past_names.clone()
    }

    pub fn stats(&self) -> DiskStats {
        self.state.lock().stats
    }

    /// The bytes of a file as the process sees them.
    pub fn contents(&self, path: &str) -> Option<Vec<u8>> {
        self.state.lock().names.get(path).map(|inode| inode.lock().seen.clone())
    }
}

/// Decides which data of a file survives a crash.
fn apply_crash(inode: &mut Inode, stats: &mut DiskStats, rng: &mut impl Rng) {
    let pending = std::mem::take(&mut inode.pending);
    let keep = rng.random_range(0..=pending.len());
    stats.lost_writes += (pending.len() - keep) as u64;
    for (position, change) in pending[..keep].iter().enumerate() {
        if position + 1 == keep && rng.random_bool(0.5) {
            stats.torn_writes += 1;
            change.apply_torn(&mut inode.durable, rng);
        } else {
            change.apply(&mut inode.durable);
        }
    }
    inode.seen = inode.durable.clone();
}

struct FakeFile {
    disk: FakeDisk,
    boot_id: u64,
    inode: SharedInode,
}

impl fmt::Debug for FakeFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("FakeFile").field("life", &self.boot_id).finish_non_exhaustive()
    }
}

impl FakeFile {
    fn change(&self, change: FileChange, end: u64) -> io::Result<()> {
        let mut state = self.disk.state.lock();
        state.check_change(self.boot_id)?;
        let len = self.inode.lock().seen.len() as u64;
        let room = state.room();
        if room.is_none_or(|room| end.saturating_sub(len) <= room) {
            self.put(change);
            return Ok(());
        }
        if let FileChange::Write(offset, mut bytes) = change {
            let end = len + room.unwrap_or_default();
            bytes.truncate(end.saturating_sub(offset) as usize);
            if !bytes.is_empty() {
                self.put(FileChange::Write(offset, bytes));
            }
        }
        Err(io::ErrorKind::StorageFull.into())
    }

    fn put(&self, change: FileChange) {
        let mut inode = self.inode.lock();
        change.apply(&mut inode.seen);
        inode.pending.push(change);
    }
}

impl File for FakeFile {
    fn len(&self) -> io::Result<u64> {
        self.disk.state.lock().check_boot(self.boot_id)?;
        Ok(self.inode.lock().seen.len() as u64)
    }

    fn read_at(&self, offset: u64, out: &mut [u8]) -> io::Result<()> {
        self.disk.state.lock().check_boot(self.boot_id)?;
        let mut inode = self.inode.lock();
        if std::mem::take(&mut inode.fail_next_read) {
            return Err(io::Error::other("the disk failed to read"));
        }
        let from = inode.seen.get(offset as usize..).unwrap_or_default();
        let from = from.get(..out.len()).ok_or(io::ErrorKind::UnexpectedEof)?;
        out.copy_from_slice(from);
        Ok(())
    }

    fn write_at(&self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        self.change(FileChange::Write(offset, bytes.to_vec()), offset + bytes.len() as u64)?;
        let mut state = self.disk.state.lock();
        state.stats.writes += 1;
        state.stats.written_bytes += bytes.len() as u64;
        Ok(())
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.change(FileChange::Len(len), len)
    }

    fn punch_hole(&self, offset: u64, len: u64) -> io::Result<()> {
        self.change(FileChange::Write(offset, vec![0; len as usize]), offset + len)
    }

    fn sync(&self) -> io::Result<()> {
        let mut state = self.disk.state.lock();
        state.check_sync(self.boot_id)?;
        if state.ignore_syncs {
            return Ok(());
        }
        let inode = &mut *self.inode.lock();
        if std::mem::take(&mut state.fail_next_sync) {
            inode.pending.clear();
            return Err(io::Error::other("the disk failed to sync"));
        }
        for change in inode.pending.drain(..) {
            change.apply(&mut inode.durable);
        }
        Ok(())
    }

    fn id(&self) -> Option<u128> {
        Some(Arc::as_ptr(&self.inode).addr() as u128)
    }
}

impl Disk for FakeDisk {
    fn open(&self, path: &str, create: bool) -> io::Result<Arc<dyn File>> {
        let mut state = self.state.lock();
        let boot_id = self.boot_id.unwrap_or(state.boot_id);
        state.check_boot(boot_id)?;
        let inode = match state.names.get(path) {
            Some(inode) => inode.clone(),
            None if create => {
                state.check_change(boot_id)?;
                let inode = SharedInode::default();
                state.names.insert(path.to_owned(), inode.clone());
                state.past_names.insert(path.to_owned());
                state.pending_names.push(NameChange::Link(path.to_owned(), inode.clone()));
                inode
            }
            None => return Err(io::Error::new(io::ErrorKind::NotFound, format!("no file {path}"))),
        };
        Ok(Arc::new(FakeFile { disk: self.clone(), boot_id, inode }))
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        let mut state = self.state.lock();
        let boot_id = self.boot_id.unwrap_or(state.boot_id);
        state.check_change(boot_id)?;
        if !state.names.contains_key(from) {
            return Err(io::Error::new(io::ErrorKind::NotFound, format!("no file {from}")));
        }
        let change = NameChange::Rename(from.to_owned(), to.to_owned());
        change.apply(&mut state.names);
        state.pending_names.push(change);
        state.past_names.insert(to.to_owned());
        Ok(())
    }

    fn remove(&self, path: &str) -> io::Result<()> {
        let mut state = self.state.lock();
        let boot_id = self.boot_id.unwrap_or(state.boot_id);
        state.check_change(boot_id)?;
        if state.names.remove(path).is_some() {
            state.pending_names.push(NameChange::Unlink(path.to_owned()));
        }
        Ok(())
    }

    fn list(&self, dir: &str) -> io::Result<Vec<String>> {
        let mut state = self.state.lock();
        let boot_id = self.boot_id.unwrap_or(state.boot_id);
        state.check_boot(boot_id)?;
        let in_dir = state.names.keys().map(|path| split(path)).filter(|(at, _)| *at == dir);
        Ok(in_dir.map(|(_, name)| name.to_owned()).collect())
    }

    fn sync_dir(&self, dir: &str) -> io::Result<()> {
        let mut state = self.state.lock();
        let boot_id = self.boot_id.unwrap_or(state.boot_id);
        state.check_sync(boot_id)?;
        if state.ignore_syncs {
            return Ok(());
        }
        let (ours, others) =
            std::mem::take(&mut state.pending_names).into_iter().partition(|c| c.directory() == dir);
        state.pending_names = others;
        let ours: Vec<NameChange> = ours;
        for change in &ours {
            change.apply(&mut state.durable_names);
        }
        Ok(())
    }

    fn free_bytes(&self) -> Option<u64> {
        self.state.lock().room()
    }
}

#[cfg(test)]
mod tests;
