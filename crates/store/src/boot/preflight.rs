//! Reads and checks the database at startup without modifying it, so that the node can still reject it.

use std::io;
use std::sync::Arc;

use crate::boot::checkpoint::{self, Checkpoint};
use crate::database::{STATE_FILE, VerifiedFile, check};
use crate::model::AppliedState;
use bellwether_base::env::{Disk, File, Workers};
use bellwether_base::types::Revision;

pub struct CheckedDatabase {
    pub applied: AppliedState,
    pub revision: Revision,
    /// Whether this state came as a snapshot from a leader, and no entry was applied since.
    pub is_received: bool,
    pub(crate) checkpoint: io::Result<Option<Checkpoint>>,
    /// The file, with the checksums of the pages that the check has verified.
    pub(crate) file: Arc<VerifiedFile>,
}

/// The error inside an [`io::Error`] that says that the database has wrong contents, or that a read of it has failed.
/// Unlike other errors, such as a missing permission or a newer format, it can be fixed by replacing the database.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct CorruptDatabase(pub String);

impl CorruptDatabase {
    pub fn is(error: &io::Error) -> bool {
        error.get_ref().is_some_and(|inner| inner.is::<Self>())
    }
}

impl CheckedDatabase {
    /// Returns `None` if the directory has no database. Fails if the database is corrupt.
    pub fn read(disk: &dyn Disk, workers: &Workers) -> io::Result<Option<Self>> {
        if !disk.list("")?.iter().any(|name| name == STATE_FILE) {
            return Ok(None);
        }

        let file = Arc::new(VerifiedFile::new(disk.open(STATE_FILE, false)?));
        let checked: Arc<dyn File> = file.clone();
        let (checkpoint, meta) =
            workers.both("checkpoint", || checkpoint::read(disk), || check::read(&checked))?;

        // A newer format is not corruption, so that error must not lead to a repair.
        let meta = meta.map_err(|error| match error.kind() {
            io::ErrorKind::Unsupported => error,
            kind => io::Error::new(kind, CorruptDatabase(error.to_string())),
        })?;
        Ok(Some(Self {
            applied: meta.applied(),
            revision: meta.revision,
            is_received: meta.is_received,
            checkpoint,
            file,
        }))
    }
}
