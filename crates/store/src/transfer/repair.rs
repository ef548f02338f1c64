//! Replaces a corrupt database with a snapshot from another member, while no store is open.
//!
//! The corrupt file is kept for diagnosis, under another name. Between the two renames the directory has no
//! database, but the corrupt one tells the next boot that the repair must be repeated.

use std::io;
use std::sync::Arc;

use super::snapshot::{self, ReceivedSnapshot, SnapshotWriter};
use crate::boot::checkpoint;
use crate::database::{CorruptionFlag, STATE_FILE};
use bellwether_base::env::Disk;

/// The most recent corrupt database file. Each repair replaces it, so that a bad disk does not also become full.
pub const CORRUPT_FILE: &str = "state.redb.damaged";

/// Whether the directory has a corrupt database from an earlier repair.
pub fn has_corrupt_file(disk: &dyn Disk) -> io::Result<bool> {
    Ok(disk.list("")?.iter().any(|name| name == CORRUPT_FILE))
}

/// Begins to receive a snapshot for [`replace`].
pub fn receive(disk: &Arc<dyn Disk>) -> io::Result<SnapshotWriter> {
    SnapshotWriter::new(disk.clone(), 0, CorruptionFlag::default())
}

/// Replaces the corrupt database with the snapshot's. It is durable when this function returns.
pub fn replace(disk: &Arc<dyn Disk>, snapshot: ReceivedSnapshot) -> io::Result<()> {
    let database = snapshot.into_replacement()?;

    checkpoint::remove(&**disk)?;
    if disk.list("")?.iter().any(|name| name == STATE_FILE) {
        disk.rename(STATE_FILE, CORRUPT_FILE)?;
        // The first rename must be durable before the new database takes over the name.
        disk.sync_dir("")?;
    }
    database.publish()
}

/// Removes the temporary files of a repair, whether it has succeeded or not.
pub fn clean_up(disk: &dyn Disk) -> io::Result<()> {
    snapshot::remove_leftovers(disk)
}
