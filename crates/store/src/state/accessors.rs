//! The methods of [`Store`] that report a part of its state without reading any row.

use std::io;
use std::sync::atomic::Ordering;

use bytes::Bytes;

use super::times::Times;
use crate::Store;
use crate::model::{AppliedState, Lease, StoreStats, Users};
use bellwether_base::types::Revision;

impl Store {
    /// The fatal error that stopped the store, if there is one.
    pub fn failure(&self) -> Option<io::Error> {
        self.inner.shared.check().err()
    }

    pub fn applied(&self) -> AppliedState {
        self.inner.shared.state.read().applied.clone()
    }

    /// The applied state that the database has on disk.
    pub fn durable(&self) -> AppliedState {
        self.inner.shared.state.read().view.meta.applied()
    }

    pub fn revision(&self) -> Revision {
        self.revisions().0
    }

    /// The newest revision and the oldest readable one. The oldest is 0 if nothing was compacted.
    pub fn revisions(&self) -> (Revision, Revision) {
        let state = self.inner.shared.state.read();
        (state.visible, state.compacted)
    }

    /// The leader's time when the revision was made, in milliseconds since 1970. `None` if there is no
    /// such revision yet, or if an older version of this program made it.
    pub fn time_of(&self, revision: Revision) -> Option<u64> {
        let state = self.inner.shared.state.read();
        state.times.of(revision).filter(|_| revision <= state.visible)
    }

    /// Calls `read` with the times of all revisions. `read` must be quick, because writes wait for it.
    pub fn with_times<T>(&self, read: impl FnOnce(&Times) -> T) -> T {
        read(&self.inner.shared.state.read().times)
    }

    /// The length of the key's newest value, or 0 if the key is missing.
    pub fn value_len(&self, key: &[u8]) -> usize {
        self.inner.shared.state.read().index.latest(key).map_or(0, |latest| latest.value_len as usize)
    }

    /// Whether authentication is on.
    pub fn auth_enabled(&self) -> bool {
        self.auth_revision() != 0
    }

    /// A number that changes whenever users or their permissions change, or 0 while authentication
    /// is off.
    pub fn auth_revision(&self) -> u64 {
        self.inner.shared.auth_revision.load(Ordering::Acquire)
    }

    /// The newest format of all log entries that were applied.
    pub fn newest_format(&self) -> u32 {
        self.inner.shared.state.read().applied.format
    }

    pub fn users(&self) -> Users {
        self.inner.shared.state.read().applied.users.clone()
    }

    /// The lease clock in milliseconds, as of the last applied entry.
    pub fn lease_clock_ms(&self) -> u64 {
        self.inner.shared.state.read().leases.clock_ms()
    }

    pub fn lease(&self, id: i64) -> Option<Lease> {
        self.inner.shared.state.read().leases.get(id)
    }

    /// The first keys of the lease after `after`, in order. `None` starts at the first key.
    pub fn lease_keys(&self, id: i64, after: Option<&Bytes>, limit: usize) -> Vec<Bytes> {
        self.inner.shared.state.read().leases.keys_after(id, after).take(limit).cloned().collect()
    }

    /// Leases and their deadlines, ordered by deadline. The result starts after `after`, or with
    /// the first lease if `after` is `None`.
    pub fn leases_by_deadline(&self, after: Option<(i64, u64)>, limit: usize) -> Vec<(i64, u64)> {
        let state = self.inner.shared.state.read();
        let after = after.map(|(id, deadline_ms)| (deadline_ms, id));
        state.leases.by_deadline(after).take(limit).map(|(deadline_ms, id)| (id, deadline_ms)).collect()
    }

    /// Leases that were granted for the time to live of keys, and that no revert needs.
    pub fn unused_leases(&self, limit: usize) -> Vec<i64> {
        self.inner.shared.state.read().leases.unused().take(limit).collect()
    }

    pub fn stats(&self) -> StoreStats {
        let state = self.inner.shared.state.read();
        StoreStats {
            keys: state.index.live(),
            revision: state.visible,
            compacted: state.compacted,
            tail_rows: state.tail.rows(),
            tail_bytes: state.tail.bytes(),
            disk_bytes: state.view.disk_bytes().unwrap_or(0),
            row_bytes: state.view.meta.row_bytes + state.tail.change_bytes(),
        }
    }

    /// The part of [`StoreStats::row_bytes`] that compression saves in this node's database.
    pub fn saved_bytes(&self) -> u64 {
        self.inner.shared.state.read().view.meta.saved_bytes
    }

    /// The number of rows that hold no current value: replaced values and deletions.
    pub fn old_versions(&self) -> u64 {
        let state = self.inner.shared.state.read();
        state.index.size().1.saturating_sub(state.index.live())
    }
}
