//! The order of the keys. The module can also count how many keys exist between any two.
//!
//! The order is a counted tree with three levels: blocks of keys, chunks of blocks, and the list of
//! chunks. Each key has a bit that says whether the key exists now. A key exists if its newest
//! version is not a tombstone. Each chunk knows how many of its keys exist.
//!
//! To count the keys of a range, the tree adds up whole chunks, then whole blocks, and then the
//! bits of two blocks. The count takes some tens of steps for a million keys, and a few hundred for
//! ten million. Each step reads neighbouring memory.
//!
//! A block keeps its keys in one piece of memory, which is nearly full: 36 to 47 bytes a key. A
//! `BTreeSet` of the same keys takes a third more, and cannot count. Published counted
//! trees count all keys, but here the deleted keys must not count, although they stay until
//! compaction removes them.
//!
//! Neighbouring blocks are merged once they fit into half a block, and so are chunks. Otherwise a few survivors among
//! many removed keys would each keep a block of their own.

use std::ops::Bound;

use super::histories::{Slot, SlottedKey};

/// The number of keys in a block: as many as a `u128` has bits. A new key moves at most half of
/// them, which is 2 KiB.
const BLOCK_KEYS: usize = 128;
/// The number of blocks in a chunk.
const CHUNK_BLOCKS: usize = 128;
/// The memory of a block grows by this many keys.
const GROW_KEYS: usize = 16;
/// A block gives memory back once it has room for more than this many further keys.
const SHRINK_KEYS: usize = 3 * GROW_KEYS;

/// Up to [`BLOCK_KEYS`] keys in order. A block is never empty.
struct Block {
    keys: Vec<SlottedKey>,
    /// Bit `n` is set if the key at position `n` exists now.
    live: u128,
}

/// Up to [`CHUNK_BLOCKS`] blocks in order. A chunk is never empty.
struct Chunk {
    blocks: Vec<Block>,
    /// The number of keys in the chunk that exist now.
    live: usize,
}

/// The place of a key, or the place where the key would be.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct KeyPosition {
    chunk: usize,
    block: usize,
    slot: usize,
}

#[derive(Default)]
pub(super) struct KeyOrder {
    chunks: Vec<Chunk>,
    keys: usize,
    /// The block that changed last. The next change is often close to it.
    last: KeyPosition,
}

/// A mask of the bits below `slot`.
fn below(slot: usize) -> u128 {
    if slot >= BLOCK_KEYS { u128::MAX } else { (1 << slot) - 1 }
}

impl Block {
    fn of(key: SlottedKey, live: bool) -> Self {
        let mut keys = Vec::with_capacity(GROW_KEYS);
        keys.push(key);
        Self { keys, live: u128::from(live) }
    }

    fn first(&self) -> &[u8] {
        self.keys[0].as_slice()
    }

    fn is_live(&self, slot: usize) -> bool {
        self.live >> slot & 1 == 1
    }

    fn set_live(&mut self, slot: usize, live: bool) {
        self.live = self.live & !(1 << slot) | u128::from(live) << slot;
    }

    fn live_below(&self, slot: usize) -> usize {
        (self.live & below(slot)).count_ones() as usize
    }

    fn insert(&mut self, slot: usize, key: SlottedKey, live: bool) {
        if self.keys.len() == self.keys.capacity() {
            self.keys.reserve_exact(GROW_KEYS);
        }
        self.keys.insert(slot, key);
        let (low, high) = (self.live & below(slot), self.live & !below(slot));
        self.live = low | high << 1 | u128::from(live) << slot;
    }

    fn remove(&mut self, slot: usize) {
        self.keys.remove(slot);
        let (low, high) = (self.live & below(slot), self.live & !below(slot + 1));
        self.live = low | high >> 1;
        if self.keys.capacity() > self.keys.len() + SHRINK_KEYS {
            self.keys.shrink_to(self.keys.len() + GROW_KEYS);
        }
    }

    /// Cuts off the upper half of the block.
    fn split(&mut self) -> Self {
        let middle = self.keys.len() / 2;
        let upper = Self { keys: self.keys.split_off(middle), live: self.live >> middle };
        self.keys.shrink_to(middle + GROW_KEYS);
        self.live &= below(middle);
        upper
    }

    fn append(&mut self, mut other: Self) {
        self.live |= other.live << self.keys.len();
        self.keys.reserve_exact(other.keys.len());
        self.keys.append(&mut other.keys);
    }
}

impl Chunk {
    fn of(blocks: Vec<Block>) -> Self {
        let live = blocks.iter().map(|block| block.live_below(BLOCK_KEYS)).sum();
        Self { blocks, live }
    }

    fn first(&self) -> &[u8] {
        self.blocks[0].first()
    }

    /// Merges this block with the next one, if both exist and are small.
    fn merge_blocks(&mut self, block: usize) {
        if let Some([lower, upper]) = self.blocks.get(block..block + 2)
            && lower.keys.len() + upper.keys.len() <= BLOCK_KEYS / 2
        {
            let upper = self.blocks.remove(block + 1);
            self.blocks[block].append(upper);
        }
    }
}

impl KeyOrder {
    /// Makes the order from all keys, which must be sorted. The flag of a key says whether the key
    /// exists now.
    pub(super) fn from_sorted(keys: impl IntoIterator<Item = (SlottedKey, bool)>) -> Self {
        let mut order = Self::default();
        keys.into_iter().for_each(|(key, live)| order.push(key, live));
        order
    }

    /// The number of all keys, including deleted ones.
    pub(super) fn len(&self) -> usize {
        self.keys
    }

    /// The number of keys that exist now.
    pub(super) fn live(&self) -> usize {
        self.chunks.iter().map(|chunk| chunk.live).sum()
    }

    /// Adds a key that is not in the order.
    pub(super) fn insert(&mut self, key: SlottedKey, live: bool) {
        if self.chunks.is_empty() {
            return self.push(key, live);
        }
        let mut place = self.find_in_block(key.as_slice());
        if self.block(place).keys.len() < BLOCK_KEYS {
            self.block_mut(place).insert(place.slot, key, live);
        } else if place.slot == BLOCK_KEYS {
            // A new block begins here, so keys that are added in order leave full blocks behind.
            place.block += 1;
            self.chunks[place.chunk].blocks.insert(place.block, Block::of(key, live));
            // Keys in descending order would otherwise get a block each.
            self.chunks[place.chunk].merge_blocks(place.block);
        } else {
            place = self.split_block(place);
            self.block_mut(place).insert(place.slot, key, live);
        }
        self.chunks[place.chunk].live += usize::from(live);
        self.keys += 1;
        self.last = place;
        if self.chunks[place.chunk].blocks.len() > CHUNK_BLOCKS {
            self.split_chunk(place.chunk);
        }
    }

    /// Records whether a key exists now. The key must be in the order.
    pub(super) fn set_live(&mut self, key: &[u8], live: bool) {
        let Some(place) = self.find(key) else { return };
        let chunk = &mut self.chunks[place.chunk];
        let block = &mut chunk.blocks[place.block];
        chunk.live -= usize::from(block.is_live(place.slot));
        chunk.live += usize::from(live);
        block.set_live(place.slot, live);
        self.last = place;
    }

    /// Records the new slot of a key's history. The key must be in the order.
    pub(super) fn set_slot(&mut self, key: &[u8], slot: Slot) {
        let place = self.find(key).expect("each history has its key in the order");
        self.block_mut(place).keys[place.slot].slot = slot;
    }

    /// Marks the first existing keys within the bounds as deleted, and returns them. One call takes
    /// up to `limit` keys, all from the same block. The result is empty when no key is left.
    pub(super) fn delete_first(
        &mut self,
        (start, end): (Bound<&[u8]>, Bound<&[u8]>),
        limit: usize,
    ) -> Vec<SlottedKey> {
        let mut walk = Walk { order: self, place: self.seek(start) };
        let Some(first) = walk.next_live() else { return Vec::new() };
        let chunk = &mut self.chunks[first.chunk];
        let block = &mut chunk.blocks[first.block];
        let mut left = block.live & !below(first.slot);
        let mut ended = Vec::with_capacity(limit.min(left.count_ones() as usize));
        while left != 0 && ended.len() < limit {
            let slot = left.trailing_zeros() as usize;
            if !is_before(block.keys[slot].as_slice(), end) {
                break;
            }
            ended.push(block.keys[slot].clone());
            left &= left - 1;
            block.set_live(slot, false);
        }
        chunk.live -= ended.len();
        ended
    }

    /// Removes a key.
    pub(super) fn remove(&mut self, key: &[u8]) {
        let Some(place) = self.find(key) else { return };
        let chunk = &mut self.chunks[place.chunk];
        let block = &mut chunk.blocks[place.block];
        chunk.live -= usize::from(block.is_live(place.slot));
        block.remove(place.slot);
        self.keys -= 1;
        self.last = place;
        self.merge_around(place);
    }

    /// The number of keys within the bounds that exist now.
    pub(super) fn live_between(&self, (start, end): (Bound<&[u8]>, Bound<&[u8]>)) -> usize {
        let end = match end {
            Bound::Unbounded => self.live(),
            Bound::Excluded(key) => self.live_before(self.seek(Bound::Included(key))),
            Bound::Included(key) => self.live_before(self.seek(Bound::Excluded(key))),
        };
        end.saturating_sub(self.live_before(self.seek(start)))
    }

    /// All keys from `start` on, in order. The flag of a key says whether the key exists now.
    pub(super) fn from(&self, start: Bound<&[u8]>) -> impl Iterator<Item = (&SlottedKey, bool)> {
        let mut walk = Walk { order: self, place: self.seek(start) };
        std::iter::from_fn(move || walk.next())
    }

    /// The keys from `start` on that exist now, in order. Deleted keys cost no time.
    pub(super) fn live_from(&self, start: Bound<&[u8]>) -> impl Iterator<Item = &SlottedKey> {
        let mut walk = Walk { order: self, place: self.seek(start) };
        std::iter::from_fn(move || walk.next_live().map(|place| &self.block(place).keys[place.slot]))
    }

    fn block(&self, place: KeyPosition) -> &Block {
        &self.chunks[place.chunk].blocks[place.block]
    }

    fn block_mut(&mut self, place: KeyPosition) -> &mut Block {
        &mut self.chunks[place.chunk].blocks[place.block]
    }

    /// Adds a key that comes after all others.
    fn push(&mut self, key: SlottedKey, live: bool) {
        self.keys += 1;
        let chunk = match self.chunks.last_mut() {
            Some(chunk) if chunk.blocks.len() < CHUNK_BLOCKS || !is_full(chunk) => chunk,
            _ => return self.chunks.push(Chunk::of(vec![Block::of(key, live)])),
        };
        chunk.live += usize::from(live);
        match chunk.blocks.last_mut() {
            Some(block) if block.keys.len() < BLOCK_KEYS => block.insert(block.keys.len(), key, live),
            _ => chunk.blocks.push(Block::of(key, live)),
        }
    }

    /// The key's place, or `None` if the key is not in the order.
    fn find(&self, key: &[u8]) -> Option<KeyPosition> {
        if self.chunks.is_empty() {
            return None;
        }
        let place = self.find_in_block(key);
        let found = self.block(place).keys.get(place.slot)?;
        (found.as_slice() == key).then_some(place)
    }

    /// The first place at or after the key, in the block where the key belongs. The slot may be one
    /// past the last key of the block. The order must not be empty.
    fn find_in_block(&self, key: &[u8]) -> KeyPosition {
        let KeyPosition { chunk, block, .. } = self.last_if_of(key).unwrap_or_else(|| {
            let chunk = last_upto(&self.chunks, |chunk| chunk.first() <= key);
            let block = last_upto(&self.chunks[chunk].blocks, |block| block.first() <= key);
            KeyPosition { chunk, block, slot: 0 }
        });
        let keys = &self.chunks[chunk].blocks[block].keys;
        KeyPosition { chunk, block, slot: keys.partition_point(|known| known.as_slice() < key) }
    }

    /// The block that changed last, if the key lies between the first and the last key of that
    /// block.
    fn last_if_of(&self, key: &[u8]) -> Option<KeyPosition> {
        let block = self.chunks.get(self.last.chunk)?.blocks.get(self.last.block)?;
        let (first, last) = (block.first(), block.keys.last()?.as_slice());
        (first <= key && key <= last).then_some(self.last)
    }

    /// The first place within the bound. If no key is within the bound, the place after the last
    /// key.
    fn seek(&self, start: Bound<&[u8]>) -> KeyPosition {
        let (key, past) = match start {
            Bound::Unbounded => return KeyPosition::default(),
            Bound::Included(key) => (key, false),
            Bound::Excluded(key) => (key, true),
        };
        if self.chunks.is_empty() {
            return KeyPosition::default();
        }
        let mut place = self.find_in_block(key);
        let found = self.block(place).keys.get(place.slot);
        place.slot += usize::from(past && found.is_some_and(|found| found.as_slice() == key));
        place
    }

    fn live_before(&self, place: KeyPosition) -> usize {
        let Some(chunk) = self.chunks.get(place.chunk) else { return self.live() };
        let chunks = self.chunks[..place.chunk].iter().map(|chunk| chunk.live).sum::<usize>();
        let blocks = chunk.blocks[..place.block].iter().map(|block| block.live.count_ones() as usize);
        chunks + blocks.sum::<usize>() + self.block(place).live_below(place.slot)
    }

    /// Splits a block in two. Returns the new position of `place`.
    fn split_block(&mut self, place: KeyPosition) -> KeyPosition {
        let lower = self.block_mut(place);
        let upper = lower.split();
        let lower_keys = lower.keys.len();
        self.chunks[place.chunk].blocks.insert(place.block + 1, upper);
        match place.slot.checked_sub(lower_keys) {
            Some(slot) if slot > 0 => KeyPosition { block: place.block + 1, slot, ..place },
            _ => place,
        }
    }

    fn split_chunk(&mut self, chunk: usize) {
        let full = &mut self.chunks[chunk];
        let upper = Chunk::of(full.blocks.split_off(full.blocks.len() / 2));
        full.live -= upper.live;
        self.chunks.insert(chunk + 1, upper);
    }

    /// Cleans up after a removal: removes an empty block or chunk, and merges a small one with its neighbours.
    fn merge_around(&mut self, KeyPosition { chunk, block, .. }: KeyPosition) {
        let changed = &mut self.chunks[chunk];
        if changed.blocks[block].keys.is_empty() {
            changed.blocks.remove(block);
        }
        // The next one comes first, because a merge with the previous one would move this one.
        changed.merge_blocks(block);
        changed.merge_blocks(block.saturating_sub(1));

        if changed.blocks.is_empty() {
            self.chunks.remove(chunk);
        }
        self.merge_chunks(chunk);
        self.merge_chunks(chunk.saturating_sub(1));
    }

    /// Merges this chunk with the next one, if both exist and are small.
    fn merge_chunks(&mut self, chunk: usize) {
        if let Some([lower, upper]) = self.chunks.get(chunk..chunk + 2)
            && lower.blocks.len() + upper.blocks.len() <= CHUNK_BLOCKS / 2
        {
            let mut upper = self.chunks.remove(chunk + 1);
            let lower = &mut self.chunks[chunk];
            let seam = lower.blocks.len() - 1;
            lower.blocks.append(&mut upper.blocks);
            lower.live += upper.live;
            lower.merge_blocks(seam);
        }
    }

    #[cfg(any(test, feature = "testing"))]
    pub(super) fn allocated_bytes(&self) -> usize {
        let keys = self.chunks.iter().flat_map(|chunk| &chunk.blocks).map(|block| block.keys.capacity());
        let blocks = self.chunks.iter().map(|chunk| chunk.blocks.capacity());
        keys.sum::<usize>() * size_of::<SlottedKey>() + blocks.sum::<usize>() * size_of::<Block>()
    }
}

pub(super) fn is_before(key: &[u8], end: Bound<&[u8]>) -> bool {
    match end {
        Bound::Unbounded => true,
        Bound::Excluded(end) => key < end,
        Bound::Included(end) => key <= end,
    }
}

fn is_full(chunk: &Chunk) -> bool {
    chunk.blocks.last().is_some_and(|block| block.keys.len() == BLOCK_KEYS)
}

/// The position of the last element for which `holds` is true, or 0.
fn last_upto<T>(sorted: &[T], holds: impl FnMut(&T) -> bool) -> usize {
    sorted.partition_point(holds).saturating_sub(1)
}

/// A cursor over the keys, in order.
struct Walk<'a> {
    order: &'a KeyOrder,
    /// The place of the next key. The slot may be one past the last key of a block.
    place: KeyPosition,
}

impl<'a> Walk<'a> {
    /// The block with the next key. Moves to the next block when all keys of the current one are
    /// done.
    fn block(&mut self) -> Option<&'a Block> {
        loop {
            let chunk = self.order.chunks.get(self.place.chunk)?;
            match chunk.blocks.get(self.place.block) {
                Some(block) if self.place.slot < block.keys.len() => return Some(block),
                Some(_) => self.place = KeyPosition { block: self.place.block + 1, slot: 0, ..self.place },
                None => self.place = KeyPosition { chunk: self.place.chunk + 1, ..KeyPosition::default() },
            }
        }
    }

    fn next(&mut self) -> Option<(&'a SlottedKey, bool)> {
        let block = self.block()?;
        let slot = self.place.slot;
        self.place.slot += 1;
        Some((&block.keys[slot], block.is_live(slot)))
    }

    /// The place of the next key that exists now.
    fn next_live(&mut self) -> Option<KeyPosition> {
        loop {
            let is_at_chunk = self.place.block == 0 && self.place.slot == 0;
            if is_at_chunk && self.order.chunks.get(self.place.chunk)?.live == 0 {
                self.place.chunk += 1;
                continue;
            }
            let block = self.block()?;
            let left = block.live & !below(self.place.slot);
            let slot = left.trailing_zeros() as usize;
            self.place.slot = slot + 1;
            if slot < block.keys.len() {
                return Some(KeyPosition { slot, ..self.place });
            }
        }
    }
}

#[cfg(test)]
#[path = "order_tests.rs"]
mod tests;
