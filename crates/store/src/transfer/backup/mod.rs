//! Backups: the keys, leases and users as one file, in the format of etcd's backups.
//!
//! Backups work in both directions: etcd's tools can read and restore our backups ([`save`]), and
//! we can restore etcd's ([`load`]). The file is a bbolt database, followed by a SHA-256. The
//! bucket `key` has each change of a key at its revision, like our database. The buckets `lease`,
//! `meta`, `auth`, `authUsers` and `authRoles` have the rest. etcd's format has no place for our
//! password hashes, or for the times of revisions. Both are extra items in `meta`, which etcd ignores.
//! The author of a change is an extra field of its `record`.
//!
//! A backup can also be read without a restore, cut off at an earlier revision, and continued to a later one
//! ([`read`], [`changes`]).

mod changes;
mod load;
mod read;
mod record;
mod renumber;
mod save;
mod sizes;

use std::io;

use prost::Message;

use crate::model::{Lease, RowId};
use bellwether_base::error::invalid;

pub use changes::{ChangePage, ChangePageEncoder, IncrementalChanges, RevisionTime};
pub use load::{BackupFile, HashCheck, Restored};
pub use save::{Backup, BackupSource};

const KEYS: &str = "key";
const META: &str = "meta";
const LEASES: &str = "lease";
const AUTH: &str = "auth";
const USERS: &str = "authUsers";
const ROLES: &str = "authRoles";

/// The item with the revision up to which a compaction was requested.
const COMPACTED: &[u8] = b"scheduledCompactRev";
/// The item with the revision up to which the compaction was executed.
const SWEPT: &[u8] = b"finishedCompactRev";
const ENABLED: &[u8] = b"authEnabled";
const AUTH_REVISION: &[u8] = b"authRevision";
const STORAGE_VERSION: &[u8] = b"storageVersion";
/// The etcd version that the buckets are made for: the oldest one that restores them without
/// changes.
pub const BACKUP_VERSION: &str = "3.6.0";
/// The item with an encoded `bellwether.log.v1.Users`.
const OUR_USERS: &[u8] = b"bellwether.users";
/// The item with an encoded [`OurTimes`].
const OUR_TIMES: &[u8] = b"bellwether.times";
/// The item of a backup from a node that had no contact with a leader.
const POSSIBLY_STALE: &[u8] = b"bellwether.stale";
/// The item of a backup that was salvaged from a corrupt data directory and lacks part of the history.
const PARTIAL: &[u8] = b"bellwether.partial";
/// An item that etcd writes whenever it opens a database.
const USED_BY_ETCD: &[u8] = b"consistent_index";

/// The byte after the revision of a deleted key, in the bucket `key`.
const TOMBSTONE: u8 = b't';
const REVISION_BYTES: usize = 17;
/// The size of the SHA-256 after the database.
const HASH_BYTES: usize = 32;

/// etcd's message `leasepb.Lease`.
#[derive(Clone, PartialEq, Message)]
struct EtcdLease {
    #[prost(int64, tag = "1")]
    id: i64,
    #[prost(int64, tag = "2")]
    ttl_s: i64,
    /// The time that is left, or 0 for the whole time to live.
    #[prost(int64, tag = "3")]
    remaining_ttl_s: i64,
}

impl EtcdLease {
    fn of(id: i64, lease: Lease, clock_ms: u64) -> Self {
        let left_ms = lease.deadline_ms.saturating_sub(clock_ms);
        Self { id, ttl_s: lease.ttl_s, remaining_ttl_s: left_ms.div_ceil(1000).max(1).cast_signed() }
    }
}

#[derive(Clone, PartialEq, Message)]
struct OurTimes {
    #[prost(message, repeated, tag = "1")]
    times: Vec<RevisionTime>,
}

/// etcd's message `authpb.User`.
#[derive(Clone, PartialEq, Message)]
struct EtcdUser {
    #[prost(bytes = "vec", tag = "1")]
    name: Vec<u8>,
    #[prost(bytes = "vec", tag = "2")]
    password: Vec<u8>,
    #[prost(string, repeated, tag = "3")]
    roles: Vec<String>,
    #[prost(message, optional, tag = "4")]
    options: Option<EtcdUserOptions>,
}

#[derive(Clone, PartialEq, Message)]
struct EtcdUserOptions {
    #[prost(bool, tag = "1")]
    no_password: bool,
}

/// etcd's message `authpb.Role`. Its permissions have the same encoding as ours.
#[derive(Clone, PartialEq, Message)]
struct EtcdRole {
    #[prost(bytes = "vec", tag = "1")]
    name: Vec<u8>,
    #[prost(message, repeated, tag = "2")]
    permissions: Vec<bellwether_base::proto::log::Permission>,
}

/// Appends the id of a change as etcd writes it: `revision_sub`, big-endian, so that the ids sort.
fn put_revision(id: RowId, out: &mut Vec<u8>) {
    out.extend(id.revision.to_be_bytes());
    out.push(b'_');
    out.extend(u64::from(id.sub).to_be_bytes());
}

/// The key of a change in the bucket [`KEYS`].
fn put_key(id: RowId, is_tombstone: bool, out: &mut Vec<u8>) {
    put_revision(id, out);
    out.extend(is_tombstone.then_some(TOMBSTONE));
}

fn take_revision(bytes: &[u8]) -> io::Result<RowId> {
    let number = |at: usize| Some(u64::from_be_bytes(bytes.get(at..at + 8)?.try_into().ok()?));
    let id = number(0).zip(number(9)).and_then(|(revision, sub)| {
        let sub = u32::try_from(sub).ok()?;
        (revision > 0 && bytes[8] == b'_').then_some(RowId { revision, sub })
    });
    id.ok_or_else(|| invalid("the backup has a change without a revision"))
}
