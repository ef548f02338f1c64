//! Leases, and the keys that are deleted when a lease ends.
//!
//! This module has the replicated part only: the leases, their keys, and their deadlines on the
//! *lease clock*. The clock is part of the state. Log entries carry its time, and the clock never
//! goes back, so all replicas agree on the time that a lease has left. The leader moves the clock
//! and decides when a lease has ended (`node::leases`).
//!
//! For example, a lease of 5 seconds is granted when the clock shows 1,000 ms, so its deadline is
//! 6,000 ms. A renewal at 4,000 ms moves the deadline to 9,000 ms.
//!
//! A write with a time to live gets an *implicit* lease, which is no longer needed once its keys have a newer one.
//! If they lose it in another way, such as a deletion, it stays so that a revert can give them the time that is left.
//! Its id is derived from its key ([`implicit_lease_id`]), so every replica recognizes it without a field in the log.
//!
//! Each row says which lease its key has. On open, the keys of a lease are found from the rows.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Bound;

use bytes::Bytes;

use super::queues::Queues;
use crate::model::Lease;
use bellwether_base::types::Revision;

const MS_PER_SECOND: u64 = 1000;
/// At most this many implicit leases without keys stay for a revert, and fewer in a node with little memory.
const KEPT_FOR_REVERT: usize = if cfg!(test) { 2 } else { 100_000 };
/// The memory of such a lease.
const KEPT_LEASE_BYTES: u64 = 250;

/// A lease that was added or changed, or that ended (`None`).
pub(super) type LeaseChange = (i64, Option<Lease>);

/// The id of a new implicit lease for this key. It has 31 bits of `random`, and 32 of a hash of those and the key.
pub fn implicit_lease_id(key: &[u8], random: i64) -> i64 {
    let high = (random >> 32).max(1);
    let hash = blake3::Hasher::new().update(&high.to_le_bytes()).update(key).finalize();
    let low = hash.as_bytes().first_chunk().expect("a hash has 32 bytes");
    high << 32 | i64::from(u32::from_le_bytes(*low))
}

/// Whether this lease was granted for the time to live of this key.
pub fn is_implicit_lease(key: &[u8], lease: i64) -> bool {
    implicit_lease_id(key, lease) == lease
}

#[derive(Default)]
pub(crate) struct Leases {
    /// The lease clock, in milliseconds.
    clock_ms: u64,
    by_id: BTreeMap<i64, (Lease, BTreeSet<Bytes>)>,
    /// The deadline and the id of each lease, ordered by deadline.
    by_deadline: BTreeSet<(u64, i64)>,
    of_key: BTreeMap<Bytes, i64>,
    /// The leases that were recognized as implicit, and those of them that can end early. Only the leader's
    /// proposals depend on these, so replicas may differ: after a restart, an unused lease waits for its deadline.
    implicit: BTreeSet<i64>,
    unused: BTreeSet<i64>,
    /// The implicit leases that were kept when they lost their last key, oldest first. Some may have ended since.
    kept: VecDeque<i64>,
    /// The number of those for which the node has memory, if it has said so.
    affordable: Option<usize>,
    /// The most keys that had a lease at the same time. Their leases fit the memory then, and so can stay.
    peak_keys: usize,
    pub queues: Queues,
    /// The changes since the last log entry ended.
    changes: Vec<LeaseChange>,
}

impl Leases {
    /// Loads the leases of the database. The caller attaches the keys afterwards.
    pub(crate) fn load(clock_ms: u64, leases: impl IntoIterator<Item = (i64, Lease)>) -> Self {
        let mut loaded = Self { clock_ms, ..Self::default() };
        for (id, lease) in leases {
            loaded.by_id.insert(id, (lease, BTreeSet::new()));
            loaded.by_deadline.insert((lease.deadline_ms, id));
        }
        loaded
    }

    /// Limits the memory of the leases that stay for a revert.
    pub(crate) fn fit_kept(&mut self, bytes: u64) {
        self.affordable = usize::try_from(bytes / KEPT_LEASE_BYTES).ok();
    }

    pub(crate) fn clock_ms(&self) -> u64 {
        self.clock_ms
    }

    /// Moves the clock to the time that an entry carries. The time of a new leader can be behind
    /// for a moment, and is then ignored.
    pub(crate) fn advance_clock(&mut self, to_ms: u64) {
        self.clock_ms = self.clock_ms.max(to_ms);
    }

    pub(crate) fn get(&self, id: i64) -> Option<Lease> {
        self.by_id.get(&id).map(|(lease, _)| *lease)
    }

    pub(crate) fn keys(&self, id: i64) -> impl Iterator<Item = &Bytes> {
        self.by_id.get(&id).into_iter().flat_map(|(_, keys)| keys)
    }

    pub(crate) fn key_count(&self, id: i64) -> usize {
        self.by_id.get(&id).map_or(0, |(_, keys)| keys.len())
    }

    /// The lease's keys after `after`, in order.
    pub(crate) fn keys_after(&self, id: i64, after: Option<&Bytes>) -> impl Iterator<Item = &Bytes> {
        let start = after.map_or(Bound::Unbounded, Bound::Excluded);
        self.by_id
            .get(&id)
            .into_iter()
            .flat_map(move |(_, keys)| keys.range::<Bytes, _>((start, Bound::Unbounded)))
    }

    /// The lease's first key that is not below `start`.
    pub(crate) fn first_key_from(&self, id: i64, start: &[u8]) -> Option<&Bytes> {
        self.by_id.get(&id)?.1.range::<[u8], _>((Bound::Included(start), Bound::Unbounded)).next()
    }

    /// The leases after `after`, ordered by deadline.
    pub(super) fn by_deadline(&self, after: Option<(u64, i64)>) -> impl Iterator<Item = (u64, i64)> {
        let start = after.map_or(Bound::Unbounded, Bound::Excluded);
        self.by_deadline.range((start, Bound::Unbounded)).copied()
    }

    /// The implicit leases without keys that no revert needs.
    pub(super) fn unused(&self) -> impl Iterator<Item = i64> {
        self.unused.iter().copied()
    }

    #[cfg(test)]
    fn iter(&self) -> impl Iterator<Item = (i64, Lease)> {
        self.by_id.iter().map(|(id, (lease, _))| (*id, *lease))
    }

    /// Everything that must be equal after a restart, and the number of hints about leases that have ended.
    #[cfg(any(test, feature = "testing"))]
    pub(crate) fn contents(&self) -> impl PartialEq + std::fmt::Debug {
        let ended = self.implicit.union(&self.unused).filter(|id| !self.by_id.contains_key(id)).count();
        (&self.by_id, &self.by_deadline, &self.of_key, &self.queues, ended)
    }

    /// The lease of the key, or 0.
    pub(crate) fn of_key(&self, key: &[u8]) -> i64 {
        self.of_key.get(key).copied().unwrap_or(0)
    }

    /// Grants a lease, or renews an existing one for its full time to live.
    pub(crate) fn put(&mut self, id: i64, ttl_s: i64) {
        let ttl_ms = u64::try_from(ttl_s).unwrap_or(0).saturating_mul(MS_PER_SECOND);
        let lease = Lease { ttl_s, deadline_ms: self.clock_ms.saturating_add(ttl_ms) };
        let (known, _) = self.by_id.entry(id).or_insert((lease, BTreeSet::new()));
        self.by_deadline.remove(&(known.deadline_ms, id));
        *known = lease;
        self.by_deadline.insert((lease.deadline_ms, id));
        self.changes.push((id, Some(lease)));
    }

    /// Removes a lease. The caller has already detached its keys.
    pub(crate) fn remove(&mut self, id: i64) {
        let Some((lease, _)) = self.by_id.remove(&id) else { return };
        self.by_deadline.remove(&(lease.deadline_ms, id));
        self.implicit.remove(&id);
        self.unused.remove(&id);
        self.changes.push((id, None));
    }

    /// Detaches a deleted key from its lease.
    pub(crate) fn detach(&mut self, key: &[u8]) {
        self.attach(key, 0, 0);
    }

    /// Attaches a key that was just written to `lease`. `created` is the key's create revision. 0 means no lease.
    pub(crate) fn attach(&mut self, key: &[u8], lease: i64, created: Revision) {
        if lease == 0 && self.of_key.is_empty() {
            return;
        }
        let before = match lease {
            0 => self.of_key.remove(key),
            // The key is copied, because a slice of a log entry would keep the whole entry in
            // memory.
            _ => self.of_key.insert(Bytes::copy_from_slice(key), lease),
        };
        self.peak_keys = self.peak_keys.max(self.of_key.len());
        if before == Some(lease) {
            return;
        }
        self.queues.remove(key, before.unwrap_or(0));
        self.queues.add(key, lease, created);
        if let Some((_, keys)) = self.by_id.get_mut(&lease) {
            keys.insert(Bytes::copy_from_slice(key));
            self.unused.remove(&lease);
            if is_implicit_lease(key, lease) {
                self.implicit.insert(lease);
            }
        }
        if let Some(before) = before
            && let Some((_, keys)) = self.by_id.get_mut(&before)
        {
            keys.remove(key);
            if keys.is_empty() {
                // An emptied set keeps its last node, which is larger than all the rest of a lease.
                *keys = BTreeSet::new();
                if self.implicit.contains(&before) {
                    self.retire(before, self.implicit.contains(&lease));
                }
            }
        }
    }

    /// Decides when an implicit lease may end that has just lost its last key.
    fn retire(&mut self, id: i64, has_successor: bool) {
        if has_successor {
            self.unused.insert(id);
            return;
        }
        self.kept.push_back(id);
        if self.kept.len() > self.affordable.unwrap_or(usize::MAX).max(self.peak_keys).min(KEPT_FOR_REVERT)
            && let Some(oldest) = self.kept.pop_front()
            && self.implicit.contains(&oldest)
            && self.key_count(oldest) == 0
        {
            self.unused.insert(oldest);
        }
    }

    /// The changes that the current log entry made to the leases.
    pub(super) fn take_changes(&mut self) -> Vec<LeaseChange> {
        std::mem::take(&mut self.changes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn leases() -> Leases {
        let mut leases = Leases::default();
        leases.advance_clock(1_000);
        leases.put(7, 5);
        leases.put(8, 2);
        leases
    }

    #[test]
    fn a_key_is_attached_to_one_lease_at_a_time() {
        let (mut leases, key) = (leases(), Bytes::from_static(b"k"));
        leases.attach(&key, 7, 2);
        leases.attach(&key, 8, 2);
        assert_eq!((leases.keys(7).count(), leases.keys(8).count()), (0, 1));
        leases.detach(&key);
        assert_eq!((leases.of_key(&key), leases.keys(8).count()), (0, 0));
    }

    #[test]
    fn only_an_implicit_lease_is_unused_when_its_last_key_gets_a_newer_one() {
        let mut leases = leases();
        let [id, newer] = [1 << 40, 2 << 40].map(|random| implicit_lease_id(b"a", random));
        leases.put(id, 5);
        leases.put(newer, 5);
        assert_eq!(leases.unused().count(), 0, "their writes are still on the way");
        leases.attach(b"a", id, 2);
        leases.attach(b"b", id, 2);
        leases.attach(b"a", 7, 2);
        leases.attach(b"a", newer, 2);
        assert_eq!(leases.unused().count(), 0);
        leases.attach(b"b", newer, 2);
        assert_eq!(leases.unused().collect::<Vec<_>>(), [id]);
        leases.remove(id);
        assert_eq!(leases.unused().count(), 0);
    }

    #[test]
    fn the_leases_of_the_last_deleted_keys_stay() {
        let mut leases = leases();
        let ids = [1 << 40, 2 << 40, 3 << 40].map(|random| implicit_lease_id(b"a", random));
        for id in ids {
            leases.put(id, 5);
            leases.attach(b"a", id, 2);
            leases.detach(b"a");
        }
        assert_eq!(leases.unused().collect::<Vec<_>>(), ids[..ids.len() - KEPT_FOR_REVERT]);
    }

    #[test]
    fn leases_are_ordered_by_deadline_and_renewal_counts_from_now() {
        let mut leases = leases();
        assert_eq!(leases.by_deadline(None).collect::<Vec<_>>(), [(3_000, 8), (6_000, 7)]);
        leases.advance_clock(5_000);
        leases.advance_clock(4_000);
        leases.put(8, 2);
        assert_eq!(leases.by_deadline(None).collect::<Vec<_>>(), [(6_000, 7), (7_000, 8)]);
        leases.remove(7);
        assert_eq!(leases.iter().map(|(id, _)| id).collect::<Vec<_>>(), [8]);
    }

    #[test]
    fn a_lease_reads_back_as_written() {
        for lease in
            [Lease { ttl_s: 9_000_000_000, deadline_ms: u64::MAX }, Lease { ttl_s: -1, deadline_ms: 0 }]
        {
            assert_eq!(Lease::decode(&lease.encode()).expect("decodes"), lease);
        }
        assert!(Lease::decode(&[]).is_err());
        assert!(Lease::decode(&[1, 2, 3]).is_err());
    }
}
