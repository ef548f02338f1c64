//! Reads all rows of a view with few requests to the disk, for a start, a backup or a snapshot (docs/adr/0092).

use std::io;
use std::sync::Arc;

use super::compression::StoredRow;
use super::pages::{InOrder, ReadAhead};
use super::tables::View;
use crate::model::RowId;
use bellwether_base::types::Revision;

type OnRows<'a> = dyn FnMut(&mut dyn Iterator<Item = (RowId, &[u8])>) -> io::Result<()> + 'a;

/// Visits the rows after this revision in runs, none of which is empty. A run has consecutive rows in their order, and
/// the runs come in the order of the file.
pub(crate) fn scan_after(view: &View, revision: Revision, each: &mut OnRows<'_>) -> io::Result<()> {
    let is_wanted = |key: &[u8]| RowId::from_stored_key(key).revision > revision;
    let scanned = view.table_of_rows(&is_wanted).and_then(|table| {
        table.scan(&mut |items| {
            let wanted = items.filter(|(key, _)| is_wanted(key));
            let mut run = wanted.map(|(key, row)| (RowId::from_stored_key(key), row)).peekable();
            if run.peek().is_some() { each(&mut run) } else { Ok(()) }
        })
    });
    scanned.map_err(|error| view.corruption.record(error))
}

/// All rows of a view, in their order.
pub(crate) struct AllRows {
    /// Opened for the first row, because consensus begins a snapshot on its own thread, and usually never sends it.
    rows: Option<InOrder>,
    memory: Arc<ReadAhead>,
    read: u64,
    /// Keeps redb from reusing the pages that `rows` reads.
    view: Arc<View>,
}

impl AllRows {
    pub(crate) fn of(view: Arc<View>, memory: Arc<ReadAhead>) -> Self {
        Self { rows: None, memory, read: 0, view }
    }

    pub(crate) fn next(&mut self) -> io::Result<Option<(RowId, StoredRow<'_>)>> {
        let Self { rows, memory, read, view } = self;
        let corrupt = |error| view.corruption.record(error);
        let rows = match rows {
            Some(rows) => rows,
            None => {
                rows.insert(InOrder::new(view.table_of_rows(&|_| true).map_err(corrupt)?, memory.clone()))
            }
        };

        let Some((key, stored)) = rows.next().map_err(corrupt)? else {
            return view.require_row_count(*read).map(|()| None);
        };
        *read += 1;
        Ok(Some((RowId::from_stored_key(key), StoredRow::decode(stored)?)))
    }
}
