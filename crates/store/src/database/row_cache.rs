//! A cache of rows that were recently read from the database. A row in the cache needs no search in
//! redb's tree and no page from the operating system. Rows never change, so the cache is never out
//! of date. Rows that compaction removed are not read any more, and leave the cache in time.
//!
//! The cache holds canonical encodings, because a decoded small row would take a quarter more memory.

use bytes::Bytes;
use hashbrown::DefaultHashBuilder;
use parking_lot::Mutex;
use quick_cache::unsync::{Cache, DefaultLifecycle};
use quick_cache::{OptionsBuilder, Weighter};

use crate::model::RowId;

/// The memory of a row besides its encoding: its place in the cache, and its reference count.
const ROW_BYTES: usize = 104;
/// The size of a typical row, in bytes. The cache uses it only to decide how many ids of evicted
/// rows it remembers.
const TYPICAL_ROW_BYTES: u64 = 500;
const CACHE_LINE_BYTES: usize = 64;
/// The CPU prefetches the rest of a longer value by itself.
const PREFETCHED_LINES: usize = 8;

pub(crate) struct RowCache(Mutex<Cache<RowId, Bytes, Size, DefaultHashBuilder>>);

#[derive(Clone)]
struct Size;

impl Weighter<RowId, Bytes> for Size {
    fn weight(&self, _: &RowId, row: &Bytes) -> u64 {
        (row.len() + ROW_BYTES) as u64
    }
}

impl RowCache {
    /// Makes a cache of at most `bytes` bytes. The cache takes no memory until a row is read from
    /// the database.
    pub(super) fn new(bytes: u64) -> Self {
        let options = OptionsBuilder::new()
            .weight_capacity(bytes)
            .estimated_items_capacity((bytes / TYPICAL_ROW_BYTES) as usize)
            .build()
            .expect("all that is needed is set");
        let cache =
            Cache::with_options(options, Size, DefaultHashBuilder::default(), DefaultLifecycle::default());
        Self(Mutex::new(cache))
    }

    /// The largest size of the cache, in bytes.
    pub(crate) fn capacity(&self) -> u64 {
        self.0.lock().capacity()
    }

    pub(super) fn get(&self, id: RowId) -> Option<Bytes> {
        self.0.lock().get(&id).cloned()
    }

    /// Loads these rows into the CPU's cache, as the index does with its histories. [`RowCache::get`]
    /// waits for one row after the other, because its lock and reference counts order all memory accesses.
    pub(crate) fn prefetch(&self, ids: impl Iterator<Item = RowId>) {
        let cache = self.0.lock();
        let rows: Vec<&Bytes> = ids.filter_map(|id| cache.peek(&id)).collect();
        let lines = rows.iter().flat_map(|row| row.iter().step_by(CACHE_LINE_BYTES).take(PREFETCHED_LINES));
        std::hint::black_box(lines.fold(0, |all, byte| all ^ byte));
    }

    /// Adds a row. Other rows may have to leave the cache.
    pub(super) fn add(&self, id: RowId, row: Bytes) {
        self.0.lock().insert(id, row);
    }

    /// Removes a row that was corrupted by fault injection.
    pub(super) fn remove(&self, id: RowId) {
        self.0.lock().remove(&id);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn row(revision: u64, bytes: usize) -> (RowId, Bytes) {
        (RowId::first_of(revision), vec![0; bytes].into())
    }

    #[test]
    fn no_more_is_kept_than_there_is_room_for() {
        const BYTES: u64 = 32 << 20;
        const VALUE_BYTES: usize = 100_000;
        let (recent, capacity) = (RowCache::new(BYTES), BYTES / VALUE_BYTES as u64);
        for revision in 1..=2 * capacity {
            let (id, row) = row(revision, VALUE_BYTES);
            recent.add(id, row);
        }
        let kept = (1..=2 * capacity).filter(|revision| recent.get(RowId::first_of(*revision)).is_some());
        let kept = kept.count() as u64;
        assert!(kept <= capacity && kept > capacity / 2, "{kept} rows where {capacity} have room");
        let (id, large) = row(3 * capacity, BYTES as usize);
        recent.add(id, large);
        assert!(recent.get(id).is_none(), "one that would take the place of all others");
    }

    #[test]
    fn without_room_nothing_is_kept() {
        let (recent, (id, row)) = (RowCache::new(0), row(7, 3));
        recent.add(id, row);
        assert_eq!(recent.get(id), None);
    }

    #[test]
    fn a_row_is_what_was_added_until_it_is_removed() {
        let recent = RowCache::new(10_000);
        let (id, row) = row(7, 3);
        assert_eq!(recent.get(id), None);
        recent.add(id, row.clone());
        assert_eq!(recent.get(id), Some(row));
        recent.remove(id);
        assert_eq!(recent.get(id), None);
    }
}
