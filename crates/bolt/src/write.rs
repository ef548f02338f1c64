use std::collections::BTreeMap;
use std::io;

use super::{
    BRANCH, BUCKET_BYTES, ELEMENT_BYTES, FREE_LIST, HEADER_BYTES, IS_BUCKET, LEAF, MAGIC, META, META_BYTES,
    PAGE_BYTES, VERSION, checksum,
};

/// The two meta pages, and an empty list of free pages.
const FIRST_PAGES: u64 = 3;
/// A chunk ends when it has this many bytes.
const CHUNK_BYTES: usize = 256 * 1024;
/// The limit of items in a page, which counts them in 16 bits.
const MAX_ITEMS: usize = u16::MAX as usize;

/// Items in ascending order of their keys. No key is empty.
pub trait Items {
    /// Appends the next item's key and value to the buffers. Returns false at the end.
    fn next(&mut self, key: &mut Vec<u8>, value: &mut Vec<u8>) -> io::Result<bool>;
}

/// A bucket that fits into memory.
#[derive(Clone, Debug, Default)]
pub struct SmallBucket {
    pub name: &'static str,
    pub items: BTreeMap<Vec<u8>, Vec<u8>>,
}

/// A page that has been measured: the facts that a branch needs, and the number of items.
struct PlannedPage {
    first_key: Vec<u8>,
    page: u64,
    items: usize,
}

/// Distributes items over pages before the pages are written.
struct Plan {
    /// Only the last page may have fewer items.
    least: usize,
    pages: Vec<PlannedPage>,
    items: usize,
    bytes: usize,
}

impl Plan {
    fn of_leaves() -> Self {
        Self { least: 1, pages: Vec::new(), items: 0, bytes: 0 }
    }

    /// A branch with a single child would only make the tree higher.
    fn of_branches() -> Self {
        Self { least: 2, ..Self::of_leaves() }
    }

    /// Adds an item; `next` is the number of the next page.
    fn add(&mut self, next: &mut u64, key: &[u8], value_bytes: usize) {
        let bytes = ELEMENT_BYTES + key.len() + value_bytes;
        let is_full = HEADER_BYTES + self.bytes + bytes > PAGE_BYTES && self.items >= self.least;
        if is_full || self.items == MAX_ITEMS {
            self.close(next);
        }
        if self.items == 0 {
            self.pages.push(PlannedPage { first_key: key.to_vec(), page: *next, items: 0 });
        }
        (self.items, self.bytes) = (self.items + 1, self.bytes + bytes);
    }

    fn close(&mut self, next: &mut u64) {
        if let Some(last) = self.pages.last_mut() {
            last.items = self.items;
        }
        *next += pages_for(self.bytes);
        (self.items, self.bytes) = (0, 0);
    }

    fn end(mut self, next: &mut u64) -> Vec<PlannedPage> {
        if self.items > 0 {
            self.close(next);
        }
        self.pages
    }
}

fn pages_for(bytes: usize) -> u64 {
    (HEADER_BYTES + bytes).div_ceil(PAGE_BYTES) as u64
}

/// A page that is being built.
struct Page {
    id: u64,
    flags: u16,
    elements: Vec<u8>,
    data: Vec<u8>,
    /// The position of each item's data.
    starts: Vec<usize>,
}

impl Page {
    fn new(id: u64, flags: u16) -> Self {
        Self { id, flags, elements: Vec::new(), data: Vec::new(), starts: Vec::new() }
    }

    /// Adds an item to a leaf. The position of its data is filled in at the end. It is the second number in a
    /// leaf, and the first in a branch.
    fn leaf_item(&mut self, flags: u32, key: &[u8], value: &[u8]) {
        self.starts.push(self.data.len());
        for number in [flags, 0, key.len() as u32, value.len() as u32] {
            self.elements.extend(number.to_le_bytes());
        }
        self.data.extend_from_slice(key);
        self.data.extend_from_slice(value);
    }

    fn branch_item(&mut self, key: &[u8], page: u64) {
        self.starts.push(self.data.len());
        self.elements.extend(0_u32.to_le_bytes());
        self.elements.extend((key.len() as u32).to_le_bytes());
        self.elements.extend(page.to_le_bytes());
        self.data.extend_from_slice(key);
    }

    /// Appends the page with its overflow pages.
    fn finish(mut self, out: &mut Vec<u8>) {
        let place = if self.flags == LEAF { 4 } else { 0 };
        for (item, start) in self.starts.iter().enumerate() {
            let element = item * ELEMENT_BYTES;
            // The position counts from the beginning of the element.
            let position = (self.elements.len() - element + start) as u32;
            self.elements[element + place..][..4].copy_from_slice(&position.to_le_bytes());
        }
        let bytes = self.elements.len() + self.data.len();
        let pages = pages_for(bytes);
        out.extend(header(self.id, self.flags, self.starts.len(), pages - 1));
        out.extend(self.elements);
        out.extend(self.data);
        let rest = pages as usize * PAGE_BYTES - HEADER_BYTES - bytes;
        out.resize(out.len() + rest, 0);
    }
}

fn header(id: u64, flags: u16, count: usize, overflow: u64) -> Vec<u8> {
    let mut header = id.to_le_bytes().to_vec();
    header.extend(flags.to_le_bytes());
    header.extend((count as u16).to_le_bytes());
    header.extend((overflow as u32).to_le_bytes());
    header
}

/// The pages that the items of a large bucket need.
pub struct Leaves {
    plan: Plan,
    /// The number of the next page.
    next: u64,
}

impl Default for Leaves {
    fn default() -> Self {
        Self { plan: Plan::of_leaves(), next: FIRST_PAGES }
    }
}

impl Leaves {
    /// Adds an item whose key is greater than all before.
    pub fn add(&mut self, key: &[u8], value_bytes: usize) {
        self.plan.add(&mut self.next, key, value_bytes);
    }
}

/// Writes a file with one large bucket and some small ones. The items of the large bucket are read twice,
/// first to measure them, because the file begins with the positions of everything.
pub struct Writer<I> {
    items: I,
    leaves: std::vec::IntoIter<PlannedPage>,
    /// The parts of the file before and after the leaves of the large bucket.
    head: Vec<u8>,
    tail: Option<Vec<u8>>,
    pages: u64,
}

impl<I: Items> Writer<I> {
    /// `items` must be the ones that were added to `leaves`. All buckets must have different names.
    pub fn new(name: &'static str, leaves: Leaves, items: I, small: Vec<SmallBucket>) -> Self {
        let Leaves { plan, mut next } = leaves;
        let leaves = plan.end(&mut next);
        let mut tail = Vec::new();
        let mut roots = BTreeMap::from([(name, tree(&leaves, &mut next, &mut tail))]);
        for SmallBucket { name, items } in small {
            let mut plan = Plan::of_leaves();
            items.iter().for_each(|(key, value)| plan.add(&mut next, key, value.len()));
            let leaves = plan.end(&mut next);
            let mut items = items.iter();
            for leaf in &leaves {
                let mut page = Page::new(leaf.page, LEAF);
                items.by_ref().take(leaf.items).for_each(|(key, value)| page.leaf_item(0, key, value));
                page.finish(&mut tail);
            }
            roots.insert(name, tree(&leaves, &mut next, &mut tail));
        }
        let root = next;
        let mut buckets = Page::new(root, LEAF);
        for (name, page) in roots {
            let mut value = page.to_le_bytes().to_vec();
            value.resize(BUCKET_BYTES, 0);
            buckets.leaf_item(IS_BUCKET, name.as_bytes(), &value);
        }
        buckets.finish(&mut tail);
        let pages = root + 1;
        let mut head = Vec::new();
        for transaction in [0, 1] {
            head.extend(header(transaction, META, 0, 0));
            head.extend(meta(root, pages, transaction));
            head.resize((transaction as usize + 1) * PAGE_BYTES, 0);
        }
        Page::new(FIRST_PAGES - 1, FREE_LIST).finish(&mut head);
        Self { items, leaves: leaves.into_iter(), head, tail: Some(tail), pages }
    }

    pub fn file_bytes(&self) -> u64 {
        self.pages * PAGE_BYTES as u64
    }

    /// Returns the next part of the file, or `None` at its end.
    pub fn next_chunk(&mut self) -> io::Result<Option<Vec<u8>>> {
        let mut chunk = std::mem::take(&mut self.head);
        let (mut key, mut value) = (Vec::new(), Vec::new());
        while chunk.len() < CHUNK_BYTES {
            let Some(leaf) = self.leaves.next() else {
                chunk.extend(self.tail.take().unwrap_or_default());
                break;
            };
            let mut page = Page::new(leaf.page, LEAF);
            for _ in 0..leaf.items {
                key.clear();
                value.clear();
                if !self.items.next(&mut key, &mut value)? {
                    return Err(io::Error::other("there are fewer items than before"));
                }
                page.leaf_item(0, &key, &value);
            }
            page.finish(&mut chunk);
        }
        Ok(Some(chunk).filter(|chunk| !chunk.is_empty()))
    }
}

/// Appends the branches above these leaves, or an empty leaf if there are none. Returns the number of the
/// root page.
fn tree(leaves: &[PlannedPage], next: &mut u64, out: &mut Vec<u8>) -> u64 {
    if leaves.is_empty() {
        Page::new(*next, LEAF).finish(out);
        *next += 1;
        return *next - 1;
    }
    let mut level: Vec<(&[u8], u64)> =
        leaves.iter().map(|leaf| (leaf.first_key.as_slice(), leaf.page)).collect();
    while level.len() > 1 {
        let mut plan = Plan::of_branches();
        level.iter().for_each(|(key, _)| plan.add(next, key, 0));
        let mut children = level.iter();
        let mut above = Vec::new();
        for branch in plan.end(next) {
            let mut page = Page::new(branch.page, BRANCH);
            let mut first = None;
            for (key, child) in children.by_ref().take(branch.items) {
                first.get_or_insert(*key);
                page.branch_item(key, *child);
            }
            page.finish(out);
            above.push((first.unwrap_or_default(), branch.page));
        }
        level = above;
    }
    level[0].1
}

fn meta(root: u64, pages: u64, transaction: u64) -> Vec<u8> {
    let mut meta = Vec::with_capacity(META_BYTES);
    for number in [MAGIC, VERSION, PAGE_BYTES as u32, 0] {
        meta.extend(number.to_le_bytes());
    }
    for number in [root, 0, FIRST_PAGES - 1, pages, transaction] {
        meta.extend(number.to_le_bytes());
    }
    meta.extend(checksum(&meta).to_le_bytes());
    meta
}
