//! One change as backups store it.

use std::io;
use std::sync::Arc;

use bytes::Bytes;
use prost::{Message, length_delimiter_len};

use super::load::corrupt;
use crate::database::StoredRow;
use crate::model::{Author, Change, HistoryRow, Row, RowId, RowRef};

/// etcd's message `mvccpb.KeyValue`, with two fields for the author. etcd and our older versions skip those.
#[derive(Clone, PartialEq, Message)]
pub(super) struct ChangeRecord {
    #[prost(bytes = "bytes", tag = "1")]
    pub key: Bytes,
    #[prost(int64, tag = "2")]
    pub create_revision: i64,
    #[prost(int64, tag = "3")]
    pub mod_revision: i64,
    #[prost(int64, tag = "4")]
    pub version: i64,
    #[prost(bytes = "bytes", tag = "5")]
    pub value: Bytes,
    #[prost(int64, tag = "6")]
    pub lease: i64,
    /// The tags are far from any that etcd will give to fields of its own.
    #[prost(string, optional, tag = "2001")]
    pub user: Option<String>,
    #[prost(bool, tag = "2002")]
    pub expired: bool,
}

impl ChangeRecord {
    /// A record that has nothing but its author.
    fn by(author: Option<Author<&str>>) -> Self {
        match author {
            Some(Author::User(name)) => Self { user: Some(name.to_owned()), ..Self::default() },
            Some(Author::Expiry) => Self { expired: true, ..Self::default() },
            None => Self::default(),
        }
    }

    /// The row, without its `previous`.
    pub(super) fn into_row(self, is_tombstone: bool) -> io::Result<Row> {
        let Self { key, create_revision, version, value, lease, user, expired, .. } = self;
        let (Ok(create_revision), Ok(version)) = (u64::try_from(create_revision), u64::try_from(version))
        else {
            return Err(corrupt("a key has a negative revision or version"));
        };
        let (create_revision, version) =
            if is_tombstone { (0, 0) } else { (create_revision, version.max(1)) };
        let author = user.map(Author::User).or(expired.then_some(Author::Expiry)).map(Arc::new);
        Ok(Row { previous: None, key, create_revision, version, lease, value, author })
    }
}

/// Appends the record of a row.
pub(super) fn encode(id: RowId, stored: &StoredRow<'_>, out: &mut Vec<u8>) -> io::Result<()> {
    let copy = Bytes::copy_from_slice;
    let record = stored.read(|row| change(id, &row, copy(row.key), copy(row.value)))?;
    record.encode(out).map_err(io::Error::other)
}

/// The number of bytes that [`encode`] appends. Decompresses nothing.
pub(super) fn size_of(id: RowId, stored: &StoredRow<'_>) -> usize {
    let row = stored.without_value();
    let rest = change(id, &row, Bytes::new(), Bytes::new()).encoded_len();
    rest + field_bytes(row.key.len()) + field_bytes(stored.value_len())
}

/// The change in etcd's format. A tombstone only names its key.
fn change(id: RowId, row: &RowRef<'_>, key: Bytes, value: Bytes) -> ChangeRecord {
    let mod_revision = if row.is_tombstone() { 0 } else { id.revision.cast_signed() };
    let (create_revision, version) = (row.create_revision.cast_signed(), row.version.cast_signed());
    let authored = ChangeRecord::by(row.author);
    ChangeRecord { key, create_revision, mod_revision, version, value, lease: row.lease, ..authored }
}

/// The size of a protobuf field with so many bytes. Valid for field numbers up to 15, which take one
/// byte.
fn field_bytes(len: usize) -> usize {
    if len == 0 { 0 } else { 1 + length_delimiter_len(len) + len }
}

impl From<HistoryRow> for ChangeRecord {
    fn from(row: HistoryRow) -> Self {
        let mod_revision = row.change.revision().cast_signed();
        let record = Self { mod_revision, ..Self::by(row.author.as_deref().map(Author::as_ref)) };
        match row.change {
            Change::Delete { key, .. } => Self { key, ..record },
            Change::Put(kv) => Self {
                key: kv.key,
                create_revision: kv.create_revision.cast_signed(),
                version: kv.version.cast_signed(),
                value: kv.value,
                lease: kv.lease,
                ..record
            },
        }
    }
}
