//! Pins protect the revisions that readers read. Compaction leaves the rows of a pinned revision in
//! the database until the reader is done.
//!
//! A reader pins its revision under the state's lock, while that revision can still be read. A pass
//! of the sweep looks up the lowest pinned revision when the pass begins, and goes no further. A
//! pass that began before the pin is harmless: the goal of that pass was already compacted, so the
//! reader's revision is not below the goal.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;

use super::shared::SharedStore;
use bellwether_base::types::Revision;

#[derive(Default)]
pub(crate) struct Pins {
    /// The number of readers at each revision.
    readers: Mutex<BTreeMap<Revision, usize>>,
    /// True while a sweep waits for a reader.
    holds_sweep: AtomicBool,
}

/// A reader's pin on a revision. The pin ends when this value is dropped.
pub(crate) struct Pin {
    shared: Arc<SharedStore>,
    at: Revision,
}

impl Pins {
    /// The revision up to which rows may be removed, if everything up to `compacted` was compacted.
    pub(super) fn allow(&self, compacted: Revision) -> Revision {
        let readers = self.readers.lock();
        let lowest = readers.first_key_value().map_or(compacted, |(at, _)| *at);
        if lowest < compacted {
            self.holds_sweep.store(true, Ordering::Relaxed);
        }
        lowest.min(compacted)
    }
}

impl Pin {
    /// Pins a revision that can be read. The caller holds the state's lock.
    pub(crate) fn new(shared: &Arc<SharedStore>, at: Revision) -> Self {
        *shared.pins.readers.lock().entry(at).or_default() += 1;
        Self { shared: shared.clone(), at }
    }
}

impl Drop for Pin {
    fn drop(&mut self) {
        let mut readers = self.shared.pins.readers.lock();
        if let Some(count) = readers.get_mut(&self.at) {
            *count -= 1;
            if *count == 0 {
                readers.remove(&self.at);
            }
        }
        // `holds_sweep` is set under the lock that this function still holds.
        if self.shared.pins.holds_sweep.swap(false, Ordering::Relaxed) {
            self.shared.schedule.flush_soon();
        }
    }
}
