//! Walks the trees in redb's file, and continues after a corrupt page, which redb itself cannot do. The layout is that
//! of the one version of redb that we build with.
//!
//! Each page's checksum is in its parent page. So an intact page is proven to be part of the last commit, and a
//! corrupt one is located by the keys on either side of it.

mod in_order;
mod neighbours;
mod table;
#[cfg(test)]
mod tests;
mod verify;

use std::io;
use std::ops::Range;

use twox_hash::XxHash3_128;

pub(crate) use self::in_order::{InOrder, ReadAhead};
pub(crate) use self::table::Table;
pub(crate) use self::verify::verify_all;
use bellwether_base::env::File;
use bellwether_base::error::invalid;

pub(crate) const PAGE_BYTES: u64 = 4096;
/// The file header also stores this number and the page size, but no checksum protects them there.
pub(crate) const REGION_PAGES: u64 = 1 << 20;
const HEADER_BYTES: usize = 320;
const SLOT_BYTES: usize = 128;
const CHECKSUM_BYTES: usize = 16;
const LEAF: u8 = 1;
const BRANCH: u8 = 2;
/// A flipped bit is found by trying each one. This many bytes may be hashed for that, which takes some seconds.
const BIT_SEARCH_BUDGET_BYTES: usize = 32 << 30;

/// The beginning of the file, which names the last commit.
pub(crate) type Header = [u8; HEADER_BYTES];
/// A key and its value.
type Item<'a> = (&'a [u8], &'a [u8]);

/// A page, and the checksum that it must have.
#[derive(Clone, Copy)]
struct Link {
    number: u64,
    checksum: u128,
}

#[derive(Clone, Copy, Default)]
pub(crate) struct Tree {
    root: Option<Link>,
    /// The sizes of the keys and of the values, if all have the same.
    key_bytes: Option<usize>,
    value_bytes: Option<usize>,
}

pub(crate) enum Visit<'a> {
    Item {
        key: &'a [u8],
        value: &'a [u8],
    },
    /// A corrupt page, with the values that it seems to have. These values are unverified.
    Lost {
        values: Vec<&'a [u8]>,
    },
}

pub(crate) struct Pages<'a> {
    file: &'a dyn File,
    file_bytes: u64,
    /// The tree that has the roots of the others, by their names.
    catalog: Tree,
    /// The tree that has the roots of redb's own trees.
    system_catalog: Tree,
    budget_bytes: usize,
    /// The pages in which a single bit was wrong.
    pub repaired: u64,
}

/// A little-endian number, or 0 outside of the bytes.
pub(crate) fn number(bytes: &[u8], at: usize, width: usize) -> u128 {
    let digits = bytes.get(at..at + width).unwrap_or_default();
    digits.iter().rev().fold(0, |number, byte| number << 8 | u128::from(*byte))
}

/// Decodes an optional root: the byte at `flag_at` says whether it exists, and its page number and checksum are at
/// `at`.
fn root(bytes: &[u8], flag_at: usize, at: usize) -> Option<Link> {
    let link = Link { number: number(bytes, at, 8) as u64, checksum: number(bytes, at + 8, CHECKSUM_BYTES) };
    (number(bytes, flag_at, 1) != 0).then_some(link)
}

/// The header has two commit slots from byte 64 on. The lowest bit of its byte 9 selects the current one.
fn slot_range(flags: u8) -> Range<usize> {
    let start = 64 + SLOT_BYTES * usize::from(flags & 1);
    start..start + SLOT_BYTES
}

fn is_intact_slot(slot: &[u8]) -> bool {
    let end = SLOT_BYTES - CHECKSUM_BYTES;
    XxHash3_128::oneshot(&slot[..end]) == number(slot, end, CHECKSUM_BYTES)
}

/// The trees that have the roots of our tables, and of redb's own.
fn catalogs_in(slot: &[u8]) -> [Tree; 2] {
    [root(slot, 1, 8), root(slot, 2, 40)].map(|root| Tree { root, ..Tree::default() })
}

impl Link {
    /// The place of the page in the file.
    fn bytes(self) -> Range<u64> {
        const TWENTY_BITS: u64 = (1 << 20) - 1;
        // A page number packs the page's order (log2 of its size in pages), its region, and its index in the region.
        let order = self.number >> 59;
        let region = self.number >> 20 & TWENTY_BITS;
        let page = 1 + region * REGION_PAGES + ((self.number & TWENTY_BITS >> order) << order);
        page * PAGE_BYTES..(page + (1 << order)) * PAGE_BYTES
    }
}

impl Tree {
    /// Decodes an item of a catalog.
    fn defined_by(value: &[u8]) -> Self {
        let width = |at| (number(value, at, 1) != 0).then(|| number(value, at + 1, 4) as usize);
        Self { root: root(value, 9, 10), key_bytes: width(42), value_bytes: width(47) }
    }
}

impl<'a> Pages<'a> {
    pub(crate) fn open(file: &'a dyn File) -> io::Result<Self> {
        let mut header = [0; HEADER_BYTES];
        file.read_at(0, &mut header)?;

        let slot = &mut header[slot_range(header[9])].to_vec();
        let mut pages = Self {
            file,
            file_bytes: file.len()?,
            catalog: Tree::default(),
            system_catalog: Tree::default(),
            budget_bytes: BIT_SEARCH_BUDGET_BYTES,
            repaired: 0,
        };

        if !pages.verify_or_repair(slot, is_intact_slot) {
            return Err(invalid("its header is corrupt"));
        }
        [pages.catalog, pages.system_catalog] = catalogs_in(slot);
        Ok(pages)
    }

    /// The tree with this name. A missing tree is empty.
    pub(crate) fn tree(&mut self, name: &str) -> io::Result<Tree> {
        self.tree_in(self.catalog, name)
    }

    /// Like [`Pages::tree`], for one of redb's own.
    pub(super) fn system_tree(&mut self, name: &str) -> io::Result<Tree> {
        self.tree_in(self.system_catalog, name)
    }

    fn tree_in(&mut self, catalog: Tree, name: &str) -> io::Result<Tree> {
        let mut tree = Tree::default();
        self.walk(catalog, &mut |found| {
            let Visit::Item { key, value } = found else {
                return Err(invalid("its list of tables is corrupt"));
            };
            if key == name.as_bytes() {
                tree = Tree::defined_by(value);
            }
            Ok(())
        })?;
        Ok(tree)
    }

    /// Reports the items and the corrupt pages of a tree, in the order of its keys.
    pub(crate) fn walk(
        &mut self,
        tree: Tree,
        each: &mut dyn FnMut(Visit<'_>) -> io::Result<()>,
    ) -> io::Result<()> {
        let mut todo = Vec::from_iter(tree.root);
        while let Some(link) = todo.pop() {
            let mut bytes = self.read(link);
            let is_intact = self
                .verify_or_repair(&mut bytes, |bytes| Page { bytes, tree }.checksum() == Some(link.checksum));
            let page = Page { bytes: &bytes, tree };
            match (is_intact, bytes.first()) {
                (true, Some(&BRANCH)) => todo.extend(page.children().rev()),
                (true, _) => page.items().try_for_each(|(key, value)| each(Visit::Item { key, value }))?,
                (false, Some(&LEAF)) => {
                    each(Visit::Lost { values: page.items().map(|item| item.1).collect() })?
                }
                (false, _) => each(Visit::Lost { values: Vec::new() })?,
            }
        }
        Ok(())
    }

    /// A page that cannot be read is empty, and so counts as corrupt.
    fn read(&self, link: Link) -> Vec<u8> {
        let Range { start, end } = link.bytes();
        if end > self.file_bytes {
            return Vec::new();
        }
        let mut bytes = vec![0; (end - start) as usize];
        let read = self.file.read_at(start, &mut bytes);
        if read.is_ok() { bytes } else { Vec::new() }
    }

    /// Returns whether the bytes are intact, after correcting a single flipped bit if necessary. A 128-bit checksum
    /// practically rules out a false match.
    fn verify_or_repair(&mut self, bytes: &mut [u8], is_intact: impl Fn(&[u8]) -> bool) -> bool {
        if is_intact(bytes) {
            return true;
        }

        // Each of the bits is tried in turn, and each attempt hashes all bytes.
        let Some(left) = self.budget_bytes.checked_sub(8 * bytes.len() * bytes.len()) else { return false };
        self.budget_bytes = left;
        for bit in 0..8 * bytes.len() {
            bytes[bit / 8] ^= 1 << (bit % 8);
            if is_intact(bytes) {
                self.repaired += 1;
                return true;
            }
            bytes[bit / 8] ^= 1 << (bit % 8);
        }
        false
    }
}

/// The bytes of a page, which may be corrupt.
#[derive(Clone, Copy)]
struct Page<'a> {
    bytes: &'a [u8],
    tree: Tree,
}

impl<'a> Page<'a> {
    /// The number of keys.
    fn count(self) -> usize {
        number(self.bytes, 2, 2) as usize
    }

    /// Where the first `count` keys or values end, if they begin at `start`. Their ends are listed at `list`, unless
    /// all have the same width.
    fn end_of(self, count: usize, start: usize, width: Option<usize>, list: usize) -> usize {
        match width {
            Some(width) => start + count * width,
            None if count == 0 => start,
            None => number(self.bytes, list + 4 * (count - 1), 4) as usize,
        }
    }

    fn list_bytes(self, width: Option<usize>) -> usize {
        if width.is_some() { 0 } else { 4 * self.count() }
    }

    fn end_of_leaf_keys(self, count: usize) -> usize {
        let start = 4 + self.list_bytes(self.tree.key_bytes) + self.list_bytes(self.tree.value_bytes);
        self.end_of(count, start, self.tree.key_bytes, 4)
    }

    fn end_of_values(self, count: usize) -> usize {
        let start = self.end_of_leaf_keys(self.count());
        let list = 4 + self.list_bytes(self.tree.key_bytes);
        self.end_of(count, start, self.tree.value_bytes, list)
    }

    fn end_of_branch_keys(self, count: usize) -> usize {
        // A branch has a header of 8 bytes, then a checksum and a page number for each child, then its keys.
        let list = 8 + (CHECKSUM_BYTES + 8) * (self.count() + 1);
        let width = self.tree.key_bytes;
        self.end_of(count, list + self.list_bytes(width), width, list)
    }

    /// No key below this child of a branch is greater than the result. The last child has no such bound.
    fn upper_bound(self, child: usize) -> Option<&'a [u8]> {
        let key = self.bytes.get(self.end_of_branch_keys(child)..self.end_of_branch_keys(child + 1));
        key.filter(|_| child < self.count())
    }

    /// The bytes without the padding at the end.
    fn used(self) -> Option<&'a [u8]> {
        let end = match *self.bytes.first()? {
            LEAF => self.end_of_values(self.count()),
            BRANCH => self.end_of_branch_keys(self.count()),
            _ => return None,
        };
        self.bytes.get(..end)
    }

    fn checksum(self) -> Option<u128> {
        self.used().map(XxHash3_128::oneshot)
    }

    fn item(self, item: usize) -> Option<Item<'a>> {
        let key = self.bytes.get(self.end_of_leaf_keys(item)..self.end_of_leaf_keys(item + 1))?;
        Some((key, self.bytes.get(self.end_of_values(item)..self.end_of_values(item + 1))?))
    }

    fn items(self) -> impl Iterator<Item = Item<'a>> {
        (0..self.count()).filter_map(move |item| self.item(item))
    }

    fn children(self) -> impl DoubleEndedIterator<Item = Link> {
        let children = self.count() + 1;
        (0..children).map(move |child| Link {
            checksum: number(self.bytes, 8 + CHECKSUM_BYTES * child, CHECKSUM_BYTES),
            number: number(self.bytes, 8 + CHECKSUM_BYTES * children + 8 * child, 8) as u64,
        })
    }
}
