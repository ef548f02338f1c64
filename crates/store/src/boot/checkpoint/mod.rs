//! Checkpoints of the key index. With a checkpoint, a boot need not read every row of the database.
//!
//! The index can always be computed from the database's rows. So a checkpoint has no information of
//! its own, and can be deleted at any time. For example, a checkpoint has the rows up to revision
//! 1,000, and the database has grown to revision 1,200. Then a boot reads the checkpoint and the rows
//! of the last 200 revisions.
//!
//! Rows are only added at the end of the database, and removed by sweeps. So a checkpoint names the
//! generation of its database, the last revision of its rows, and the progress of the sweep. On open,
//! [`read()`] loads the checkpoint, removes the versions that were swept since, and the later rows
//! are added. If the checkpoint does not belong to the database, or the result has another number of
//! rows than the database, every row is read.
//!
//! [`mod@write`] writes a checkpoint in small steps between flushes, so that no work waits for it.
//! Only sweeps wait, because the index must not lose versions meanwhile. New versions are left out,
//! because they are later than the checkpoint.
//!
//! The file is a stream of frames, like a snapshot: a header, parts with keys in order, and a
//! footer. `docs/internals/format.md` has the layout.

mod read;
mod record;
mod write;

use prost::Message;

use crate::model::RowId;
use crate::state::StoreState;
use bellwether_base::env::Disk;
pub(crate) use read::{Checkpoint, read};
pub(crate) use write::CheckpointWriter;

pub(crate) const CHECKPOINT_FILE: &str = "state.index";
/// A checkpoint that is being written. The file is renamed to [`CHECKPOINT_FILE`] once it is
/// complete and on disk. If it exists at startup, it is left over from a crash.
pub(crate) const NEW_CHECKPOINT_FILE: &str = "state.index.new";
const FORMAT: u32 = 2;

/// Identifies the database, and the rows that the checkpoint covers.
#[derive(Clone, PartialEq, Message)]
struct Header {
    #[prost(uint32, tag = "1")]
    format: u32,
    /// The generation of the database.
    #[prost(uint64, tag = "2")]
    generation: u64,
    /// The checkpoint has the rows up to and including this revision.
    #[prost(uint64, tag = "3")]
    revision: u64,
    /// The last row that the sweep had reached.
    #[prost(message, optional, tag = "4")]
    swept: Option<StoredRowId>,
    /// The last row of the checkpoint. `last_crc` is the CRC32C of its encoding.
    #[prost(message, optional, tag = "5")]
    last: Option<StoredRowId>,
    #[prost(uint32, tag = "6")]
    last_crc: u32,
}

#[derive(Clone, Copy, PartialEq, Message)]
struct StoredRowId {
    #[prost(uint64, tag = "1")]
    revision: u64,
    #[prost(uint32, tag = "2")]
    sub: u32,
}

impl From<RowId> for StoredRowId {
    fn from(RowId { revision, sub }: RowId) -> Self {
        Self { revision, sub }
    }
}

impl From<StoredRowId> for RowId {
    fn from(StoredRowId { revision, sub }: StoredRowId) -> Self {
        Self { revision, sub }
    }
}

#[derive(Clone, Copy, PartialEq, Message)]
struct Footer {
    #[prost(uint64, tag = "1")]
    keys: u64,
    #[prost(uint64, tag = "2")]
    versions: u64,
}

/// Removes all checkpoint files, before another database replaces the current one.
pub(crate) fn remove(disk: &dyn Disk) -> std::io::Result<()> {
    disk.remove(NEW_CHECKPOINT_FILE)?;
    disk.remove(CHECKPOINT_FILE)
}

/// Removes a checkpoint that was of no use to this boot, because each later one would need the memory to read it.
pub(crate) fn remove_if_unused(disk: &dyn Disk, loaded: &StoreState) -> std::io::Result<()> {
    if loaded.rows_read == loaded.view.row_count()? { disk.remove(CHECKPOINT_FILE) } else { Ok(()) }
}
