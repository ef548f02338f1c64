//! Holds the history of each key in a numbered slot, and finds the slot by the key's hash.
//!
//! A request for one key goes through the hash. A range already has the slots, because the `order` stores them
//! with the keys. Slots are handed out in sequence, and startup loads the keys in order, so the histories of a
//! range are mostly neighbours in memory. The slots have no gaps: the last key takes the slot of a removed one, so
//! their memory follows the number of keys.

use std::hash::BuildHasher;
use std::ops::{Index, IndexMut};

use hashbrown::{DefaultHashBuilder, HashTable};

use super::History;
use crate::model::Key;

/// The number of hash tables. A full table moves all its keys to a larger one, and no reader can
/// use the index meanwhile. With this many tables, even ten million keys move in steps of a few
/// milliseconds.
const TABLES: usize = 256;
/// Slots are allocated in pages of this many, so that they never have to move.
const PAGE_SLOTS: usize = if cfg!(test) { 4 } else { 1024 };

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Slot(u32);

/// A key, and the slot of its history.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct SlottedKey {
    pub key: Key,
    pub slot: Slot,
}

impl SlottedKey {
    pub(super) fn as_slice(&self) -> &[u8] {
        &self.key
    }
}

/// Whether a collection that grows by doubling should give memory back. The gap between the two thresholds keeps it
/// from growing and shrinking in turn.
pub(super) fn is_oversized(len: usize, capacity: usize) -> bool {
    len < capacity / 4
}

#[derive(Default)]
struct Slots {
    /// All pages but the last are full, and none is empty.
    pages: Vec<Vec<(Key, History)>>,
}

impl Slots {
    fn get(&self, Slot(number): Slot) -> &(Key, History) {
        &self.pages[number as usize / PAGE_SLOTS][number as usize % PAGE_SLOTS]
    }

    fn get_mut(&mut self, Slot(number): Slot) -> &mut (Key, History) {
        &mut self.pages[number as usize / PAGE_SLOTS][number as usize % PAGE_SLOTS]
    }

    fn add(&mut self, entry: (Key, History)) -> Slot {
        if self.pages.last().is_none_or(|page| page.len() == PAGE_SLOTS) {
            self.pages.push(Vec::with_capacity(PAGE_SLOTS));
        }
        self.pages.last_mut().expect("a page with room").push(entry);
        self.last()
    }

    /// There must be at least one slot.
    fn last(&self) -> Slot {
        let page = self.pages.len() - 1;
        let number = page * PAGE_SLOTS + self.pages[page].len() - 1;
        Slot(number.try_into().expect("four billion keys would take half a terabyte of memory"))
    }

    fn pop(&mut self) -> (Key, History) {
        let entry = self.pages.last_mut().and_then(Vec::pop).expect("at least one slot");
        self.pages.pop_if(|page| page.is_empty());
        entry
    }
}

pub(super) struct Histories {
    slots: Slots,
    tables: Box<[HashTable<Slot>]>,
    /// The hasher has a random seed, so that clients cannot choose keys that collide.
    hasher: DefaultHashBuilder,
}

impl Default for Histories {
    fn default() -> Self {
        let tables = std::iter::repeat_with(HashTable::new).take(TABLES).collect();
        Self { slots: Slots::default(), tables, hasher: DefaultHashBuilder::default() }
    }
}

impl Histories {
    /// The hash of the key, and the number of its table. Within a table, the lowest and the highest
    /// bits of the hash are used, so the number comes from other bits.
    fn place(&self, key: &[u8]) -> (u64, usize) {
        let hash = self.hasher.hash_one(key);
        (hash, (hash >> 32) as usize % TABLES)
    }

    pub(super) fn slot_of(&self, key: &[u8]) -> Option<Slot> {
        let (hash, table) = self.place(key);
        self.tables[table].find(hash, |slot| self.slots.get(*slot).0 == key).copied()
    }

    pub(super) fn get(&self, key: &[u8]) -> Option<&History> {
        Some(&self[self.slot_of(key)?])
    }

    /// Adds a key that is not in the index.
    pub(super) fn insert_new(&mut self, key: Key, history: History) -> SlottedKey {
        let (hash, table) = self.place(&key);
        let slot = self.slots.add((key.clone(), history));
        let rehash = |slot: &Slot| self.hasher.hash_one(self.slots.get(*slot).0.as_slice());
        self.tables[table].insert_unique(hash, slot, rehash);
        SlottedKey { key, slot }
    }

    /// Forgets the key in this slot. Returns the key that has moved into the slot, unless it was the last one.
    pub(super) fn swap_remove(&mut self, slot: Slot) -> Option<&Key> {
        let (hash, table) = self.place(&self.slots.get(slot).0);
        let table = &mut self.tables[table];
        table.find_entry(hash, |known| *known == slot).expect("a slot is in its table").remove();
        if is_oversized(table.len(), table.num_buckets()) {
            table.shrink_to_fit(|slot| self.hasher.hash_one(self.slots.get(*slot).0.as_slice()));
        }

        let last = self.slots.last();
        let moved = self.slots.pop();
        if last == slot {
            return None;
        }
        let (hash, table) = self.place(&moved.0);
        *self.tables[table].find_mut(hash, |known| *known == last).expect("a slot is in its table") = slot;
        *self.slots.get_mut(slot) = moved;
        Some(&self.slots.get(slot).0)
    }

    /// All keys in the order of their slots. Each page is freed once its keys are taken.
    pub(super) fn into_entries(self) -> impl Iterator<Item = (Key, History)> {
        self.slots.pages.into_iter().flatten()
    }

    /// Loads the histories of some keys into the CPU's cache. The reads do not depend on each
    /// other, so the CPU waits for all of them together. Work on one key after the other
    /// would wait for each. For a million keys, this saves half of the time.
    pub(super) fn prefetch(&self, keys: impl Iterator<Item = impl AsRef<[u8]>>) {
        let touch = |key: &[u8]| {
            let (hash, table) = self.place(key);
            let found = self.tables[table].find(hash, |_| true).map(|slot| self.slots.get(*slot));
            found.map_or(0, |(known, history)| known.len() as u64 ^ history.latest().version)
        };
        std::hint::black_box(keys.fold(0, |all, key| all ^ touch(key.as_ref())));
    }
}

#[cfg(any(test, feature = "testing"))]
impl Histories {
    /// The number of slots, and of entries in the hash tables.
    pub(super) fn counts(&self) -> (usize, usize) {
        (self.slots.pages.iter().map(Vec::len).sum(), self.tables.iter().map(HashTable::len).sum())
    }

    pub(super) fn allocated_bytes(&self) -> usize {
        let slots = self.slots.pages.iter().map(Vec::capacity).sum::<usize>();
        slots * size_of::<(Key, History)>()
            + self.tables.iter().map(HashTable::allocation_size).sum::<usize>()
    }
}

/// Takes many keys before any of them is looked up, and then fills one hash table after the other.
///
/// Inserting ten million keys one by one misses the CPU's cache several times for each, because the keys go to random
/// tables and every growth of a table hashes its keys again. A single table fits into that cache.
pub(super) struct HistoriesBuilder {
    /// Its hash tables are still empty.
    histories: Histories,
    /// The hashes and slots of each table's keys.
    pending: Vec<Vec<(u64, Slot)>>,
}

impl Default for HistoriesBuilder {
    fn default() -> Self {
        Self { histories: Histories::default(), pending: vec![Vec::new(); TABLES] }
    }
}

impl HistoriesBuilder {
    /// Adds a key that was not added before.
    pub(super) fn push(&mut self, key: Key, history: History) -> SlottedKey {
        let (hash, table) = self.histories.place(&key);
        let slot = self.histories.slots.add((key.clone(), history));
        self.pending[table].push((hash, slot));
        SlottedKey { key, slot }
    }

    pub(super) fn build(mut self) -> Histories {
        for (table, pending) in self.histories.tables.iter_mut().zip(self.pending) {
            *table = HashTable::with_capacity(pending.len());
            for (hash, slot) in pending {
                table.insert_unique(hash, slot, |_| unreachable!("the table has room for all its keys"));
            }
        }
        self.histories
    }
}

impl Index<Slot> for Histories {
    type Output = History;

    fn index(&self, slot: Slot) -> &History {
        &self.slots.get(slot).1
    }
}

impl IndexMut<Slot> for Histories {
    fn index_mut(&mut self, slot: Slot) -> &mut History {
        &mut self.slots.get_mut(slot).1
    }
}
