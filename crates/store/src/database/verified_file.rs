//! The database's file, which verifies every page that is read from it.
//!
//! redb stores a checksum for each page, but they are compared only in a pass over the whole file, which runs at startup
//! (`check`). A bit that flips later would go unnoticed. So this layer below redb keeps a CRC32C of each page in
//! memory, from the time that the startup check reads the page or redb writes it. That covers every read path, and
//! the tree's own pages, for 1 MB of memory per GB and no change of the file's format.
//!
//! For example, the startup check reads page 7, and finds it intact. A day later a client reads a key on that
//! page. If the page has another CRC by then, the read fails, and redb never sees the bytes.

use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use parking_lot::{Mutex, RwLock};

use super::pages::Header;
use bellwether_base::env::File;
use bellwether_base::env::planted::{Bug, is_planted};
use bellwether_base::error::invalid;

/// redb reads and writes whole pages of this size, or multiples of it. Only its header is shorter.
const PAGE_BYTES: usize = super::pages::PAGE_BYTES as usize;
/// The most pages in one step of a scrub. Disks read 256 KiB about as efficiently as any larger piece.
const STEP_PAGES: usize = 64;
/// The checksum of a page that was never read or written.
const UNKNOWN: u32 = 0;

#[derive(Debug)]
pub(crate) struct VerifiedFile {
    file: Arc<dyn File>,
    /// The checksum of each page. Page 0 has none, because it has the header.
    checksums: RwLock<Vec<u32>>,
    /// The header as redb last wrote it. The lock is held during each change of the file, so its holder sees
    /// a file that matches the checksums.
    header: Mutex<Vec<u8>>,
    /// The first page of redb's last write, or 0. Its later pages may be mere padding, which an older copy has too.
    /// It changes only under the lock of `header`.
    newest_page: AtomicUsize,
    /// Whether redb has written a page since the header. It changes only under the lock of `header`.
    is_ahead_of_header: AtomicBool,
    /// Whether all free pages were once released, so that a free page without a checksum takes no space.
    has_released: AtomicBool,
}

fn checksum_of(page: &[u8]) -> u32 {
    crc32c::crc32c(page).max(UNKNOWN + 1)
}

/// The pages that lie wholly within these bytes, with their numbers.
fn whole_pages(offset: u64, bytes: &[u8]) -> impl Iterator<Item = (usize, &[u8])> {
    let first = (offset as usize).div_ceil(PAGE_BYTES).max(1);
    let skipped = first * PAGE_BYTES - offset as usize;
    (first..).zip(bytes.get(skipped..).unwrap_or_default().chunks_exact(PAGE_BYTES))
}

fn checksum_mismatch(page: usize) -> io::Error {
    invalid(format!("the page at byte {} is not what was written", page * PAGE_BYTES))
}

impl VerifiedFile {
    /// Trusts the first read of each page. So the file must be new, or its first reader must be `check`.
    pub(crate) fn new(file: Arc<dyn File>) -> Self {
        Self {
            file,
            checksums: RwLock::default(),
            header: Mutex::default(),
            newest_page: AtomicUsize::default(),
            is_ahead_of_header: AtomicBool::default(),
            has_released: AtomicBool::default(),
        }
    }

    /// The file for a reader that verifies its pages itself. That one may also read free pages, even while redb writes
    /// them, which would leave a wrong checksum here.
    pub(super) fn unverified(&self) -> Arc<dyn File> {
        self.file.clone()
    }

    /// The header as redb last wrote it, which it does when it opens the file.
    pub(super) fn header(&self) -> io::Result<Header> {
        self.header
            .lock()
            .first_chunk()
            .copied()
            .ok_or_else(|| io::Error::other("the header was not written"))
    }

    fn checksum(&self, page: usize) -> u32 {
        self.checksums.read().get(page).copied().unwrap_or(UNKNOWN)
    }

    fn set_checksum(&self, page: usize, checksum: u32) {
        let mut checksums = self.checksums.write();
        if checksums.len() <= page {
            checksums.resize(page + 1, UNKNOWN);
        }
        checksums[page] = checksum;
    }

    /// Verifies some pages from number `from` on, as the disk has them. Returns the pages that it has read, or
    /// `None` at the end of the file. They may include free pages, because only redb knows which are in use.
    pub(crate) fn scrub(&self, from: usize) -> io::Result<Option<Range<usize>>> {
        if from == 0 {
            self.file.forget_cached(0, PAGE_BYTES as u64);
            return self.verify_header().map(|()| Some(0..1));
        }
        self.scrub_pages(from).or_else(|_| {
            // redb may have written to a free page meanwhile, or have shortened the file.
            let _unchanging = self.header.lock();
            self.scrub_pages(from)
        })
    }

    /// Fails unless the file has the header that redb last wrote. redb itself never reads it again.
    pub(crate) fn verify_header(&self) -> io::Result<()> {
        let header = self.header.lock();
        let mut found = vec![0; header.len()];
        self.file.read_at(0, &mut found)?;
        if found == *header { Ok(()) } else { Err(checksum_mismatch(0)) }
    }

    /// Fails unless the file has the first page of redb's last write.
    pub(super) fn verify_newest_page(&self) -> io::Result<()> {
        let _unchanging = self.header.lock();
        let page = self.newest_page.load(Ordering::Relaxed);
        // No page was written yet, its write has failed, or the file has become shorter.
        if self.checksum(page) == UNKNOWN {
            return Ok(());
        }
        self.read_at((page * PAGE_BYTES) as u64, &mut [0; PAGE_BYTES])
    }

    /// Punches holes into pages that were free at the last commit. Returns false, and changes nothing, if redb has
    /// written since then, because it may have used some of them.
    pub(super) fn release(&self, free: &[Range<u64>]) -> io::Result<bool> {
        let _changing = self.header.lock();
        if self.is_ahead_of_header.load(Ordering::Relaxed) {
            return Ok(false);
        }

        // The commit may have shortened the file after it had stored the allocator.
        let file_pages = self.file.len()? as usize / PAGE_BYTES;
        for block in free {
            assert!(block.start > 0, "the header is never free");
            let pages = block.start as usize..file_pages.min(block.end as usize);
            let is_hole = self.has_released.load(Ordering::Relaxed)
                && pages.clone().all(|page| self.checksum(page) == UNKNOWN);
            if !is_hole && !pages.is_empty() {
                let mut checksums = self.checksums.write();
                checksums.iter_mut().take(pages.end).skip(pages.start).for_each(|known| *known = UNKNOWN);
                drop(checksums);
                self.file.punch_hole((pages.start * PAGE_BYTES) as u64, bytes_of(&pages))?;
            }
        }
        self.has_released.store(true, Ordering::Relaxed);
        Ok(true)
    }

    fn scrub_pages(&self, from: usize) -> io::Result<Option<Range<usize>>> {
        let pages = {
            let checksums = self.checksums.read();
            let Some(start) = (from..checksums.len()).find(|page| checksums[*page] != UNKNOWN) else {
                return Ok(None);
            };
            start
                ..start
                    + checksums[start..]
                        .iter()
                        .take(STEP_PAGES)
                        .take_while(|checksum| **checksum != UNKNOWN)
                        .count()
        };

        let (offset, mut bytes) = ((pages.start * PAGE_BYTES) as u64, vec![0; pages.len() * PAGE_BYTES]);
        self.file.forget_cached(offset, bytes.len() as u64);
        self.file.read_at(offset, &mut bytes)?;
        // Unlike a read, this records no checksum: a page without one is being written, or is gone.
        match whole_pages(offset, &bytes).find(|(page, bytes)| self.checksum(*page) != checksum_of(bytes)) {
            Some((page, _)) if !is_planted(Bug::PagesNotVerified) => Err(checksum_mismatch(page)),
            _ => Ok(Some(pages)),
        }
    }
}

impl File for VerifiedFile {
    fn len(&self) -> io::Result<u64> {
        self.file.len()
    }

    /// Needs no lock against writes, because redb never reads a page while it writes it.
    fn read_at(&self, offset: u64, out: &mut [u8]) -> io::Result<()> {
        self.file.read_at(offset, out)?;
        for (page, bytes) in whole_pages(offset, out) {
            match self.checksum(page) {
                UNKNOWN => self.set_checksum(page, checksum_of(bytes)),
                known if known == checksum_of(bytes) || is_planted(Bug::PagesNotVerified) => {}
                _ => return Err(checksum_mismatch(page)),
            }
        }
        Ok(())
    }

    fn write_at(&self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        let is_whole = (offset as usize).is_multiple_of(PAGE_BYTES) && bytes.len().is_multiple_of(PAGE_BYTES);
        let is_header = offset == 0 && bytes.len() <= PAGE_BYTES;
        assert!(is_whole || is_header, "a page that is written in part would keep its old checksum");

        let mut header = self.header.lock();
        let written = self.file.write_at(offset, bytes);
        // After an error, the contents of these pages are unknown.
        for (page, bytes) in whole_pages(offset, bytes) {
            self.set_checksum(page, if written.is_ok() { checksum_of(bytes) } else { UNKNOWN });
        }
        if let Some((first, _)) = whole_pages(offset, bytes).next() {
            self.newest_page.store(first, Ordering::Relaxed);
        }
        self.is_ahead_of_header.store(!is_header, Ordering::Relaxed);
        if is_header {
            *header = if written.is_ok() { bytes.to_vec() } else { Vec::new() };
        }
        written
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        let _changing = self.header.lock();
        self.checksums.write().truncate(len as usize / PAGE_BYTES);
        self.file.set_len(len)
    }

    fn sync(&self) -> io::Result<()> {
        self.file.sync()
    }
}

/// The size of these pages.
pub(crate) fn bytes_of(pages: &Range<usize>) -> u64 {
    (pages.len() * PAGE_BYTES) as u64
}
