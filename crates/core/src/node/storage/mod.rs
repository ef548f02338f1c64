//! Everything on disk: the small files that say who this node is, the replicated log, and the
//! multi-version store with its snapshots. This module knows neither consensus nor HTTP.
//!
//! `docs/internals/format.md` defines every file, byte by byte.

pub mod data_dir;
pub mod etcd;
pub mod log;
pub mod mvcc;

use std::io;

/// The error for a message, or for stored data, that cannot be used.
pub fn invalid(why: impl ToString) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, why.to_string())
}

/// The advice for a member whose data directory cannot be used any more. It never says to delete the directory,
/// which may hold the last copy of some writes.
pub const MOVE_ASIDE: &str = "If `bellwether status` shows a leader and a healthy majority without this node, move \
    its DATA_DIR aside and start it again: it rejoins and receives the data from the other nodes. Otherwise keep \
    DATA_DIR as it is, because `bellwether recover` needs it";
