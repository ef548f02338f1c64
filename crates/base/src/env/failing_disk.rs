//! A disk for the lab that injects faults on command, so that real processes can be tested with a broken or a full
//! disk.
//!
//! A slow disk stays slow until another fault is armed. Every other fault fires once, and later calls succeed. This
//! imitates a kernel that reports an error once and then drops the data: a retry would falsely report success, so the
//! caller must not retry.

use std::collections::BTreeMap;
use std::fmt;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;

use crate::env::threads::block_for;
use crate::env::{Disk, File};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// A sync fails with an I/O error.
    Sync,
    /// A write fails because the disk is full.
    Full,
    /// Every sync is delayed by this duration.
    Slow(Duration),
}

impl Fault {
    fn error(self) -> io::Error {
        match self {
            Fault::Sync => io::Error::other("the disk failed to sync (a fault injected by the lab)"),
            Fault::Full => io::ErrorKind::StorageFull.into(),
            Fault::Slow(_) => io::ErrorKind::TimedOut.into(),
        }
    }
}

/// The next fault. It fires at the first matching call on a file whose path contains `path`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Armed {
    pub fault: Fault,
    pub path: String,
}

#[derive(Debug, Default)]
struct State {
    armed: Option<Armed>,
    struck: u64,
}

/// The armed fault, shared with the disk and between clones.
#[derive(Clone, Debug, Default)]
pub struct DiskFaults(Arc<Mutex<State>>);

impl DiskFaults {
    /// Replaces the fault that was armed before.
    pub fn arm(&self, armed: Option<Armed>) {
        self.0.lock().armed = armed;
    }

    pub fn armed(&self) -> Option<Armed> {
        self.0.lock().armed.clone()
    }

    /// The number of faults that have fired. A test whose fault never fired proves nothing.
    pub fn struck(&self) -> u64 {
        self.0.lock().struck
    }

    /// Delays a sync if the disk is set to be slow.
    fn delay(&self, path: &str) {
        let mut state = self.0.lock();
        if let Some(Armed { fault: Fault::Slow(delay), path: slow }) = &state.armed
            && path.contains(slow)
        {
            let delay = *delay;
            state.struck += 1;
            drop(state);
            block_for(delay);
        }
    }

    fn check(&self, fault: Fault, path: &str) -> io::Result<()> {
        if fault == Fault::Sync {
            self.delay(path);
        }
        let mut state = self.0.lock();
        let due = |armed: &mut Armed| armed.fault == fault && path.contains(&armed.path);
        if state.armed.take_if(due).is_none() {
            return Ok(());
        }
        state.struck += 1;
        tracing::warn!(?fault, path, "Lab: the disk fails");
        Err(fault.error())
    }
}

/// The current name of a file. A spare file of the log gets a new name while it is open.
type Name = Arc<Mutex<String>>;

/// A disk that passes all calls on to `inner`, except those that fail.
pub struct FailingDisk {
    inner: Arc<dyn Disk>,
    faults: DiskFaults,
    /// The names of files that were opened and not removed since.
    names: Mutex<BTreeMap<String, Name>>,
}

impl FailingDisk {
    pub fn new(inner: Arc<dyn Disk>, faults: DiskFaults) -> Self {
        Self { inner, faults, names: Mutex::default() }
    }
}

struct FailingFile {
    inner: Arc<dyn File>,
    name: Name,
    faults: DiskFaults,
}

impl fmt::Debug for FailingFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("FailingFile").field("name", &self.name).finish_non_exhaustive()
    }
}

impl File for FailingFile {
    fn len(&self) -> io::Result<u64> {
        self.inner.len()
    }

    fn read_at(&self, offset: u64, out: &mut [u8]) -> io::Result<()> {
        self.inner.read_at(offset, out)
    }

    fn write_at(&self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        self.faults.check(Fault::Full, &self.name.lock())?;
        self.inner.write_at(offset, bytes)
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.inner.set_len(len)
    }

    fn allocate(&self, len: u64) -> io::Result<()> {
        self.faults.check(Fault::Full, &self.name.lock())?;
        self.faults.check(Fault::Sync, &self.name.lock())?;
        self.inner.allocate(len)
    }

    fn sync(&self) -> io::Result<()> {
        self.faults.check(Fault::Sync, &self.name.lock())?;
        self.inner.sync()
    }

    fn write_synced(&self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        self.faults.check(Fault::Full, &self.name.lock())?;
        if let Err(error) = self.faults.check(Fault::Sync, &self.name.lock()) {
            // The kernel has the bytes, but they are not on the disk.
            self.inner.write_at(offset, bytes)?;
            return Err(error);
        }
        self.inner.write_synced(offset, bytes)
    }

    fn id(&self) -> Option<u128> {
        self.inner.id()
    }

    fn forget_cached(&self, offset: u64, len: u64) {
        self.inner.forget_cached(offset, len);
    }

    fn punch_hole(&self, offset: u64, len: u64) -> io::Result<()> {
        self.inner.punch_hole(offset, len)
    }
}

impl Disk for FailingDisk {
    fn open(&self, path: &str, create: bool) -> io::Result<Arc<dyn File>> {
        let inner = self.inner.open(path, create)?;
        let mut names = self.names.lock();
        let name = names.entry(path.to_owned()).or_insert_with(|| Arc::new(Mutex::new(path.to_owned())));
        Ok(Arc::new(FailingFile { inner, name: name.clone(), faults: self.faults.clone() }))
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        self.inner.rename(from, to)?;
        let mut names = self.names.lock();
        if let Some(name) = names.remove(from) {
            to.clone_into(&mut name.lock());
            names.insert(to.to_owned(), name);
        }
        Ok(())
    }

    fn remove(&self, path: &str) -> io::Result<()> {
        self.inner.remove(path)?;
        self.names.lock().remove(path);
        Ok(())
    }

    fn list(&self, dir: &str) -> io::Result<Vec<String>> {
        self.inner.list(dir)
    }

    fn sync_dir(&self, dir: &str) -> io::Result<()> {
        self.faults.check(Fault::Sync, &format!("{dir}/"))?;
        self.inner.sync_dir(dir)
    }

    fn free_bytes(&self) -> Option<u64> {
        self.inner.free_bytes()
    }

    fn check_access(&self, path: &str) -> io::Result<()> {
        self.inner.check_access(path)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::env::fake_disk::FakeDisk;

    #[test]
    fn a_fault_strikes_once_and_where_it_was_meant_to() {
        let faults = DiskFaults::default();
        let disk = FailingDisk::new(Arc::new(FakeDisk::new()), faults.clone());
        let (log, table) = (disk.open("log/a", true).expect("open"), disk.open("table", true).expect("open"));
        faults.arm(Some(Armed { fault: Fault::Sync, path: "log/".to_owned() }));
        table.sync().expect("another file");
        log.write_at(0, b"x").expect("another call");
        assert_eq!(faults.struck(), 0);
        assert!(log.sync().is_err());
        log.sync().expect("once only");
        assert_eq!((faults.struck(), faults.armed()), (1, None));
        faults.arm(Some(Armed { fault: Fault::Sync, path: "log/".to_owned() }));
        assert!(disk.sync_dir("log").is_err(), "a directory is synced, too");
        disk.rename("log/a", "log/b").expect("rename");
        faults.arm(Some(Armed { fault: Fault::Sync, path: "log/b".to_owned() }));
        assert!(log.sync().is_err(), "an open file goes by its new name");
        faults.arm(Some(Armed { fault: Fault::Full, path: "table".to_owned() }));
        assert_eq!(table.write_at(0, b"x").map_err(|e| e.kind()), Err(io::ErrorKind::StorageFull));
    }

    #[test]
    fn a_slow_disk_stays_slow() {
        let faults = DiskFaults::default();
        let disk = FailingDisk::new(Arc::new(FakeDisk::new()), faults.clone());
        let log = disk.open("log/a", true).expect("open");
        let slow = Armed { fault: Fault::Slow(Duration::from_millis(5)), path: String::new() };
        faults.arm(Some(slow.clone()));
        for _ in 0..3 {
            log.sync().expect("slow, but done");
        }
        assert_eq!((faults.struck(), faults.armed()), (3, Some(slow)));
    }
}
