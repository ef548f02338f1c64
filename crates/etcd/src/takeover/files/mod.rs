//! The files of a stopped etcd, which are only read.
//!
//! A member of etcd has a database and a log, like a node of ours:
//!
//! ```text
//! member/snap/db       the database: the state after one entry, in bbolt's format
//! member/wal/*.wal     the log: entries, votes, and what was committed
//! member/snap/*.snap   snapshots: the members after one entry, and the keys of the v2 API
//! ```
//!
//! etcd writes each entry to its log at once, but to its database only every 100 ms. So after a crash, the last
//! entries are only in the log. `commands` applies them.

mod database;
mod log;
mod snapshot;

pub(crate) use database::{DatabaseFile, EtcdDatabase};
pub(crate) use log::{EtcdLog, LogEntry, entries_after, last_entry};
pub(crate) use snapshot::{EtcdSnapshot, V2Node};

use std::fmt::Display;
use std::io;

use bellwether_base::error::invalid;

/// The error for files that etcd itself would complete at its next start.
fn unfinished(why: impl Display) -> io::Error {
    invalid(format_args!("{why}: start etcd here once more, and stop it. Then it completes its files"))
}

/// The error for files that are missing, or that are not from the same time.
fn incomplete(why: impl Display) -> io::Error {
    invalid(format_args!(
        "{why}. Put the files of etcd back, or let etcd repair this member from the others, before a node takes it over"
    ))
}
