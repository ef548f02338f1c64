//! Tests of the log's guarantees, on disks that lose power, ignore syncs, fill up or corrupt their data.

mod corruption;
mod crash;
mod fuzz;
mod model;
mod preallocation;
mod queries;
mod records;
mod salvage;

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::oneshot;

use super::*;
use bellwether_base::env::File;
use bellwether_base::env::failing_disk::{Armed, DiskFaults, FailingDisk, Fault};
use bellwether_base::env::fake_disk::FakeDisk;

/// So small that a few appends need the next segment.
const SEGMENT_BYTES: u64 = 2048;
const OPTIONS: LogOptions = LogOptions { segment_bytes: SEGMENT_BYTES, cache_bytes: 512, reserve_bytes: 0 };
/// Workers that run as tasks of the current runtime, so that every run is the same.
const TASKS: Workers = Workers::Tasks { delay: || Duration::ZERO };

fn open(disk: &FakeDisk) -> io::Result<Log> {
    Log::open(Arc::new(disk.clone()), &TASKS, OPTIONS, Arc::default())
}

fn id(term: Term, index: LogIndex) -> LogId {
    LogId { term, index }
}

fn vote(term: Term) -> Vote {
    Vote { term, voted_for: term * 7, committed: term.is_multiple_of(2) }
}

/// Makes an entry with a payload of `bytes` bytes, which are computed from the id.
fn entry(id: LogId, bytes: usize) -> Entry {
    let kind = [EntryKind::Blank, EntryKind::Batch, EntryKind::Membership][(id.index % 3) as usize];
    let payload = (0..bytes).map(|i| (i as u64 * 31 + id.index * 7 + id.term) as u8).collect::<Vec<_>>();
    Entry { id, kind, payload: payload.into() }
}

fn entries(term: Term, range: Range<LogIndex>, bytes: usize) -> Vec<Entry> {
    range.map(|index| entry(id(term, index), bytes)).collect()
}

/// Appends, and waits for the callback.
async fn append(log: &Log, entries: Vec<Entry>) -> io::Result<()> {
    let (sender, done) = oneshot::channel();
    log.append(entries, Box::new(move |result| drop(sender.send(result))))?;
    done.await.expect("the callback is called")
}

/// Ends the wait of a committed mark, which is then written alone.
async fn linger(log: &Log) {
    if log.0.state.lock().end_linger() {
        log.wake().expect("the worker lives");
        while !log.0.state.lock().is_idle() {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    }
}

fn everything(log: &Log) -> Vec<Entry> {
    log.read(0..u64::MAX, usize::MAX).expect("readable")
}

/// Runs `run` on one thread. Its timers do not wait for real time.
fn simulate<T>(run: impl Future<Output = T>) -> T {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build();
    runtime.expect("a runtime").block_on(run)
}

fn segments(disk: &FakeDisk) -> Vec<String> {
    let names = disk.list(segment::DIRECTORY).expect("list");
    names.into_iter().filter(|name| name.ends_with(".seg")).collect()
}

#[test]
fn entries_are_readable_at_once_and_durable_when_the_callback_says_so() {
    simulate(async {
        let log = open(&FakeDisk::new()).expect("open");
        let flushed = Arc::new(Mutex::new(false));
        let seen = flushed.clone();
        log.append(entries(1, 0..3, 10), Box::new(move |r| *seen.lock() = r.is_ok())).expect("append");
        assert_eq!(everything(&log), entries(1, 0..3, 10));
        assert_eq!((log.last_id(), log.durable_id()), (Some(id(1, 2)), None));
        log.flush().await.expect("flush");
        assert!(*flushed.lock());
        assert_eq!(log.durable_id(), Some(id(1, 2)));
    });
}

#[test]
fn no_entry_is_durable_while_several_frames_wait() {
    simulate(async {
        let log = open(&FakeDisk::new()).expect("open");
        let fills_a_frame = Entry { payload: vec![0; 8 << 20].into(), ..entry(id(1, 0), 0) };
        log.append(vec![fills_a_frame], Box::new(drop)).expect("append");
        log.append(entries(1, 1..2, 8), Box::new(drop)).expect("append");
        assert_eq!(log.0.state.lock().unwritten_frame(1), Some(1));
        assert_eq!(log.durable_id(), None);
        log.flush().await.expect("flush");
        assert_eq!(log.durable_id(), Some(id(1, 1)));
    });
}

#[test]
fn a_truncation_after_the_end_invents_no_entry() {
    simulate(async {
        let log = open(&FakeDisk::new()).expect("open");
        log.purge(id(1, 5)).await.expect("purge");
        log.truncate_after(Some(id(1, 9))).await.expect("truncate");
        assert_eq!(log.last_id(), Some(id(1, 5)));
    });
}

#[test]
fn a_read_stops_at_its_bytes_but_not_before_one_entry() {
    simulate(async {
        let log = open(&FakeDisk::new()).expect("open");
        append(&log, entries(1, 0..10, 100)).await.expect("append");
        assert_eq!(log.read(2..9, 250).expect("read"), entries(1, 2..4, 100));
        assert_eq!(log.read(2..9, 0).expect("read"), entries(1, 2..3, 100));
        assert_eq!(log.read(8..20, usize::MAX).expect("read"), entries(1, 8..10, 100));
        assert!(log.read(20..30, usize::MAX).expect("read").is_empty());
    });
}

#[test]
fn changes_during_a_sync_share_the_next_one() {
    simulate(async {
        let disk = FakeDisk::new();
        let log = open(&disk).expect("open");
        log.flush().await.expect("flush");
        let before = disk.stats();
        for index in 0..10 {
            log.append(vec![entry(id(1, index), 8)], Box::new(|_| ())).expect("append");
        }
        log.save_vote(vote(1)).await.expect("vote");
        let after = disk.stats();
        assert_eq!((after.writes - before.writes, after.syncs - before.syncs), (1, 1));
    });
}

#[test]
fn a_committed_mark_is_written_alone_only_after_the_last_of_steady_appends() {
    simulate(async {
        let disk = FakeDisk::new();
        let log = open(&disk).expect("open");
        log.flush().await.expect("flush");
        let before = disk.stats().writes;

        for index in 0..10 {
            append(&log, vec![entry(id(1, index), 8)]).await.expect("append");
            log.save_committed(Some(id(1, index))).expect("saved");
            log.write_committed_soon();
            tokio::time::sleep(COMMITTED_LINGER * 3 / 4).await;
        }
        assert_eq!(disk.stats().writes - before, 10);

        tokio::time::sleep(COMMITTED_LINGER / 2).await;
        assert_eq!(disk.stats().writes - before, 11);
    });
}

#[test]
fn the_wait_for_an_entry_causes_no_write_and_ends_before_later_ones() {
    simulate(async {
        let disk = FakeDisk::new();
        let log = open(&disk).expect("open");
        log.flush().await.expect("flush");
        let syncs = disk.stats().syncs;

        // The mark waits for a frame, which a flush would write for it.
        log.append(entries(1, 0..1, 8), Box::new(drop)).expect("append");
        log.save_committed(Some(id(1, 0))).expect("mark");
        log.until_durable(0).await.expect("durable");
        assert_eq!((log.durable_id(), disk.stats().syncs), (Some(id(1, 0)), syncs + 1));

        log.append(entries(1, 1..2, 8), Box::new(drop)).expect("append");
        log.until_durable(0).await.expect("durable");
        assert_eq!(log.durable_id(), Some(id(1, 0)));
    });
}

#[test]
fn the_wait_for_an_entry_fails_with_its_write() {
    simulate(async {
        let faults = DiskFaults::default();
        let disk = Arc::new(FailingDisk::new(Arc::new(FakeDisk::new()), faults.clone()));
        let log = Log::open(disk, &TASKS, OPTIONS, Arc::default()).expect("open");
        faults.arm(Some(Armed { fault: Fault::Sync, path: ".seg".to_owned() }));

        log.append(entries(1, 0..1, 8), Box::new(drop)).expect("append");
        assert!(log.until_durable(0).await.is_err(), "it waited during the write");
        assert!(log.until_durable(0).await.is_err(), "it came afterwards");
    });
}

#[test]
fn a_batch_may_be_larger_than_a_segment() {
    simulate(async {
        let disk = FakeDisk::new();
        let log = open(&disk).expect("open");
        append(&log, entries(1, 0..3, 10)).await.expect("append");
        append(&log, entries(1, 3..6, 5000)).await.expect("append");
        append(&log, entries(1, 6..9, 10)).await.expect("append");
        let held = everything(&log);
        drop(log);
        assert_eq!(everything(&open(&disk).expect("open")), held);
    });
}

#[test]
fn appends_change_no_file_size_and_purge_gives_segments_back() {
    simulate(async {
        let disk = FakeDisk::new();
        let log = open(&disk).expect("open");
        log.save_vote(vote(4)).await.expect("vote");
        for index in 0..200 {
            append(&log, vec![entry(id(1, index), 100)]).await.expect("append");
        }
        assert!(segments(&disk).len() > 5);
        for name in segments(&disk) {
            let bytes = disk.contents(&segment::path(&name)).expect("a segment").len();
            assert_eq!(bytes as u64, SEGMENT_BYTES, "{name}");
        }
        log.save_committed(Some(id(1, 197))).expect("committed");
        log.purge(id(1, 198)).await.expect("purge");
        log.flush().await.expect("flush");
        assert!(segments(&disk).len() <= 2, "{:?}", segments(&disk));
        assert!(log.disk_bytes() <= 3 * SEGMENT_BYTES);
        assert_eq!(segment::Listing::read(&disk).expect("listed").marks.len(), 1);
        let state = (log.vote(), log.committed(), log.last_purged(), log.last_id(), everything(&log));
        drop(log);
        let log = open(&disk).expect("open");
        assert_eq!(state, (log.vote(), log.committed(), log.last_purged(), log.last_id(), everything(&log)));
        assert_eq!(log.vote(), Some(vote(4)));
    });
}

#[test]
fn a_purge_that_replaces_the_last_entry_survives_the_removal_of_its_segment() {
    simulate(async {
        let disk = FakeDisk::new();
        let log = open(&disk).expect("open");
        append(&log, entries(1, 0..6, 8)).await.expect("append");
        // The next segment's checkpoint then names entry 1.5 as the last.
        for term in (2..).take_while(|_| segments(&disk).len() == 1) {
            log.save_vote(vote(term)).await.expect("vote");
        }
        log.purge(id(2, 5)).await.expect("purge");
        log.flush().await.expect("flush");
        assert_eq!((log.last_id(), segments(&disk).len()), (Some(id(2, 5)), 1));

        drop(log);
        assert_eq!(open(&disk).expect("open").last_id(), Some(id(2, 5)));
    });
}

#[test]
fn the_flush_worker_leaves_freeing_a_purged_segment_to_another() {
    const DELAY: Duration = Duration::from_millis(10);
    simulate(async {
        let disk = FakeDisk::new();
        let workers = Workers::Tasks { delay: || DELAY };
        let log = Log::open(Arc::new(disk.clone()), &workers, OPTIONS, Arc::default()).expect("open");
        for index in 0..50 {
            append(&log, vec![entry(id(1, index), 100)]).await.expect("append");
        }
        let oldest = segments(&disk).remove(0);
        let file = Arc::downgrade(&log.0.state.lock().segments.values().next().expect("a segment").file);

        log.purge(id(1, 48)).await.expect("purge");
        log.flush().await.expect("flush");
        assert!(!segments(&disk).contains(&oldest));
        assert!(file.upgrade().is_some(), "appends have waited for the file to be closed");

        tokio::time::sleep(DELAY * 2).await;
        assert!(file.upgrade().is_none(), "the file still takes space");
    });
}

#[test]
fn a_committed_mark_alone_costs_no_sync_and_survives_the_process() {
    simulate(async {
        let disk = FakeDisk::new();
        let log = open(&disk).expect("open");
        append(&log, entries(1, 0..5, 8)).await.expect("append");
        let before = disk.stats();
        for index in 0..4 {
            log.save_committed(Some(id(1, index))).expect("committed");
        }
        assert_eq!(disk.stats().writes, before.writes);
        linger(&log).await;
        let after = disk.stats();
        assert_eq!((after.writes - before.writes, after.syncs - before.syncs), (1, 0));
        drop(log);
        let log = open(&disk).expect("open");
        assert_eq!(log.committed(), Some(id(1, 3)));
        append(&log, entries(1, 5..6, 8)).await.expect("append");
        assert_eq!(everything(&open(&disk).expect("open")), entries(1, 0..6, 8));
    });
}

#[test]
fn a_committed_mark_alone_is_left_out_if_its_segment_has_no_room() {
    let mut marks = Vec::new();
    for bytes in (1800..1856).step_by(format::FRAME_ALIGN) {
        simulate(async {
            let disk = FakeDisk::new();
            let log = open(&disk).expect("open");
            append(&log, entries(1, 0..1, bytes)).await.expect("append");
            log.save_committed(Some(id(1, 0))).expect("committed");
            linger(&log).await;

            assert_eq!(
                disk.contents(&segment::segment_path(1)).expect("a segment").len() as u64,
                SEGMENT_BYTES
            );
            marks.push(open(&disk).expect("open").committed());
        });
    }
    marks.dedup();
    assert_eq!(marks, [Some(id(1, 0)), None]);
}

#[test]
fn committed_is_never_beyond_the_last_entry_nor_another_entry() {
    simulate(async {
        let disk = FakeDisk::new();
        let log = open(&disk).expect("open");
        append(&log, entries(2, 0..5, 8)).await.expect("append");
        log.save_committed(Some(id(2, 3))).expect("committed");
        log.save_committed(Some(id(2, 9))).expect("committed");
        log.save_committed(Some(id(3, 4))).expect("committed");
        assert_eq!(log.committed(), Some(id(2, 3)));
        log.truncate_after(Some(id(2, 1))).await.expect("truncate");
        assert_eq!(log.committed(), Some(id(2, 1)));
        drop(log);
        assert_eq!(open(&disk).expect("open").committed(), Some(id(2, 1)));
    });
}

#[test]
fn entries_that_do_not_follow_are_refused_and_change_nothing() {
    simulate(async {
        let log = open(&FakeDisk::new()).expect("open");
        append(&log, entries(2, 0..3, 8)).await.expect("append");
        for wrong in [entries(2, 4..5, 8), entries(2, 2..4, 8), entries(1, 3..4, 8)] {
            let (sender, mut failed) = oneshot::channel();
            let refused =
                log.append(wrong, Box::new(move |result| sender.send(result.is_err()).expect("waited for")));
            assert!(refused.is_err() && failed.try_recv() == Ok(true));
        }
        log.purge(id(2, 1)).await.expect("purge");
        assert!(log.truncate_after(Some(id(2, 0))).await.is_err());
        assert_eq!(everything(&log), entries(2, 2..3, 8));
        append(&log, entries(2, 3..4, 8)).await.expect("append");
    });
}

#[test]
fn an_append_of_more_than_a_gibibyte_is_refused_and_changes_nothing() {
    simulate(async {
        let log = open(&FakeDisk::new()).expect("open");
        // The entries share one payload. Only their headers take them past the limit.
        let mebibyte = entry(id(1, 0), 1 << 20);
        let huge = (0..1024).map(|index| Entry { id: id(1, index), ..mebibyte.clone() }).collect();

        let error = log.append(huge, Box::new(drop)).expect_err("too large");
        assert_eq!((error.kind(), log.last_id()), (io::ErrorKind::InvalidInput, None));
        append(&log, vec![Entry { payload: vec![0; 48 << 20].into(), ..mebibyte }]).await.expect("append");
    });
}

#[test]
fn the_metrics_count_each_entry_of_a_frame() {
    simulate(async {
        let metrics = Arc::<Metrics>::default();
        let log = Log::open(Arc::new(FakeDisk::new()), &TASKS, OPTIONS, metrics.clone()).expect("open");
        append(&log, entries(1, 0..3, 8)).await.expect("append");
        assert_eq!(metrics.log_appended_entries.get(), 3);
    });
}

#[test]
fn the_log_works_with_threads_and_real_files() {
    let dir = tempfile::tempdir().expect("a directory");
    let world = bellwether_base::env::World::real(dir.path(), Some(0)).expect("a world");
    let open = || Log::open(world.disk.clone(), &world.workers, OPTIONS, Arc::default()).expect("open");
    simulate(async {
        let log = open();
        let mut waiting = Vec::new();
        for index in 0..500 {
            let (sender, done) = oneshot::channel();
            log.append(vec![entry(id(1, index), 50)], Box::new(move |r| drop(sender.send(r))))
                .expect("append");
            waiting.push(done);
        }
        for done in waiting {
            done.await.expect("called").expect("durable");
        }
        log.save_vote(vote(9)).await.expect("vote");
        assert_eq!(everything(&log), entries(1, 0..500, 50));
        drop(log);
        let log = open();
        assert_eq!((log.vote(), everything(&log)), (Some(vote(9)), entries(1, 0..500, 50)));
    });
}

/// A disk that refuses long reads.
struct ShortReads(FakeDisk);

#[derive(Debug)]
struct ShortReadsFile(Arc<dyn File>);

impl ShortReads {
    const MAX_BYTES: usize = 4096;
}

impl Disk for ShortReads {
    fn open(&self, path: &str, create: bool) -> io::Result<Arc<dyn File>> {
        Ok(Arc::new(ShortReadsFile(self.0.open(path, create)?)))
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        self.0.rename(from, to)
    }

    fn remove(&self, path: &str) -> io::Result<()> {
        self.0.remove(path)
    }

    fn list(&self, dir: &str) -> io::Result<Vec<String>> {
        self.0.list(dir)
    }

    fn sync_dir(&self, dir: &str) -> io::Result<()> {
        self.0.sync_dir(dir)
    }

    fn free_bytes(&self) -> Option<u64> {
        self.0.free_bytes()
    }
}

impl File for ShortReadsFile {
    fn len(&self) -> io::Result<u64> {
        self.0.len()
    }

    fn read_at(&self, offset: u64, out: &mut [u8]) -> io::Result<()> {
        assert!(out.len() <= ShortReads::MAX_BYTES, "a read of {} bytes", out.len());
        self.0.read_at(offset, out)
    }

    fn write_at(&self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        self.0.write_at(offset, bytes)
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.0.set_len(len)
    }

    fn sync(&self) -> io::Result<()> {
        self.0.sync()
    }
}

/// A node in a small container must be able to start, however large its segments are.
#[test]
fn a_start_reads_a_large_segment_in_parts() {
    simulate(async {
        let (disk, options) = (FakeDisk::new(), LogOptions { segment_bytes: 64 * 1024, ..OPTIONS });
        let log = Log::open(Arc::new(disk.clone()), &TASKS, options.clone(), Arc::default()).expect("open");
        for index in 0..40 {
            append(&log, entries(1, index..index + 1, 500)).await.expect("append");
        }
        drop(log);
        assert_eq!(segments(&disk).len(), 1);
        let log = Log::open(Arc::new(ShortReads(disk)), &TASKS, options, Arc::default()).expect("open");
        assert_eq!(log.last_id(), Some(id(1, 39)));
    });
}
