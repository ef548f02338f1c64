//! Keeps deletions from filling the disk.
//!
//! A deletion writes a tombstone for each key, and frees nothing until it is compacted. So deletions may use the reserve
//! that other writes must leave, but only down to a *floor*. The leader knows only its own disk, and the floor is for
//! members that have less space.
//!
//! Below the floor, locks must still be released, and deleting is the way to make room. So the tombstones may still
//! grow by a small *allowance*, which only a compaction renews. For example, the leader has 24 MiB free when many keys
//! expire. It deletes keys until it has 15 MiB, and a follower that had 18 MiB keeps 9. The other keys wait.
//!
//! One deletion may take only half of the room that is left, because a compaction cannot remove the tombstones of the
//! newest revision, and the next deletion must fit beside them.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use futures::FutureExt;

use bellwether_base::env::Disk;
use bellwether_base::error::{Error, Result};
use bellwether_base::free_space;
use bellwether_store::{Deletion, Store, queue_of};

/// The growth of the tombstones below the floor: some ten thousand locks.
const ALLOWANCE_BYTES: u64 = 1 << 20;
/// A node that starts below the floor may have used its allowance before, so each restart adds only this much.
const ALLOWANCE_AT_BOOT_BYTES: u64 = ALLOWANCE_BYTES / 8;
/// Expiries leave this much of the allowance, so that a backlog of them keeps no client from releasing its lock.
const KEPT_FOR_CLIENTS_BYTES: u64 = ALLOWANCE_AT_BOOT_BYTES / 2;
/// The keys of a lease among which a lock is looked for. A session has few.
const SESSION_KEYS: usize = 16;

pub(crate) struct DeletionRoom {
    disk: Arc<dyn Disk>,
    store: Store,
    floor_bytes: u64,
    /// The free space that not even the allowance may use.
    kept_bytes: u64,
    /// The size that the store's tombstones may reach below the floor. Followers track it too, so that a change of the
    /// leader renews nothing.
    max_stored_bytes: AtomicU64,
    /// True while even the deletion of all keys would fit, so that none has to be measured.
    is_ample: AtomicBool,
    /// The space of the deletions that are admitted, but not applied yet.
    reserved: Arc<AtomicU64>,
}

/// Space for a deletion, which is given back when this is dropped.
pub(crate) struct Reservation(Arc<AtomicU64>, u64);

impl Drop for Reservation {
    fn drop(&mut self) {
        self.0.fetch_sub(self.1, Ordering::Relaxed);
    }
}

impl DeletionRoom {
    pub(crate) fn new(disk: Arc<dyn Disk>, store: Store, min_free_bytes: u64) -> Self {
        let floor_bytes = free_space::DELETION_FLOOR_BYTES.min(min_free_bytes / 4);
        let max_stored_bytes = ALLOWANCE_BYTES.max(store.stored_tombstone_bytes() + ALLOWANCE_AT_BOOT_BYTES);
        Self {
            disk,
            store,
            floor_bytes,
            kept_bytes: free_space::DELETION_BYTES.min(floor_bytes),
            max_stored_bytes: max_stored_bytes.into(),
            is_ample: false.into(),
            reserved: Arc::default(),
        }
    }

    /// Must be called as often as the free space is checked.
    pub(crate) fn refresh(&self) {
        self.renew_allowance();
        self.is_ample.store(self.store.max_tombstone_bytes() < self.limit(0), Ordering::Relaxed);
    }

    fn renew_allowance(&self) {
        let renewed = self.store.stored_tombstone_bytes() + ALLOWANCE_BYTES;
        if self.free_bytes() >= self.floor_bytes || self.is_fully_compacted() {
            self.max_stored_bytes.store(renewed, Ordering::Relaxed);
        } else {
            self.max_stored_bytes.fetch_min(renewed, Ordering::Relaxed);
        }
    }

    /// The remaining tombstones, however many, then go only after another deletion has made a newer revision.
    fn is_fully_compacted(&self) -> bool {
        let (revision, compacted) = self.store.revisions();
        revision == compacted && self.store.swept(compacted).now_or_never().is_some()
    }

    pub(crate) fn is_ample(&self) -> bool {
        self.is_ample.load(Ordering::Relaxed)
    }

    /// The free space once the applied changes have reached the database.
    fn free_bytes(&self) -> u64 {
        // In this order, rows that are flushed in between count twice rather than not at all.
        let unflushed = self.store.stats().tail_bytes;
        self.disk.free_bytes().map_or(u64::MAX, |free| free.saturating_sub(unflushed))
    }

    /// The most bytes that all deletions under way may take together, if they must leave `spared` of the allowance.
    fn limit(&self, spared: u64) -> u64 {
        let free = self.free_bytes();
        let max_stored = self.max_stored_bytes.load(Ordering::Relaxed);
        let allowance = max_stored.saturating_sub(self.store.stored_tombstone_bytes() + spared);
        let below_floor = allowance.min(free.saturating_sub(self.kept_bytes));
        free.saturating_sub(self.floor_bytes).max(below_floor) / 2
    }

    /// Keep the result until the deletions are applied. A deletion that finds no key always fits.
    pub(crate) async fn reserve(&self, deletions: Vec<Deletion>) -> Result<Option<Reservation>> {
        self.reserve_sparing(&deletions, 0).await
    }

    pub(crate) async fn reserve_for_expiry(&self, lease: i64) -> Result<Option<Reservation>> {
        if self.is_ample() {
            return Ok(None);
        }

        // Clients wait for the lock of a dead holder, so its end may take half of their share.
        let keys = self.store.lease_keys(lease, None, SESSION_KEYS);
        let has_lock = keys.iter().any(|key| queue_of(key, lease).is_some());
        let spared = if has_lock { KEPT_FOR_CLIENTS_BYTES / 2 } else { KEPT_FOR_CLIENTS_BYTES };
        self.reserve_sparing(&[Deletion::Lease(lease)], spared).await
    }

    async fn reserve_sparing(&self, deletions: &[Deletion], spared: u64) -> Result<Option<Reservation>> {
        if deletions.is_empty() || self.is_ample() {
            return Ok(None);
        }
        // A client may have compacted since the last refresh.
        self.renew_allowance();

        let (limit, mut bytes) = (self.limit(spared), 0);
        for deletion in deletions {
            bytes += self.store.tombstone_bytes(deletion, limit - bytes).await;
            if bytes > limit {
                return Err(Error::DiskFull);
            }
        }

        // Others may have been admitted or applied during the count.
        let others = self.reserved.fetch_add(bytes, Ordering::Relaxed);
        let reservation = Reservation(self.reserved.clone(), bytes);
        if bytes == 0 || others + bytes <= self.limit(spared) {
            Ok(Some(reservation))
        } else {
            Err(Error::DiskFull)
        }
    }
}
