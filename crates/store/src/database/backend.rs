//! Gives redb access to its file through our disk interface, and remembers the first read that fails.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use tokio::sync::watch;

use super::STATE_FILE;
use super::verified_file::VerifiedFile;
use bellwether_base::env::File;

/// Records the first sign of corruption: a page has changed, or cannot be read. Clones share it.
///
/// The flag is never cleared, because redb refuses all calls after one has failed. Only a restart shows whether
/// data is really lost, or whether the fault affected just a free page or a single read.
#[derive(Clone, Debug, Default)]
pub(crate) struct CorruptionFlag(watch::Sender<Option<String>>);

impl CorruptionFlag {
    /// Records the failure, and returns the error for the caller whose read has failed.
    pub(crate) fn record(&self, error: io::Error) -> io::Error {
        let why = format!("DATA_DIR/{STATE_FILE} is corrupt: {error}");
        self.0.send_modify(|first| _ = first.get_or_insert_with(|| why.clone()));
        io::Error::new(error.kind(), why)
    }

    pub(crate) fn get(&self) -> Option<String> {
        self.0.borrow().clone()
    }

    pub(crate) async fn wait(&self) -> String {
        let mut corruption = self.0.subscribe();
        let found = corruption.wait_for(Option::is_some).await.expect("`self` is a sender");
        found.clone().unwrap_or_default()
    }
}

#[derive(Debug)]
pub(super) struct Backend {
    pub file: Arc<VerifiedFile>,
    pub corruption: CorruptionFlag,
    /// True while a new database is bulk-loaded. redb's syncs are then skipped, because no reader sees the
    /// database before it is complete.
    pub is_bulk_loading: Arc<AtomicBool>,
}

impl redb::StorageBackend for Backend {
    fn len(&self) -> io::Result<u64> {
        self.file.len().map_err(|error| self.corruption.record(error))
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> io::Result<()> {
        self.file.read_at(offset, out).map_err(|error| self.corruption.record(error))
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.file.set_len(len)
    }

    fn sync_data(&self) -> io::Result<()> {
        if self.is_bulk_loading.load(Ordering::Acquire) { Ok(()) } else { self.file.sync() }
    }

    fn write(&self, offset: u64, data: &[u8]) -> io::Result<()> {
        if offset != 0 {
            return self.file.write_at(offset, data);
        }
        // Each commit changes the header. So this notices at once that an older copy was written over the file,
        // which the new header would hide.
        self.file.verify_header().map_err(|error| self.corruption.record(error))?;
        self.file.write_at(offset, data)?;
        // A copy that arrived between those two calls is hidden by now, but it lacks the newest page.
        self.file.verify_newest_page().map_err(|error| self.corruption.record(error))
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::AtomicUsize;

    use redb::StorageBackend;

    use super::*;
    use bellwether_base::env::Disk;
    use bellwether_base::env::fake_disk::FakeDisk;

    const PAGE_BYTES: usize = 4096;
    const OLD: [u8; 3 * PAGE_BYTES] = [0; 3 * PAGE_BYTES];

    /// A file that is overwritten with [`OLD`] before its read or write with the number `overwritten_at`.
    #[derive(Debug)]
    struct Overwritten {
        file: Arc<dyn File>,
        calls: AtomicUsize,
        overwritten_at: AtomicUsize,
    }

    impl Overwritten {
        fn before_call(&self) -> io::Result<()> {
            let number = self.calls.fetch_add(1, Ordering::Relaxed);
            let is_due = number == self.overwritten_at.load(Ordering::Relaxed);
            if is_due { self.file.write_at(0, &OLD) } else { Ok(()) }
        }
    }

    impl File for Overwritten {
        fn len(&self) -> io::Result<u64> {
            self.file.len()
        }

        fn read_at(&self, offset: u64, out: &mut [u8]) -> io::Result<()> {
            self.before_call().and_then(|()| self.file.read_at(offset, out))
        }

        fn write_at(&self, offset: u64, bytes: &[u8]) -> io::Result<()> {
            self.before_call().and_then(|()| self.file.write_at(offset, bytes))
        }

        fn set_len(&self, len: u64) -> io::Result<()> {
            self.file.set_len(len)
        }

        fn sync(&self) -> io::Result<()> {
            self.file.sync()
        }
    }

    #[test]
    fn an_older_copy_is_noticed_at_whichever_step_of_a_commit_it_arrives() {
        for step in 0.. {
            let file = FakeDisk::new().open(STATE_FILE, true).expect("a file");
            let (calls, overwritten_at) = (0.into(), usize::MAX.into());
            let file = Arc::new(Overwritten { file, calls, overwritten_at });
            let backend = Backend {
                file: Arc::new(VerifiedFile::new(file.clone())),
                corruption: CorruptionFlag::default(),
                is_bulk_loading: Arc::default(),
            };
            backend.write(0, &[2; 320]).expect("a header");
            let padded = [[2; PAGE_BYTES], [0; PAGE_BYTES]].concat();
            backend.write(PAGE_BYTES as u64, &padded).expect("two pages");

            file.calls.store(0, Ordering::Relaxed);
            file.overwritten_at.store(step, Ordering::Relaxed);
            let written = backend.write(0, &[3; 320]);

            let has_arrived = file.calls.load(Ordering::Relaxed) > step;
            assert_eq!(written.is_err(), has_arrived, "step {step}");
            assert_eq!(backend.corruption.get().is_some(), has_arrived, "step {step}");
            if !has_arrived {
                return;
            }
        }
    }
}
