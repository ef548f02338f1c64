//! The check at startup, against redb's own, and on a file whose pages compactions have scattered.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use bellwether_base::env::File;
use rand::RngExt;

use super::*;
use crate::database::tables::{builder, read_meta};
use crate::database::{STATE_FILE, check, pages};
use crate::model::RowId;

const PAGE_BYTES: usize = 4096;
const HEADER_BYTES: usize = 320;

/// The database of a store whose keys were overwritten and compacted, with leases and values larger than a page.
pub(crate) async fn aged(keys: u32) -> Vec<u8> {
    let (mut fixture, mut rng) = (Fixture::new(), SmallRng::seed_from_u64(1));
    for round in 1..=12 {
        let earlier = fixture.store.revision();
        for _ in 0..keys / 4 {
            let mut value = vec![0; if rng.random_ratio(1, 50) { 9000 } else { 1000 }];
            rng.fill(&mut value[..]);
            fixture.apply(vec![put(format!("key {}", rng.random_range(0..keys)), value)]);
        }
        fixture.apply(vec![grant(round, 100), compact(earlier)]);
        for _ in 0..=keys / 400 {
            fixture.flush_all().await;
        }
    }
    fixture.disk.contents(STATE_FILE).expect("a database")
}

fn file_with(bytes: &[u8]) -> Arc<dyn File> {
    let file = FakeDisk::new().open(STATE_FILE, true).expect("a file");
    file.write_at(0, bytes).expect("written");
    file
}

/// Whether redb finds the checksums of the current commit intact, and then reads the meta record.
fn redb_accepts(bytes: &[u8]) -> bool {
    use redb::{ReadableDatabase, StorageBackend, backends::InMemoryBackend};

    let backend = InMemoryBackend::new();
    backend.set_len(bytes.len() as u64).and_then(|()| backend.write(0, bytes)).expect("written");
    let has_gone_back = Arc::new(AtomicBool::new(false));
    let mut builder = builder(0);
    builder.set_check_integrity_on_open(true);
    builder.set_repair_callback({
        let has_gone_back = has_gone_back.clone();
        // This step is the return to the previous commit.
        move |repair| _ = has_gone_back.fetch_or(repair.progress() == 0.3, Ordering::Relaxed)
    });
    let Ok(db) = builder.create_with_backend(backend) else { return false };
    !has_gone_back.load(Ordering::Relaxed) && db.begin_read().is_ok_and(|txn| read_meta(&txn).is_ok())
}

/// Corrupts the file as a disk or a copy would.
fn corrupt(file: &mut Vec<u8>, rng: &mut SmallRng) {
    let pages = file.len() / PAGE_BYTES;
    let [page, other] = [(); 2].map(|()| rng.random_range(1..pages) * PAGE_BYTES);
    match rng.random_range(0..8) {
        0 => file[rng.random_range(0..HEADER_BYTES)] ^= 1 << rng.random_range(0..8),
        // The flags that select the commit, alone or with a page.
        1 => file[9] = rng.random_range(0..16),
        2 => {
            file[9] = rng.random_range(0..16);
            file[page] ^= 1;
        }
        3 => file[page + rng.random_range(0..PAGE_BYTES)] ^= 1 << rng.random_range(0..8),
        // The kind of a page, its count, and its first lengths.
        4 => file[page + rng.random_range(0..16)] = rng.random(),
        5 => file[page..page + PAGE_BYTES].fill(0),
        6 => file.copy_within(other..other + PAGE_BYTES, page),
        _ => file.truncate(page + rng.random_range(0..2) * 100),
    }
}

#[tokio::test]
async fn it_refuses_exactly_the_corrupt_databases_that_redb_refuses() {
    let intact = aged(160).await;
    assert!(redb_accepts(&intact) && check::read(&file_with(&intact)).is_ok());

    let mut refusals = 0;
    for seed in 0..2000 {
        let mut bytes = intact.clone();
        // Commits use the header's two slots in turn.
        if seed % 2 == 1 {
            bytes[64..HEADER_BYTES].rotate_left((HEADER_BYTES - 64) / 2);
            bytes[9] ^= 1;
        }
        corrupt(&mut bytes, &mut SmallRng::seed_from_u64(seed));
        let result = check::read(&file_with(&bytes));
        refusals += usize::from(result.is_err());
        // redb's repair would rebuild the allocator of a file that has lost free pages. A boot runs no repair.
        let may_be_stricter = bytes.len() < intact.len() && result.is_err();
        assert!(may_be_stricter || result.is_ok() == redb_accepts(&bytes), "seed {seed}: {:?}", result.err());
    }
    assert!((500..1800).contains(&refusals), "{refusals} refusals");
}

/// Only a database that counts as corrupt is replaced, or gets the advice for that.
#[tokio::test]
async fn a_database_that_is_cut_short_counts_as_corrupt() {
    let intact = aged(160).await;
    for bytes in [0, 100, PAGE_BYTES, intact.len() / 4] {
        let error = check::read(&file_with(&intact[..bytes])).expect_err("pages are missing");
        assert_eq!(error.kind(), io::ErrorKind::InvalidData, "{bytes} bytes: {error}");
    }
}

/// Counts the reads, and fails those that touch one page.
#[derive(Debug)]
struct Observed {
    file: Arc<dyn File>,
    reads: AtomicU64,
    bytes: AtomicU64,
    unreadable: Option<u64>,
}

impl Observed {
    fn new(bytes: &[u8], unreadable: Option<u64>) -> Arc<Self> {
        Arc::new(Self { file: file_with(bytes), reads: 0.into(), bytes: 0.into(), unreadable })
    }
}

impl File for Observed {
    fn len(&self) -> io::Result<u64> {
        self.file.len()
    }

    fn read_at(&self, offset: u64, out: &mut [u8]) -> io::Result<()> {
        self.reads.fetch_add(1, Ordering::Relaxed);
        self.bytes.fetch_add(out.len() as u64, Ordering::Relaxed);
        match self.unreadable {
            Some(at) if (offset..offset + out.len() as u64).contains(&at) => {
                Err(io::Error::other("a bad sector"))
            }
            _ => self.file.read_at(offset, out),
        }
    }

    fn write_at(&self, _: u64, _: &[u8]) -> io::Result<()> {
        panic!("the check has written")
    }

    fn set_len(&self, _: u64) -> io::Result<()> {
        panic!("the check has changed the length")
    }

    fn sync(&self) -> io::Result<()> {
        Ok(())
    }
}

#[tokio::test]
async fn an_aged_database_is_read_once_and_in_large_pieces() {
    let bytes = aged(4000).await;
    let file = Observed::new(&bytes, None);
    check::read(&(file.clone() as Arc<dyn File>)).expect("intact");

    let (reads, read_bytes) = (file.reads.load(Ordering::Relaxed), file.bytes.load(Ordering::Relaxed));
    assert!(read_bytes as usize <= bytes.len() * 11 / 10, "{read_bytes} of {} bytes", bytes.len());
    assert!(read_bytes / reads > 10 * PAGE_BYTES as u64, "{read_bytes} bytes in {reads} reads");
}

fn table_of_rows(file: &Arc<Observed>, bytes: &[u8], is_wanted: &dyn Fn(&[u8]) -> bool) -> pages::Table {
    pages::Table::open(file.clone(), bytes.first_chunk().expect("a header"), "rows", is_wanted)
        .expect("intact")
}

#[tokio::test]
async fn more_memory_reads_the_rows_in_their_order_with_fewer_requests() {
    let bytes = aged(4000).await;
    let read = |limit_bytes| {
        let (file, memory) = (Observed::new(&bytes, None), Arc::new(pages::ReadAhead::default()));
        memory.set_limit(limit_bytes);
        let mut rows = pages::InOrder::new(table_of_rows(&file, &bytes, &|_| true), memory);
        let mut ids = Vec::new();
        while let Some((key, _)) = rows.next().expect("intact") {
            ids.push(RowId::from_stored_key(key));
        }
        (ids, file.reads.load(Ordering::Relaxed))
    };

    let [(ids, many), (same_ids, few)] = [0, 4 << 20].map(read);
    assert!(ids.len() > 4000 && ids.is_sorted() && ids == same_ids);
    assert!(few < many / 3, "{few} reads with memory, {many} without");
}

#[tokio::test]
async fn the_rows_of_an_aged_database_are_scanned_in_large_pieces() {
    let bytes = aged(4000).await;
    let scan = |after: Revision| {
        let (file, mut revisions) = (Observed::new(&bytes, None), Vec::new());
        let revision_of = |key: &[u8]| RowId::from_stored_key(key).revision;
        let is_wanted = |key: &[u8]| revision_of(key) > after;
        let table = table_of_rows(&file, &bytes, &is_wanted);
        let scanned = table.scan(&mut |leaf| {
            revisions.extend(leaf.filter(|(key, _)| is_wanted(key)).map(|(key, _)| revision_of(key)));
            Ok(())
        });
        scanned.expect("intact");
        (revisions, file.reads.load(Ordering::Relaxed), file.bytes.load(Ordering::Relaxed))
    };

    let (mut all, reads, read_bytes) = scan(0);
    assert!(!all.is_sorted(), "compactions have scattered the rows");
    assert!(read_bytes / reads > 10 * PAGE_BYTES as u64, "{read_bytes} bytes in {reads} reads");

    // Each of these revisions is another place in a leaf, or its boundary.
    all.sort_unstable();
    for wanted in 0..40 {
        let (older, newer) = all.split_at(all.len() - wanted);
        let (mut found, _, bytes) = scan(older[older.len() - 1]);
        found.sort_unstable();
        assert_eq!(found, newer);
        assert!(bytes < read_bytes / 10, "{bytes} bytes for {wanted} rows");
    }
}

/// A boot finds the versions of a key out of order, and must still give it the lease and the place of the newest.
#[tokio::test(start_paused = true)]
async fn a_boot_sorts_the_scattered_versions_of_each_key() {
    let (mut fixture, mut rng) = (Fixture::new(), SmallRng::seed_from_u64(1));
    fixture.apply((1..=3).map(|lease| grant(lease, 1_000_000)).collect());
    for _ in 0..8 {
        let earlier = fixture.store.revision();
        for _ in 0..300 {
            let waiter = rng.random_range(1..=3);
            let key = Bytes::from(format!("lock {}/{waiter:x}", rng.random_range(0..20)));
            let lease = if rng.random() { waiter } else { 0 };
            let value = Bytes::from(vec![0; 500]);
            let write = Command::from(Op::Put(Put { key: key.clone(), value, lease, ..Put::default() }));
            fixture.apply_one(if rng.random_ratio(1, 4) { delete(key, "") } else { write });
        }
        fixture.apply_one(compact(earlier));
        fixture.flush_all().await;
        compaction::sweep_to_the_end(&fixture).await;

        fixture = fixture.kill();
        checkpoints::same_as_all_rows(&fixture.store);
    }
}

#[tokio::test]
async fn a_bad_sector_matters_only_in_a_page_that_is_in_use() {
    let bytes = aged(160).await;
    let free = crate::database::free_pages::find(&*file_with(&bytes)).expect("an allocator");
    let (mut spared, mut refusals) = (0, 0);
    for page in 1..(bytes.len() / PAGE_BYTES) as u64 {
        let offset = page * PAGE_BYTES as u64;
        let is_refused = check::read(&(Observed::new(&bytes, Some(offset)) as Arc<dyn File>)).is_err();
        if free.iter().any(|block| block.contains(&page)) {
            assert!(!is_refused, "page {page} is free");
            spared += 1;
        } else if !is_refused {
            let mut changed = bytes.clone();
            changed[offset as usize] ^= 0xff;
            assert!(redb_accepts(&changed), "page {page} is in use");
        }
        refusals += usize::from(is_refused);
    }
    assert!(spared > 10 && refusals > 10, "{spared} free pages, {refusals} refusals");
}
