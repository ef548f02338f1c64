//! Gives redb access to its file through our disk interface, and remembers the first read that fails.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use tokio::sync::watch;

use super::table::STATE_FILE;
use super::verified::Verified;
use bellwether_base::env::File;

/// The first sign that a table cannot be trusted: a page has changed, or cannot be read. Clones share it.
///
/// It is final, as redb refuses all calls after one has failed. Only a new start finds out whether the damage is
/// real, or was in a free page or in one read.
#[derive(Clone, Debug, Default)]
pub(super) struct Damage(watch::Sender<Option<String>>);

impl Damage {
    /// Returns the error for the caller whose read has failed.
    pub fn note(&self, error: io::Error) -> io::Error {
        let why = format!("DATA_DIR/{STATE_FILE} is damaged: {error}");
        self.0.send_modify(|first| _ = first.get_or_insert_with(|| why.clone()));
        io::Error::new(error.kind(), why)
    }

    pub fn get(&self) -> Option<String> {
        self.0.borrow().clone()
    }

    pub async fn found(&self) -> String {
        let mut damage = self.0.subscribe();
        let found = damage.wait_for(Option::is_some).await.expect("`self` is a sender");
        found.clone().unwrap_or_default()
    }
}

#[derive(Debug)]
pub(super) struct Backend {
    pub file: Arc<Verified>,
    pub damage: Damage,
    /// True while a new table is filled. redb's syncs are then skipped, because no reader sees the
    /// table before it is complete.
    pub is_filling: Arc<AtomicBool>,
}

impl redb::StorageBackend for Backend {
    fn len(&self) -> io::Result<u64> {
        self.file.len().map_err(|error| self.damage.note(error))
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> io::Result<()> {
        self.file.read_at(offset, out).map_err(|error| self.damage.note(error))
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.file.set_len(len)
    }

    fn sync_data(&self) -> io::Result<()> {
        if self.is_filling.load(Ordering::Acquire) { Ok(()) } else { self.file.sync() }
    }

    fn write(&self, offset: u64, data: &[u8]) -> io::Result<()> {
        // Each commit changes the header. So this notices at once that an older copy was written over the file,
        // which the new header would hide.
        if offset == 0 {
            self.file.verify_header().map_err(|error| self.damage.note(error))?;
        }
        self.file.write_at(offset, data)
    }
}
