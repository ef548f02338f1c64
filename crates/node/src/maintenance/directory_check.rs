//! Notices that the data directory was deleted, moved or replaced while the node runs.
//!
//! The node's open files would go on working, so it would acknowledge writes that no later boot can find. Each
//! check verifies that the paths still lead to these files, and that the log still has the entry that was its last
//! at the previous check: `cp` over a directory keeps the files, and changes only their contents. If the copy lacks
//! the newest segment, the header of the database shows it instead.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use parking_lot::Mutex;

use bellwether_base::advice::MOVE_ASIDE;
use bellwether_base::env::fenced_disk::FencedDisk;
use bellwether_base::env::planted::{Bug, is_planted};
use bellwether_base::env::{Disk, Workers, disk};
use bellwether_base::metrics::Metrics;
use bellwether_store::Store;
use bellwether_store::repair::has_corrupt_file;
use bellwether_wal::{EntryOffset, Log};

/// The time between two checks. For this long, the node may still acknowledge writes that its directory will not have.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// The next start needs these paths, and the files in `log`. Others, such as `lost+found`, may belong to anybody.
const NEEDED_PATHS: [&str; 5] = ["", "log", "LOCK", "identity", "state.redb"];

pub(crate) struct DirectoryCheck {
    disk: Arc<FencedDisk>,
    log: Log,
    store: Store,
    entry_offset: Mutex<Option<EntryOffset>>,
    loss: OnceLock<String>,
    has_corrupt_database: AtomicBool,
}

impl DirectoryCheck {
    pub(crate) fn new(disk: Arc<FencedDisk>, log: Log, store: Store) -> Self {
        let has_corrupt_database = has_corrupt_file(&*disk).unwrap_or(false).into();
        Self {
            disk,
            entry_offset: Mutex::new(log.entry_offset()),
            log,
            store,
            loss: OnceLock::new(),
            has_corrupt_database,
        }
    }

    /// Whether the corrupt database from before a repair still existed at the last check. It does not wait for the
    /// disk.
    pub(crate) fn has_corrupt_database(&self) -> bool {
        self.has_corrupt_database.load(Ordering::Relaxed)
    }

    /// The cause and the advice, if a check has found the directory lost.
    pub(crate) fn loss(&self) -> Option<&String> {
        self.loss.get()
    }

    /// Checks the directory now, which blocks on the disk. A loss closes the disk, so that nothing more is
    /// acknowledged, and nothing is written into a directory that belongs to somebody else by now.
    pub(crate) fn check(&self) -> Option<&String> {
        if is_planted(Bug::DirectoryNotWatched) {
            return None;
        }
        // Only a boot creates that file, and only an operator removes it.
        if self.has_corrupt_database() && !has_corrupt_file(&*self.disk).unwrap_or(true) {
            self.has_corrupt_database.store(false, Ordering::Relaxed);
        }

        let earlier = std::mem::replace(&mut *self.entry_offset.lock(), self.log.entry_offset());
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

    fn check_access(&self) -> std::io::Result<()> {
        NEEDED_PATHS.into_iter().try_for_each(|path| self.disk.check_access(path))?;
        let names = self.disk.list("log").unwrap_or_default();
        let mut segments = names.iter().filter(|name| name.ends_with(".seg"));
        segments.try_for_each(|name| self.disk.check_access(&format!("log/{name}")))
    }

    /// Returns when the directory is lost.
    pub(crate) async fn until_lost(self: Arc<Self>, workers: Workers, metrics: Arc<Metrics>) -> String {
        let checks = workers.steps("directory", move || {
            metrics.background.note("write to its data directory", &self.check_access());
            self.check().cloned()
        });
        loop {
            tokio::time::sleep(CHECK_INTERVAL).await;
            match checks.next().await {
                Ok(None) => {}
                Ok(Some(why)) => return why,
                Err(error) => return format!("this node stopped: {error}"),
            }
        }
    }

    /// Runs a last check, and ends this node's use of the directory. Blocks until the disk has finished all its calls.
    pub(crate) fn close(&self) -> Result<(), String> {
        let loss = self.check().cloned();
        self.disk.close("this node has ended");
        self.disk.wait_for_calls();
        loss.map_or(Ok(()), Err)
    }
}
