//! Reads etcd's log, the *WAL*.
//!
//! Its files are sequences of records, with zeros after the last one. A record has the length of a protobuf
//! message, the message, and zeros up to a multiple of 8. The message has a kind, data, and a CRC32C that covers
//! the data of all records so far:
//!
//! ```text
//! 0000000000000003-0000000000002f81.wal     the fourth file, which begins with entry 0x2f81
//!     checksum | metadata | entry 7.12161 | committed 12160 | entry 7.12162 | zeros
//! ```
//!
//! An entry replaces all earlier entries from its index on. The last record may be incomplete, because a crash has
//! interrupted its write. No client was told that such a write has succeeded. Any other defect is an error.

use std::io::{self, BufRead, BufReader, Read};
use std::sync::Arc;

use bytes::Bytes;
use prost::Message;

use super::{incomplete, invalid, unfinished};
use bellwether_base::env::{Disk, File};
use bellwether_base::types::{LogId, LogIndex};

const DIRECTORY: &str = "member/wal";
const BUFFER_BYTES: usize = 1 << 20;
/// The size at which etcd continues in a new file. It then cuts the zeros off the old one.
const FULL_FILE_BYTES: u64 = if cfg!(test) { 8000 } else { 64_000_000 };
/// The unit that a disk writes completely or not at all.
const SECTOR_BYTES: u64 = 512;
/// The limit of the entries that only the log has. They are kept in memory, and there are seldom more than
/// etcd gets in 100 ms.
const MAX_AHEAD_BYTES: usize = 256 << 20;

const METADATA: i64 = 1;
const ENTRY: i64 = 2;
const STATE: i64 = 3;
const CHECKSUM: i64 = 4;
const SNAPSHOT: i64 = 5;

#[derive(Clone, PartialEq, Message)]
struct Record {
    #[prost(int64, tag = "1")]
    kind: i64,
    #[prost(uint32, tag = "2")]
    crc: u32,
    #[prost(bytes = "bytes", tag = "3")]
    data: Bytes,
}

#[derive(Clone, PartialEq, Message)]
struct Metadata {
    #[prost(uint64, tag = "1")]
    member: u64,
    #[prost(uint64, tag = "2")]
    cluster: u64,
}

#[derive(Clone, PartialEq, Message)]
struct State {
    #[prost(uint64, tag = "3")]
    committed: LogIndex,
}

#[derive(Clone, PartialEq, Message)]
struct Snapshot {
    #[prost(uint64, tag = "1")]
    index: LogIndex,
    #[prost(uint64, tag = "2")]
    term: u64,
}

/// An entry of the log, as etcd encodes it.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct LogEntry {
    /// 0: a request. 1: a change of the members.
    #[prost(int32, tag = "1")]
    pub kind: i32,
    #[prost(uint64, tag = "2")]
    pub term: u64,
    #[prost(uint64, tag = "3")]
    pub index: LogIndex,
    #[prost(bytes = "bytes", tag = "4")]
    pub data: Bytes,
}

/// The end of the log, after the last entry that etcd's database has.
#[derive(Debug, Default)]
pub(crate) struct EtcdLog {
    pub cluster: u64,
    pub member: u64,
    pub last: LogId,
    /// The last entry that is known to be committed. Others may be committed as well.
    pub committed: LogIndex,
    /// The entries that the database does not have.
    pub ahead: Vec<LogEntry>,
    ahead_bytes: usize,
}

impl EtcdLog {
    /// `applied` is the last entry of the database.
    pub(crate) fn read(disk: &dyn Disk, applied: LogIndex) -> io::Result<Self> {
        let mut log = Self::default();
        read_from(disk, applied, &mut |record| log.apply_record(record, applied))?;
        if log.member == 0 {
            return Err(invalid("etcd's log does not name its member"));
        }

        let (last, known) = (log.last.index, applied.max(log.committed));
        if last < known {
            return Err(incomplete(format_args!(
                "etcd's log in {DIRECTORY} ends at entry {last}, but etcd had reached entry {known}"
            )));
        }
        Ok(log)
    }

    fn apply_record(&mut self, record: Record, applied: LogIndex) -> io::Result<()> {
        let data = record.data;
        match record.kind {
            METADATA => {
                let Metadata { member, cluster } = decode(data)?;
                self.member = member;
                self.cluster = cluster;
            }
            ENTRY => {
                let entry: LogEntry = decode(data)?;
                self.last = LogId { term: entry.term, index: entry.index };
                self.add(entry, applied)?;
            }
            STATE => self.committed = decode::<State>(data)?.committed,
            SNAPSHOT => {
                let Snapshot { index, term } = decode(data)?;
                // A leader has sent this snapshot, because the member was too far behind.
                if index > self.last.index || term > self.last.term {
                    self.last = LogId { term, index };
                    self.clear_ahead();
                    if index > applied {
                        return Err(unfinished(
                            "etcd has received a snapshot, and has not put it into its database",
                        ));
                    }
                }
            }
            _ => {}
        }
        Ok(())
    }

    fn add(&mut self, entry: LogEntry, applied: LogIndex) -> io::Result<()> {
        let Some(position) = entry.index.checked_sub(applied + 1) else {
            // This entry replaces all later ones, too.
            self.clear_ahead();
            return Ok(());
        };
        if position > self.ahead.len() as u64 {
            return Err(lacks_entries(entry.index));
        }

        // An entry replaces all earlier entries from its index on.
        let replaced = self.ahead.drain(position as usize..);
        self.ahead_bytes -= replaced.map(|entry| entry.data.len()).sum::<usize>();
        self.ahead_bytes += entry.data.len();
        self.ahead.push(entry);

        match self.ahead_bytes > MAX_AHEAD_BYTES {
            true => Err(unfinished("etcd's database is far behind its log")),
            false => Ok(()),
        }
    }

    fn clear_ahead(&mut self) {
        self.ahead = Vec::new();
        self.ahead_bytes = 0;
    }
}

/// The last entry of the log, which has the entry `known`.
pub(crate) fn last_entry(disk: &dyn Disk, known: LogIndex) -> io::Result<LogId> {
    let mut log = EtcdLog::default();
    // Pretend that the database has applied everything, so that no entry is kept.
    read_from(disk, known, &mut |record| log.apply_record(record, LogIndex::MAX - 1))?;
    Ok(log.last)
}

/// The wanted entries after this index. Fails unless the log has all entries from there on.
pub(crate) fn entries_after(
    disk: &dyn Disk,
    after: LogIndex,
    is_wanted: fn(&LogEntry) -> bool,
) -> io::Result<Vec<LogEntry>> {
    let mut entries = Vec::<LogEntry>::new();
    let mut last = after;
    read_from(disk, after, &mut |record| match record.kind {
        ENTRY => {
            let entry: LogEntry = decode(record.data)?;
            if entry.index > last + 1 {
                return Err(lacks_entries(entry.index));
            }
            last = entry.index.max(after);
            // An entry replaces all earlier entries from its index on, even if it is not wanted itself.
            entries.truncate(entries.partition_point(|kept| kept.index < entry.index));
            entries.extend(Some(entry).filter(|entry| entry.index > after && is_wanted(entry)));
            Ok(())
        }
        SNAPSHOT => {
            let Snapshot { index, .. } = decode(record.data)?;
            if index > last { Err(lacks_entries(index.saturating_add(1))) } else { Ok(()) }
        }
        _ => Ok(()),
    })?;
    Ok(entries)
}

fn lacks_entries(before: LogIndex) -> io::Error {
    incomplete(format_args!("etcd's log in {DIRECTORY} lacks the entries before {before}"))
}

fn decode<M: Message + Default>(data: Bytes) -> io::Result<M> {
    M::decode(data).map_err(|error| invalid(format_args!("etcd's log cannot be read: {error}")))
}

/// Reads the log, starting with the file that contains this entry.
fn read_from(
    disk: &dyn Disk,
    index: LogIndex,
    each: &mut dyn FnMut(Record) -> io::Result<()>,
) -> io::Result<()> {
    let mut files = Vec::new();
    for name in disk.list(DIRECTORY)? {
        let first = name.strip_suffix(".wal").and_then(|name| name.split_once('-'));
        files.extend(
            first.and_then(|(_, first)| Some((LogIndex::from_str_radix(first, 16).ok()?, name.clone()))),
        );
    }

    let start = files.iter().rposition(|(first, _)| *first <= index).ok_or_else(|| match files.is_empty() {
        true => invalid(format_args!(
            "{DIRECTORY} has no log. If etcd had another directory for it (--wal-dir), move it here, or replace {DIRECTORY} by a link"
        )),
        false => lacks_entries(files[0].0),
    })?;

    let mut crc = 0;
    for (position, (_, name)) in files.iter().enumerate().skip(start) {
        let mut file = LogFile::open(disk, name, position + 1 == files.len())?;
        while let Some(record) = file.next(&mut crc)? {
            each(record)?;
        }
        // A file gets its name only when it has its first records.
        if file.at == 0 {
            return Err(incomplete(format_args!("{DIRECTORY}/{name} is empty")));
        }
        if file.is_last && file.at == file.bytes && file.bytes >= FULL_FILE_BYTES {
            return Err(incomplete(format_args!(
                "{DIRECTORY}/{name} is full, and the file after it is missing"
            )));
        }
    }
    Ok(())
}

/// Reads a file from its start.
struct Input {
    file: Arc<dyn File>,
    at: u64,
    bytes: u64,
}

impl Read for Input {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        let count = (self.bytes - self.at).min(out.len() as u64) as usize;
        self.file.read_at(self.at, &mut out[..count])?;
        self.at += count as u64;
        Ok(count)
    }
}

struct LogFile<'a> {
    name: &'a str,
    input: BufReader<Input>,
    /// The offset of the next record.
    at: u64,
    bytes: u64,
    is_last: bool,
}

impl<'a> LogFile<'a> {
    fn open(disk: &dyn Disk, name: &'a str, is_last: bool) -> io::Result<Self> {
        let file = disk.open(&format!("{DIRECTORY}/{name}"), false)?;
        let bytes = file.len()?;
        let input = BufReader::with_capacity(BUFFER_BYTES, Input { file, at: 0, bytes });
        Ok(Self { name, input, at: 0, bytes, is_last })
    }

    /// The next record, or `None` after the last one. `crc` covers all records before it.
    fn next(&mut self, crc: &mut u32) -> io::Result<Option<Record>> {
        let mut length = [0; 8];
        let start = self.at + length.len() as u64;
        if start > self.bytes {
            return if self.has_only_zeros()? { Ok(None) } else { Err(self.corrupt_record()) };
        }

        self.input.read_exact(&mut length)?;
        let (message_bytes, padding) = match i64::from_le_bytes(length) {
            0 if !self.is_last || self.has_only_zeros()? => return Ok(None),
            0 => return Err(self.corrupt_record()),
            // The highest byte has the number of zeros after the message, and a mark that there are some.
            length => (length & 0xff_ffff_ffff_ffff, if length < 0 { length >> 56 & 7 } else { 0 }),
        };
        let end = start + (message_bytes + padding).cast_unsigned();
        if end > self.bytes {
            return Err(self.corrupt_record());
        }

        let mut bytes = vec![0; (end - start) as usize];
        self.input.read_exact(&mut bytes)?;
        let bytes = Bytes::from(bytes);
        let record = Record::decode(bytes.slice(..message_bytes as usize)).ok();
        if let Some(record) = record.filter(|record| is_valid_next(record, crc)) {
            self.at = end;
            return Ok(Some(record));
        }

        // A torn write is tolerated only at the very end of the log.
        if self.is_last && has_empty_sector(start, &bytes) && self.has_only_zeros()? {
            return Ok(None);
        }
        Err(self.corrupt_record())
    }

    /// Whether nothing was written after the last record that was read.
    fn has_only_zeros(&mut self) -> io::Result<bool> {
        loop {
            let bytes = self.input.fill_buf()?;
            if bytes.is_empty() || bytes.iter().any(|byte| *byte != 0) {
                return Ok(bytes.is_empty());
            }
            let count = bytes.len();
            self.input.consume(count);
        }
    }

    fn corrupt_record(&self) -> io::Error {
        unfinished(format_args!("{DIRECTORY}/{} has an incomplete record at offset {}", self.name, self.at))
    }
}

/// Whether a record is valid after others with this checksum, which is then updated. The checksum does not cover
/// the kind.
fn is_valid_next(record: &Record, crc: &mut u32) -> bool {
    // Each file begins with the checksum of the files before it.
    let is_start = record.kind == CHECKSUM;
    let expected = if is_start { *crc } else { crc32c::crc32c_append(*crc, &record.data) };
    let is_right = record.crc == expected || (is_start && *crc == 0);
    *crc = record.crc;
    is_right && (METADATA..=SNAPSHOT).contains(&record.kind)
}

/// Whether a sector has only zeros, which indicates a torn write. No valid record has such a sector.
fn has_empty_sector(offset: u64, bytes: &[u8]) -> bool {
    let first = (SECTOR_BYTES - offset % SECTOR_BYTES).min(bytes.len() as u64) as usize;
    let (first, others) = bytes.split_at(first);
    let mut sectors = std::iter::once(first).chain(others.chunks(SECTOR_BYTES as usize));
    sectors.any(|sector| sector.iter().all(|byte| *byte == 0))
}

#[cfg(test)]
mod tests {
    use super::*;
    use bellwether_base::env::fake_disk::FakeDisk;

    const FIRST: &str = "member/wal/0000000000000000-0000000000000000.wal";
    const SECOND: &str = "member/wal/0000000000000001-0000000000000004.wal";

    /// Writes the files of a log as etcd does.
    #[derive(Default)]
    struct Writer {
        crc: u32,
        bytes: Vec<u8>,
    }

    impl Writer {
        fn add(&mut self, kind: i64, data: Vec<u8>) {
            self.crc = crc32c::crc32c_append(self.crc, &data);
            let message = Record { kind, crc: self.crc, data: data.into() }.encode_to_vec();
            let padding = message.len().next_multiple_of(8) - message.len();
            let mark = if padding > 0 { (0x80 | padding as u64) << 56 } else { 0 };
            self.bytes.extend((message.len() as u64 | mark).to_le_bytes());
            self.bytes.extend(message);
            self.bytes.extend(vec![0; padding]);
        }

        fn entry(&mut self, term: u64, index: LogIndex, data_bytes: usize) {
            let data = vec![7; data_bytes].into();
            self.add(ENTRY, LogEntry { kind: 0, term, index, data }.encode_to_vec());
        }

        /// Ends a file with room for more records.
        fn end(&mut self, disk: &FakeDisk, path: &str) {
            self.bytes.extend([0; 2048]);
            let file = disk.open(path, true).expect("a file");
            file.write_at(0, &std::mem::take(&mut self.bytes)).expect("written");
        }

        fn begin(&mut self) {
            self.add(CHECKSUM, Vec::new());
            self.add(METADATA, Metadata { member: 5, cluster: 9 }.encode_to_vec());
        }
    }

    /// Entries 1 to 6 in two files. A new leader has replaced entry 5.
    fn disk() -> FakeDisk {
        let (disk, mut log) = (FakeDisk::new(), Writer::default());
        log.begin();
        (1..4).for_each(|index| log.entry(2, index, 20));
        log.end(&disk, FIRST);
        log.begin();
        (4..7).for_each(|index| log.entry(2, index, 20));
        log.entry(3, 5, 20);
        log.add(STATE, State { committed: 4 }.encode_to_vec());
        log.entry(3, 6, 1500);
        log.end(&disk, SECOND);
        disk
    }

    fn ids(log: &EtcdLog) -> Vec<(u64, LogIndex)> {
        log.ahead.iter().map(|entry| (entry.term, entry.index)).collect()
    }

    #[test]
    fn the_log_is_read_from_the_end_of_the_database_on() {
        let disk = disk();
        let log = EtcdLog::read(&disk, 2).expect("whole");
        assert_eq!(ids(&log), [(2, 3), (2, 4), (3, 5), (3, 6)]);
        assert_eq!((log.cluster, log.member, log.committed), (9, 5, 4));
        for applied in [0, 4, 5, 6] {
            let log = EtcdLog::read(&disk, applied).expect("whole");
            assert_eq!(log.ahead.len() as u64, 6 - applied);
            assert_eq!(
                (log.last, last_entry(&disk, applied).expect("whole")),
                (LogId { term: 3, index: 6 }, log.last)
            );
        }
    }

    /// A defect goes unnoticed only if the last record looks as if its write was interrupted.
    #[test]
    fn a_flipped_byte_is_noticed_and_an_interrupted_write_is_left_out() {
        let disk = disk();
        let whole = ids(&EtcdLog::read(&disk, 0).expect("whole"));
        for path in [FIRST, SECOND] {
            let written =
                disk.contents(path).expect("a file").iter().rposition(|byte| *byte != 0).expect("records");
            for at in 0..=written as u64 {
                disk.flip(path, at, 0x10).expect("flipped");
                if let Ok(log) = EtcdLog::read(&disk, 0) {
                    let is_in_last = path == SECOND && at + 1600 > written as u64;
                    let found = ids(&log);
                    assert!(
                        found == whole || (is_in_last && found == whole[..5]),
                        "byte {at} of {path}: {found:?}"
                    );
                }
                disk.flip(path, at, 0x10).expect("flipped back");
            }
        }
        let file = disk.open(SECOND, false).expect("a file");
        let bytes = disk.contents(SECOND).expect("a file");
        let end = bytes.iter().rposition(|byte| *byte != 0).expect("records");
        // The first sectors of the last record were written, and not the others.
        file.write_at(end as u64 - 1000, &[0; 1001]).expect("written");
        let log = EtcdLog::read(&disk, 0).expect("an interrupted write");
        assert_eq!((ids(&log), log.last.index), (whole[..5].to_vec(), 5));
        file.set_len(end as u64 - 1000).expect("cut");
        let why = EtcdLog::read(&disk, 0).expect_err("the file is cut off").to_string();
        assert!(why.contains("start etcd here once more"), "{why}");
    }

    #[test]
    fn an_entry_that_the_database_has_replaces_later_ones() {
        let (disk, mut log) = (FakeDisk::new(), Writer::default());
        log.begin();
        (1..5).for_each(|index| log.entry(2, index, 20));
        log.entry(3, 2, 20);
        log.end(&disk, FIRST);
        assert_eq!(ids(&EtcdLog::read(&disk, 2).expect("whole")), []);
        assert_eq!(entries_after(&disk, 1, |_| true).expect("whole").len(), 1);
    }

    #[test]
    fn a_log_without_its_end_is_refused() {
        let refusal =
            |disk: &FakeDisk, applied| EtcdLog::read(disk, applied).expect_err("no end").to_string();
        let disk = disk();
        assert!(refusal(&disk, 7).contains("had reached entry 7"));
        disk.open(SECOND, false).and_then(|file| file.set_len(0)).expect("emptied");
        assert!(refusal(&disk, 2).contains("is empty"));

        let (disk, mut log) = (FakeDisk::new(), Writer::default());
        log.begin();
        log.entry(2, 1, FULL_FILE_BYTES as usize);
        disk.open(FIRST, true).and_then(|file| file.write_at(0, &log.bytes)).expect("written");
        assert!(refusal(&disk, 1).contains("the file after it is missing"));
    }

    #[test]
    fn a_log_that_does_not_reach_back_to_the_table_is_refused() {
        let disk = disk();
        disk.remove(FIRST).expect("removed");
        assert!(EtcdLog::read(&disk, 4).is_ok());
        assert!(EtcdLog::read(&disk, 3).is_err());
        disk.remove(SECOND).expect("removed");
        let why = EtcdLog::read(&disk, 4).expect_err("no log").to_string();
        assert!(why.contains("--wal-dir"), "{why}");
    }

    mod fuzz {
        use super::*;

        /// Ends a part of an input. A length before the part would make each insertion invalid.
        const SEPARATOR: u8 = 0xfe;

        fn sample() -> Vec<u8> {
            let record = |kind: i64, data: Vec<u8>| [vec![kind as u8], data].concat();
            let entry = |term, index| {
                record(ENTRY, LogEntry { kind: 0, term, index, data: "data".into() }.encode_to_vec())
            };
            let mut parts = vec![vec![2], record(SNAPSHOT, Snapshot { index: 2, term: 2 }.encode_to_vec())];
            parts.extend([entry(2, 3), record(CHECKSUM, Vec::new()), entry(2, 4), entry(2, 5), entry(3, 5)]);
            parts.extend([record(STATE, State { committed: 4 }.encode_to_vec()), entry(3, 6)]);
            parts.join(&SEPARATOR)
        }

        /// An input has the last entry of the database, and a script that corrupts the last file. Then come the kind
        /// and the data of each record, which gets a valid checksum.
        #[test]
        fn a_corrupt_log_of_etcd_is_read_without_gaps_or_refused() {
            let with_corruption = [&[2, 0, 40, 0, 0, 0, 1], &sample()[1..]].concat();
            bellwether_fuzz::explore_from(&[sample(), with_corruption], |input| {
                let mut parts = input.split(|byte| *byte == SEPARATOR).filter_map(<[u8]>::split_first);
                let Some((applied, script)) = parts.next() else { return };
                let (disk, mut log, applied) = (FakeDisk::new(), Writer::default(), u64::from(*applied));
                let mut path = FIRST;
                log.begin();
                for (kind, data) in parts {
                    if i64::from(*kind) == CHECKSUM && path == FIRST {
                        log.end(&disk, FIRST);
                        path = SECOND;
                    }
                    log.add(i64::from(*kind), data.to_vec());
                }
                bellwether_fuzz::mutate(&mut log.bytes, script);
                log.end(&disk, path);

                drop(last_entry(&disk, applied));
                let ahead = EtcdLog::read(&disk, applied).map(|log| log.ahead);
                for entries in [ahead, entries_after(&disk, applied, |_| true)].into_iter().flatten() {
                    assert!(entries.iter().zip(applied + 1..).all(|(entry, index)| entry.index == index));
                }
            });
        }
    }
}
