//! Corrupt logs: flipped bits, missing files and newer formats.

use super::*;

/// The offset of the first frame, which holds the checkpoint.
const CHECKPOINT_AT: u64 = format::SEGMENT_HEADER_BYTES as u64;

/// Writes a log of several segments. Returns the place of each frame that holds an entry.
pub(super) async fn written(disk: &FakeDisk) -> Vec<(u64, Range<u64>)> {
    let log = open(disk).expect("open");
    for index in 0..12 {
        append(&log, entries(1, index..index + 1, 500)).await.expect("append");
    }
    let state = log.0.state.lock();
    let frame = |index| {
        let slot = state.contents.slot(index).expect("held");
        let location = state.frames.get(slot.frame).expect("durable");
        let bytes = u64::from(slot.at) + (format::ENTRY_HEADER_BYTES + 500) as u64;
        (location.segment, location.offset..location.offset + bytes)
    };
    (0..12).map(frame).collect()
}

fn refused(disk: &FakeDisk) -> io::Error {
    open(disk).map(|_| ()).expect_err("the log does not open")
}

fn flip(disk: &FakeDisk, segment: u64, offset: u64) {
    disk.flip(&segment::segment_path(segment), offset, 0x10).expect("flip");
}

#[test]
fn a_flipped_bit_before_the_last_frame_is_refused_with_its_place() {
    simulate(async {
        let disk = FakeDisk::new();
        let frames = written(&disk).await;
        assert!(frames.last().expect("frames").0 > frames[0].0 + 2, "several segments");
        for (segment, bytes) in &frames[..frames.len() - 1] {
            for offset in bytes.clone().step_by(13) {
                flip(&disk, *segment, offset);
                let error = refused(&disk);
                assert_eq!(error.kind(), io::ErrorKind::InvalidData);
                let location = format!("{} at byte {}", segment::segment_path(*segment), bytes.start);
                assert!(error.to_string().contains(&location), "{error} should name {location}");
                flip(&disk, *segment, offset);
            }
        }
        assert_eq!(everything(&open(&disk).expect("repaired")), entries(1, 0..12, 500));
    });
}

#[test]
fn a_flipped_bit_in_a_header_or_checkpoint_is_refused() {
    simulate(async {
        let disk = FakeDisk::new();
        let last = written(&disk).await.last().expect("frames").0;
        for segment in 1..=last {
            // The last bytes of the frame are padding, which is never read.
            for offset in (0..CHECKPOINT_AT + format::checkpoint_frame_bytes() as u64 - 4).step_by(3) {
                flip(&disk, segment, offset);
                refused(&disk);
                flip(&disk, segment, offset);
            }
        }
        open(&disk).expect("repaired");
    });
}

#[test]
fn a_torn_last_frame_is_cut_and_leaves_no_remains() {
    for position in 0..40 {
        simulate(async {
            let disk = FakeDisk::new();
            let frames = written(&disk).await;
            let (segment, bytes) = frames.last().expect("frames");
            let offset = bytes.start + position * 13 % (bytes.end - bytes.start);
            flip(&disk, *segment, offset);
            let log = open(&disk).expect("a torn end is not corruption");
            assert_eq!(everything(&log), entries(1, 0..11, 500));
            let file = disk.contents(&segment::segment_path(*segment)).expect("the segment");
            assert!(file[bytes.start as usize..].iter().all(|byte| *byte == 0));
            append(&log, entries(2, 11..12, 20)).await.expect("append");
            drop(log);
            assert_eq!(everything(&open(&disk).expect("open"))[11..], entries(2, 11..12, 20));
        });
    }
}

#[test]
fn a_torn_frame_may_end_exactly_with_its_segment() {
    simulate(async {
        let disk = FakeDisk::new();
        let headers =
            format::checkpoint_frame_bytes() + format::FRAME_HEADER_BYTES + format::ENTRY_HEADER_BYTES;
        let room = (SEGMENT_BYTES - CHECKPOINT_AT) as usize - headers;
        append(&open(&disk).expect("open"), entries(1, 0..1, room)).await.expect("append");
        flip(&disk, 1, SEGMENT_BYTES - 1);

        assert_eq!(open(&disk).expect("a torn end is not corruption").last_id(), None);
        assert_eq!(
            disk.contents(&segment::segment_path(1)).expect("the segment").len() as u64,
            SEGMENT_BYTES
        );
    });
}

/// A crash does not change the length of the file. So a shorter file has lost frames that were acknowledged.
#[test]
fn a_last_segment_that_ends_inside_a_frame_is_refused() {
    simulate(async {
        let disk = FakeDisk::new();
        let frames = written(&disk).await;
        let last = frames.last().expect("frames").0;
        let path = segment::segment_path(last);
        let whole = disk.contents(&path).expect("the segment");
        let file = disk.open(&path, false).expect("the segment");
        for (_, bytes) in frames.iter().filter(|(segment, _)| *segment == last) {
            let padded_end = bytes.end.next_multiple_of(format::FRAME_ALIGN as u64);
            assert!(padded_end > bytes.end, "the frames have padding");
            for length in bytes.start + 1..padded_end {
                file.write_at(0, &whole).expect("restored");
                file.set_len(length).expect("cut");
                let left = &whole[bytes.start as usize..length as usize];
                if left.len() < size_of::<u32>() && left.iter().all(|byte| *byte == 0) {
                    // The checksum begins with zeros, so nothing of the frame is visible.
                    continue;
                }
                let error = refused(&disk).to_string();
                assert!(error.contains("cut short") && error.contains(&path), "{length}: {error}");
            }
        }
    });
}

/// A client stores a copy of the log as a value. The log must not read that copy as frames.
#[test]
fn a_copy_of_a_segment_inside_a_torn_value_is_no_frame() {
    simulate(async {
        let disk = FakeDisk::new();
        let log = open(&disk).expect("open");
        append(&log, entries(1, 0..2, 100)).await.expect("append");
        let copy = disk.contents(&segment::segment_path(1)).expect("the segment");
        let copy = Bytes::from(copy[..400].to_vec());
        let entry = Entry { id: id(1, 2), kind: EntryKind::Batch, payload: copy };
        let state = log.0.state.lock().contents.checkpoint();
        append(&log, vec![entry]).await.expect("append");
        let frame = log.0.state.lock().contents.slot(2).expect("the copy").frame;
        let location = log.0.state.lock().frames.get(frame).expect("durable");
        drop(log);
        flip(&disk, location.segment, location.offset + 1);
        let log = open(&disk).expect("a torn end is not corruption");
        assert_eq!(log.last_id(), state.last);
    });
}

#[test]
fn entries_read_back_are_checked() {
    simulate(async {
        let disk = FakeDisk::new();
        let frames = written(&disk).await;
        let log = open(&disk).expect("open");
        flip(&disk, frames[3].0, frames[3].1.end - 5);
        assert_eq!(log.read(0..3, usize::MAX).expect("intact"), entries(1, 0..3, 500));
        let error = log.read(0..9, usize::MAX).expect_err("corrupt").to_string();
        assert!(error.contains(&segment::segment_path(frames[3].0)) && error.contains("1.3"), "{error}");
    });
}

#[test]
fn a_missing_segment_is_refused() {
    simulate(async {
        let probe = FakeDisk::new();
        let last = written(&probe).await.last().expect("frames").0;
        for missing in 1..=last {
            let disk = FakeDisk::new();
            written(&disk).await;
            disk.remove(&segment::segment_path(missing)).expect("remove");
            let error = refused(&disk).to_string();
            let named = format!("{} at byte 0: it is missing", segment::segment_path(missing));
            assert!(error.contains(if missing == 1 { "are gone" } else { &named }), "{error}");
        }
    });
}

#[test]
fn a_newer_format_is_refused_as_such() {
    simulate(async {
        let disk = FakeDisk::new();
        written(&disk).await;
        disk.flip(&segment::segment_path(1), 8, 3).expect("flip");
        let error = refused(&disk);
        assert_eq!(error.kind(), io::ErrorKind::Unsupported);
        assert!(error.to_string().contains("format 2"), "{error}");
    });
}

#[test]
fn files_of_an_earlier_boot_are_removed_or_reused() {
    simulate(async {
        let disk = FakeDisk::new();
        drop(open(&disk).expect("open"));
        for name in ["log/1.filling", "log/2.spare", "log/3.spare"] {
            let bytes = if name == "log/3.spare" { SEGMENT_BYTES } else { 7 };
            disk.open(name, true).expect("create").set_len(bytes).expect("set_len");
        }
        drop(open(&disk).expect("open"));
        let names = disk.list(segment::DIRECTORY).expect("list");
        assert!(names.contains(&"3.spare".to_owned()), "{names:?}");
        assert!(!names.contains(&"1.filling".to_owned()) && !names.contains(&"2.spare".to_owned()));
    });
}

#[test]
fn an_entry_offset_survives_truncation_but_not_an_overwrite() {
    simulate(async {
        let disk = FakeDisk::new();
        let log = open(&disk).expect("open");
        assert!(log.entry_offset().is_none());
        append(&log, entries(1, 0..3, 10)).await.expect("append");
        let path = format!("{}/{}", segment::DIRECTORY, segments(&disk)[0]);
        let older = disk.contents(&path).expect("a segment");

        append(&log, entries(1, 3..5, 10)).await.expect("append");
        let entry_offset = log.entry_offset().expect("a durable entry");
        log.truncate_after(Some(id(1, 3))).await.expect("truncate");
        append(&log, entries(2, 4..6, 10)).await.expect("append");
        entry_offset.check().expect("the entry's bytes are still there");

        disk.open(&path, false).and_then(|file| file.write_at(0, &older)).expect("overwritten");
        assert!(entry_offset.check().is_err());
        disk.open(&path, false).and_then(|file| file.set_len(0)).expect("emptied");
        assert!(entry_offset.check().is_err());
        disk.fail_next_read(&path).expect("armed");
        entry_offset.check().expect("a read that fails proves nothing");
    });
}

#[test]
fn a_log_contradicts_only_what_it_knows_to_be_wrong() {
    simulate(async {
        let disk = FakeDisk::new();
        let log = open(&disk).expect("open");
        append(&log, [entries(1, 0..3, 10), entries(2, 3..8, 10)].concat()).await.expect("append");
        log.save_committed(Some(id(2, 5))).expect("saved");
        log.purge(id(1, 1)).await.expect("purge");
        log.flush().await.expect("flush");

        let found = CheckedLog::read(&disk).expect("intact");
        assert_eq!((found.last_purged(), found.last_id()), (Some(id(1, 1)), Some(id(2, 7))));
        // Entries after the committed one may still be replaced, and those before the purged one are unknown.
        for possible in [id(0, 0), id(1, 1), id(1, 2), id(2, 5), id(2, 7), id(3, 7), id(2, 100)] {
            assert!(!found.contradicts(possible), "{possible}");
        }
        for impossible in [id(2, 1), id(2, 2), id(3, 5), id(1, 100)] {
            assert!(found.contradicts(impossible), "{impossible}");
        }
    });
}

#[test]
fn a_log_with_a_vote_or_an_entry_is_not_blank() {
    for (has_vote, has_entry) in [(false, false), (true, false), (false, true)] {
        simulate(async {
            let disk = FakeDisk::new();
            let log = open(&disk).expect("open");
            if has_vote {
                log.save_vote(vote(1)).await.expect("vote");
            }
            append(&log, entries(1, 0..has_entry.into(), 8)).await.expect("append");
            assert_eq!(CheckedLog::read(&disk).expect("intact").is_blank(), !has_vote && !has_entry);
        });
    }
}

#[test]
fn a_segment_from_another_place_is_refused() {
    simulate(async {
        let [disk, twin] = [FakeDisk::new(), FakeDisk::new()];
        written(&disk).await;
        written(&twin).await;
        let [second, third] = [2, 3].map(segment::segment_path);
        for (bytes, why) in
            [(twin.contents(&second), "does not follow"), (disk.contents(&third), "it is segment 3")]
        {
            disk.open(&second, false)
                .and_then(|file| file.write_at(0, &bytes.expect("a segment")))
                .expect("replaced");
            assert!(refused(&disk).to_string().contains(why), "{why}");
        }
    });
}

#[test]
fn an_entry_that_is_read_back_must_have_the_wanted_id() {
    let mut record = Vec::new();
    format::put_entry(&mut record, id(2, 5), EntryKind::Batch, b"payload");
    assert_eq!(
        [id(2, 5), id(1, 5), id(2, 6)].map(|id| format::entry_is_intact(&record, id)),
        [true, false, false]
    );
}
