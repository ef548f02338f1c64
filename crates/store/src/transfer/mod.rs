//! Copies and compares the whole state.
//!
//! A [`snapshot`] is the database after one flush, as a stream of bytes for another member. A [`backup`] has the keys,
//! their history, the leases and the users, in the format of etcd's tools. The state [`hash`] compares replicas. A corrupt
//! database is replaced by a snapshot ([`repair`]), or by its readable pages ([`mod@salvage`]). A new database
//! is invisible until it is complete.

mod backup;
mod hash;
mod relink;
pub mod repair;
mod salvage;
pub(crate) mod snapshot;

pub use backup::{
    BACKUP_VERSION, Backup, BackupFile, BackupSource, ChangePage, ChangePageEncoder, HashCheck,
    IncrementalChanges, Restored, RevisionTime,
};
pub use hash::{KeysHash, STATE_HASH_FORMAT, StateHash, StateHasher};
pub use salvage::{LostRows, Salvaged, salvage};
pub use snapshot::{ReceivedSnapshot, SnapshotImage, SnapshotWriter};
