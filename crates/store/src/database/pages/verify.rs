//! Verifies the pages of the last commit, and reads the file about once for that.
//!
//! Compactions scatter the leaves of a tree over the file, so a walk in the order of the keys would make a random
//! read for each. But a leaf's checksum is in its branch, and only one page in a hundred is a branch. So the branches
//! come first, and then the leaves of all trees in the order of the file.

use std::io;

use super::neighbours::{self, Unverified, mismatch};
use super::{
    BRANCH, HEADER_BYTES, Header, LEAF, PAGE_BYTES, Page, REGION_PAGES, Tree, catalogs_in, is_intact_slot,
    number, slot_range,
};
use bellwether_base::env::File;
use bellwether_base::error::invalid;

/// The flag in byte 9 of the header which says that the current slot was written after its pages were durable.
const TWO_PHASE_COMMIT: u8 = 4;

struct Walk<'a> {
    file: &'a dyn File,
    /// The tag of each page is the place of its tree in this list.
    trees: Vec<Tree>,
}

type OnLeaf<'a> = dyn FnMut(Page<'_>) + 'a;

/// Fails with `InvalidData` if a checksum does not match, and with `UnexpectedEof` if a page is missing.
pub(crate) fn verify_all(file: &dyn File) -> io::Result<()> {
    let mut header = [0; HEADER_BYTES];
    file.read_at(0, &mut header)?;

    let mut walk = Walk { file, trees: Vec::new() };
    let tables = walk.tables(&catalogs_in(current_slot(&header)?), None)?;
    let leaves = walk.leaves_of(&tables)?;
    walk.verify_to_the_leaves(leaves, &mut |_| ())
}

/// Our table with this name, in the commit that has written `header`.
pub(super) fn table(file: &dyn File, header: &Header, name: &str) -> io::Result<Tree> {
    let [ours, _] = catalogs_in(current_slot(header)?);
    let tables = Walk { file, trees: Vec::new() }.tables(&[ours], Some(name))?;
    tables.first().copied().ok_or_else(|| invalid(format!("it has no table {name}")))
}

/// The commit that redb will open.
fn current_slot(header: &Header) -> io::Result<&[u8]> {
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

impl Walk<'_> {
    /// Verifies the catalogs, and returns the table with this name, or all tables.
    fn tables(&mut self, catalogs: &[Tree], only: Option<&str>) -> io::Result<Vec<Tree>> {
        let catalogs = self.leaves_of(catalogs)?;
        let mut tables = Vec::new();
        self.verify_to_the_leaves(catalogs, &mut |leaf| {
            let chosen = leaf.items().filter(|(name, _)| only.is_none_or(|only| only.as_bytes() == *name));
            tables.extend(chosen.map(|(_, definition)| Tree::defined_by(definition)));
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
            while !self.verify(&mut level[..1], &mut |_| ())?.is_empty() {
                level = self.verify(&mut level, &mut |_| ())?;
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
        let mut children = Vec::new();
        neighbours::read_all(self.file, pages, &mut |expected, bytes| {
            let page = expected.verify(bytes, self.trees[expected.tag])?;
            match bytes[0] {
                BRANCH => children.extend(page.children().map(|link| Unverified::of(link, expected.tag))),
                LEAF => on_leaf(page),
                kind => unreachable!("a page of kind {kind} has no checksum"),
            }
            Ok(())
        })?;
        Ok(children)
    }
}
