//! The entries that can still be read from a log that does not open.

use super::corruption::written;
use super::*;
use crate::salvage::entry_ranges;

/// The first and the last index of each range, whose entries must be those of term 1.
fn salvaged(disk: &FakeDisk) -> Vec<(LogIndex, LogIndex)> {
    let mut found = Vec::new();
    for range in entry_ranges(disk).expect("listed") {
        let indexes = range.indexes();
        assert_eq!(range.read(indexes.start, usize::MAX).expect("intact"), entries(1, indexes.clone(), 500));
        found.push((indexes.start, indexes.end - 1));
    }
    found
}

#[test]
fn a_range_ends_at_corruption_and_at_a_missing_segment() {
    simulate(async {
        let disk = FakeDisk::new();
        let frames = written(&disk).await;
        assert_eq!(salvaged(&disk), [(0, 11)]);

        // Each segment has three entries.
        let (number, bytes) = &frames[4];
        disk.flip(&segment::segment_path(*number), bytes.end - 1, 1).expect("flip");
        assert_eq!(salvaged(&disk), [(0, 3), (6, 11)]);

        disk.remove(&segment::segment_path(*number)).expect("remove");
        assert_eq!(salvaged(&disk), [(0, 2), (6, 11)]);

        disk.flip(&segment::segment_path(1), 0, 1).expect("flip");
        assert_eq!(salvaged(&disk), [(6, 11)]);
    });
}

#[test]
fn purged_entries_are_salvaged_unless_a_whole_database_has_replaced_them() {
    // Entry 0 is purged after a restore, and an entry of another term after a snapshot.
    for (purged, first) in [(id(1, 1), 0), (id(1, 0), 1), (id(0, 1), 2)] {
        simulate(async {
            let disk = FakeDisk::new();
            let log = open(&disk).expect("open");
            append(&log, entries(1, 0..3, 500)).await.expect("append");
            log.purge(purged).await.expect("purge");
            log.flush().await.expect("flush");
            assert_eq!(salvaged(&disk), [(first, 2)], "after a purge up to {purged}");
        });
    }
}
