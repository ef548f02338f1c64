//! The memory of the key index, and of changes that the database does not have yet. The store only counts it, and its
//! callers compact or wait.

use std::sync::atomic::Ordering;

use crate::Store;
use crate::index::{History, IndexMemory};
use crate::model::KeyRange;
use crate::read::Pace;
use bellwether_base::types::Revision;

/// While memory is short, the tail gets this fraction of its budget. Its keys are in the index, too, and no sweep can
/// remove them before their flush.
const SHORT_OF_MEMORY_DIVISOR: u64 = 4;
/// The number of keys that are visited under one lock of the state: some tens of microseconds.
const KEYS_PER_LOCK: usize = 256;

impl Store {
    pub fn index_memory(&self) -> IndexMemory {
        self.inner.shared.state.read().index.memory()
    }

    /// The most by which the index grows if these keys get their values of this revision again.
    pub async fn index_growth_by_revert(&self, range: KeyRange, revision: Revision, pace: &impl Pace) -> u64 {
        self.sum_over_index(range, pace, |_, history| history.growth_by_revert(revision)).await
    }

    /// The memory of the index that a compaction at this revision would free.
    pub async fn index_bytes_freed_by(&self, revision: Revision, pace: &impl Pace) -> u64 {
        let freed = |key: &[u8], history: &History| history.freed_by_compaction(key, revision);
        self.sum_over_index(KeyRange::default(), pace, freed).await
    }

    /// The keys may change between two steps, so the sum is an estimate.
    async fn sum_over_index(
        &self,
        range: KeyRange,
        pace: &impl Pace,
        of: impl Fn(&[u8], &History) -> u64,
    ) -> u64 {
        let (mut left, mut sum) = (Some(range), 0);
        while let Some(range) = left {
            pace.next_step().await;
            let state = self.inner.shared.state.read();
            let mut keys = state.index.range(&range);
            sum += keys.by_ref().take(KEYS_PER_LOCK).map(|(key, history)| of(key, history)).sum::<u64>();
            left = keys.next().map(|(key, _)| range.starting_at(key));
        }
        sum
    }

    /// Whether the index still has versions that a compaction has discarded.
    pub fn is_sweeping(&self) -> bool {
        let state = self.inner.shared.state.read();
        state.view.meta.sweep().is_behind(state.compacted)
    }

    /// While this is set, writes that would outrun a sweep wait for it.
    pub fn set_short_of_memory(&self, is_short: bool) {
        self.inner.shared.is_short_of_memory.store(is_short, Ordering::Relaxed);
    }

    /// The size of the changes that are applied but not yet in the database, without deletions.
    pub fn tail_bytes(&self) -> u64 {
        self.inner.shared.tail_bytes.load(Ordering::Relaxed)
    }

    /// Sets the memory for changes that are not in the database yet, and likewise for the leases of deleted keys.
    /// It is unlimited until then.
    pub fn set_budget(&self, bytes: u64) {
        self.inner.shared.tail_budget.store(bytes, Ordering::Relaxed);
    }

    /// Sets the memory for the rows that all backups and snapshots together read ahead.
    pub fn set_read_ahead(&self, bytes: u64) {
        self.inner.shared.read_ahead.set_limit(bytes);
    }

    /// Whether further changes must wait for the disk, if so many bytes are on their way to the store already.
    pub fn is_over_budget(&self, coming_bytes: u64) -> bool {
        let shared = &self.inner.shared;
        let divisor =
            if shared.is_short_of_memory.load(Ordering::Relaxed) { SHORT_OF_MEMORY_DIVISOR } else { 1 };
        self.tail_bytes() + coming_bytes > shared.tail_budget.load(Ordering::Relaxed) / divisor
    }
}
