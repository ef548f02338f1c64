//! The newest entries in memory, for apply and replication.

use std::collections::VecDeque;

use super::Entry;
use bellwether_base::types::LogIndex;

/// The approximate memory that an entry needs besides its payload.
const ENTRY_OVERHEAD_BYTES: usize = 64;

/// Consecutive entries up to the last one of the log. The cache may be empty.
#[derive(Debug)]
pub(super) struct Cache {
    entries: VecDeque<Entry>,
    bytes: usize,
    max_bytes: usize,
}

fn cost(entry: &Entry) -> usize {
    ENTRY_OVERHEAD_BYTES + entry.payload.len()
}

impl Cache {
    pub(crate) fn new(max_bytes: usize) -> Self {
        Self { entries: VecDeque::new(), bytes: 0, max_bytes }
    }

    pub(crate) fn push(&mut self, entry: Entry) {
        self.bytes += cost(&entry);
        self.entries.push_back(entry);
    }

    fn first(&self) -> Option<LogIndex> {
        self.entries.front().map(|entry| entry.id.index)
    }

    pub(crate) fn get(&self, index: LogIndex) -> Option<&Entry> {
        self.entries.get(usize::try_from(index.checked_sub(self.first()?)?).ok()?)
    }

    /// Removes the entries from index `end` on.
    pub(crate) fn truncate(&mut self, end: LogIndex) {
        while let Some(entry) = self.entries.pop_back_if(|entry| entry.id.index >= end) {
            self.bytes -= cost(&entry);
        }
    }

    pub(crate) fn purge(&mut self, upto: LogIndex) {
        while let Some(entry) = self.entries.pop_front_if(|entry| entry.id.index <= upto) {
            self.bytes -= cost(&entry);
        }
    }

    /// Drops the oldest entries while the cache is too large. Entries that are not on disk yet are kept.
    pub(crate) fn evict(&mut self, on_disk: impl Fn(LogIndex) -> bool) {
        while self.bytes > self.max_bytes {
            let Some(entry) = self.entries.pop_front_if(|entry| on_disk(entry.id.index)) else { break };
            self.bytes -= cost(&entry);
        }
    }
}
