//! Reads pages in the order of the file, and those that lie close together with one request to the disk.

use std::io;
use std::ops::Range;

use super::{Link, Page, Tree};
use bellwether_base::env::File;
use bellwether_base::error::invalid;

/// Reading a gap of this size takes a cloud volume about as long as another request.
const MAX_GAP_BYTES: u64 = 32 * 1024;
/// Neighbouring pages are read together up to this size, which still fits into the CPU's cache.
pub(super) const MAX_READ_BYTES: u64 = 256 * 1024;

/// A page that has not been verified yet. There is one for each leaf, so this is kept small.
pub(super) struct Unverified {
    bytes: Range<u64>,
    checksum: [u8; 16],
    /// A number by which the caller recognises the page.
    pub tag: usize,
}

pub(super) type OnRead<'a> = dyn FnMut(&Unverified, &[u8]) -> io::Result<()> + 'a;

pub(super) fn mismatch() -> io::Error {
    invalid("a checksum does not match")
}

impl Unverified {
    pub(super) fn of(link: Link, tag: usize) -> Self {
        Self { bytes: link.bytes(), checksum: link.checksum.to_le_bytes(), tag }
    }

    pub(super) fn size(&self) -> u64 {
        self.bytes.end - self.bytes.start
    }

    /// Fails unless `bytes` are this page of the tree.
    pub(super) fn verify<'a>(&self, bytes: &'a [u8], tree: Tree) -> io::Result<Page<'a>> {
        let page = Page { bytes, tree };
        if page.checksum() == Some(u128::from_le_bytes(self.checksum)) { Ok(page) } else { Err(mismatch()) }
    }
}

/// Puts the pages into the order of the file.
pub(super) fn sort(pages: &mut [Unverified]) {
    pages.sort_unstable_by_key(|page| page.bytes.start);
}

/// Reads all pages, in the order of the file.
pub(super) fn read_all(file: &dyn File, pages: &mut [Unverified], each: &mut OnRead<'_>) -> io::Result<()> {
    sort(pages);
    let (mut rest, mut buffer) = (&*pages, Vec::new());
    while !rest.is_empty() {
        rest = &rest[read_first(file, rest, &mut buffer, each)?..];
    }
    Ok(())
}

/// Reads the first of these [`sort`]ed pages together with its neighbours. Returns how many pages that were.
pub(super) fn read_first(
    file: &dyn File,
    pages: &[Unverified],
    buffer: &mut Vec<u8>,
    each: &mut OnRead<'_>,
) -> io::Result<usize> {
    let pages = &pages[..count_neighbours(pages)];
    let last = pages.last().expect("at least one page");
    // A link can claim a page of terabytes.
    if last.size() > MAX_READ_BYTES && last.bytes.end > file.len()? {
        return Err(io::ErrorKind::UnexpectedEof.into());
    }

    buffer.resize(within(last, pages).end, 0);
    file.read_at(pages[0].bytes.start, buffer).or_else(|_| {
        // The bytes that cannot be read may belong to a free page.
        pages.iter().try_for_each(|page| file.read_at(page.bytes.start, &mut buffer[within(page, pages)]))
    })?;

    pages.iter().try_for_each(|page| each(page, &buffer[within(page, pages)]))?;
    Ok(pages.len())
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

/// The place of the page in a buffer that begins with the first of `pages`.
fn within(page: &Unverified, pages: &[Unverified]) -> Range<usize> {
    let offset = pages[0].bytes.start;
    (page.bytes.start - offset) as usize..(page.bytes.end - offset) as usize
}
