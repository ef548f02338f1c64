use std::io;

use super::{
    BRANCH, BUCKET_BYTES, ELEMENT_BYTES, HEADER_BYTES, IS_BUCKET, LEAF, MAGIC, META_BYTES, VERSION, checksum,
    invalid,
};

/// Limit of a tree's height. Even the largest file with the smallest pages has a lower tree.
const MAX_HEIGHT: usize = 32;
/// The allowed page sizes. bbolt uses the page size of the machine, which is from 4 KiB to 64 KiB.
const PAGE_SIZES: std::ops::RangeInclusive<usize> = 1024..=1 << 20;

/// A file, or anything else whose bytes can be read at an offset.
pub trait ReadAt {
    /// Fails with `UnexpectedEof` if the data ends before `out` is full.
    fn read_at(&self, offset: u64, out: &mut [u8]) -> io::Result<()>;
    fn bytes(&self) -> io::Result<u64>;
}

impl ReadAt for &[u8] {
    fn read_at(&self, offset: u64, out: &mut [u8]) -> io::Result<()> {
        let from = usize::try_from(offset).ok().and_then(|start| self.get(start..));
        let bytes = from.and_then(|rest| rest.get(..out.len()));
        out.copy_from_slice(bytes.ok_or(io::ErrorKind::UnexpectedEof)?);
        Ok(())
    }

    fn bytes(&self) -> io::Result<u64> {
        Ok(self.len() as u64)
    }
}

impl ReadAt for std::fs::File {
    fn read_at(&self, offset: u64, out: &mut [u8]) -> io::Result<()> {
        std::os::unix::fs::FileExt::read_exact_at(self, out, offset)
    }

    fn bytes(&self) -> io::Result<u64> {
        Ok(self.metadata()?.len())
    }
}

/// Handles an item: its key and its value.
type Each<'a> = &'a mut dyn FnMut(&[u8], &[u8]) -> io::Result<()>;
/// Handles an item: its flags, its key and its value.
type EachOfAny<'a> = &'a mut dyn FnMut(u32, &[u8], &[u8]) -> io::Result<()>;

/// A file of bbolt. Reading a corrupt file always ends, and takes no more memory than a page.
pub struct Reader<R> {
    file: R,
    page_bytes: usize,
    pages: u64,
    root: u64,
}

struct Meta {
    page_bytes: usize,
    root: u64,
    pages: u64,
    transaction: u64,
}

fn u64_at(bytes: &[u8], at: usize) -> u64 {
    u64::from(u32_at(bytes, at)) | u64::from(u32_at(bytes, at + 4)) << 32
}

fn u32_at(bytes: &[u8], at: usize) -> u32 {
    let mut number = [0; 4];
    number.copy_from_slice(&bytes[at..at + 4]);
    u32::from_le_bytes(number)
}

/// The second meta page is at one of these offsets.
const SECOND_META_OFFSETS: [usize; 4] = [4096, 8192, 16384, 65536];

/// Whether a file that begins with these bytes has an intact meta page.
pub fn has_header(head: &[u8]) -> bool {
    let mut pages = [0]
        .into_iter()
        .chain(SECOND_META_OFFSETS)
        .filter_map(|at| head.get(at..at + HEADER_BYTES + META_BYTES));
    pages.any(|page| meta(page).is_some())
}

fn meta(page: &[u8]) -> Option<Meta> {
    let meta = page.get(HEADER_BYTES..HEADER_BYTES + META_BYTES)?;
    let summed = checksum(&meta[..META_BYTES - 8]) == u64_at(meta, META_BYTES - 8);
    let known = u32_at(meta, 0) == MAGIC && u32_at(meta, 4) == VERSION;
    let page_bytes = u32_at(meta, 8) as usize;
    let is_valid = known && summed && PAGE_SIZES.contains(&page_bytes);
    is_valid.then(|| Meta {
        page_bytes,
        root: u64_at(meta, 16),
        pages: u64_at(meta, 40),
        transaction: u64_at(meta, 48),
    })
}

/// A page, together with its overflow pages.
struct Page {
    flags: u16,
    count: usize,
    bytes: Vec<u8>,
}

impl Page {
    fn parse(bytes: Vec<u8>) -> io::Result<Self> {
        if bytes.len() < HEADER_BYTES {
            return Err(invalid("a page is cut off"));
        }
        let both = u32_at(&bytes, 8);
        let (flags, count) = (both as u16, (both >> 16) as usize);
        if HEADER_BYTES + count * ELEMENT_BYTES > bytes.len() {
            return Err(invalid("a page has more items than room"));
        }
        Ok(Self { flags, count, bytes })
    }

    /// The bytes at this offset from an item's element.
    fn data(&self, element: usize, position: u32, len: usize) -> io::Result<&[u8]> {
        let start = element.checked_add(position as usize);
        let end = start.and_then(|start| start.checked_add(len));
        let data = start.zip(end).and_then(|(start, end)| self.bytes.get(start..end));
        data.ok_or_else(|| invalid("an item lies outside of its page"))
    }
}

impl<R: ReadAt> Reader<R> {
    pub fn file(&self) -> &R {
        &self.file
    }

    pub fn open(file: R) -> io::Result<Self> {
        let read = |offset: u64| {
            let mut page = vec![0; HEADER_BYTES + META_BYTES];
            file.read_at(offset, &mut page).ok().and_then(|()| meta(&page))
        };
        let first = read(0);
        // The second meta page also contains the page size, but its position depends on the page size.
        let sizes =
            first.as_ref().map_or_else(|| SECOND_META_OFFSETS.to_vec(), |first| vec![first.page_bytes]);
        let second =
            sizes.into_iter().find_map(|size| read(size as u64).filter(|meta| meta.page_bytes == size));
        let newest = first.into_iter().chain(second).max_by_key(|meta| meta.transaction);
        let newest =
            newest.ok_or_else(|| invalid("this is no database of etcd's, or its first pages are corrupt"))?;
        if newest
            .pages
            .checked_mul(newest.page_bytes as u64)
            .is_none_or(|bytes| file.bytes().is_ok_and(|there| there < bytes))
        {
            return Err(invalid("the file is cut off"));
        }
        Ok(Self { file, page_bytes: newest.page_bytes, pages: newest.pages, root: newest.root })
    }

    fn page(&self, id: u64) -> io::Result<Page> {
        let at = |id: u64| id * self.page_bytes as u64;
        if id >= self.pages {
            return Err(invalid(format!("page {id} is behind the end")));
        }
        let mut bytes = vec![0; self.page_bytes];
        self.file.read_at(at(id), &mut bytes)?;
        let overflow = u64::from(u32_at(&bytes, 12));
        if u64_at(&bytes, 0) != id || overflow >= self.pages - id {
            return Err(invalid(format!("page {id} is corrupt")));
        }
        if overflow > 0 {
            bytes.resize((overflow as usize + 1) * self.page_bytes, 0);
            self.file.read_at(at(id + 1), &mut bytes[self.page_bytes..])?;
        }
        Page::parse(bytes)
    }

    /// Calls `each` for the items of a bucket, in the order of their keys. Does nothing if the bucket does
    /// not exist.
    pub fn for_each(&self, bucket: &str, each: Each<'_>) -> io::Result<()> {
        let mut found = None;
        self.walk(&self.page(self.root)?, MAX_HEIGHT, &mut { self.pages }, &mut |flags, name, value| {
            if flags & IS_BUCKET != 0 && name == bucket.as_bytes() {
                found = Some(value.to_vec());
            }
            Ok(())
        })?;
        let Some(value) = found else { return Ok(()) };
        if value.len() < BUCKET_BYTES {
            return Err(invalid(format!("the bucket {bucket} is corrupt")));
        }
        let page = match u64_at(&value, 0) {
            0 => Page::parse(value[BUCKET_BYTES..].to_vec())?,
            root => self.page(root)?,
        };
        let mut items = |flags: u32, key: &[u8], value: &[u8]| match flags & IS_BUCKET {
            0 => each(key, value),
            _ => Ok(()),
        };
        self.walk(&page, MAX_HEIGHT, &mut { self.pages }, &mut items)
    }

    /// `budget` is the number of pages that may still be read. In a valid file, each page is read only once.
    fn walk(&self, page: &Page, height: usize, budget: &mut u64, each: EachOfAny<'_>) -> io::Result<()> {
        let elements = (0..page.count).map(|item| HEADER_BYTES + item * ELEMENT_BYTES);
        match page.flags {
            LEAF => elements.into_iter().try_for_each(|element| {
                let word = |at: usize| u32_at(&page.bytes, element + at);
                let (key_len, value_len) = (word(8) as usize, word(12) as usize);
                let both = page.data(element, word(4), key_len + value_len)?;
                let (key, value) = both.split_at(key_len);
                each(word(0), key, value)
            }),
            BRANCH if height > 0 => elements.into_iter().try_for_each(|element| {
                *budget = budget.checked_sub(1).ok_or_else(|| invalid("pages are in a tree twice"))?;
                let child = self.page(u64_at(&page.bytes, element + 8))?;
                self.walk(&child, height - 1, budget, each)
            }),
            _ => Err(invalid("a page of a tree is corrupt")),
        }
    }
}
