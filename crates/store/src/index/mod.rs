//! The key index knows the versions of each key: the ids of their rows.
//!
//! The index is in memory. On open it is rebuilt from the database, or mostly from a `checkpoint` if
//! one fits. It has exactly one version for each row in the tail or the database.
//!
//! Keys are found by hash (`histories`). A search in an ordered tree of 100 thousand keys misses the CPU cache a
//! dozen times, and took a third of a follower's time. The order of the keys is stored separately (`order`), for
//! ranges and for counts. Only keys that are created, deleted or removed by compaction change the order.
//!
//! A key with one version takes about 130 bytes, which include the key itself up to 23 bytes.
//! Longer keys are on the heap, once. The index copies each key, because a slice of a log entry's
//! buffer would keep the whole entry in memory. A deleted key takes as much until a compaction removes it, and
//! then every structure gives its memory back.

mod builder;
mod histories;
mod order;
mod totals;

use std::collections::VecDeque;
use std::convert::Infallible;
use std::iter;
use std::ops::Bound;

pub(super) use self::builder::{IndexBuilder, SortedKeys};
use self::histories::{Histories, SlottedKey, is_oversized};
use self::order::{KeyOrder, is_before};
pub use self::totals::IndexMemory;
use self::totals::Totals;
use crate::database::StoredRow;
use crate::model::{Key, KeyRange, RowId, RowRef};
use bellwether_base::types::Revision;

/// The newest version of a key, with all that is needed to make the next version without the database.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Latest {
    pub id: RowId,
    pub create_revision: Revision,
    /// The version number, or 0 for a tombstone.
    pub version: u64,
    /// The length of the value, so that a long reply can be measured without reading its rows.
    pub value_len: u32,
}

/// The length of a value as the index has it.
pub(super) fn value_len(bytes: usize) -> u32 {
    bytes.try_into().expect("neither a log entry nor the database holds a value of 4 GiB")
}

impl Latest {
    pub(crate) fn of(id: RowId, row: &StoredRow<'_>) -> Self {
        let RowRef { create_revision, version, .. } = row.without_value();
        Self { id, create_revision, version, value_len: value_len(row.value_len()) }
    }

    pub(crate) fn tombstone(id: RowId) -> Self {
        Self { id, create_revision: 0, version: 0, value_len: 0 }
    }

    pub(crate) fn is_live(&self) -> bool {
        self.version > 0
    }
}

/// A [`Latest`] without the padding of its id, which would cost eight bytes for each key.
#[derive(Clone, Copy, Debug)]
struct PackedLatest {
    revision: Revision,
    sub: u32,
    value_len: u32,
    create_revision: Revision,
    version: u64,
}

impl From<Latest> for PackedLatest {
    fn from(Latest { id: RowId { revision, sub }, create_revision, version, value_len }: Latest) -> Self {
        Self { revision, sub, value_len, create_revision, version }
    }
}

/// An older version. The fields are not nested, so that the struct packs into 16 bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Older {
    revision: Revision,
    sub: u32,
    live: bool,
}

impl Older {
    pub(crate) fn new(RowId { revision, sub }: RowId, live: bool) -> Self {
        Self { revision, sub, live }
    }

    pub(crate) fn id(&self) -> RowId {
        RowId { revision: self.revision, sub: self.sub }
    }

    /// False for a tombstone.
    pub(crate) fn is_live(&self) -> bool {
        self.live
    }
}

/// The versions of one key.
#[derive(Debug)]
pub(super) struct History {
    latest: PackedLatest,
    older: OlderVersions,
}

/// All versions of a key except the newest, oldest first. Most keys have at most one, also after they are
/// deleted, and then need no allocation.
#[derive(Debug)]
enum OlderVersions {
    None,
    One(Older),
    /// A queue, because compaction removes versions from the front.
    #[expect(clippy::box_collection, reason = "the box keeps the history of every other key small")]
    Many(Box<VecDeque<Older>>),
}

impl OlderVersions {
    fn of(versions: VecDeque<Older>) -> Self {
        match versions.len() {
            0 => Self::None,
            1 => Self::One(versions[0]),
            _ => Self::Many(Box::new(versions)),
        }
    }

    fn slices(&self) -> [&[Older]; 2] {
        match self {
            Self::None => [&[], &[]],
            Self::One(version) => [std::slice::from_ref(version), &[]],
            Self::Many(versions) => versions.as_slices().into(),
        }
    }

    fn push(&mut self, version: Older) {
        match self {
            Self::None => *self = Self::One(version),
            Self::One(first) => *self = Self::of([*first, version].into()),
            Self::Many(versions) => versions.push_back(version),
        }
    }

    fn before(&self, revision: Revision) -> impl DoubleEndedIterator<Item = Older> {
        let end = move |versions: &[Older]| versions.partition_point(|version| version.revision < revision);
        self.slices().into_iter().flat_map(move |versions| &versions[..end(versions)]).copied()
    }
}

impl History {
    /// Makes a history from all older versions, oldest first, and the newest one.
    pub(crate) fn new(older: Vec<Older>, latest: Latest) -> Self {
        Self { latest: latest.into(), older: OlderVersions::of(older.into()) }
    }

    pub(crate) fn latest(&self) -> Latest {
        let PackedLatest { revision, sub, value_len, create_revision, version } = self.latest;
        Latest { id: RowId { revision, sub }, create_revision, version, value_len }
    }

    /// All versions except the newest, oldest first.
    pub(crate) fn older(&self) -> impl Iterator<Item = Older> {
        self.older.slices().into_iter().flatten().copied()
    }

    fn versions(&self) -> u64 {
        1 + self.older.slices().iter().map(|versions| versions.len() as u64).sum::<u64>()
    }

    fn tombstones(&self) -> u64 {
        self.older().filter(|version| !version.live).count() as u64 + u64::from(!self.latest().is_live())
    }

    /// The row with the key's value at revision `at` (`None`: the newest), if the key existed then.
    pub(crate) fn find(&self, at: Option<Revision>) -> Option<RowId> {
        let at = at.unwrap_or(Revision::MAX);
        let latest = self.latest();
        if latest.id.revision <= at {
            return latest.is_live().then_some(latest.id);
        }
        let version = self.older.before(at + 1).next_back()?;
        version.live.then(|| version.id())
    }

    /// The versions before revision `before`, newest first.
    pub(crate) fn newest_before(&self, before: Revision) -> impl Iterator<Item = Older> {
        let latest = Older::new(self.latest().id, self.latest().is_live());
        iter::once(latest)
            .filter(move |latest| latest.revision < before)
            .chain(self.older.before(before).rev())
    }

    fn push(&mut self, next: Latest) {
        self.older.push(Older::new(self.latest().id, self.latest().is_live()));
        self.latest = next.into();
    }

    /// Adds a version of any age, and returns whether it is the newest. [`History::sort`] must follow the last one.
    fn push_unsorted(&mut self, version: Latest) -> bool {
        let is_newest = version.id > self.latest().id;
        match is_newest {
            true => self.push(version),
            false => self.older.push(Older::new(version.id, version.is_live())),
        }
        is_newest
    }

    fn sort(&mut self) {
        if let OlderVersions::Many(versions) = &mut self.older {
            versions.make_contiguous().sort_unstable_by_key(Older::id);
        }
    }

    /// Removes an older version, and returns it if it was there.
    fn forget(&mut self, id: RowId) -> Option<Older> {
        match &mut self.older {
            &mut OlderVersions::One(version) if version.id() == id => {
                self.older = OlderVersions::None;
                Some(version)
            }
            OlderVersions::None | OlderVersions::One(_) => None,
            OlderVersions::Many(versions) => {
                let removed = versions.remove(versions.binary_search_by_key(&id, Older::id).ok()?);
                if versions.len() == 1 {
                    self.older = OlderVersions::One(versions[0]);
                } else if is_oversized(versions.len(), versions.capacity()) {
                    versions.shrink_to_fit();
                }
                removed
            }
        }
    }
}

/// The change that a new version made to the history of its key.
struct Updated {
    before: Option<Latest>,
    next: Latest,
    /// The key, if it is new in the index.
    new_key: Option<SlottedKey>,
}

/// See [`KeyIndex::update`].
fn update<E>(
    histories: &mut Histories,
    key: &[u8],
    make: impl FnOnce(Option<Latest>) -> Result<Latest, E>,
) -> Result<Updated, E> {
    let Some(slot) = histories.slot_of(key) else {
        let next = make(None)?;
        let new_key =
            histories.insert_new(Key::from(key), History { latest: next.into(), older: OlderVersions::None });
        return Ok(Updated { before: None, next, new_key: Some(new_key) });
    };
    let history = &mut histories[slot];
    let before = Some(history.latest()).filter(Latest::is_live);
    let next = make(before)?;
    history.push(next);
    Ok(Updated { before, next, new_key: None })
}

type Bounds<'a> = (Bound<&'a [u8]>, Bound<&'a [u8]>);

#[derive(Default)]
pub(super) struct KeyIndex {
    histories: Histories,
    /// The order of the keys, and which of them exist now.
    order: KeyOrder,
    totals: Totals,
    /// See [`IndexMemory::peak_live_bytes`].
    peak_live_bytes: u64,
}

impl KeyIndex {
    pub(crate) fn tombstone_bytes(&self) -> u64 {
        self.totals.tombstone_bytes
    }

    pub(crate) fn memory(&self) -> IndexMemory {
        self.totals.memory(self.order.len() as u64, self.peak_live_bytes)
    }

    /// The number of keys, including deleted ones, and the number of their versions.
    pub(crate) fn size(&self) -> (usize, u64) {
        (self.order.len(), self.totals.versions)
    }

    /// All keys after `key`, in order. `None` returns all keys.
    pub(crate) fn after<'a>(
        &'a self,
        key: Option<&'a [u8]>,
    ) -> impl Iterator<Item = (&'a [u8], &'a History)> {
        self.between((key.map_or(Bound::Unbounded, Bound::Excluded), Bound::Unbounded))
    }

    /// The number of keys that exist now.
    pub(crate) fn live(&self) -> u64 {
        self.order.live() as u64
    }

    /// The number of keys in `range` that exist now.
    pub(crate) fn live_in(&self, range: &KeyRange) -> usize {
        match range {
            KeyRange::One(key) => usize::from(self.latest(key).is_some()),
            range if !range.has_keys() => 0,
            range => self.order.live_between(range.bounds()),
        }
    }

    /// The newest version, if the key exists now.
    pub(crate) fn latest(&self, key: &[u8]) -> Option<Latest> {
        self.histories.get(key).map(|history| history.latest()).filter(Latest::is_live)
    }

    pub(crate) fn find(&self, key: &[u8], at: Option<Revision>) -> Option<RowId> {
        self.histories.get(key)?.find(at)
    }

    /// All versions of a key, including deleted ones.
    pub(crate) fn history(&self, key: &[u8]) -> Option<&History> {
        self.histories.get(key)
    }

    /// Adds a new version of a key.
    pub(crate) fn record(&mut self, key: &[u8], next: Latest) {
        let Ok(_) = self.update::<Infallible>(key, |_| Ok(next));
    }

    /// Adds a new version of a key. `make` gets the version that the new one replaces, if the key
    /// exists now. Returns both versions. If `make` fails, nothing changes.
    pub(crate) fn update<E>(
        &mut self,
        key: &[u8],
        make: impl FnOnce(Option<Latest>) -> Result<Latest, E>,
    ) -> Result<(Option<Latest>, Latest), E> {
        let Updated { before, next, new_key } = update(&mut self.histories, key, make)?;
        let was_live = new_key.is_none().then_some(before.is_some());
        self.totals.add_version(key, was_live, next.is_live());
        self.peak_live_bytes = self.peak_live_bytes.max(self.totals.live_key_bytes);
        match new_key {
            Some(key) => self.order.insert(key, next.is_live()),
            None if next.is_live() != before.is_some() => self.order.set_live(key, next.is_live()),
            None => {}
        }
        Ok((before, next))
    }

    /// Deletes the next keys in `range` that exist now, up to `limit` of them. Returns their number,
    /// which is 0 when no key is left. `last` is the last key that earlier calls have deleted.
    /// `make_tombstone` gets each key with its newest version, and returns the id of the tombstone. If `make_tombstone`
    /// fails, the index is only partly changed.
    pub(crate) fn delete_next<E>(
        &mut self,
        range: &KeyRange,
        last: &mut Option<Key>,
        limit: usize,
        mut make_tombstone: impl FnMut(Key, Latest) -> Result<RowId, E>,
    ) -> Result<usize, E> {
        let (start, end) = range.bounds();
        let keys = self.order.delete_first((last.as_deref().map_or(start, Bound::Excluded), end), limit);
        let deleted = keys.len();
        *last = keys.last().map(|last| last.key.clone());
        for SlottedKey { key, slot } in keys {
            self.totals.add_version(&key, Some(true), false);
            let history = &mut self.histories[slot];
            history.push(Latest::tombstone(make_tombstone(key, history.latest())?));
        }
        Ok(deleted)
    }

    /// Prepares for work on many keys. See [`Histories::prefetch`].
    pub(crate) fn prefetch(&self, keys: impl Iterator<Item = impl AsRef<[u8]>>) {
        self.histories.prefetch(keys);
    }

    /// Like [`KeyIndex::prefetch`], for the first keys of `range` that exist now. Their bytes and their histories
    /// are far apart in memory if the keys were not written in order.
    pub(crate) fn prefetch_range(&self, range: &KeyRange, keys: usize) {
        let live = self.order.live_from(range.bounds().0).take(keys);
        let touched =
            live.map(|key| (key.as_slice().last().copied(), self.histories[key.slot].latest.version));
        std::hint::black_box(
            touched.fold(0, |all, (byte, version)| all ^ u64::from(byte.unwrap_or(0)) ^ version),
        );
    }

    /// The keys in `range` with their histories, in order, including deleted keys. A single key is
    /// found by its hash.
    pub(crate) fn range<'a>(&'a self, range: &'a KeyRange) -> impl Iterator<Item = (&'a [u8], &'a History)> {
        let (one, bounds) = self.one_or_bounds(range);
        one.into_iter().chain(bounds.into_iter().flat_map(|bounds| self.between(bounds)))
    }

    /// The keys in `range` that exist now, with their histories, in order. Deleted keys cost no
    /// time.
    pub(crate) fn live_range<'a>(
        &'a self,
        range: &'a KeyRange,
    ) -> impl Iterator<Item = (&'a [u8], &'a History)> {
        let (one, bounds) = self.one_or_bounds(range);
        let one = one.filter(|(_, history)| history.latest().is_live());
        let live = bounds.into_iter().flat_map(|(start, end)| self.before(end, self.order.live_from(start)));
        one.into_iter().chain(live)
    }

    fn one_or_bounds<'a>(
        &'a self,
        range: &'a KeyRange,
    ) -> (Option<(&'a [u8], &'a History)>, Option<Bounds<'a>>) {
        match range {
            KeyRange::One(key) => (self.histories.get(key).map(|history| (&key[..], history)), None),
            range => (None, Some(range.bounds())),
        }
    }

    fn between<'a>(&'a self, (start, end): Bounds<'a>) -> impl Iterator<Item = (&'a [u8], &'a History)> {
        self.before(end, self.order.from(start).map(|(key, _)| key))
    }

    /// The keys up to `end`, with their histories.
    fn before<'a>(
        &'a self,
        end: Bound<&'a [u8]>,
        keys: impl Iterator<Item = &'a SlottedKey>,
    ) -> impl Iterator<Item = (&'a [u8], &'a History)> {
        let keys = keys.take_while(move |key| is_before(key.as_slice(), end));
        keys.map(|key| (key.as_slice(), &self.histories[key.slot]))
    }

    /// The keys in `range` that exist now, in order.
    pub(crate) fn live_keys<'a>(&'a self, range: &'a KeyRange) -> impl Iterator<Item = &'a [u8]> {
        self.live_range(range).map(|(key, _)| key)
    }

    /// Removes a version that compaction has removed from the database. A key's last tombstone must come after
    /// its other versions, because the key leaves the index with it.
    pub(crate) fn forget(&mut self, key: &[u8], id: RowId) {
        let Some(slot) = self.histories.slot_of(key) else { return };
        let history = &mut self.histories[slot];
        if history.latest().id != id {
            if let Some(version) = history.forget(id) {
                self.totals.remove_version(key, version.live);
            }
            return;
        }

        // All members sweep the same rows, so a panic would stop the whole cluster, whereas a leak takes weeks.
        let is_last_tombstone = !history.latest().is_live() && history.versions() == 1;
        debug_assert!(is_last_tombstone, "row {id:?} was swept before the older rows of its key");
        if is_last_tombstone {
            self.totals.remove_version(key, false);
            self.totals.remove_key(key, false);
            self.order.remove(key);
            if let Some(moved) = self.histories.swap_remove(slot) {
                self.order.set_slot(moved, slot);
            }
        }
    }
}

#[cfg(any(test, feature = "testing"))]
impl KeyIndex {
    /// The numbers that must be equal in all indexes with the same versions.
    pub(crate) fn counts(&self) -> impl PartialEq + std::fmt::Debug {
        (self.totals, self.order.len(), self.order.live(), self.histories.counts())
    }

    /// The capacity of all structures, without the bytes of long keys.
    pub(crate) fn allocated_bytes(&self) -> usize {
        let queued = self.after(None).map(|(_, history)| match &history.older {
            // A queue shrinks later than the other structures, so only what it should have freed counts.
            OlderVersions::Many(versions) if is_oversized(versions.len(), versions.capacity()) => {
                versions.capacity()
            }
            _ => history.older().count(),
        });
        self.histories.allocated_bytes()
            + self.order.allocated_bytes()
            + queued.sum::<usize>() * size_of::<Older>()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn id(revision: Revision) -> RowId {
        RowId { revision, sub: 0 }
    }

    #[test]
    fn a_history_with_one_older_version_grows_and_shrinks() {
        let latest =
            |revision| Latest { id: id(revision), create_revision: 1, version: revision, value_len: 0 };
        let mut history = History::new(vec![Older::new(id(1), true)], latest(2));
        history.push(latest(3));
        history.push(latest(4));
        assert!(history.forget(id(1)).is_some());
        assert_eq!(history.older().map(|older| older.id()).collect::<Vec<_>>(), [id(2), id(3)]);
        assert!(history.forget(id(2)).is_some());
        assert_eq!(history.find(Some(3)), Some(id(3)));
    }
}
