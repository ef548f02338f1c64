//! Finds the pages of the database file that redb's allocator has free.
//!
//! redb reuses free pages, but the file system still counts them. So deleting keys would not help a full disk, which
//! has no room for a defragmentation either. The worker therefore punches holes where the free pages are.
//!
//! Each of our commits stores the allocator's state. A page that is free there belongs neither to that commit nor to
//! an open view, because redb may overwrite it at any time. The layout is that of the one version of redb that we
//! build with: each *region* of the file has one bitmap for each block size, in which a free block has a 0.

use std::io;
use std::ops::Range;

use super::pages::{PAGE_BYTES, Pages, REGION_PAGES, Visit, number};
use bellwether_base::env::File;
use bellwether_base::error::invalid;

/// The first byte of the key of a region's record.
const REGION: u8 = 3;
const MAX_REGIONS: u64 = 1 << 20;

/// The numbers of the pages that were free at the last commit, in order.
pub(crate) fn find(file: &dyn File) -> io::Result<Vec<Range<u64>>> {
    read(file).map(|allocator| allocator.free)
}

/// The size that the file needs for all pages that were not free at the last commit.
pub(super) fn needed_bytes(file: &dyn File) -> io::Result<u64> {
    let Allocator { mut free, mut end } = read(file)?;
    while let Some(block) = free.pop_if(|block| block.end == end) {
        end = block.start;
    }
    Ok(end * PAGE_BYTES)
}

#[derive(Default)]
struct Allocator {
    free: Vec<Range<u64>>,
    /// The first page after its last region.
    end: u64,
}

fn read(file: &dyn File) -> io::Result<Allocator> {
    let unreadable = || invalid("the state of its allocator cannot be read");
    let mut pages = Pages::open(file)?;
    let tree = pages.system_tree("allocator_state")?;

    let mut allocator = Allocator::default();
    pages.walk(tree, &mut |found| match found {
        Visit::Item { key: [REGION, region @ ..], value } => {
            add_region(value, number(region, 0, 4) as u64, &mut allocator).ok_or_else(unreadable)
        }
        Visit::Item { .. } => Ok(()),
        Visit::Lost { .. } => Err(unreadable()),
    })?;

    allocator.free.sort_unstable_by_key(|block| block.start);
    if allocator.free.windows(2).any(|pair| pair[0].end > pair[1].start) {
        return Err(unreadable());
    }
    Ok(allocator)
}

fn u32_at(bytes: &[u8], at: usize) -> Option<usize> {
    Some(u32::from_le_bytes(*bytes.get(at..)?.first_chunk()?) as usize)
}

/// Part `index` of a record that lists the ends of its `count` parts at `list`, and then has the parts.
fn part(record: &[u8], list: usize, count: usize, index: usize) -> Option<&[u8]> {
    let start = if index == 0 { list + 4 * count } else { u32_at(record, list + 4 * (index - 1))? };
    record.get(start..u32_at(record, list + 4 * index)?)
}

/// Adds the free blocks of one region. Returns `None` if its record does not have the expected layout.
fn add_region(record: &[u8], region: u64, allocator: &mut Allocator) -> Option<()> {
    let orders = usize::from(*record.first()?) + 1;
    let region_pages = u32_at(record, 4)?;
    if region >= MAX_REGIONS || orders > REGION_PAGES.ilog2() as usize + 1 {
        return None;
    }

    // Page 0 has the header, and belongs to no region.
    let first_page = 1 + region * REGION_PAGES;
    allocator.end = allocator.end.max(first_page + region_pages as u64);
    for order in 0..orders {
        // A bitmap is a tree, of which only the last level has a bit for each block.
        let levels = part(record, 8, orders, order)?;
        let height = u32_at(levels, 0)?;
        let bitmap = part(levels, 4, height, height.checked_sub(1)?)?;
        let blocks = u32_at(bitmap, 0).filter(|blocks| *blocks == region_pages >> order)?;
        let bits = bitmap.get(4..4 + blocks.div_ceil(8))?;

        for block in (0..blocks).filter(|block| bits[block / 8] & (1 << (block % 8)) == 0) {
            let start = first_page + ((block as u64) << order);
            allocator.free.push(start..start + (1 << order));
        }
    }
    Some(())
}
