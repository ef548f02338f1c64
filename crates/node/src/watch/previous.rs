//! Reads the values that changes have replaced, for the watchers that want them.
//!
//! These can be far larger than the changes: the deletion of a folder has no values, but has replaced all of them.

use bellwether_base::types::Revision;
use bellwether_store::{HistoryRow, KeyValue, ReadError};

/// So many values are read before their size is looked at.
const STEP_ROWS: usize = 4;

pub(super) struct Previous {
    /// One for each of the first rows.
    pub values: Vec<Option<KeyValue>>,
    /// If rows are left out, the page must end with this revision.
    pub cut: Option<Revision>,
}

/// Reads the values for whole revisions, until they have `page_bytes`.
///
/// A revision is never split. If the first one alone has more than `max_bytes`, it counts as compacted. Its watchers then
/// read their keys again, which they can do in pages.
pub(super) fn read(
    rows: &[&HistoryRow],
    page_bytes: usize,
    max_bytes: usize,
    replaced: impl Fn(&[&HistoryRow]) -> Result<Vec<Option<KeyValue>>, ReadError>,
) -> Result<Previous, ReadError> {
    let (mut values, mut bytes) = (Vec::with_capacity(rows.len()), 0);
    for step in rows.chunks(STEP_ROWS) {
        let (first, next) = (rows[0].change.revision(), step[0].change.revision());
        if bytes > page_bytes && next > first {
            values.truncate(rows.partition_point(|row| row.change.revision() < next));
            return Ok(Previous { values, cut: Some(next - 1) });
        }
        if bytes > max_bytes {
            tracing::warn!(
                "Cancelling the watches that want the previous values of revision {first}: these do not fit into this node's memory"
            );
            return Err(ReadError::Compacted { oldest: first + 1 });
        }

        let read = replaced(step)?;
        bytes += read.iter().flatten().map(|kv| kv.value.len()).sum::<usize>();
        values.extend(read);
    }
    Ok(Previous { values, cut: None })
}
