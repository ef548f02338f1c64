//! Notices that the data directory was deleted, moved or replaced while the node runs.
//!
//! The node's open files would go on working, so it would acknowledge writes that no later start can find. Each
//! look asks whether the names still lead to these files, and whether the log still has the entry that was its last
//! at the look before: `cp` over a directory keeps the files, and changes only their contents. If the copy lacks the
//! newest segment, the header of the table shows it instead.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use parking_lot::Mutex;

use bellwether_base::advice::MOVE_ASIDE;
use bellwether_base::env::fenced_disk::FencedDisk;
use bellwether_base::env::planted::{Bug, is_planted};
use bellwether_base::env::{Workers, disk};
use bellwether_store::Store;
use bellwether_store::repair::has_damaged_file;
use bellwether_wal::{Landmark, Log};

/// The time between two looks. For so long, the node may still acknowledge writes that its directory will not have.
const PAUSE: Duration = Duration::from_millis(500);

pub struct DirectoryCheck {
    disk: Arc<FencedDisk>,
    log: Log,
    store: Store,
    landmark: Mutex<Option<Landmark>>,
    loss: OnceLock<String>,
    has_damaged_table: AtomicBool,
}

impl DirectoryCheck {
    pub fn new(disk: Arc<FencedDisk>, log: Log, store: Store) -> Self {
        let has_damaged_table = has_damaged_file(&*disk).unwrap_or(false).into();
        Self {
            disk,
            landmark: Mutex::new(log.landmark()),
            log,
            store,
            loss: OnceLock::new(),
            has_damaged_table,
        }
    }

    /// Whether the table from before a repair was still there at the last look. It does not wait for the disk.
    pub fn has_damaged_table(&self) -> bool {
        self.has_damaged_table.load(Ordering::Relaxed)
    }

    /// The cause and the advice, if a look has found the directory lost.
    pub fn loss(&self) -> Option<&String> {
        self.loss.get()
    }

    /// Looks now, which blocks on the disk. A loss closes the disk, so that nothing more is acknowledged, and nothing
    /// is written into a directory that belongs to somebody else by now.
    pub fn look(&self) -> Option<&String> {
        if is_planted(Bug::DirectoryNotWatched) {
            return None;
        }
        // Only a start makes that file, and only an operator removes it.
        if self.has_damaged_table() && !has_damaged_file(&*self.disk).unwrap_or(true) {
            self.has_damaged_table.store(false, Ordering::Relaxed);
        }

        let earlier = std::mem::replace(&mut *self.landmark.lock(), self.log.landmark());
        let displaced = self.disk.displaced().map(|name| disk::displaced(&name));
        let overwritten = || earlier?.check().err().map(|error| format!("{error}. {MOVE_ASIDE}"));

        if let Some(why) = displaced.or_else(overwritten) {
            self.loss.get_or_init(|| format!("this node stopped: {why}"));
            self.disk.close("DATA_DIR has been changed by another process");
        } else {
            self.store.verify_header();
        }
        self.loss()
    }

    /// Returns when the directory is lost.
    pub async fn until_lost(self: Arc<Self>, workers: Workers) -> String {
        let looks = workers.steps("directory", move || self.look().cloned());
        loop {
            tokio::time::sleep(PAUSE).await;
            match looks.next().await {
                Ok(None) => {}
                Ok(Some(why)) => return why,
                Err(error) => return format!("this node stopped: {error}"),
            }
        }
    }

    /// Takes a last look, and ends this node's use of the directory. Blocks until the disk has finished all its calls.
    pub fn close(&self) -> Result<(), String> {
        let loss = self.look().cloned();
        self.disk.close("this node has ended");
        self.disk.wait_for_calls();
        loss.map_or(Ok(()), Err)
    }
}
