//! Reads as many entries as possible from a log that may be corrupt or incomplete, and changes nothing.
//!
//! Corruption splits a log into ranges of consecutive entries. For example, if segment 2 of three is cut short, the
//! first range ends at the cut, and the second one has the entries of segment 3. A range also has the purged entries
//! that are still in its segments, because the database that replaced them may be lost.

use std::io;
use std::ops::Range;

use super::Entry;
use super::read::ReadPlan;
use super::recover::Scanner;
use super::segment::Listing;
use super::state::LogState;
use bellwether_base::env::Disk;
use bellwether_base::types::LogIndex;

pub struct EntryRange(LogState);

impl EntryRange {
    pub fn indexes(&self) -> Range<LogIndex> {
        self.0.contents.first()..self.0.contents.end()
    }

    /// The entries from this index on. The result stops after `max_bytes` of payload, but has at least one entry.
    pub fn read(&self, from: LogIndex, max_bytes: usize) -> io::Result<Vec<Entry>> {
        ReadPlan::new(&self.0, from..LogIndex::MAX, max_bytes)?.read()
    }
}

/// The ranges that have entries, oldest first.
pub fn entry_ranges(disk: &dyn Disk) -> io::Result<Vec<EntryRange>> {
    let numbers = Listing::read(disk)?.segments;
    let mut entry_ranges = Vec::new();
    let mut scanner = Scanner::with_purged_entries();

    for (position, number) in numbers.iter().enumerate() {
        let is_whole = scanner.scan_segment(disk, *number, false).is_ok();

        // A range ends at corruption, at a missing segment, and after the last segment.
        if !is_whole || numbers.get(position + 1) != Some(&(number + 1)) {
            let Scanner { contents, frames, segments, .. } =
                std::mem::replace(&mut scanner, Scanner::with_purged_entries());
            entry_ranges.push(EntryRange(LogState::new(contents, frames, segments, 0)));
        }
    }
    entry_ranges.retain(|entry_range| !entry_range.indexes().is_empty());
    Ok(entry_ranges)
}
