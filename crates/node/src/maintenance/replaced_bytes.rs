//! Measures how many bytes a compaction would free.
//!
//! The history knows only what each change has written, but a compaction frees what the change has *replaced*. For
//! example, deleting a large value writes almost nothing, and a thousand increments beside large values free almost
//! nothing. Measuring costs a read for each change, so it is done only when the store is nearly full.

use std::collections::VecDeque;

use bellwether_base::types::Revision;
use bellwether_store::{Change, HistoryRow, PageLimit, ReadError, Store};

const PAGE: PageLimit = PageLimit { rows: 128, bytes: 1 << 20 };
/// The approximate size of a row without its key and value.
const ROW_BYTES: usize = 8;
/// Counts are merged up to this size, so that a long history needs few of them.
const MERGED_BYTES: u64 = 64 << 10;

#[derive(Default)]
pub(crate) struct ReplacedBytes {
    /// The changes up to this revision are counted.
    reached: Revision,
    /// The last revision and the replaced bytes of each stretch of changes, oldest first.
    counts: VecDeque<(Revision, u64)>,
}

impl ReplacedBytes {
    /// Continues to count, until it has reached the newest change or more than `enough` bytes. Returns the bytes.
    pub(crate) fn measure(&mut self, store: &Store, enough: u64) -> Result<u64, ReadError> {
        let (newest, compacted) = store.revisions();
        self.counts.retain(|(last, _)| *last > compacted);
        self.reached = self.reached.max(compacted);

        let mut total = self.counts.iter().map(|(_, bytes)| bytes).sum();
        while self.reached < newest && total <= enough {
            let page = store.history(self.reached, PAGE)?;
            let bytes = page.rows.iter().map(|row| freed_by(store, row)).sum::<Result<u64, _>>()?;
            let merged = self.counts.pop_back_if(|(_, bytes)| *bytes < MERGED_BYTES).map_or(0, |(_, it)| it);
            self.counts.push_back((page.upto, merged + bytes));
            self.reached = page.upto;
            total += bytes;
        }
        Ok(total)
    }
}

/// Reads one old value at a time, because a single deletion may have replaced all of them.
fn freed_by(store: &Store, row: &HistoryRow) -> Result<u64, ReadError> {
    let old = store.replaced(&[row])?.pop().flatten();
    let old_bytes = old.map_or(0, |old| ROW_BYTES + old.key.len() + old.value.len());
    let tombstone_bytes = match &row.change {
        Change::Delete { key, .. } => ROW_BYTES + key.len(),
        Change::Put(_) => 0,
    };
    Ok((old_bytes + tombstone_bytes) as u64)
}
