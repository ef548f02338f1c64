//! The memory of the key index, and of changes that the database does not have yet. The store only counts it, and its
//! callers compact or wait.

use std::sync::atomic::Ordering;

use super::{IndexMemory, Store};

/// While memory is short, the tail gets this fraction of its budget. Its keys are in the index, too, and no sweep can
/// remove them before their flush.
const SHORT_OF_MEMORY_DIVISOR: u64 = 4;

impl Store {
    pub fn index_memory(&self) -> IndexMemory {
        self.inner.shared.state.read().index.memory()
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

    /// Whether further changes must wait for the disk, if so many bytes are on their way to the store already.
    pub fn is_over_budget(&self, coming_bytes: u64) -> bool {
        let shared = &self.inner.shared;
        let divisor =
            if shared.is_short_of_memory.load(Ordering::Relaxed) { SHORT_OF_MEMORY_DIVISOR } else { 1 };
        self.tail_bytes() + coming_bytes > shared.tail_budget.load(Ordering::Relaxed) / divisor
    }
}
