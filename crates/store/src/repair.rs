//! Replaces a damaged table with a snapshot from another member, while no store is open.
//!
//! The damaged file is kept for a diagnosis, under another name. Between the two renames the directory has no
//! table, but the damaged one tells the next start that the repair must be repeated.

use std::io;
use std::sync::Arc;

use super::backend::Damage;
use super::checkpoint;
use super::snapshot::{INCOMING_FILE, ReceivedSnapshot, SnapshotWriter};
use super::table::{NEW_STATE_FILE, STATE_FILE, Table};
use bellwether_base::env::Disk;

/// The last table that was found damaged. Each repair replaces it, so that a bad disk does not also become full.
pub const DAMAGED_FILE: &str = "state.redb.damaged";

/// Whether the directory has a damaged table from an earlier repair.
pub fn has_damaged_file(disk: &dyn Disk) -> io::Result<bool> {
    Ok(disk.list("")?.iter().any(|name| name == DAMAGED_FILE))
}

/// Begins to receive a snapshot for [`replace`].
pub fn receive(disk: &dyn Disk) -> io::Result<SnapshotWriter> {
    SnapshotWriter::new(disk)
}

/// Makes a table of the snapshot, and puts it in the place of the damaged one. It is durable when this function
/// returns.
pub fn replace(disk: &Arc<dyn Disk>, snapshot: &ReceivedSnapshot) -> io::Result<()> {
    let table = Table::create_new(disk, 0, Damage::default())?;
    snapshot.copy_into(&table)?;

    checkpoint::remove(&**disk)?;
    if disk.list("")?.iter().any(|name| name == STATE_FILE) {
        disk.rename(STATE_FILE, DAMAGED_FILE)?;
        // The new table must not take the name before the damaged one has left it for good.
        disk.sync_dir("")?;
    }
    table.publish()
}

/// Removes the files of an attempt, whether it has succeeded or not.
pub fn tidy(disk: &dyn Disk) -> io::Result<()> {
    disk.remove(INCOMING_FILE)?;
    disk.remove(NEW_STATE_FILE)
}
