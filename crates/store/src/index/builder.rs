//! Builds an index from all its versions, which is cheaper than adding them to a finished index one by one.

use std::io;

use super::totals::{Totals, memory_of};
use super::{History, Key, KeyIndex, Latest, Updated, update};
use crate::histories::{Histories, HistoriesBuilder, SlottedKey};
use crate::order::KeyOrder;
use bellwether_base::types::Revision;

/// A deletion of fewer keys takes too little memory to be worth another pass over the index.
const LARGE_DELETION_KEYS: u32 = if cfg!(test) { 100 } else { 1_000 };

/// The keys of a checkpoint, which come in ascending order and with their whole histories.
#[derive(Default)]
pub(crate) struct SortedKeys {
    histories: HistoriesBuilder,
    keys: Vec<SlottedKey>,
}

impl SortedKeys {
    pub fn last(&self) -> Option<&Key> {
        self.keys.last().map(|last| &last.key)
    }

    pub fn len(&self) -> usize {
        self.keys.len()
    }

    pub fn push(&mut self, key: Key, history: History) {
        debug_assert!(self.last().is_none_or(|last| *last < key), "a key must not come twice");
        self.keys.push(self.histories.push(key, history));
    }
}

/// An index that is being built. The order of the keys is cheaper to make from all keys at once.
#[derive(Default)]
pub(crate) struct IndexBuilder {
    histories: Histories,
    /// All keys without duplicates, in the order in which they were added.
    keys: Vec<SlottedKey>,
}

impl From<SortedKeys> for IndexBuilder {
    fn from(SortedKeys { histories, keys }: SortedKeys) -> Self {
        Self { histories: histories.build(), keys }
    }
}

impl IndexBuilder {
    fn all(&self) -> impl Iterator<Item = &History> {
        self.keys.iter().map(|key| &self.histories[key.slot])
    }

    /// The number of keys that exist now.
    pub fn live(&self) -> u64 {
        self.all().filter(|history| history.latest().is_live()).count() as u64
    }

    pub fn versions(&self) -> u64 {
        self.all().map(History::versions).sum()
    }

    /// See [`KeyIndex::update`].
    pub fn update<E>(
        &mut self,
        key: &[u8],
        make: impl FnOnce(Option<Latest>) -> Result<Latest, E>,
    ) -> Result<(Option<Latest>, Latest), E> {
        let Updated { before, next, new_key } = update(&mut self.histories, key, make)?;
        self.keys.extend(new_key);
        Ok((before, next))
    }

    /// See [`Histories::prefetch`].
    pub fn prefetch<'a>(&self, keys: impl Iterator<Item = &'a Key>) {
        self.histories.prefetch(keys);
    }

    /// Adds a version, which may be older than others of its key. Returns whether it is the newest one so far.
    pub fn add(&mut self, key: &Key, version: Latest) -> bool {
        match self.histories.slot_of(key) {
            Some(slot) => self.histories[slot].push_unsorted(version),
            None => {
                // A copy keeps the index's keys apart from the short-lived ones, whose pages can then be freed.
                let history = History::new(Vec::new(), version);
                self.keys.push(self.histories.insert_new(Key::from(key.as_slice()), history));
                true
            }
        }
    }

    /// Visits every key of a checkpoint, and removes those for which `keep` returns false.
    pub fn retain(self, mut keep: impl FnMut(&mut History) -> io::Result<bool>) -> io::Result<Self> {
        // Slots have no gaps, so the remaining keys get new ones.
        drop(self.keys);
        let mut kept = SortedKeys::default();
        for (key, mut history) in self.histories.into_entries() {
            if keep(&mut history)? {
                kept.push(key, history);
            }
        }
        Ok(kept.into())
    }

    pub fn in_order(mut self) -> KeyIndex {
        // The keys are usually sorted, or consist of long sorted runs. For such input, a stable
        // sort is faster than an unstable one.
        self.keys.sort();

        let mut totals = Totals::default();
        // The tombstones of a deletion are numbered, so the highest number marks the largest one.
        let mut largest_deletion: Option<(u32, Revision)> = None;
        let order = KeyOrder::from_sorted(self.keys.into_iter().map(|key| {
            let history = &mut self.histories[key.slot];
            history.sort();
            totals.add_history(key.as_slice(), history);

            let latest = history.latest();
            if !latest.is_live() && latest.id.sub >= LARGE_DELETION_KEYS {
                largest_deletion = largest_deletion.max(Some((latest.id.sub, latest.id.revision)));
            }
            (key, latest.is_live())
        }));

        // A restart after a mistaken deletion must not shrink the budget of the history that can undo it.
        let index = KeyIndex { histories: self.histories, order, totals, peak_live_bytes: 0 };
        let before_deletion =
            largest_deletion.map_or(0, |(_, revision)| live_bytes_at(&index, revision.saturating_sub(1)));
        KeyIndex { peak_live_bytes: totals.live_key_bytes.max(before_deletion), ..index }
    }
}

fn live_bytes_at(index: &KeyIndex, revision: Revision) -> u64 {
    let live = index.after(None).filter(|(_, history)| history.find(Some(revision)).is_some());
    live.map(|(key, _)| memory_of(key)).sum()
}
