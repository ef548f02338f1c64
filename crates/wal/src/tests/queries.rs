//! What a log tells about its entries and its size, and what it keeps in memory.

use super::*;

async fn append_each(log: &Log, entries: Vec<Entry>) {
    for entry in entries {
        append(log, vec![entry]).await.expect("append");
    }
}

/// Lets the workers finish.
async fn settle() {
    tokio::time::sleep(Duration::from_secs(1)).await;
}

#[test]
fn a_log_holds_an_entry_only_with_its_term_and_until_it_is_purged() {
    simulate(async {
        let log = open(&FakeDisk::new()).expect("open");
        append(&log, entries(2, 0..4, 8)).await.expect("append");
        log.purge(id(2, 1)).await.expect("purge");

        assert_eq!(
            [id(2, 1), id(2, 2), id(1, 2), id(2, 4)].map(|id| log.holds(id)),
            [false, true, false, false]
        );
        assert_eq!(Vec::from_iter(log.tail(3).iter().map(|head| head.id)), [id(2, 2), id(2, 3)]);
    });
}

#[test]
fn the_backlog_has_unwritten_bytes_and_committed_entries_that_are_not_applied() {
    simulate(async {
        let log = open(&FakeDisk::new()).expect("open");
        log.append(entries(1, 0..5, 100), Box::new(drop)).expect("append");
        assert!(log.backlog_bytes(0..5) > 500);

        log.flush().await.expect("flush");
        assert_eq!(log.backlog_bytes(0..5), 0);
        log.save_committed(Some(id(1, 3))).expect("committed");
        assert_eq!([0..5, 3..5, 1..3].map(|unapplied| log.backlog_bytes(unapplied)), [400, 100, 200]);
    });
}

#[test]
fn a_log_is_stalled_only_while_a_write_waits() {
    const DELAY: Duration = Duration::from_secs(10);
    simulate(async {
        let workers = Workers::Tasks { delay: || DELAY };
        let log = Log::open(Arc::new(FakeDisk::new()), &workers, OPTIONS, Arc::default()).expect("open");
        log.append(entries(1, 0..1, 8), Box::new(drop)).expect("append");
        tokio::time::sleep(DELAY / 2).await;
        assert_eq!(log.stalled_for(), DELAY / 2);

        tokio::time::sleep(DELAY).await;
        assert_eq!(log.stalled_for(), Duration::ZERO);
    });
}

#[test]
fn a_purge_to_the_end_of_the_oldest_segments_frees_the_wanted_bytes() {
    for (wanted, freed) in [(0, 1), (SEGMENT_BYTES, 1), (SEGMENT_BYTES + 1, 2), (u64::MAX, 3)] {
        simulate(async {
            let disk = FakeDisk::new();
            let log = open(&disk).expect("open");
            assert_eq!(log.end_of_oldest_segments(wanted), None);
            append_each(&log, entries(1, 0..12, 500)).await;
            settle().await;
            // There is a spare besides the segments.
            assert_eq!((segments(&disk).len(), log.disk_bytes()), (4, 5 * SEGMENT_BYTES));

            let end = log.end_of_oldest_segments(wanted).expect("complete segments");
            log.purge(id(1, end)).await.expect("purge");
            settle().await;
            assert_eq!(segments(&disk).len(), 4 - freed, "for {wanted} bytes");
        });
    }
}

#[test]
fn memory_has_the_newest_entries_that_fit_and_no_purged_frame() {
    simulate(async {
        let disk = FakeDisk::new();
        let log = open(&disk).expect("open");
        append_each(&log, entries(1, 0..6, 100)).await;
        log.truncate_after(Some(id(1, 4))).await.expect("truncate");
        log.purge(id(1, 3)).await.expect("purge");
        append_each(&log, entries(2, 5..10, 100)).await;

        let state = log.0.state.lock();
        assert_eq!(Vec::from_iter((0..10).filter(|index| state.cache.get(*index).is_some())), [7, 8, 9]);
        assert!(state.frames.get(state.contents.slot(4).expect("held").frame - 1).is_none());
    });
}

#[test]
fn a_spare_takes_a_small_share_of_a_small_disk() {
    const MIB: u64 = 1 << 20;
    for (capacity, expected) in [(41 * MIB, 2 * MIB), (9 * MIB, MIB), (1000 * MIB, 4 * MIB)] {
        simulate(async {
            let disk = FakeDisk::new();
            disk.set_capacity(Some(capacity));
            let options = LogOptions { segment_bytes: 4 * MIB, ..OPTIONS };
            let log = Log::open(Arc::new(disk), &TASKS, options, Arc::default()).expect("open");
            settle().await;
            // The first segment was needed at once, so it is small.
            assert_eq!(log.disk_bytes(), MIB + expected);
        });
    }
}

/// A node deletes only these files from the directory of the log.
#[test]
fn the_log_knows_its_own_files_from_others() {
    simulate(async {
        let disk = FakeDisk::new();
        append_each(&open(&disk).expect("open"), entries(1, 0..6, 500)).await;
        assert!(disk.list(segment::DIRECTORY).expect("list").iter().all(|name| is_own_file(name)));
        assert!(!is_own_file("notes.seg") && !is_own_file("00000001.txt"));
    });
}
