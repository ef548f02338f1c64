//! The change files of a continuous backup. `docs/internals/format.md` has the layout.
//!
//! A file is a sequence of records, one for each page of changes. It grows as `N.open`, and is immutable once it has an
//! end mark and the name `N.changes`. Every checksum covers the series and the number of the file, so a misplaced file
//! counts as corrupt.

use std::io::{self, ErrorKind};
use std::path::PathBuf;
use std::sync::Arc;

use bellwether_base::env::File;
use bellwether_base::types::Revision;
use bellwether_store::{ChangePage, RevisionTime};
use prost::Message;

use super::series::{Series, names_of_changes};

/// The first bytes of each record. The digit is the format.
const MAGIC: &[u8; 8] = b"BWPAGE1\n";
const END_MARK: &[u8; 8] = b"BWCLOSE\n";
/// The number of fields in a header after the magic: those of [`RecordHeader`], and the header's own checksum.
const HEADER_FIELDS: usize = 8;
const HEADER_BYTES: usize = MAGIC.len() + 8 * HEADER_FIELDS;
/// The fastest level, because the cluster's writers may share this CPU.
const ZSTD_LEVEL: i32 = 1;

/// A record's metadata about its page, which lets a reader skip the page.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RecordHeader {
    pub after: Revision,
    pub last: Revision,
    /// The time of `last`, or 0.
    pub last_time_ms: u64,
    /// See [`ChangePage::complete_at_ms`].
    pub complete_at_ms: u64,
    pub has_users: bool,
    body_bytes: u64,
    body_checksum: u64,
}

impl RecordHeader {
    /// The time up to which the changes are complete once this record has been read.
    pub(crate) fn known_until_ms(&self) -> u64 {
        self.last_time_ms.max(self.complete_at_ms)
    }
}

/// How much of a file a pass verifies.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Check {
    Headers,
    Everything,
}

/// One file of a series.
#[derive(Clone)]
pub struct ChangesFile {
    series: Series,
    pub number: u64,
}

impl ChangesFile {
    pub fn of(series: &Series, number: u64) -> Self {
        Self { series: series.clone(), number }
    }

    /// The path under which the file is found now.
    pub fn path(&self) -> PathBuf {
        let [open, closed] = names_of_changes(self.number).map(|name| self.series.dir.join(name));
        if !closed.exists() && open.exists() { open } else { closed }
    }

    fn checksum(&self, bytes: &[u8]) -> u64 {
        let mut hasher = blake3::Hasher::new();
        hasher.update(self.series.name().as_bytes()).update(&self.number.to_le_bytes()).update(bytes);
        u64::from_le_bytes(*hasher.finalize().as_bytes().first_chunk().expect("a hash has 32 bytes"))
    }

    pub(crate) fn read(&self) -> io::Result<Records> {
        let [open, closed] = names_of_changes(self.number);
        // A copy may have both. The third attempt is for a file that is closed between the first two.
        let mut found = Err(ErrorKind::NotFound.into());
        for (path, is_closed) in [(&closed, true), (&open, false), (&closed, true)] {
            if found.as_ref().is_err_and(|error: &io::Error| error.kind() == ErrorKind::NotFound) {
                found = self.series.disk.open(path, false).map(|file| (file, is_closed));
            }
        }
        let (reader, is_closed) = found?;
        let (file, length) = (self.clone(), reader.len()?);
        Ok(Records {
            file,
            reader,
            is_closed,
            length,
            left: length,
            unread: None,
            valid_bytes: 0,
            is_half_written: false,
        })
    }

    pub fn create(&self) -> io::Result<Appender> {
        let [open, _] = names_of_changes(self.number);
        let out = self.series.disk.open(&open, true)?;
        if out.len()? > 0 {
            return Err(ErrorKind::AlreadyExists.into());
        }
        self.series.disk.sync_dir("")?;
        Ok(Appender { file: self.clone(), out, bytes: 0 })
    }

    /// Closes the file if a killed process has left it open, and truncates an invalid tail. Returns its last header, or
    /// `None` after removing a file that has none.
    pub fn recover(&self) -> io::Result<Option<RecordHeader>> {
        let (mut records, mut last) = (self.read()?, None);
        loop {
            match records.next(Check::Everything) {
                Ok(Some(header)) => last = Some(header),
                Err(error) if records.is_closed || error.kind() != ErrorKind::InvalidData => {
                    return Err(error);
                }
                Ok(None) | Err(_) => break,
            }
        }

        let [open, _] = names_of_changes(self.number);
        if !records.is_closed && last.is_none() {
            self.series.disk.remove(&open)?;
        } else if !records.is_closed {
            let out = self.series.disk.open(&open, true)?;
            out.set_len(records.valid_bytes)?;
            Appender { file: self.clone(), out, bytes: records.valid_bytes }.close()?;
        }
        Ok(last)
    }
}

/// Recovers the last of these files that has a record. Returns its number and its last header. An error names the file.
pub fn recover_end(series: &Series, numbers: &[u64]) -> io::Result<Option<(u64, RecordHeader)>> {
    for number in numbers.iter().rev() {
        let file = ChangesFile::of(series, *number);
        let named =
            |error: io::Error| io::Error::new(error.kind(), format!("{}: {error}", file.path().display()));
        if let Some(header) = file.recover().map_err(named)? {
            return Ok(Some((*number, header)));
        }
    }
    Ok(None)
}

/// A reader for the records of one file.
pub(crate) struct Records {
    file: ChangesFile,
    reader: Arc<dyn File>,
    length: u64,
    is_closed: bool,
    /// The bytes that have not been read.
    left: u64,
    /// The last header, until its page is read or skipped.
    unread: Option<RecordHeader>,
    /// The end of the last record that was returned.
    valid_bytes: u64,
    /// Whether an open file ends within a record, as after a crash, or in a copy.
    pub is_half_written: bool,
}

fn corrupt(why: &str) -> io::Error {
    io::Error::new(ErrorKind::InvalidData, why)
}

impl Records {
    /// Returns the next header, or `None` at the end.
    pub(crate) fn next(&mut self, check: Check) -> io::Result<Option<RecordHeader>> {
        if let Some(skipped) = self.unread.take() {
            self.left -= skipped.body_bytes;
        }
        let bytes = self.take(self.left.min(HEADER_BYTES as u64))?;
        if bytes == END_MARK || (bytes.is_empty() && !self.is_closed) {
            return Ok(None);
        }

        let header = if bytes.len() == HEADER_BYTES { Some(self.parse(&bytes)?) } else { None };
        let Some(header) = header.filter(|header| header.body_bytes <= self.left) else {
            self.is_half_written = !self.is_closed;
            return if self.is_closed {
                Err(corrupt("it is cut off, or its end is corrupt"))
            } else {
                Ok(None)
            };
        };
        self.unread = Some(header);
        if check == Check::Everything {
            self.body()?;
        }
        self.valid_bytes += HEADER_BYTES as u64 + header.body_bytes;
        Ok(Some(header))
    }

    fn take(&mut self, bytes: u64) -> io::Result<Vec<u8>> {
        let mut taken = vec![0; usize::try_from(bytes).map_err(io::Error::other)?];
        self.reader.read_at(self.length - self.left, &mut taken)?;
        self.left -= bytes;
        Ok(taken)
    }

    fn parse(&self, bytes: &[u8]) -> io::Result<RecordHeader> {
        let (fields, _) = bytes[MAGIC.len()..].as_chunks::<8>();
        let field = |place: usize| u64::from_le_bytes(fields[place]);
        if self.file.checksum(&bytes[..HEADER_BYTES - 8]) != field(HEADER_FIELDS - 1) {
            return Err(corrupt("it is corrupt, or belongs to another series"));
        }
        if !bytes.starts_with(MAGIC) {
            return Err(io::Error::new(ErrorKind::Unsupported, "a newer version has written it"));
        }
        let [after, last, last_time_ms, complete_at_ms, users, body_bytes, body_checksum] =
            std::array::from_fn(field);
        Ok(RecordHeader {
            after,
            last,
            last_time_ms,
            complete_at_ms,
            has_users: users != 0,
            body_bytes,
            body_checksum,
        })
    }

    fn body(&mut self) -> io::Result<Vec<u8>> {
        let header = self.unread.take().expect("a page is read once, after its head");
        let body = self.take(header.body_bytes)?;
        match self.file.checksum(&body) == header.body_checksum {
            true => Ok(body),
            false => Err(corrupt("it is corrupt")),
        }
    }

    /// The page of the header that [`Records::next`] has just returned, with [`Check::Headers`].
    pub(crate) fn page(&mut self) -> io::Result<ChangePage> {
        Ok(ChangePage::decode(zstd::decode_all(self.body()?.as_slice())?.as_slice())?)
    }
}

/// The open file of a series.
pub struct Appender {
    pub file: ChangesFile,
    out: Arc<dyn File>,
    pub bytes: u64,
}

impl Appender {
    /// Changes and users are durable when this function returns.
    pub fn append(&mut self, page: &ChangePage) -> io::Result<RecordHeader> {
        let body = zstd::bulk::compress(&page.encode_to_vec(), ZSTD_LEVEL)?;
        let &ChangePage { after, last, complete_at_ms, .. } = page;
        let (last_time_ms, has_users) =
            (RevisionTime::find(&page.times, last).unwrap_or(0), page.users.is_some());
        let (body_bytes, body_checksum) = (body.len() as u64, self.file.checksum(&body));

        let fields = [after, last, last_time_ms, complete_at_ms, has_users.into(), body_bytes, body_checksum];
        let mut record = [MAGIC, fields.map(u64::to_le_bytes).as_flattened()].concat();
        record.extend(self.file.checksum(&record).to_le_bytes());
        assert_eq!(record.len(), HEADER_BYTES);
        record.extend(body);

        self.out.write_at(self.bytes, &record)?;
        self.bytes += record.len() as u64;
        if last > after || has_users {
            self.out.sync()?;
        }
        Ok(RecordHeader { after, last, last_time_ms, complete_at_ms, has_users, body_bytes, body_checksum })
    }

    /// Makes the pages without changes durable, too. They say until when the last state lasted.
    pub fn sync(&self) -> io::Result<()> {
        self.out.sync()
    }

    pub fn close(self) -> io::Result<()> {
        self.out.write_at(self.bytes, END_MARK)?;
        self.out.sync()?;
        let [open, closed] = names_of_changes(self.file.number);
        self.file.series.disk.rename(&open, &closed)?;
        self.file.series.disk.sync_dir("")
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    /// A file with three records, and where each of them ends.
    fn written(series: &Series) -> (Appender, [usize; 3]) {
        let mut appender = ChangesFile::of(series, 1).create().expect("created");
        let ends = [1, 2, 3].map(|revision| {
            appender.append(&ChangePage::at(revision)).expect("written");
            appender.bytes as usize
        });
        (appender, ends)
    }

    fn revisions(file: &ChangesFile) -> io::Result<Vec<Revision>> {
        let mut records = file.read()?;
        std::iter::from_fn(|| records.next(Check::Everything).transpose())
            .map(|header| Ok(header?.last))
            .collect()
    }

    #[test]
    fn any_change_of_a_closed_file_is_noticed() {
        let dir = tempfile::tempdir().expect("a directory");
        let series = Series::create(dir.path(), "ab").expect("a series");
        let file = ChangesFile::of(&series, 1);
        written(&series).0.close().expect("closed");
        let intact = fs::read(file.path()).expect("a file");
        assert_eq!(revisions(&file).expect("intact"), [1, 2, 3]);

        for at in 0..intact.len() {
            let mut flipped = intact.clone();
            flipped[at] ^= 1;
            for changed in [&flipped[..], &intact[..at], &[&intact[..], &intact[..=at]].concat()] {
                fs::write(file.path(), changed).expect("written");
                assert!(revisions(&file).is_err(), "at byte {at}, with {} bytes", changed.len());
            }
        }
        let renamed = ChangesFile::of(&series, 2);
        fs::write(renamed.path(), intact).expect("written");
        assert!(revisions(&renamed).is_err());
    }

    #[test]
    fn a_file_that_was_left_open_anywhere_keeps_its_whole_records() {
        let dir = tempfile::tempdir().expect("a directory");
        let series = Series::create(dir.path(), "ab").expect("a series");
        let (file, (_, ends)) = (ChangesFile::of(&series, 1), written(&series));
        let [open, closed] = names_of_changes(1).map(|name| series.dir.join(name));
        let all = [&fs::read(&open).expect("a file")[..], END_MARK].concat();

        for length in (0..=all.len()).step_by(7).chain(ends) {
            fs::write(&open, &all[..length]).expect("written");
            let whole: Vec<Revision> =
                (1..).zip(ends).filter(|(_, end)| *end <= length).map(|it| it.0).collect();
            assert_eq!(revisions(&file).expect("readable"), whole);

            assert_eq!(file.recover().expect("closed").map(|header| header.last), whole.last().copied());
            assert!(!open.exists());
            assert_eq!(revisions(&file).unwrap_or_default(), whole);
            let _ = fs::remove_file(&closed);
        }
    }
}
