//! Keeps deletions from filling the disk.
//!
//! A deletion writes a tombstone for each key, and frees nothing until it is compacted. It may use the reserve that
//! other writes must leave, but only half of the room that is left. The other half is for members with a little less
//! space, and for the next deletion: a compaction cannot remove the tombstones of the newest revision.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use bellwether_base::env::Disk;
use bellwether_base::error::{Error, Result};
use bellwether_base::free_space;
use bellwether_store::{Deletion, Store};

pub struct DeletionRoom {
    disk: Arc<dyn Disk>,
    store: Store,
    kept_bytes: u64,
    /// True while even the deletion of all keys would fit, so that none has to be measured.
    is_ample: AtomicBool,
    /// The space of the deletions that are admitted, but not applied yet.
    reserved: Arc<AtomicU64>,
}

/// Space for a deletion, which is given back when this is dropped.
pub struct Reservation(Arc<AtomicU64>, u64);

impl Drop for Reservation {
    fn drop(&mut self) {
        self.0.fetch_sub(self.1, Ordering::Relaxed);
    }
}

impl DeletionRoom {
    pub fn new(disk: Arc<dyn Disk>, store: Store, min_free_bytes: u64) -> Self {
        let kept_bytes = free_space::DELETION_BYTES.min(min_free_bytes / 4);
        Self { disk, store, kept_bytes, is_ample: false.into(), reserved: Arc::default() }
    }

    /// Must be called as often as the free space is checked.
    pub fn refresh(&self) {
        self.is_ample.store(self.store.max_tombstone_bytes() < self.limit(), Ordering::Relaxed);
    }

    pub fn is_ample(&self) -> bool {
        self.is_ample.load(Ordering::Relaxed)
    }

    /// The most bytes that all deletions under way may take together.
    fn limit(&self) -> u64 {
        // In this order, rows that are flushed in between count twice rather than not at all.
        let unflushed = self.store.stats().tail_bytes;
        self.disk.free_bytes().map_or(u64::MAX, |free| free.saturating_sub(unflushed + self.kept_bytes) / 2)
    }

    /// Keep the result until the deletions are applied. A deletion that finds no key always fits.
    pub async fn reserve(&self, deletions: Vec<Deletion>) -> Result<Option<Reservation>> {
        if deletions.is_empty() || self.is_ample() {
            return Ok(None);
        }
        let (limit, mut bytes) = (self.limit(), 0);
        for deletion in &deletions {
            bytes += self.store.tombstone_bytes(deletion, limit - bytes).await;
            if bytes > limit {
                return Err(Error::DiskFull);
            }
        }

        // Others may have been admitted or applied during the count.
        let others = self.reserved.fetch_add(bytes, Ordering::Relaxed);
        let reservation = Reservation(self.reserved.clone(), bytes);
        if bytes == 0 || others + bytes <= self.limit() {
            Ok(Some(reservation))
        } else {
            Err(Error::DiskFull)
        }
    }
}
