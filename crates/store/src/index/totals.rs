//! Sums over the whole index, which are kept current so that nobody has to visit all keys for them.

use std::ops::RangeInclusive;

use super::{History, Older};
use crate::tombstones::cost;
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

    pub(crate) fn over(revisions: RangeInclusive<Revision>) -> Self {
        let (oldest, newest) = revisions.into_inner();
        let shift = (newest.saturating_sub(oldest) / Self::PERIODS + 1).next_power_of_two().ilog2();
        Self { oldest, shift, growth: vec![0; Self::PERIODS as usize] }
    }

    pub(crate) fn add(&mut self, key: &[u8], history: &History) {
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

    pub(crate) fn peak(&self) -> u64 {
        let (mut live, mut peak) = (0, 0);
        for growth in &self.growth {
            live += growth;
            peak = peak.max(live);
        }
        peak.cast_unsigned()
    }
}
