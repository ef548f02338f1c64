//! Makes the rows of a database from changes that come from elsewhere: from a backup, or from the pages of a corrupt
//! database. Some changes may be missing, so each row's `previous` is set to the last surviving row of its key.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;

use crate::index::{IndexBuilder, Latest, value_len};
use crate::model::{Lease, Row, RowId};

/// Stands in for a lease whose record is missing. The owner can still renew it, and otherwise its keys expire.
pub(super) const SUBSTITUTE_LEASE: Lease = Lease { ttl_s: 60, deadline_ms: 60_000 };

#[derive(Default)]
pub(super) struct Relinker {
    pub index: IndexBuilder,
    /// The keys that exist and have a lease.
    leased: BTreeMap<Bytes, i64>,
}

impl Relinker {
    /// Returns the row with `previous` set. `None` for the deletion of a key whose earlier rows are missing.
    pub(super) fn link(&mut self, id: RowId, row: Row) -> Option<Row> {
        let is_tombstone = row.version == 0;
        let Row { create_revision, version, .. } = row;
        let latest = Latest { id, create_revision, version, value_len: value_len(row.value.len()) };
        let made = self.index.update(&row.key, |before| match is_tombstone && before.is_none() {
            true => Err(()),
            false => Ok(latest),
        });
        let (before, _) = made.ok()?;

        if is_tombstone || row.lease == 0 {
            self.leased.remove(&row.key);
        } else {
            // A copy, because the key may share its memory with a whole page of values.
            self.leased.insert(Bytes::copy_from_slice(&row.key), row.lease);
        }
        Some(match before {
            Some(before) if is_tombstone => Row::tombstone(row.key, before.id, row.author),
            before => Row { previous: before.map(|before| before.id), ..row },
        })
    }

    /// The leases of the keys that exist.
    pub(super) fn leases(&self) -> BTreeSet<i64> {
        self.leased.values().copied().collect()
    }
}
