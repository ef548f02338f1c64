//! Recovery from arbitrary bytes. Recovery must never panic, and never accept corruption silently.

use std::sync::OnceLock;

use super::corruption::written;
use super::*;
use bellwether_fuzz::{explore, mutate};

/// A log of several segments, as it is on disk.
struct Sample {
    /// The number and the bytes of each segment.
    segments: Vec<(u64, Vec<u8>)>,
    entries: Vec<Entry>,
    /// The place of each entry's frame.
    frames: Vec<(u64, Range<u64>)>,
}

fn sample() -> &'static Sample {
    static SAMPLE: OnceLock<Sample> = OnceLock::new();
    SAMPLE.get_or_init(|| {
        simulate(async {
            let disk = FakeDisk::new();
            let frames = written(&disk).await;
            let last = frames.last().expect("frames").0;
            let read = |number| (number, disk.contents(&segment::segment_path(number)).expect("a segment"));
            Sample {
                segments: (1..=last).map(read).collect(),
                entries: everything(&open(&disk).expect("opens")),
                frames,
            }
        })
    })
}

fn disk_with(segments: &[(u64, Vec<u8>)]) -> FakeDisk {
    let disk = FakeDisk::new();
    for (number, bytes) in segments {
        let file = disk.open(&segment::segment_path(*number), true).expect("a file");
        file.write_at(0, bytes).expect("written");
    }
    disk
}

/// Gives the frame at `at` a valid checksum, whatever the frame holds.
fn reseal(segment: &mut [u8], at: usize) {
    let Some(length) = segment.get(at + 4..at + 8) else { return };
    let length = u32::from_le_bytes([length[0], length[1], length[2], length[3]]) as usize;
    let end = at.saturating_add(format::FRAME_HEADER_BYTES).saturating_add(length);
    if let Some(bytes) = segment.get(at + 4..end) {
        let crc = crc32c::crc32c(bytes).to_le_bytes();
        segment[at..at + 4].copy_from_slice(&crc);
    }
}

/// Corrupts one segment and opens the log. The first byte of `input` selects the segment, the second says whether
/// corrupt frames get a valid checksum, and the rest describes the corruption.
fn recover_corrupt(input: &[u8]) {
    let [which, sealed, script @ ..] = input else { return };
    let sample = sample();
    let mut segments = sample.segments.clone();
    let which = usize::from(*which) % segments.len();
    let (number, bytes) = &mut segments[which];
    mutate(bytes, script);
    let frames = sample.frames.iter().filter(|(segment, _)| segment == number);
    if sealed % 2 == 1 {
        let starts = frames.map(|(_, location)| location.start as usize);
        starts.chain([format::SEGMENT_HEADER_BYTES]).for_each(|at| reseal(bytes, at));
    }
    let corrupt = bytes.clone();
    simulate(async {
        let Ok(log) = open(&disk_with(&segments)) else { return };
        let Ok(found) = log.read(0..u64::MAX, usize::MAX) else { return };
        if sealed % 2 == 0 {
            check_prefix(sample, which, &corrupt, &found);
        }
    });
}

/// Checks that a corrupt log that opens holds the first of the written entries, and all of them up to the last
/// intact frame.
fn check_prefix(sample: &Sample, which: usize, corrupt: &[u8], found: &[Entry]) {
    assert!(found.len() <= sample.entries.len(), "entries nobody wrote: {found:?}");
    assert_eq!(found, &sample.entries[..found.len()], "entries changed");
    let (number, original) = &sample.segments[which];
    let whole = |(segment, location): &(u64, Range<u64>)| {
        let location = location.start as usize..location.end as usize;
        segment != number || corrupt.get(location.clone()) == original.get(location)
    };
    let kept = sample.frames.iter().rposition(whole).map_or(0, |last| last + 1);
    assert!(found.len() >= kept, "{} entries, though the frame of number {kept} is whole", found.len());
}

#[test]
fn recovery_of_corruption_refuses_it_or_loses_only_a_torn_end() {
    explore(64, recover_corrupt);
}

#[test]
fn recovery_of_random_bytes_never_panics() {
    explore(4096, |input| {
        simulate(async { drop(open(&disk_with(&[(1, input.to_vec())]))) });
    });
}
