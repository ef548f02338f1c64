//! The disk for one boot of a node. It detects files that were deleted or moved, and can be closed permanently.
//!
//! Unix lets a process write to a file that was deleted, so a node whose directory is gone would go on
//! acknowledging writes that end with the process. [`FencedDisk::displaced`] finds that out: the name of each
//! open file must still lead to that file.
//!
//! After [`FencedDisk::close`], every call fails, also on files that are already open. The directory is then as
//! if the process had been killed, so another node may open it while the workers of this one still end.

use std::collections::BTreeMap;
use std::fmt;
use std::io::{self, ErrorKind};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use parking_lot::{Mutex, RwLock};
use tokio::time::Instant;

use super::{Disk, File};

/// The kind of error from a closed disk. A worker that has outlived its node need not report it.
pub const CLOSED: ErrorKind = ErrorKind::NotConnected;

#[derive(Default)]
struct Fence {
    /// The reason why the disk is closed.
    closed: OnceLock<String>,
    /// Each call holds this lock for reading.
    calls: RwLock<()>,
    /// The start of each write or sync that has not returned, the oldest first.
    timed: Mutex<Vec<Instant>>,
}

impl Fence {
    fn pass<T>(&self, call: impl FnOnce() -> io::Result<T>) -> io::Result<T> {
        let _calling = self.calls.read();
        match self.closed.get() {
            None => call(),
            Some(why) => Err(io::Error::new(CLOSED, why.clone())),
        }
    }

    /// Like [`Fence::pass`], for a call that [`FencedDisk::stalled_for`] reports.
    fn pass_timed(&self, call: impl FnOnce() -> io::Result<()>) -> io::Result<()> {
        let began = Instant::now();
        self.timed.lock().push(began);
        let done = self.pass(call);

        let mut timed = self.timed.lock();
        let place = timed.iter().position(|other| *other == began).expect("only this call removes its start");
        timed.remove(place);
        done
    }
}

pub struct FencedDisk {
    inner: Arc<dyn Disk>,
    fence: Arc<Fence>,
    /// The open files, by their current names. An entry is removed before this disk changes the name, and reinserted
    /// afterwards. So the lock is never held during a call, which may block.
    names: Mutex<BTreeMap<String, Weak<FencedFile>>>,
}

impl FencedDisk {
    pub fn new(inner: Arc<dyn Disk>) -> Self {
        Self { inner, fence: Arc::default(), names: Mutex::default() }
    }

    /// Makes all later calls fail with this reason, unless the disk is closed already.
    pub fn close(&self, why: &str) {
        self.fence.closed.get_or_init(|| why.to_owned());
    }

    /// The reason why the disk is closed.
    pub fn closed(&self) -> Option<&str> {
        self.fence.closed.get().map(String::as_str)
    }

    /// The age of the oldest write or sync that has not returned. Synced writes do not count, because the log times
    /// them.
    pub fn stalled_for(&self) -> Duration {
        self.fence.timed.lock().first().map_or(Duration::ZERO, Instant::elapsed)
    }

    /// Blocks until the calls that began before [`FencedDisk::close`] have returned.
    pub fn wait_for_calls(&self) {
        assert!(self.closed().is_some(), "an open disk accepts new calls");
        drop(self.fence.calls.write());
    }

    /// The name of an open file that somebody else has deleted, moved or replaced.
    pub fn displaced(&self) -> Option<String> {
        let open = self.names.lock().clone();
        let is_displaced = |(name, known): &(String, Weak<FencedFile>)| {
            // This disk may have changed the name itself in the meantime.
            let is_still_known = || self.names.lock().get(name).is_some_and(|now| now.ptr_eq(known));
            known.upgrade().is_some_and(|file| self.is_other_file(name, &file) && is_still_known())
        };
        open.into_iter().find(is_displaced).map(|(name, _)| name)
    }

    fn is_other_file(&self, name: &str, file: &FencedFile) -> bool {
        match self.inner.open(name, false) {
            Ok(found) => found.id().zip(file.id()).is_some_and(|(found, open)| found != open),
            // Other errors prove nothing: the process may have run out of file descriptors, for example.
            Err(error) => matches!(
                error.kind(),
                ErrorKind::NotFound | ErrorKind::NotADirectory | ErrorKind::StaleNetworkFileHandle
            ),
        }
    }
}

impl Disk for FencedDisk {
    fn open(&self, path: &str, create: bool) -> io::Result<Arc<dyn File>> {
        let inner = self.fence.pass(|| self.inner.open(path, create))?;
        let mut names = self.names.lock();
        // All callers share one handle for a file. Otherwise the name would be forgotten when the first handle is
        // dropped.
        let known = names.get(path).and_then(Weak::upgrade);
        if let Some(known) = known.filter(|known| known.id().is_some_and(|id| Some(id) == inner.id())) {
            return Ok(known);
        }

        let file = Arc::new(FencedFile { inner, fence: self.fence.clone() });
        names.retain(|_, file| file.strong_count() > 0);
        // If another open file has this name, it was replaced, and stays here as the evidence.
        names.entry(path.to_owned()).or_insert_with(|| Arc::downgrade(&file));
        Ok(file)
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        let (moved, replaced) = {
            let mut names = self.names.lock();
            (names.remove(from), names.remove(to))
        };
        let renamed = self.fence.pass(|| self.inner.rename(from, to));
        let now = if renamed.is_ok() { [(to, moved), (from, None)] } else { [(to, replaced), (from, moved)] };
        self.names.lock().extend(now.into_iter().filter_map(|(name, file)| Some((name.to_owned(), file?))));
        renamed
    }

    fn remove(&self, path: &str) -> io::Result<()> {
        self.names.lock().remove(path);
        self.fence.pass(|| self.inner.remove(path))
    }

    fn list(&self, dir: &str) -> io::Result<Vec<String>> {
        self.fence.pass(|| self.inner.list(dir))
    }

    fn sync_dir(&self, dir: &str) -> io::Result<()> {
        self.fence.pass_timed(|| self.inner.sync_dir(dir))
    }

    fn free_bytes(&self) -> Option<u64> {
        self.inner.free_bytes()
    }

    fn free_inodes(&self) -> Option<u64> {
        self.inner.free_inodes()
    }

    fn check_access(&self, path: &str) -> io::Result<()> {
        self.inner.check_access(path)
    }
}

struct FencedFile {
    inner: Arc<dyn File>,
    fence: Arc<Fence>,
}

impl fmt::Debug for FencedFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.inner.fmt(f)
    }
}

impl File for FencedFile {
    fn len(&self) -> io::Result<u64> {
        self.fence.pass(|| self.inner.len())
    }

    fn read_at(&self, offset: u64, out: &mut [u8]) -> io::Result<()> {
        self.fence.pass(|| self.inner.read_at(offset, out))
    }

    fn write_at(&self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        self.fence.pass_timed(|| self.inner.write_at(offset, bytes))
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.fence.pass(|| self.inner.set_len(len))
    }

    fn allocate(&self, len: u64) -> io::Result<()> {
        self.fence.pass(|| self.inner.allocate(len))
    }

    fn sync(&self) -> io::Result<()> {
        self.fence.pass_timed(|| self.inner.sync())
    }

    fn write_synced(&self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        self.fence.pass(|| self.inner.write_synced(offset, bytes))
    }

    fn id(&self) -> Option<u128> {
        self.inner.id()
    }

    fn forget_cached(&self, offset: u64, len: u64) {
        self.inner.forget_cached(offset, len);
    }

    fn punch_hole(&self, offset: u64, len: u64) -> io::Result<()> {
        self.fence.pass(|| self.inner.punch_hole(offset, len))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::env::disk::RealDisk;

    fn fenced() -> (FencedDisk, tempfile::TempDir) {
        let dir = tempfile::tempdir().expect("a directory");
        let disk = RealDisk::open(&dir.path().join("data")).expect("opens");
        (FencedDisk::new(Arc::new(disk)), dir)
    }

    #[test]
    fn own_changes_of_names_displace_nothing() {
        let (disk, _dir) = fenced();
        let _open = ["a", "b", "log/c"].map(|name| disk.open(name, true).expect("a file"));
        disk.rename("a", "b").expect("renamed");
        disk.remove("log/c").expect("removed");
        disk.rename("missing", "b").expect_err("no such file");
        assert_eq!(disk.displaced(), None);
    }

    #[test]
    fn a_file_that_is_deleted_moved_or_replaced_is_found() {
        let changes: [fn(&std::path::Path) -> io::Result<()>; 4] = [
            |data| std::fs::remove_file(data.join("b")),
            |data| std::fs::remove_dir_all(data),
            |data| std::fs::rename(data, data.with_extension("old")),
            |data| {
                std::fs::copy(data.join("b"), data.join("c"))
                    .and_then(|_| std::fs::rename(data.join("c"), data.join("b")))
            },
        ];
        for change in changes {
            let (disk, dir) = fenced();
            let _open = disk.open("a", true).expect("a file");
            disk.rename("a", "b").expect("renamed");
            drop(disk.open("b", false).expect("a second handle"));

            change(&dir.path().join("data")).expect("changed");
            drop(disk.open("b", false));
            assert_eq!(disk.displaced().as_deref(), Some("b"));
        }
    }

    #[test]
    fn a_closed_disk_changes_nothing() {
        let (disk, dir) = fenced();
        let file = disk.open("a", true).expect("a file");
        disk.close("the first reason");
        disk.close("the second reason");
        disk.wait_for_calls();

        assert_eq!(file.write_at(0, b"x").expect_err("closed").to_string(), "the first reason");
        assert!(disk.remove("a").is_err() && disk.open("b", true).is_err());
        assert_eq!(std::fs::read(dir.path().join("data/a")).expect("it is still there"), b"");
    }
}
