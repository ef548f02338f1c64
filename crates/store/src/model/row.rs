//! Rows and their encoding. A row is one change of one key.
//!
//! The encoding is canonical: each row has exactly one. So the same bytes serve the snapshot, the
//! state hash and, before `compression`, the database. `docs/internals/format.md` has the layout.

use std::io;
use std::sync::Arc;

use bytes::{Buf, Bytes};
use prost::encoding::{decode_varint, encode_varint};

use super::author::{Author, SharedAuthor};
use super::types::{Change, KeyValue};
use bellwether_base::types::Revision;

/// A row with an author begins with one of these marks. No other row does, because a row without a previous revision
/// has no previous sub-number. `00 01` is the mark of `compression`.
const BY_USER: [u8; 2] = [0, 2];
const BY_EXPIRY: [u8; 2] = [0, 3];

pub(crate) type Key = hipstr::HipByt<'static>;

/// The id of a row: its revision, and its number among the changes that one command made at that
/// revision.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct RowId {
    pub revision: Revision,
    pub sub: u32,
}

impl RowId {
    pub(crate) fn first_of(revision: Revision) -> Self {
        Self { revision, sub: 0 }
    }

    pub(crate) fn last_of(revision: Revision) -> Self {
        Self { revision, sub: u32::MAX }
    }

    pub(crate) fn from_key((revision, sub): (u64, u32)) -> Self {
        Self { revision, sub }
    }

    /// Decodes the key as redb stores it in a page.
    pub(crate) fn from_stored_key(key: &[u8]) -> Self {
        let revision = key.first_chunk().map_or(0, |bytes| u64::from_le_bytes(*bytes));
        Self { revision, sub: key.last_chunk().map_or(0, |bytes| u32::from_le_bytes(*bytes)) }
    }

    pub(crate) fn to_key(self) -> (u64, u32) {
        (self.revision, self.sub)
    }
}

/// A row that owns its bytes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Row {
    /// The row that this row replaces, or `None` if this row creates the key. Compaction can remove
    /// the replaced row once this row is compacted too.
    pub previous: Option<RowId>,
    pub key: Bytes,
    /// The revision that created the key, or 0 in a tombstone.
    pub create_revision: Revision,
    /// The version of the key. A row with version 0 is a tombstone.
    pub version: u64,
    pub lease: i64,
    pub value: Bytes,
    pub author: SharedAuthor,
}

impl Row {
    pub(crate) fn tombstone(key: Bytes, previous: RowId, author: SharedAuthor) -> Self {
        let (create_revision, version, lease) = (0, 0, 0);
        Self { previous: Some(previous), key, create_revision, version, lease, value: Bytes::new(), author }
    }

    pub(crate) fn as_ref(&self) -> RowRef<'_> {
        RowRef {
            previous: self.previous,
            key: &self.key,
            create_revision: self.create_revision,
            version: self.version,
            lease: self.lease,
            value: &self.value,
            author: self.author.as_deref().map(Author::as_ref),
        }
    }

    fn to_key_value(&self, id: RowId) -> KeyValue {
        KeyValue {
            key: self.key.clone(),
            value: self.value.clone(),
            create_revision: self.create_revision,
            mod_revision: id.revision,
            version: self.version,
            lease: self.lease,
        }
    }

    pub(crate) fn to_change(&self, id: RowId) -> Change {
        if self.version == 0 {
            Change::Delete { key: self.key.clone(), revision: id.revision }
        } else {
            Change::Put(self.to_key_value(id))
        }
    }

    pub(crate) fn to_history(&self, id: RowId) -> HistoryRow {
        HistoryRow { change: self.to_change(id), replaced: self.previous, author: self.author.clone() }
    }
}

/// A row in the tail. Other writes wait while a command deletes its keys, and most of that time goes into
/// fresh memory for the tombstones. So a tombstone is small, and shares its key with the index.
pub(crate) enum TailRow {
    Value(Box<Row>),
    Tombstone { key: Key, previous: RowId, author: SharedAuthor },
}

impl TailRow {
    pub(crate) fn as_ref(&self) -> RowRef<'_> {
        match self {
            Self::Value(row) => Row::as_ref(row),
            Self::Tombstone { key, previous, author } => RowRef {
                previous: Some(*previous),
                key,
                create_revision: 0,
                version: 0,
                lease: 0,
                value: &[],
                author: author.as_deref().map(Author::as_ref),
            },
        }
    }

    pub(crate) fn to_key_value(&self, id: RowId) -> KeyValue {
        match self {
            Self::Value(row) => row.to_key_value(id),
            Self::Tombstone { .. } => self.as_ref().to_key_value(id),
        }
    }

    pub(crate) fn to_history(&self, id: RowId) -> HistoryRow {
        match self {
            Self::Value(row) => row.to_history(id),
            Self::Tombstone { key, previous, author } => {
                Row::tombstone(Bytes::copy_from_slice(key), *previous, author.clone()).to_history(id)
            }
        }
    }
}

/// A row that borrows its bytes from the encoding.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RowRef<'a> {
    pub previous: Option<RowId>,
    pub key: &'a [u8],
    pub create_revision: Revision,
    pub version: u64,
    pub lease: i64,
    pub value: &'a [u8],
    pub author: Option<Author<&'a str>>,
}

impl<'a> RowRef<'a> {
    pub(crate) fn is_tombstone(&self) -> bool {
        self.version == 0
    }

    /// Appends the encoding to `out`.
    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        match self.author {
            Some(Author::User(name)) => {
                out.extend_from_slice(&BY_USER);
                encode_varint(name.len() as u64, out);
                out.extend_from_slice(name.as_bytes());
            }
            Some(Author::Expiry) => out.extend_from_slice(&BY_EXPIRY),
            None => {}
        }

        // Revision 0 stands for "none", because no row has that revision.
        let previous = self.previous.unwrap_or_default();
        encode_varint(previous.revision, out);
        encode_varint(previous.sub.into(), out);
        encode_varint(self.create_revision, out);
        encode_varint(self.version, out);
        encode_varint(self.lease.cast_unsigned(), out);
        encode_varint(self.key.len() as u64, out);
        out.extend_from_slice(self.key);
        out.extend_from_slice(self.value);
    }

    pub(crate) fn decode(encoded: &'a [u8]) -> io::Result<Self> {
        let (author, mut rest) = split_author(encoded)?;
        let mut number = || decode_varint(&mut rest).map_err(|_| corrupt());
        let previous = RowId { revision: number()?, sub: u32::try_from(number()?).map_err(|_| corrupt())? };
        let (create_revision, version, lease) = (number()?, number()?, number()?.cast_signed());
        let key_len = usize::try_from(number()?).map_err(|_| corrupt())?;
        let (key, value) = rest.split_at_checked(key_len).ok_or_else(corrupt)?;
        let previous = match previous {
            RowId { revision: 0, sub: 0 } => None,
            // A compressed row begins like this.
            RowId { revision: 0, .. } => return Err(corrupt()),
            previous => Some(previous),
        };
        Ok(Self { previous, key, create_revision, version, lease, value, author })
    }

    /// Copies the row. Key and value share one allocation.
    pub(crate) fn to_key_value(self, id: RowId) -> KeyValue {
        let both = Bytes::from([self.key, self.value].concat());
        KeyValue {
            key: both.slice(..self.key.len()),
            value: both.slice(self.key.len()..),
            create_revision: self.create_revision,
            mod_revision: id.revision,
            version: self.version,
            lease: self.lease,
        }
    }

    pub(crate) fn to_row(self) -> Row {
        Row {
            previous: self.previous,
            key: Bytes::copy_from_slice(self.key),
            create_revision: self.create_revision,
            version: self.version,
            lease: self.lease,
            value: Bytes::copy_from_slice(self.value),
            author: self.author.map(|author| Arc::new(author.into_owned())),
        }
    }
}

/// The author at the beginning of an encoded row, and the rest of the row.
fn split_author(encoded: &[u8]) -> io::Result<(Option<Author<&str>>, &[u8])> {
    match encoded.split_first_chunk() {
        Some((&BY_EXPIRY, rest)) => Ok((Some(Author::Expiry), rest)),
        Some((&BY_USER, mut rest)) => {
            let len = decode_varint(&mut rest).ok().and_then(|len| usize::try_from(len).ok());
            let (name, rest) = len.and_then(|len| rest.split_at_checked(len)).ok_or_else(corrupt)?;
            Ok((Some(Author::User(str::from_utf8(name).map_err(|_| corrupt())?)), rest))
        }
        _ => Ok((None, encoded)),
    }
}

/// The row with this encoding, as a client sees it. Key and value are parts of `encoded`, not copies.
pub(crate) fn share_row(mut encoded: Bytes, id: RowId) -> io::Result<KeyValue> {
    let RowRef { key, value, create_revision, version, lease, .. } = RowRef::decode(&encoded)?;
    let (key_len, value_len) = (key.len(), value.len());

    // The encoding ends with the key and the value.
    encoded.advance(encoded.len() - key_len - value_len);
    let key = encoded.split_to(key_len);
    Ok(KeyValue { key, value: encoded, create_revision, mod_revision: id.revision, version, lease })
}

fn corrupt() -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, "a row of the database cannot be decoded")
}

/// A change from the history, and the row that the change replaced, for [`crate::Store::replaced`].
#[derive(Clone, Debug)]
pub struct HistoryRow {
    pub change: Change,
    pub(crate) replaced: Option<RowId>,
    pub(crate) author: SharedAuthor,
}

impl HistoryRow {
    pub(crate) fn bytes(&self) -> usize {
        self.change.bytes()
    }
}

/// A part of the history, in order. Only [`crate::HistoryReader::read_part`] splits a revision.
#[derive(Clone, Debug, Default)]
pub struct HistoryPage {
    pub rows: Vec<HistoryRow>,
    /// The page has all changes up to this revision. If more changes follow, this is the last
    /// revision that it completes. Otherwise it is the store's revision at the time of the read.
    pub upto: Revision,
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn a_row_reads_back_as_written(
            previous in proptest::option::of((1u64.., any::<u32>())),
            numbers in any::<(u64, u64, i64)>(),
            key in proptest::collection::vec(any::<u8>(), 0..40),
            value in proptest::collection::vec(any::<u8>(), 0..40),
            author in proptest::option::of(prop_oneof![Just(Author::Expiry), ".{0,200}".prop_map(Author::User)]),
        ) {
            let row = Row {
                previous: previous.map(RowId::from_key),
                key: key.into(),
                create_revision: numbers.0,
                version: numbers.1,
                lease: numbers.2,
                value: value.into(),
                author: author.map(Arc::new),
            };
            let mut encoded = Vec::new();
            row.as_ref().encode(&mut encoded);
            prop_assert_eq!(&RowRef::decode(&encoded).expect("decodes").to_row(), &row);
            let id = RowId::first_of(7);
            prop_assert_eq!(share_row(encoded.into(), id).expect("decodes"), row.to_key_value(id));
        }

        #[test]
        fn garbage_is_refused_and_never_panics(bytes in proptest::collection::vec(any::<u8>(), 0..40)) {
            let _ = RowRef::decode(&bytes);
        }
    }
}
