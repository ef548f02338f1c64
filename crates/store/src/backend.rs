//! Gives redb access to its file through our disk interface, and remembers the first read that fails.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use tokio::sync::watch;

use super::database::STATE_FILE;
use super::verified::VerifiedFile;
use bellwether_base::env::File;

/// Records the first sign of corruption: a page has changed, or cannot be read. Clones share it.
///
/// The flag is never cleared, because redb refuses all calls after one has failed. Only a restart shows whether
/// data is really lost, or whether the fault affected just a free page or a single read.
#[derive(Clone, Debug, Default)]
pub(super) struct CorruptionFlag(watch::Sender<Option<String>>);

impl CorruptionFlag {
    /// Records the failure, and returns the error for the caller whose read has failed.
    pub fn record(&self, error: io::Error) -> io::Error {
        let why = format!("DATA_DIR/{STATE_FILE} is corrupt: {error}");
        self.0.send_modify(|first| _ = first.get_or_insert_with(|| why.clone()));
        io::Error::new(error.kind(), why)
    }

    pub fn get(&self) -> Option<String> {
        self.0.borrow().clone()
    }

    pub async fn wait(&self) -> String {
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
        // Each commit changes the header. So this notices at once that an older copy was written over the file,
        // which the new header would hide.
        if offset == 0 {
            self.file.verify_header().map_err(|error| self.corruption.record(error))?;
        }
        self.file.write_at(offset, data)
    }
}
