//! Frames whose checksums are valid, but which this version would not have written there.

use super::*;

/// Puts a frame after the checkpoint of a new log, and reads that log.
fn read_with(put: impl FnOnce(&mut Vec<u8>)) -> io::Result<CheckedLog> {
    let (disk, spare) = (FakeDisk::new(), SpareSlot::default());
    let mut active = CheckedLog::default().recover(&disk, &spare, SEGMENT_BYTES)?.active;
    let mut frame = Vec::new();
    format::start_frame(&mut frame);
    put(&mut frame);
    format::seal(&mut frame, active.epoch, active.tail, active.previous_crc);
    active.append(&frame)?;
    CheckedLog::read(&disk)
}

#[test]
fn a_record_of_an_unknown_shape_is_from_a_newer_version() {
    let [entry, vote, truncate, checkpoint] = [1, 2, 3, 6];
    for (tag, detail, length) in [
        (7, 0, 0),
        (entry, 3, 20),
        (entry, 0, 16),
        (vote, 0, 24),
        (truncate, 0, 16),
        (truncate, 1, 0),
        (checkpoint, 0, 72),
    ] {
        let record = [vec![tag, detail, 0, 0, length, 0, 0, 0], vec![0; length.into()]].concat();
        let refusal = read_with(|frame| frame.extend(record)).err().map(|error| error.kind());
        assert_eq!(refusal, Some(io::ErrorKind::Unsupported), "tag {tag}, detail {detail}, {length} bytes");
    }
}

#[test]
fn a_later_checkpoint_must_agree_with_the_entries_before_it() {
    let read = |last| {
        read_with(|frame| format::put_checkpoint(frame, &format::Checkpoint { last, ..Default::default() }))
    };
    assert!(read(None).is_ok());
    assert!(read(Some(id(1, 5))).is_err_and(|error| error.to_string().contains("should end at")));
}

#[test]
fn a_checkpoint_keeps_each_field_or_its_absence() {
    for present in 0..32 {
        let field = |bit: u64| Some(id(bit, 10 + bit)).filter(|_| present & bit != 0);
        let vote = field(1).map(|_| vote(2 + present / 16));
        let checkpoint = format::Checkpoint { vote, purged: field(2), committed: field(4), last: field(8) };

        let (mut frame, mut records) = (Vec::new(), Vec::new());
        format::start_frame(&mut frame);
        format::put_checkpoint(&mut frame, &checkpoint);
        let read = format::read_records(&frame, |record| {
            records.push(record);
            Ok(())
        });
        assert_eq!(read.map(|()| records).ok(), Some(vec![format::Record::Checkpoint(checkpoint)]));
    }
}
