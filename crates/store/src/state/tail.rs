//! The tail: changes that are applied but not yet in the database.
//!
//! The tail has one element for each log entry, with the entry's rows and the state right after the
//! entry. So the commands of an entry are never split over two transactions of the database. The
//! elements are shared, so that the worker and readers can use them without the lock and without a
//! copy.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;

use super::leases::LeaseChange;
use super::responses::ResponseChanges;
use super::times::TimeSampleChange;
use crate::model::{AppliedState, RowId, RowRef, TailRow};
use bellwether_base::types::{LogIndex, MemberId, Revision};

/// The approximate memory that a row needs besides its key and value, in bytes.
const ROW_OVERHEAD_BYTES: u64 = 128;
/// The approximate memory that an entry needs besides its rows, in bytes.
const ENTRY_OVERHEAD_BYTES: u64 = 160;

/// The size with which a change counts in the tail, and in [`Times`](crate::Times).
pub fn written_bytes(key: &[u8], value: &[u8]) -> u64 {
    ROW_OVERHEAD_BYTES + (key.len() + value.len()) as u64
}

/// An applied log entry: its rows, in order of their ids, its other changes, and the state after the
/// entry.
#[derive(Default)]
pub(crate) struct TailEntry {
    pub applied: AppliedState,
    pub revision: Revision,
    pub compacted: Revision,
    pub lease_clock_ms: u64,
    pub rows: Vec<(RowId, TailRow)>,
    pub leases: Vec<LeaseChange>,
    pub responses: ResponseChanges,
    pub times: Vec<TimeSampleChange>,
    /// Set if the nodes compare their states right after this entry: the leader that asked for it.
    pub mark: Option<MemberId>,
    pub bytes: u64,
    /// The part of `bytes` that is tombstones.
    pub tombstone_bytes: u64,
}

#[derive(Default)]
pub(crate) struct Tail {
    entries: VecDeque<Arc<TailEntry>>,
    /// The rows of the entry that is being applied. Later commands of the same entry can read these
    /// rows, but they must not be flushed yet.
    open: Vec<(RowId, TailRow)>,
    open_bytes: u64,
    open_tombstone_bytes: u64,
    /// The mark of the entry that is being applied, if it has one.
    open_mark: Option<MemberId>,
    /// The number and the size of the rows in `entries`.
    rows: u64,
    bytes: u64,
    tombstone_bytes: u64,
    overhead_bytes: u64,
    /// The last entry that did more than keep time.
    last_change: LogIndex,
    /// The number of `entries` with a mark.
    marks: usize,
}

impl Tail {
    pub(super) fn rows(&self) -> u64 {
        self.rows
    }

    pub(crate) fn bytes(&self) -> u64 {
        self.bytes
    }

    pub(crate) fn note_change(&mut self, index: LogIndex) {
        self.last_change = index;
    }

    /// Whether it has any entry that is worth a flush.
    pub(crate) fn has_changes(&self) -> bool {
        self.entries.front().is_some_and(|oldest| oldest.is_upto(self.last_change))
    }

    /// The size of the changes alone. Ticks of the lease clock and renewals add nothing, however many gather.
    pub(super) fn change_bytes(&self) -> u64 {
        self.bytes - self.overhead_bytes
    }

    /// The size for which writes may have to wait. Tombstones do not count: there is at most one for each
    /// value, and one large delete would hold up all writes until the database has it.
    pub(crate) fn backlog_bytes(&self) -> u64 {
        self.bytes - self.tombstone_bytes
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    pub(super) fn has_mark(&self) -> bool {
        self.marks > 0
    }

    /// Reserves memory for the rows of an entry with this many commands.
    pub(crate) fn begin_entry(&mut self, commands: usize) {
        self.open.reserve_exact(commands);
    }

    /// Reserves memory for many rows at once. Otherwise the rows are moved each time the memory
    /// grows.
    pub(crate) fn reserve(&mut self, rows: usize) {
        self.open.reserve(rows);
    }

    pub(crate) fn push(&mut self, id: RowId, row: TailRow) {
        let RowRef { key, value, .. } = row.as_ref();
        let bytes = written_bytes(key, value);
        self.open_bytes += bytes;
        if let TailRow::Tombstone { .. } = row {
            self.open_tombstone_bytes += bytes;
        }
        self.open.push((id, row));
    }

    /// Marks the current entry, so that the nodes compare their states right after it.
    pub(crate) fn mark(&mut self, proposer: MemberId) {
        self.open_mark = Some(proposer);
    }

    /// The size of the rows of the current entry.
    pub(crate) fn open_bytes(&self) -> u64 {
        self.open_bytes
    }

    /// Ends a log entry. All rows since the previous entry belong to it, and the mark.
    pub(super) fn end_entry(&mut self, entry: TailEntry) {
        let rows = std::mem::take(&mut self.open);
        let response_bytes =
            entry.responses.added.iter().map(|(_, response)| response.len() as u64).sum::<u64>();
        let bytes = std::mem::take(&mut self.open_bytes) + entry.overhead_bytes() + response_bytes;
        self.overhead_bytes += entry.overhead_bytes();
        self.rows += rows.len() as u64;
        self.bytes += bytes;
        let tombstone_bytes = std::mem::take(&mut self.open_tombstone_bytes);
        self.tombstone_bytes += tombstone_bytes;
        let mark = self.open_mark.take();
        self.marks += usize::from(mark.is_some());
        self.entries.push_back(Arc::new(TailEntry { rows, mark, bytes, tombstone_bytes, ..entry }));
    }

    pub(crate) fn get(&self, id: RowId) -> Option<&TailRow> {
        // The first entry that reached the row's revision is the entry that made the row.
        let place = self.entries.partition_point(|entry| entry.revision < id.revision);
        let rows = self.entries.get(place).map_or(&self.open, |entry| &entry.rows);
        let place = rows.binary_search_by_key(&id, |(id, _)| *id).ok()?;
        rows.get(place).map(|(_, row)| row)
    }

    /// The rows of whole entries before `end`, newest first.
    pub(crate) fn rows_before(&self, end: RowId) -> impl Iterator<Item = &(RowId, TailRow)> {
        let entries = self.entries.partition_point(|entry| entry.revision < end.revision) + 1;
        let newest_first = self.entries.range(..entries.min(self.entries.len())).rev();
        newest_first
            .flat_map(move |entry| entry.rows[..entry.rows.partition_point(|(id, _)| *id < end)].iter().rev())
    }

    /// The stored response with this number.
    pub(crate) fn response(&self, number: u64) -> Option<&Bytes> {
        let place = self.entries.partition_point(|entry| entry.responses.next <= number);
        let added = &self.entries.get(place)?.responses.added;
        let place = added.binary_search_by_key(&number, |(number, _)| *number).ok()?;
        Some(&added[place].1)
    }

    /// The oldest entries with rows from `start` on, and whether more entries follow. The
    /// result ends with the entry that exceeds `limit` rows.
    pub(crate) fn entries_from(&self, start: RowId, limit: usize) -> (Vec<Arc<TailEntry>>, bool) {
        let first = self.entries.partition_point(|entry| entry.revision < start.revision);
        let mut left = self.entries.range(first..);
        let (mut some, mut rows) = (Vec::new(), 0);
        while rows <= limit {
            let Some(entry) = left.next() else { break };
            rows += entry.rows_from(start).len();
            some.push(entry.clone());
        }
        (some, left.len() > 0)
    }

    pub(crate) fn entries(&self) -> Vec<Arc<TailEntry>> {
        self.entries.iter().cloned().collect()
    }

    /// The oldest entries, up to and including `index`. The result ends earlier with the first
    /// entry that has a mark, or with the entry that reaches `max_bytes`.
    pub(crate) fn entries_upto(&self, index: LogIndex, max_bytes: u64) -> Vec<Arc<TailEntry>> {
        let (mut ended, mut bytes) = (false, 0);
        let upto = self.entries.iter().take_while(|entry| {
            let after_end = ended;
            bytes += entry.bytes;
            ended |= entry.mark.is_some() || bytes >= max_bytes;
            !after_end && entry.is_upto(index)
        });
        upto.cloned().collect()
    }

    /// Removes the first `count` entries. Drop the returned entries without holding a lock, because
    /// it takes time to free many values.
    #[must_use]
    pub(crate) fn drop_first(&mut self, count: usize) -> VecDeque<Arc<TailEntry>> {
        let kept = self.entries.split_off(count);
        let dropped = std::mem::replace(&mut self.entries, kept);
        self.rows -= dropped.iter().map(|entry| entry.rows.len() as u64).sum::<u64>();
        self.bytes -= dropped.iter().map(|entry| entry.bytes).sum::<u64>();
        self.tombstone_bytes -= dropped.iter().map(|entry| entry.tombstone_bytes).sum::<u64>();
        self.overhead_bytes -= dropped.iter().map(|entry| entry.overhead_bytes()).sum::<u64>();
        self.marks -= dropped.iter().filter(|entry| entry.mark.is_some()).count();
        dropped
    }
}

impl TailEntry {
    /// The entry's rows from `start` on.
    pub(crate) fn rows_from(&self, start: RowId) -> &[(RowId, TailRow)] {
        &self.rows[self.rows.partition_point(|(id, _)| *id < start)..]
    }

    /// The part of `bytes` that is neither rows nor responses.
    fn overhead_bytes(&self) -> u64 {
        ENTRY_OVERHEAD_BYTES + std::mem::size_of_val(&self.leases[..]) as u64
    }

    fn is_upto(&self, index: LogIndex) -> bool {
        self.applied.last.is_none_or(|last| last.index <= index)
    }
}
