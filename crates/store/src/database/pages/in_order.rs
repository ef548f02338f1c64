//! Reads a table in the order of its keys, with few requests to the disk.
//!
//! The leaves are taken in *windows* of consecutive keys. Each window is read into memory in the order of the file,
//! where many of its leaves are neighbours. The next window fills at the pace at which the current one empties. So
//! both together take the memory of one, and the caller never waits for a whole window.

use std::collections::VecDeque;
use std::io;
use std::sync::Arc;

use parking_lot::Mutex;

use super::neighbours::{self, MAX_READ_BYTES, Unverified};
use super::table::{Table, verify_leaf};
use super::{Item, Page};

/// The size of the first window, and of each one for which no memory is left. Tests have several windows of few rows.
const MIN_WINDOW_BYTES: u64 = if cfg!(test) { 8192 } else { MAX_READ_BYTES };
/// The memory for windows until [`ReadAhead::set_limit`].
const DEFAULT_LIMIT_BYTES: u64 = 16 * 1024 * 1024;

/// The memory that the windows of all readers share.
pub(crate) struct ReadAhead(Mutex<Shares>);

struct Shares {
    limit_bytes: u64,
    taken_bytes: u64,
    readers: u64,
}

/// The part of a [`ReadAhead`] that one reader has taken. It is empty before the first window.
struct Share {
    of: Arc<ReadAhead>,
    bytes: u64,
}

#[derive(Default)]
struct Window {
    /// The leaves in the order of the file. The first `read` of them are in `leaves`.
    links: Vec<Unverified>,
    read: usize,
    /// The used part of each leaf and the size of its page, in the order of the keys.
    leaves: VecDeque<(Box<[u8]>, u64)>,
    /// The size of all pages, and of those that are in `leaves`.
    bytes: u64,
    held_bytes: u64,
}

/// The items of a table, in the order of their keys.
pub(crate) struct InOrder {
    table: Table,
    share: Share,
    /// The leaf that has left the current window last, and its items that are left.
    leaf: Box<[u8]>,
    items: std::ops::Range<usize>,
    current: Window,
    next: Window,
    buffer: Vec<u8>,
}

impl Default for ReadAhead {
    fn default() -> Self {
        Self(Mutex::new(Shares { limit_bytes: DEFAULT_LIMIT_BYTES, taken_bytes: 0, readers: 0 }))
    }
}

impl ReadAhead {
    pub(crate) fn set_limit(&self, bytes: u64) {
        self.0.lock().limit_bytes = bytes;
    }
}

impl Share {
    /// Returns the size of the next window. It at most doubles, so each leaf that is taken costs at most two reads.
    fn renew(&mut self) -> u64 {
        let mut all = self.of.0.lock();
        all.readers += u64::from(self.bytes == 0);
        all.taken_bytes -= self.bytes;

        let (fair, free) = (all.limit_bytes / all.readers, all.limit_bytes.saturating_sub(all.taken_bytes));
        self.bytes = (2 * self.bytes).min(fair).min(free).max(MIN_WINDOW_BYTES);
        all.taken_bytes += self.bytes;
        self.bytes
    }
}

impl Drop for Share {
    fn drop(&mut self) {
        let mut all = self.of.0.lock();
        all.readers -= u64::from(self.bytes > 0);
        all.taken_bytes -= self.bytes;
    }
}

impl Window {
    fn of(mut links: Vec<Unverified>) -> Self {
        neighbours::sort(&mut links);
        let leaves = links.iter().map(|_| Default::default()).collect();
        Self { bytes: links.iter().map(Unverified::size).sum(), links, read: 0, leaves, held_bytes: 0 }
    }

    /// Reads leaves until it has this many bytes.
    fn fill(&mut self, bytes: u64, table: &Table, buffer: &mut Vec<u8>) -> io::Result<()> {
        assert!(bytes <= self.bytes, "a window is no larger than its leaves");
        while self.held_bytes < bytes {
            let unread = &self.links[self.read..];
            self.read += neighbours::read_first(&*table.file, unread, buffer, &mut |link, page| {
                let used = verify_leaf(link, page, table.tree)?.used().expect("the page has a checksum");
                self.leaves[link.tag] = (used.into(), link.size());
                self.held_bytes += link.size();
                Ok(())
            })?;
        }
        Ok(())
    }
}

impl InOrder {
    pub(crate) fn new(table: Table, memory: Arc<ReadAhead>) -> Self {
        let (current, next) = Default::default();
        let share = Share { of: memory, bytes: 0 };
        Self { table, share, leaf: Box::default(), items: 0..0, current, next, buffer: Vec::new() }
    }

    /// The next key and its value, or `None` at the end. Must not be called again after an error.
    pub(crate) fn next(&mut self) -> io::Result<Option<Item<'_>>> {
        while self.items.is_empty() {
            let Some(leaf) = self.next_leaf()? else { return Ok(None) };
            self.items = 0..Page { bytes: &leaf, tree: self.table.tree }.count();
            self.leaf = leaf;
        }

        let leaf = Page { bytes: &self.leaf, tree: self.table.tree };
        self.items.next().and_then(|item| leaf.item(item)).map(Some).ok_or_else(neighbours::mismatch)
    }

    fn next_leaf(&mut self) -> io::Result<Option<Box<[u8]>>> {
        let Self { table, share, current, next, buffer, .. } = self;
        // At the beginning both windows are empty, so this runs twice.
        while current.leaves.is_empty() {
            next.fill(next.bytes, table, buffer)?;
            let later = Window::of(table.next_leaves(share.renew())?);
            *current = std::mem::replace(next, later);
            if current.leaves.is_empty() && next.leaves.is_empty() {
                return Ok(None);
            }
        }

        let (leaf, bytes) = current.leaves.pop_front().expect("the loop has ended");
        current.held_bytes -= bytes;
        let taken_bytes = u128::from(current.bytes - current.held_bytes);
        let due_bytes = taken_bytes * u128::from(next.bytes) / u128::from(current.bytes);
        next.fill(due_bytes as u64, table, buffer)?;
        Ok(Some(leaf))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIMIT_BYTES: u64 = 64 * MIN_WINDOW_BYTES;

    fn grown(share: &mut Share) -> u64 {
        (0..10).map(|_| share.renew()).last().expect("ten windows")
    }

    #[test]
    fn readers_share_the_limit_evenly_and_one_that_stalls_keeps_its_part() {
        let memory = Arc::new(ReadAhead::default());
        memory.set_limit(LIMIT_BYTES);
        let [mut first, mut second, _idle] = [(); 3].map(|()| Share { of: memory.clone(), bytes: 0 });

        assert_eq!([first.renew(), first.renew()], [MIN_WINDOW_BYTES, 2 * MIN_WINDOW_BYTES]);
        assert_eq!(grown(&mut first), LIMIT_BYTES);
        assert_eq!(grown(&mut second), MIN_WINDOW_BYTES, "the first has stalled");
        assert_eq!([first.renew(), grown(&mut second)], [LIMIT_BYTES / 2; 2]);

        drop(first);
        assert_eq!(grown(&mut second), LIMIT_BYTES);
    }
}
