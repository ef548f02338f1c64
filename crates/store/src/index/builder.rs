//! Builds an index from all its versions, which is cheaper than adding them to a finished index one by one.

use std::io;
use std::ops::RangeInclusive;

use super::histories::{Histories, HistoriesBuilder, SlottedKey};
use super::order::KeyOrder;
use super::totals::{LiveTimeline, Totals};
use super::{History, Key, KeyIndex, Latest, Updated, update};
use bellwether_base::types::Revision;

/// The keys of a checkpoint, which come in ascending order and with their whole histories.
#[derive(Default)]
pub(crate) struct SortedKeys {
    histories: HistoriesBuilder,
    keys: Vec<SlottedKey>,
}

impl SortedKeys {
    pub(crate) fn last(&self) -> Option<&Key> {
        self.keys.last().map(|last| &last.key)
    }

    pub(crate) fn len(&self) -> usize {
        self.keys.len()
    }

    pub(crate) fn push(&mut self, key: Key, history: History) {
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
    pub(crate) fn live(&self) -> u64 {
        self.all().filter(|history| history.latest().is_live()).count() as u64
    }

    pub(crate) fn versions(&self) -> u64 {
        self.all().map(History::versions).sum()
    }

    /// See [`KeyIndex::update`].
    pub(crate) fn update<E>(
        &mut self,
        key: &[u8],
        make: impl FnOnce(Option<Latest>) -> Result<Latest, E>,
    ) -> Result<(Option<Latest>, Latest), E> {
        let Updated { before, next, new_key } = update(&mut self.histories, key, make)?;
        self.keys.extend(new_key);
        Ok((before, next))
    }

    /// See [`Histories::prefetch`].
    pub(crate) fn prefetch<'a>(&self, keys: impl Iterator<Item = &'a Key>) {
        self.histories.prefetch(keys);
    }

    /// Adds a version, which may be older than others of its key. Returns whether it is the newest one so far.
    pub(crate) fn add(&mut self, key: &Key, version: Latest) -> bool {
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
    pub(crate) fn retain(self, mut keep: impl FnMut(&mut History) -> io::Result<bool>) -> io::Result<Self> {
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

    /// `revisions` are those that can be read.
    pub(crate) fn in_order(mut self, revisions: RangeInclusive<Revision>) -> KeyIndex {
        // The keys are usually sorted, or consist of long sorted runs. For such input, a stable
        // sort is faster than an unstable one.
        self.keys.sort();

        let mut totals = Totals::default();
        let mut timeline = LiveTimeline::over(revisions);
        let order = KeyOrder::from_sorted(self.keys.into_iter().map(|key| {
            let history = &mut self.histories[key.slot];
            history.sort();
            totals.add_history(key.as_slice(), history);
            timeline.add(key.as_slice(), history);
            (key, history.latest().is_live())
        }));
        KeyIndex { histories: self.histories, order, totals, peak_live_bytes: timeline.peak() }
    }
}
