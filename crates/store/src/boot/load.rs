//! Loads the state that the database holds, at a boot and after a snapshot.
//!
//! Most of the work is the key index, which needs every row that no `checkpoint` has. Compactions scatter the rows
//! over the file, so reading them in the order of their revisions would cost a request to the disk for each page.
//! They are read in the order of the file instead, and the index sorts the versions of each key at the end.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use crate::database::{StoredRow, View, all_rows};
use crate::index::{IndexBuilder, KeyIndex, Latest};
use crate::model::{Key, RowId};
use crate::state::{Leases, ResponseCache, StoreState, Tail, Times};
use bellwether_base::env::workers::Workers;
use bellwether_base::error::invalid;
use bellwether_base::types::Revision;

/// The number of rows that one step reads from the database while the previous step fills the index.
const VERSIONS_PER_STEP: usize = 500;

/// The parts of a row that the index needs.
pub(crate) struct LoadedRow {
    key: Key,
    version: Latest,
    lease: i64,
}

impl LoadedRow {
    pub(crate) fn decode(id: RowId, encoded: &[u8]) -> io::Result<Self> {
        let stored = StoredRow::decode(encoded)?;
        let row = stored.without_value();
        Ok(Self { key: Key::from(row.key), version: Latest::of(id, &stored), lease: row.lease })
    }
}

/// The keys that are loaded so far.
#[derive(Default)]
pub(crate) struct LoadedKeys {
    pub index: IndexBuilder,
    /// The keys whose newest version has a lease.
    pub leased: BTreeMap<Key, i64>,
}

impl LoadedKeys {
    /// Adds rows, in any order.
    pub(crate) fn add(&mut self, rows: Vec<LoadedRow>) {
        self.index.prefetch(rows.iter().map(|row| &row.key));
        for LoadedRow { key, version, lease } in rows {
            if self.index.add(&key, version) {
                match lease {
                    0 => self.leased.remove(&key),
                    _ => self.leased.insert(key, lease),
                };
            }
        }
    }

    /// Makes the index and the leases, once all rows of the view are added.
    pub(crate) fn finish(self, view: &View) -> io::Result<(KeyIndex, Leases)> {
        let index = self.index.in_order(view.meta.compacted..=view.meta.revision);

        // Each version is a row of the database. So nearly any mistake makes the two counts differ.
        let (versions, rows) = (index.size().1, view.row_count()?);
        if versions != rows {
            return Err(invalid(format!("it yields {versions} rows, but the database has {rows}")));
        }

        let mut leases = Leases::load(view.meta.lease_clock_ms, view.all_leases()?);
        for (key, lease) in self.leased {
            let latest = index.latest(&key).ok_or_else(|| invalid("a deleted key has a lease"))?;
            leases.attach(&key, lease, latest.create_revision);
        }
        Ok((index, leases))
    }
}

impl StoreState {
    /// Loads the state from all rows.
    pub(crate) fn load(view: Arc<View>, workers: &Workers) -> io::Result<Self> {
        Self::continued(view, LoadedKeys::default(), 0, workers)
    }

    /// Loads the state from `keys`, which has the rows up to revision `upto`, and from the later rows.
    pub(super) fn continued(
        view: Arc<View>,
        mut keys: LoadedKeys,
        upto: Revision,
        workers: &Workers,
    ) -> io::Result<Self> {
        let read = |add: &mut dyn FnMut(Vec<LoadedRow>) -> io::Result<()>| {
            let mut rows = Vec::with_capacity(VERSIONS_PER_STEP);
            all_rows::scan_after(&view, upto, &mut |run| {
                for (id, encoded) in run {
                    rows.push(LoadedRow::decode(id, encoded)?);
                    if rows.len() == VERSIONS_PER_STEP {
                        add(std::mem::replace(&mut rows, Vec::with_capacity(VERSIONS_PER_STEP)))?;
                    }
                }
                Ok(())
            })?;
            add(rows)
        };

        // One stage reads the rows while the other adds them to the index.
        let mut rows_read = 0;
        workers.pipe("rows", read, |rows| {
            rows_read += rows.len() as u64;
            keys.add(rows);
            Ok(())
        })?;

        let (index, leases) = keys.finish(&view)?;
        Ok(Self {
            index,
            leases,
            responses: ResponseCache::load(view.response_headers()?)?,
            times: Times::load(view.times()?),
            rows_read,
            tail: Tail::default(),
            applied: view.meta.applied(),
            revision: view.meta.revision,
            visible: view.meta.revision,
            compacted: view.meta.compacted,
            compacted_before: view.meta.compacted,
            needs_replies: false,
            view,
        })
    }
}
