//! Reads a table past redb, which would make a request to the disk for each leaf.
//!
//! Later commits may go on meanwhile, as long as a read transaction keeps redb from reusing the table's pages.

use std::io;
use std::sync::Arc;

use super::neighbours::{self, Unverified};
use super::{BRANCH, Header, Item, LEAF, Link, Page, Tree, verify};
use bellwether_base::env::File;
use bellwether_base::error::invalid;

/// The leaves of a table that have not been read yet, in the order of their keys.
pub(crate) struct Table {
    pub(super) file: Arc<dyn File>,
    pub(super) tree: Tree,
    /// Pages with their heights, the next one last. A leaf has the height 0.
    todo: Vec<(Link, usize)>,
}

type OnLeaf<'a> = dyn FnMut(&mut dyn Iterator<Item = Item<'_>>) -> io::Result<()> + 'a;

impl Table {
    /// Opens the table as of the commit that has written `header`, and skips the leaves before the first wanted key.
    /// If `is_wanted` accepts a key, it must accept all greater ones.
    pub(crate) fn open(
        file: Arc<dyn File>,
        header: &Header,
        name: &str,
        is_wanted: &dyn Fn(&[u8]) -> bool,
    ) -> io::Result<Self> {
        let tree = verify::table(&*file, header, name)?;
        let mut table = Self { file, tree, todo: Vec::new() };

        // Each level has the children of the first page in the level above it, down to a leaf.
        let mut levels = Vec::new();
        let mut level = Vec::from_iter(tree.root);
        while let Some(first) = level.first() {
            let children = table.children(*first, is_wanted)?;
            levels.push(std::mem::replace(&mut level, children));
        }

        // All leaves have the same depth. The branches on the path to the first one are done.
        for (height, level) in levels.into_iter().rev().enumerate().rev() {
            let left = level.into_iter().skip(usize::from(height > 0));
            table.todo.extend(left.rev().map(|link| (link, height)));
        }
        Ok(table)
    }

    /// Visits the items of each leaf. The leaves come in the order of the file, which is read once.
    pub(crate) fn scan(mut self, each: &mut OnLeaf<'_>) -> io::Result<()> {
        let mut leaves = self.next_leaves(u64::MAX)?;
        neighbours::read_all(&*self.file, &mut leaves, &mut |leaf, bytes| {
            each(&mut verify_leaf(leaf, bytes, self.tree)?.items())
        })
    }

    /// Takes leaves until they have this size. The tag of each is its place among them.
    pub(super) fn next_leaves(&mut self, bytes: u64) -> io::Result<Vec<Unverified>> {
        let (mut leaves, mut taken_bytes) = (Vec::new(), 0);
        while taken_bytes < bytes
            && let Some((link, height)) = self.todo.pop()
        {
            match height.checked_sub(1) {
                None => taken_bytes += leaves.push_mut(Unverified::of(link, leaves.len())).size(),
                Some(below) => {
                    let children = self.children(link, &|_| true)?;
                    if children.is_empty() {
                        return Err(uneven());
                    }
                    self.todo.extend(children.into_iter().rev().map(|child| (child, below)));
                }
            }
        }
        Ok(leaves)
    }

    /// The children of a page that may have a wanted key. A branch has at least one, and a leaf has none.
    fn children(&self, link: Link, is_wanted: &dyn Fn(&[u8]) -> bool) -> io::Result<Vec<Link>> {
        let mut children = Vec::new();
        neighbours::read_all(&*self.file, &mut [Unverified::of(link, 0)], &mut |expected, bytes| {
            let page = expected.verify(bytes, self.tree)?;
            if bytes[0] == BRANCH {
                let is_skipped = |child: &usize| page.upper_bound(*child).is_some_and(|key| !is_wanted(key));
                children.extend(page.children().skip((0..page.count()).take_while(is_skipped).count()));
            }
            Ok(())
        })?;
        Ok(children)
    }
}

pub(super) fn verify_leaf<'a>(leaf: &Unverified, bytes: &'a [u8], tree: Tree) -> io::Result<Page<'a>> {
    leaf.verify(bytes, tree).and_then(|page| if bytes[0] == LEAF { Ok(page) } else { Err(uneven()) })
}

fn uneven() -> io::Error {
    invalid("the leaves of a table have different depths")
}
