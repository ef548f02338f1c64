//! Types at the store's interface: values, queries and their results.

use std::io;
use std::ops::Bound;

use bytes::Bytes;
use prost::encoding::{decode_varint, encode_varint};

use bellwether_base::error::{Error, invalid};
use bellwether_base::types::Revision;

/// One version of one key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyValue {
    pub key: Bytes,
    pub value: Bytes,
    pub create_revision: Revision,
    pub mod_revision: Revision,
    /// The version is 1 when the key is created, and grows by 1 with each put.
    pub version: u64,
    /// The lease of the key, or 0.
    pub lease: i64,
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ReadError {
    #[error("compacted")]
    Compacted { oldest: Revision },
    #[error("future revision")]
    Future { current: Revision },
    #[error("{0}")]
    Failed(String),
}

impl ReadError {
    /// The error for the caller, who wanted to read the revision `asked`.
    pub fn at(self, asked: Option<Revision>) -> Error {
        let asked = asked.unwrap_or_default();
        match self {
            Self::Compacted { oldest } => Error::Compacted { asked, oldest },
            Self::Future { current } => Error::FutureRevision { asked, current },
            // Nothing was changed, and another node has the data.
            Self::Failed(why) => Error::NotReady { why: format!("this node cannot read its data: {why}") },
        }
    }
}

impl From<io::Error> for ReadError {
    fn from(error: io::Error) -> Self {
        ReadError::Failed(error.to_string())
    }
}

/// A half-open range of keys.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum KeyRange {
    One(Bytes),
    /// Keys from `start` up to but not including `end`.
    Between(Bytes, Bytes),
    /// All keys from `start` on.
    From(Bytes),
}

impl KeyRange {
    /// The range of a request, by etcd's convention. An empty end means one key, and an end of one
    /// zero byte means all keys from `key` on.
    pub fn of_request(key: &Bytes, range_end: &Bytes) -> Self {
        match &range_end[..] {
            [] => KeyRange::One(key.clone()),
            [0] => KeyRange::From(key.clone()),
            _ => KeyRange::Between(key.clone(), range_end.clone()),
        }
    }

    /// The reverse of [`KeyRange::of_request`].
    pub fn into_request(self) -> (Bytes, Bytes) {
        match self {
            KeyRange::One(key) => (key, Bytes::new()),
            KeyRange::Between(start, end) => (start, end),
            KeyRange::From(start) => (start, Bytes::from_static(&[0])),
        }
    }

    /// The first key after all keys with this prefix, or `None` if no key can come after them.
    pub fn end_of_prefix(prefix: &[u8]) -> Option<Bytes> {
        let keep = prefix.iter().rposition(|byte| *byte != u8::MAX)?;
        let mut end = prefix[..=keep].to_vec();
        end[keep] += 1;
        Some(end.into())
    }

    /// The range as two bounds. No key lies between the bounds of an inverted range.
    pub fn bounds(&self) -> (Bound<&[u8]>, Bound<&[u8]>) {
        match self {
            KeyRange::One(key) => (Bound::Included(key), Bound::Included(key)),
            KeyRange::Between(start, end) => (Bound::Included(start), Bound::Excluded(end)),
            KeyRange::From(start) => (Bound::Included(start), Bound::Unbounded),
        }
    }

    /// The part of the range that begins with `key`, which lies in the range.
    pub fn starting_at(&self, key: &[u8]) -> Self {
        let start = Bytes::copy_from_slice(key);
        match self {
            KeyRange::One(_) => KeyRange::One(start),
            KeyRange::Between(_, end) => KeyRange::Between(start, end.clone()),
            KeyRange::From(_) => KeyRange::From(start),
        }
    }

    /// The part of the range after `key`, which lies in the range.
    pub fn after(&self, key: &[u8]) -> Self {
        self.starting_at(&[key, b"\0"].concat())
    }

    /// False if the range ends at or before its start.
    pub fn has_keys(&self) -> bool {
        !matches!(self, KeyRange::Between(start, end) if start >= end)
    }

    pub fn contains(&self, key: &[u8]) -> bool {
        match self {
            KeyRange::One(one) => one == key,
            KeyRange::Between(start, end) => (&start[..]..&end[..]).contains(&key),
            KeyRange::From(start) => &start[..] <= key,
        }
    }
}

impl Default for KeyRange {
    /// The range of all keys.
    fn default() -> Self {
        KeyRange::From(Bytes::new())
    }
}

/// A range query. The default asks for the newest versions of all keys, in order.
#[derive(Clone, Debug, Default)]
pub struct RangeQuery {
    pub range: KeyRange,
    /// The revision to read at, or `None` for the newest.
    pub at: Option<Revision>,
    /// The largest number of keys to return, or 0 for no limit.
    pub limit: usize,
    pub bounds: RevisionBounds,
    /// The order of the result, or `None` for ascending keys.
    pub sort: Option<Sort>,
    pub keys_only: bool,
    pub count_only: bool,
}

/// A filter on the keys that are found. Both ends are included, and 0 means no bound.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RevisionBounds {
    pub min_mod: Revision,
    pub max_mod: Revision,
    pub min_create: Revision,
    pub max_create: Revision,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Sort {
    pub by: SortBy,
    pub descending: bool,
    /// Sort as etcd does for some requests: take the first keys up to one above the limit, sort
    /// them, then cut the result at the limit.
    pub after_limit: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SortBy {
    Key,
    Version,
    CreateRevision,
    ModRevision,
    Value,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RangeResult {
    pub kvs: Vec<KeyValue>,
    /// The number of keys in the range at that revision, regardless of the limit.
    pub count: usize,
    pub more: bool,
    /// The store's revision at the time of the read.
    pub revision: Revision,
}

/// One change of one key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Change {
    Put(KeyValue),
    Delete { key: Bytes, revision: Revision },
}

impl Change {
    pub fn key(&self) -> &Bytes {
        match self {
            Change::Put(kv) => &kv.key,
            Change::Delete { key, .. } => key,
        }
    }

    pub fn revision(&self) -> Revision {
        match self {
            Change::Put(kv) => kv.mod_revision,
            Change::Delete { revision, .. } => *revision,
        }
    }

    pub(super) fn bytes(&self) -> usize {
        match self {
            Change::Put(kv) => kv.key.len() + kv.value.len(),
            Change::Delete { key, .. } => key.len(),
        }
    }
}

/// One version of a key, or its deletion.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyVersion {
    pub revision: Revision,
    /// The leader's time at that revision, in milliseconds since 1970. `None` if it is not known,
    /// because an older version of this program made the revision.
    pub time_ms: Option<u64>,
    /// `None`: the key was deleted.
    pub kv: Option<KeyValue>,
}

/// A part of the history of a key.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct KeyHistory {
    /// The store's revision at the time of the read.
    pub revision: Revision,
    /// Versions that were replaced before this revision are compacted. 0: nothing is compacted.
    pub oldest: Revision,
    /// Whether there are older versions.
    pub more: bool,
    /// Newest first. If a transaction has changed the key several times, only the last change is
    /// here.
    pub versions: Vec<KeyVersion>,
}

/// The size of one page of history. Unless the reader splits revisions, a page has at least one,
/// however large.
#[derive(Clone, Copy, Debug)]
pub struct PageLimit {
    /// The number of rows, or 0 for no limit.
    pub rows: usize,
    /// The size of keys and values together.
    pub bytes: usize,
}

/// A lease, as it is replicated. Only the leader decides whether the time of a lease is over.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Lease {
    /// The whole time to live.
    pub ttl_s: i64,
    /// The end of the lease, on the lease clock.
    pub deadline_ms: u64,
}

impl Lease {
    /// The encoding in the database, in the snapshot and in the state hash.
    pub(crate) fn encode(self) -> Vec<u8> {
        let mut encoded = Vec::new();
        encode_varint(self.ttl_s.cast_unsigned(), &mut encoded);
        encode_varint(self.deadline_ms, &mut encoded);
        encoded
    }

    pub(crate) fn decode(mut encoded: &[u8]) -> io::Result<Self> {
        let mut number = || decode_varint(&mut encoded).map_err(|_| invalid("a lease cannot be decoded"));
        let lease = Self { ttl_s: number()?.cast_signed(), deadline_ms: number()? };
        if encoded.is_empty() { Ok(lease) } else { Err(invalid("a lease is longer than it should be")) }
    }
}

/// The time of a revision and of those after it, up to the next sample.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct TimeSample {
    pub revision: Revision,
    /// The leader's wall clock, in milliseconds since 1970. It can go back.
    pub time_ms: u64,
    /// The lease clock, which never goes back.
    pub clock_ms: u64,
    /// The approximate number of bytes written before this revision.
    pub written_bytes: u64,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StoreStats {
    pub keys: u64,
    pub revision: Revision,
    pub compacted: Revision,
    /// Rows that are applied but not yet in the database, and their size in bytes.
    pub tail_rows: u64,
    pub tail_bytes: u64,
    pub disk_bytes: u64,
    /// The size of all rows before compression, including those that are not yet in the database.
    pub row_bytes: u64,
}
