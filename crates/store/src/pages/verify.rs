//! Verifies the pages of the last commit, or scans one of its tables, and reads the file about once for either.
//!
//! Compactions scatter the leaves of a tree over the file, so a walk in the order of the keys would make a random
//! read for each. But a leaf's checksum is in its branch, and only one page in a hundred is a branch. So the branches
//! come first, and then the leaves of all trees in the order of the file.

use std::io;
use std::ops::Range;

use bellwether_base::env::File;

use super::{
    BRANCH, HEADER_BYTES, LEAF, Link, PAGE_BYTES, Page, REGION_PAGES, Tree, catalogs_in, is_intact_slot,
    number, slot_range,
};
use crate::database::invalid;

/// Reading a gap of this size takes a cloud volume about as long as another request.
const MAX_GAP_BYTES: u64 = 32 * 1024;
/// Neighbouring pages are read together up to this size, which still fits into the CPU's cache.
const MAX_READ_BYTES: u64 = 256 * 1024;
/// The flag in byte 9 of the header which says that the current slot was written after its pages were durable.
const TWO_PHASE_COMMIT: u8 = 4;

/// A page that has not been verified yet. There is one for each leaf, so this is kept small.
struct Unverified {
    bytes: Range<u64>,
    checksum: [u8; 16],
    /// The place in [`Walk::trees`].
    tree: usize,
}

struct Walk<'a> {
    file: &'a dyn File,
    file_bytes: u64,
    trees: Vec<Tree>,
    /// The children of a branch are skipped if this refuses their upper bound.
    is_wanted: &'a dyn Fn(&[u8]) -> bool,
}

type OnLeaf<'a> = dyn FnMut(Page<'_>) -> io::Result<()> + 'a;
type OnItem<'a> = dyn FnMut(&[u8], &[u8]) -> io::Result<()> + 'a;

/// Fails with `InvalidData` if a checksum does not match, and with `UnexpectedEof` if a page is missing.
pub(crate) fn verify_all(file: &dyn File) -> io::Result<()> {
    let mut walk = Walk::of(file)?;
    let tables = walk.tables(None)?;
    let leaves = walk.leaves_of(&tables)?;
    walk.verify_to_the_leaves(leaves, &mut |_| Ok(()))
}

/// Visits the wanted keys of a table with their values, in the order of the file. If `is_wanted` accepts a key, it
/// must accept all greater ones.
pub(crate) fn scan(
    file: &dyn File,
    table: &str,
    is_wanted: &dyn Fn(&[u8]) -> bool,
    each: &mut OnItem<'_>,
) -> io::Result<()> {
    let mut walk = Walk::of(file)?;
    let tables = walk.tables(Some(table))?;

    walk.is_wanted = is_wanted;
    let leaves = walk.leaves_of(&tables)?;
    walk.verify_to_the_leaves(leaves, &mut |leaf| {
        leaf.items().filter(|(key, _)| is_wanted(key)).try_for_each(|(key, value)| each(key, value))
    })
}

/// The commit that redb will open.
fn current_slot(header: &[u8; HEADER_BYTES]) -> io::Result<&[u8]> {
    // No checksum covers the page size and the two sizes of a region, by which redb finds each page.
    if [12, 16, 20].map(|at| number(header, at, 4) as u64) != [PAGE_BYTES, 0, REGION_PAGES] {
        return Err(invalid("its header is corrupt"));
    }

    // Without two phases, the flag that selects the slot may have reached the disk alone. redb then takes the newer one.
    let candidates = if header[9] & TWO_PHASE_COMMIT == 0 { 2 } else { 1 };
    let slots = [header[9] ^ 1, header[9]].map(|flags| &header[slot_range(flags)]);
    let intact = slots[2 - candidates..].iter().copied().filter(|slot| is_intact_slot(slot));
    // Of two slots with the same transaction, this returns the last, which is the selected one.
    intact.max_by_key(|slot| number(slot, 104, 8)).ok_or_else(mismatch)
}

fn mismatch() -> io::Error {
    invalid("a checksum does not match")
}

impl Unverified {
    fn of(link: Link, tree: usize) -> Self {
        Self { bytes: link.bytes(), checksum: link.checksum.to_le_bytes(), tree }
    }
}

impl<'a> Walk<'a> {
    fn of(file: &'a dyn File) -> io::Result<Self> {
        Ok(Self { file, file_bytes: file.len()?, trees: Vec::new(), is_wanted: &|_| true })
    }

    /// Verifies the catalogs, and returns the table with this name, or all tables.
    fn tables(&mut self, only: Option<&str>) -> io::Result<Vec<Tree>> {
        let mut header = [0; HEADER_BYTES];
        self.file.read_at(0, &mut header)?;
        let catalogs = self.leaves_of(&catalogs_in(current_slot(&header)?))?;

        let mut tables = Vec::new();
        self.verify_to_the_leaves(catalogs, &mut |leaf| {
            let chosen = leaf.items().filter(|(name, _)| only.is_none_or(|only| only.as_bytes() == *name));
            tables.extend(chosen.map(|(_, definition)| Tree::defined_by(definition)));
            Ok(())
        })?;
        Ok(tables)
    }

    /// Verifies the branches of these trees, and returns the pages below them.
    fn leaves_of(&mut self, trees: &[Tree]) -> io::Result<Vec<Unverified>> {
        let mut leaves = Vec::new();
        for tree in trees {
            let Some(root) = tree.root else { continue };
            self.trees.push(*tree);
            let mut level = vec![Unverified::of(root, self.trees.len() - 1)];
            // All leaves of a tree have the same depth, so one page tells what a level consists of.
            while !self.verify(&mut level[..1], &mut |_| Ok(()))?.is_empty() {
                level = self.verify(&mut level, &mut |_| Ok(()))?;
            }

            // The shorter list is the one that is copied.
            if level.len() > leaves.len() {
                std::mem::swap(&mut level, &mut leaves);
            }
            leaves.append(&mut level);
        }
        Ok(leaves)
    }

    /// Nothing relies on the shape of a tree: if one of these pages is a branch, its children follow.
    fn verify_to_the_leaves(&self, mut pages: Vec<Unverified>, on_leaf: &mut OnLeaf<'_>) -> io::Result<()> {
        while !pages.is_empty() {
            pages = self.verify(&mut pages, on_leaf)?;
        }
        Ok(())
    }

    /// Verifies the pages in the order of the file. Returns the children of those that are branches.
    fn verify(&self, pages: &mut [Unverified], on_leaf: &mut OnLeaf<'_>) -> io::Result<Vec<Unverified>> {
        pages.sort_unstable_by_key(|page| page.bytes.start);
        let mut children = Vec::new();
        let mut buffer = Vec::new();

        let mut rest = &*pages;
        while !rest.is_empty() {
            let (neighbours, later) = rest.split_at(count_neighbours(rest));
            rest = later;
            self.read(neighbours, &mut buffer)?;

            for expected in neighbours {
                let bytes = &buffer[within(&expected.bytes, neighbours)];
                let page = Page { bytes, tree: self.trees[expected.tree] };
                if page.checksum() != Some(u128::from_le_bytes(expected.checksum)) {
                    return Err(mismatch());
                }
                match bytes[0] {
                    BRANCH => children.extend(self.wanted_children(page, expected.tree)),
                    LEAF => on_leaf(page)?,
                    kind => unreachable!("a page of kind {kind} has no checksum"),
                }
            }
        }
        Ok(children)
    }

    fn wanted_children(&self, branch: Page<'_>, tree: usize) -> impl Iterator<Item = Unverified> {
        let is_skipped = |child: &usize| branch.upper_bound(*child).is_some_and(|key| !(self.is_wanted)(key));
        let skipped = (0..branch.count()).take_while(is_skipped).count();
        branch.children().skip(skipped).map(move |link| Unverified::of(link, tree))
    }

    /// Reads from the first of these pages to the last one.
    fn read(&self, pages: &[Unverified], buffer: &mut Vec<u8>) -> io::Result<()> {
        let last = pages.last().expect("at least one page");
        // A link can claim a page of terabytes.
        if last.bytes.end > self.file_bytes {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        buffer.resize(within(&last.bytes, pages).end, 0);
        self.file.read_at(pages[0].bytes.start, buffer).or_else(|_| {
            // The bytes that cannot be read may belong to a free page.
            let mut each = pages.iter();
            each.try_for_each(|page| {
                self.file.read_at(page.bytes.start, &mut buffer[within(&page.bytes, pages)])
            })
        })
    }
}

/// How many of the first pages are read together.
fn count_neighbours(pages: &[Unverified]) -> usize {
    let is_next = |pair: &&[Unverified]| {
        let gap = pair[1].bytes.start.checked_sub(pair[0].bytes.end);
        gap.is_some_and(|gap| gap <= MAX_GAP_BYTES)
            && pair[1].bytes.end - pages[0].bytes.start <= MAX_READ_BYTES
    };
    1 + pages.windows(2).take_while(is_next).count()
}

/// The place of these bytes of the file in a buffer that begins with the first of the pages.
fn within(bytes: &Range<u64>, pages: &[Unverified]) -> Range<usize> {
    let offset = pages[0].bytes.start;
    (bytes.start - offset) as usize..(bytes.end - offset) as usize
}
