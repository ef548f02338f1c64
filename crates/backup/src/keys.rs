//! The keys of a backup, as a node would return them.
//!
//! A backup has its changes in the order of their revisions, so a read passes over all of them. Only the wanted keys
//! stay in memory, and their values go to a temporary file once they are many.

use std::collections::{BTreeMap, VecDeque};
use std::io::{self, BufWriter, Read, Seek, SeekFrom, Write};

use bellwether_base::env::Workers;
use bellwether_base::types::Revision;
use bellwether_client::{History, KeyValue, KeyVersion, LeaseId, Page, Value};
use bellwether_store::{Author, Change};
use bytes::Bytes;
use tempfile::SpooledTempFile;

use super::{Backup, time};
use bellwether_base::problem::{Problem, cannot};

/// The limit of value bytes in memory, above which they spill to a temporary file.
const SPOOLED_BYTES: usize = 16 << 20;
/// A page ends after this many keys or bytes.
const PAGE_ROWS: usize = 1000;
const PAGE_BYTES: usize = 4 << 20;

#[derive(Clone, Copy)]
pub struct KeyFilter<'a> {
    pub key: &'a str,
    pub is_prefix: bool,
    /// Whether the value of this key is needed. Other keys get an empty one.
    pub value: &'a dyn Fn(&[u8]) -> bool,
}

impl<'a> KeyFilter<'a> {
    pub fn key(key: &'a str) -> Self {
        Self { key, is_prefix: false, value: &|_| true }
    }

    pub fn prefix(prefix: &'a str) -> Self {
        Self { is_prefix: true, ..Self::key(prefix) }
    }

    pub fn contains(&self, key: &[u8]) -> bool {
        if self.is_prefix { key.starts_with(self.key.as_bytes()) } else { key == self.key.as_bytes() }
    }
}

/// The metadata of a key.
struct KeyMetadata {
    revision: Revision,
    create_revision: Revision,
    version: u64,
    lease: i64,
    value_bytes: usize,
    /// The offset of the value in the temporary file, if it is needed.
    value_at: Option<u64>,
}

/// The wanted keys in order, and a position among them.
pub struct Keys {
    pub revision: Revision,
    keys: Vec<(Box<[u8]>, KeyMetadata)>,
    values: SpooledTempFile,
    next: usize,
}

/// The value as a node's reply would have it.
fn value_of(bytes: Bytes) -> Value {
    let json = std::str::from_utf8(&bytes).ok().and_then(|text| Value::json(text).ok());
    json.unwrap_or(Value::Bytes(bytes))
}

pub(super) fn version_of(change: Change, time_ms: Option<u64>, author: Option<&Author>) -> KeyVersion {
    let (revision, value, version, create_revision, lease) = match change {
        Change::Put(kv) => {
            (kv.mod_revision, Some(value_of(kv.value)), kv.version, kv.create_revision, kv.lease)
        }
        Change::Delete { revision, .. } => (revision, None, 0, 0, 0),
    };
    let lease = LeaseId::new(lease);
    let user = if let Some(Author::User(name)) = author { Some(name.clone()) } else { None };
    let expired = author == Some(&Author::Expiry);
    KeyVersion { revision, time: time_ms.map(time), value, version, create_revision, lease, user, expired }
}

impl Backup {
    pub fn keys(self, wanted: KeyFilter<'_>) -> Result<Keys, Problem> {
        let (mut keys, mut written) = (BTreeMap::<Box<[u8]>, KeyMetadata>::new(), 0);
        let mut values = BufWriter::new(SpooledTempFile::new(SPOOLED_BYTES));
        let no_room = |error| io::Error::other(format!("its values do not fit into TMPDIR: {error}"));
        let read = self.file.for_each_change(&Workers::Threads, &mut |change, _, _| {
            match change {
                _ if !wanted.contains(change.key()) => {}
                Change::Delete { key, .. } => drop(keys.remove(&key[..])),
                Change::Put(kv) => {
                    let value_at = (wanted.value)(&kv.key).then_some(written);
                    if value_at.is_some() {
                        values.write_all(&kv.value).map_err(no_room)?;
                        written += kv.value.len() as u64;
                    }
                    let (revision, create_revision, value_bytes) =
                        (kv.mod_revision, kv.create_revision, kv.value.len());
                    let saved = KeyMetadata {
                        revision,
                        create_revision,
                        version: kv.version,
                        lease: kv.lease,
                        value_bytes,
                        value_at,
                    };
                    keys.insert(kv.key[..].into(), saved);
                }
            }
            Ok(())
        });

        let revision = read.map_err(cannot("read", &self.path))?;
        let values = values.into_inner().map_err(|error| no_room(error.into_error()));
        let values = values.map_err(cannot("read", &self.path))?;
        Ok(Keys { revision, keys: keys.into_iter().collect(), values, next: 0 })
    }

    /// Like [`bellwether_client::Client::history`].
    pub fn history(self, key: &str, limit: usize, before: Option<u64>) -> Result<Option<History>, Problem> {
        let (mut versions, mut more) = (VecDeque::new(), false);
        let read = self.file.for_each_change(&Workers::Threads, &mut |change, time_ms, author| {
            if change.key() == key && before.is_none_or(|before| change.revision() < before) {
                versions.push_front(version_of(change, time_ms, author));
                more |= versions.len() > limit;
                versions.truncate(limit);
            }
            Ok(())
        });
        let revision = read.map_err(cannot("read", &self.path))?;
        Ok((!versions.is_empty()).then(|| History {
            revision,
            oldest_revision: 0,
            more,
            versions: versions.into(),
        }))
    }
}

impl Keys {
    pub fn count(&self) -> usize {
        self.keys.len()
    }

    /// Each key, with the size of its value.
    pub fn sizes(&self) -> impl Iterator<Item = (&[u8], usize)> {
        self.keys.iter().map(|(key, saved)| (&key[..], saved.value_bytes))
    }

    pub fn rewind(&mut self) {
        self.next = 0;
    }

    pub fn peek(&self) -> Option<&[u8]> {
        self.keys.get(self.next).map(|(key, _)| &key[..])
    }

    /// The next key, with its value as it was stored.
    pub fn next_raw(&mut self) -> Result<Option<KeyValue>, Problem> {
        let Some((key, saved)) = self.keys.get(self.next) else { return Ok(None) };
        let mut value = Vec::new();
        if let Some(at) = saved.value_at {
            value.resize(saved.value_bytes, 0);
            let read = self.values.seek(SeekFrom::Start(at)).and_then(|_| self.values.read_exact(&mut value));
            read.map_err(|error| Problem::error(format!("cannot read a temporary file: {error}")))?;
        }

        self.next += 1;
        let &KeyMetadata { revision, create_revision, version, lease, .. } = saved;
        let (key, value) = (Bytes::copy_from_slice(key).into(), Value::bytes(value));
        Ok(Some(KeyValue { key, value, revision, create_revision, version, lease: LeaseId::new(lease) }))
    }

    /// The next keys. The page after the last key is empty.
    pub fn next_page(&mut self, raw: bool) -> Result<Page, Problem> {
        let mut page =
            Page { revision: self.revision, count: self.keys.len() - self.next, entries: Vec::new() };
        let mut bytes = 0;
        while page.entries.len() < PAGE_ROWS
            && bytes < PAGE_BYTES
            && let Some(mut entry) = self.next_raw()?
        {
            bytes += entry.value.as_bytes().len();
            if let (Value::Bytes(stored), false) = (&entry.value, raw) {
                entry.value = value_of(stored.clone());
            }
            page.entries.push(entry);
        }
        Ok(page)
    }
}
