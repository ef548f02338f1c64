//! Sums over the whole index, which are kept current so that nobody has to visit all keys for them.

use std::ops::RangeInclusive;

use super::{History, Older};
use crate::database::tombstones::cost;
use bellwether_base::types::Revision;

/// The memory of a key with up to two versions: its slot, its place in the order, and its share of a hash table.
const KEY_BYTES: u64 = 130;
/// Longer keys have an allocation of their own.
const MAX_INLINE_KEY_BYTES: usize = 23;
/// The reference count of that allocation, and the allocator's rounding.
const ALLOCATION_BYTES: u64 = 46;
/// The memory of each further version, including the spare capacity of its queue.
const VERSION_BYTES: u64 = 20;

/// An estimate of the memory that the key index takes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct IndexMemory {
    /// The keys that exist now.
    pub live_bytes: u64,
    /// Deleted keys and old versions, which a compaction frees. A deletion only moves a key's bytes here.
    pub history_bytes: u64,
    /// The highest `live_bytes` since the index was loaded, or in the history that it had then.
    pub peak_live_bytes: u64,
}

impl IndexMemory {
    /// Counts a change that is only planned, of a key that is in the index.
    pub fn add_change(&mut self, key: &[u8], was_live: bool, is_live: bool) {
        assert!(was_live || is_live, "only a key that exists can be deleted");
        let key_bytes = memory_of(key);
        if is_live {
            self.history_bytes += growth_by_put(was_live);
        }
        // The plan may be older or newer than these sums, so they may lack the key.
        if !was_live {
            self.live_bytes += key_bytes;
            self.history_bytes = self.history_bytes.saturating_sub(key_bytes);
        } else if !is_live {
            self.live_bytes = self.live_bytes.saturating_sub(key_bytes);
            self.history_bytes += key_bytes;
        }
        self.peak_live_bytes = self.peak_live_bytes.max(self.live_bytes);
    }
}

/// A deleted key has its last value and its tombstone in its slot. A put makes further versions of both.
fn growth_by_put(was_live: bool) -> u64 {
    if was_live { VERSION_BYTES } else { 2 * VERSION_BYTES }
}

impl History {
    /// The memory that it would take to write the value of this revision again. 0 if there is nothing to write.
    pub(crate) fn growth_by_revert(&self, revision: Revision) -> u64 {
        let latest = self.latest();
        let is_replaced = self.find(Some(revision)).is_some_and(|id| id != latest.id);
        if is_replaced { growth_by_put(latest.is_live()) } else { 0 }
    }

    /// The memory that a compaction at this revision would free.
    pub(crate) fn freed_by_compaction(&self, key: &[u8], revision: Revision) -> u64 {
        let mut versions = self.newest_before(revision + 1).peekable();
        // The value at that revision stays, and so does a deletion that the revision itself has made.
        versions.next_if(|newest| newest.is_live() || newest.id().revision == revision);
        match versions.count() as u64 {
            all if all == self.versions() => memory_of(key) + all.saturating_sub(2) * VERSION_BYTES,
            some => some * VERSION_BYTES,
        }
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Totals {
    /// The number of versions of all keys together.
    pub versions: u64,
    /// The disk space of those versions that are tombstones.
    pub tombstone_bytes: u64,
    /// The memory of the keys that exist now.
    pub live_key_bytes: u64,
    /// The number and the memory of the keys whose newest version is a tombstone.
    deleted_keys: u64,
    deleted_key_bytes: u64,
}

fn memory_of(key: &[u8]) -> u64 {
    KEY_BYTES + if key.len() > MAX_INLINE_KEY_BYTES { ALLOCATION_BYTES + key.len() as u64 } else { 0 }
}

impl Totals {
    /// Counts a key with all its versions.
    pub(super) fn add_history(&mut self, key: &[u8], history: &History) {
        self.versions += history.versions();
        self.tombstone_bytes += history.tombstones() * cost(key);
        self.add_key(key, history.latest().is_live());
    }

    /// Counts a new version. `was_live` describes the version before it, and is `None` if the key is new.
    pub(super) fn add_version(&mut self, key: &[u8], was_live: Option<bool>, is_live: bool) {
        self.versions += 1;
        if !is_live {
            self.tombstone_bytes += cost(key);
        }

        if was_live != Some(is_live) {
            if let Some(was_live) = was_live {
                self.remove_key(key, was_live);
            }
            self.add_key(key, is_live);
        }
    }

    pub(super) fn remove_version(&mut self, key: &[u8], is_live: bool) {
        self.versions -= 1;
        if !is_live {
            self.tombstone_bytes -= cost(key);
        }
    }

    fn add_key(&mut self, key: &[u8], is_live: bool) {
        if is_live {
            self.live_key_bytes += memory_of(key);
        } else {
            self.deleted_keys += 1;
            self.deleted_key_bytes += memory_of(key);
        }
    }

    pub(super) fn remove_key(&mut self, key: &[u8], is_live: bool) {
        if is_live {
            self.live_key_bytes -= memory_of(key);
        } else {
            self.deleted_keys -= 1;
            self.deleted_key_bytes -= memory_of(key);
        }
    }

    /// `keys` is the number of all keys, including deleted ones.
    pub(super) fn memory(&self, keys: u64, peak_live_bytes: u64) -> IndexMemory {
        // The slot of a deleted key holds its last value, too, until the sweep removes that.
        let further_versions = self.versions.saturating_sub(keys + self.deleted_keys);
        IndexMemory {
            live_bytes: self.live_key_bytes,
            history_bytes: self.deleted_key_bytes + further_versions * VERSION_BYTES,
            peak_live_bytes,
        }
    }
}

/// The memory of the existing keys over the course of the history. A restart after a mistaken deletion needs its peak,
/// or the history that can undo the deletion would exceed its budget.
pub(super) struct LiveTimeline {
    oldest: Revision,
    /// A period has two to the power of this many revisions.
    shift: u32,
    /// The growth in each period. A key that comes and goes within one period does not count.
    growth: Vec<i64>,
}

impl LiveTimeline {
    const PERIODS: u64 = 4096;

    pub(super) fn over(revisions: RangeInclusive<Revision>) -> Self {
        let (oldest, newest) = revisions.into_inner();
        let shift = (newest.saturating_sub(oldest) / Self::PERIODS + 1).next_power_of_two().ilog2();
        Self { oldest, shift, growth: vec![0; Self::PERIODS as usize] }
    }

    pub(super) fn add(&mut self, key: &[u8], history: &History) {
        let (bytes, latest) = (memory_of(key).cast_signed(), history.latest());
        let mut is_live = false;
        for version in history.older().chain([Older::new(latest.id, latest.is_live())]) {
            if version.is_live() != is_live {
                is_live = version.is_live();
                let period = version.id().revision.saturating_sub(self.oldest) >> self.shift;
                self.growth[period.min(Self::PERIODS - 1) as usize] += if is_live { bytes } else { -bytes };
            }
        }
    }

    pub(super) fn peak(&self) -> u64 {
        let (mut live, mut peak) = (0, 0);
        for growth in &self.growth {
            live += growth;
            peak = peak.max(live);
        }
        peak.cast_unsigned()
    }
}
