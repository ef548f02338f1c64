//! The time at which this node last sent a complete backup, in a file so that a restart does not forget it.
//!
//! The time is only advisory. So the file is not synced, and a missing or corrupt one means that no backup is known.

use std::io;
use std::sync::Arc;

use parking_lot::Mutex;

use bellwether_base::env::{Disk, World};

/// Milliseconds since the Unix epoch, as eight bytes in little-endian order.
const FILE: &str = "last-backup";

pub struct LastBackup(Mutex<Option<u64>>);

impl LastBackup {
    pub fn load(disk: &dyn Disk) -> Self {
        let mut bytes = [0; 8];
        let read = disk.open(FILE, false).and_then(|file| file.read_at(0, &mut bytes));
        Self(Mutex::new(read.ok().map(|()| u64::from_le_bytes(bytes)).filter(|ms| *ms > 0)))
    }

    pub fn time_ms(&self) -> Option<u64> {
        *self.0.lock()
    }

    /// Does not wait for the disk, because a backup must also finish on a disk that no longer writes.
    pub fn note(&self, world: &World) {
        let now_ms = world.clock.now_ms();
        *self.0.lock() = Some(now_ms);
        let (workers, disk) = (world.workers.clone(), Arc::clone(&world.disk));
        let write = move || -> io::Result<()> { disk.open(FILE, true)?.write_at(0, &now_ms.to_le_bytes()) };
        tokio::spawn(async move {
            if let Err(error) = workers.run("last-backup", write).await.flatten() {
                tracing::warn!(%error, "cannot record the time of the backup; a restart will forget it");
            }
        });
    }
}
