//! The table as a start finds it: read and checked, but not changed, so that the node can still refuse it.

use std::io;

use super::check;
use super::checkpoint::{self, Checkpoint};
use super::table::STATE_FILE;
use super::types::AppliedState;
use bellwether_base::env::{Disk, Workers};
use bellwether_base::types::Revision;

pub struct FoundTable {
    pub applied: AppliedState,
    pub revision: Revision,
    /// Whether this state came as a snapshot from a leader, and no entry was applied since.
    pub is_received: bool,
    pub(super) checkpoint: io::Result<Option<Checkpoint>>,
}

impl FoundTable {
    /// Returns `None` if the directory has no table. Damage is an error.
    pub fn read(disk: &dyn Disk, workers: &Workers) -> io::Result<Option<Self>> {
        if !disk.list("")?.iter().any(|name| name == STATE_FILE) {
            return Ok(None);
        }
        let file = disk.open(STATE_FILE, false)?;
        let (checkpoint, meta) =
            workers.both("checkpoint", || checkpoint::read(disk), || check::read(&file))?;
        let meta = meta?;
        Ok(Some(Self {
            applied: meta.applied(),
            revision: meta.revision,
            is_received: meta.is_received,
            checkpoint,
        }))
    }
}
