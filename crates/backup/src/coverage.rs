//! Determines which states can be restored from the directory of a continuous backup.
//!
//! A *span* is a full backup with the changes that follow it without a gap. A file that is missing or corrupt ends the
//! span at its last intact record, and the next full backup begins another one. No state outside of a span is ever
//! returned.

use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use bellwether_base::types::Revision;
use bellwether_store::{BackupFile, ChangePage, IncrementalChanges};

use super::changes::{ChangesFile, Check, RecordHeader};
use super::rotation::{self, ScheduledBackup};
use super::scratch::NO_ROOM;
use super::series::{FullBackup, Listing, Series, has_label};
use super::{
    Backup, History, Note, RestorePoint, Unpacked, format_time, open_file, require_steady_clock, revision_at,
};
use bellwether_base::problem::{Problem, cannot};
use bellwether_base::shell;

pub struct Coverage {
    pub(crate) dir: PathBuf,
    /// Oldest first.
    pub spans: Vec<Span>,
    /// The files of `--every`, oldest first.
    pub scheduled: Vec<ScheduledBackup>,
    /// One message for each file that is missing or corrupt.
    pub faults: Vec<String>,
    /// One message for each file that is incomplete, which is not a fault.
    pub notes: Vec<String>,
    /// The reason why the last span does not have the newest changes.
    pub unreachable_end: Option<String>,
}

pub struct Span {
    pub series: Series,
    /// At least one.
    pub fulls: Vec<FullBackup>,
    /// The files, each with its last intact record.
    files: Vec<(u64, RecordHeader)>,
    /// The first and the last time, if the changes reach the first full backup.
    pub times_ms: Option<(u64, u64)>,
}

impl Span {
    fn of(series: &Series, full: FullBackup) -> Self {
        Self { series: series.clone(), fulls: vec![full], files: Vec::new(), times_ms: None }
    }

    pub fn first(&self) -> Revision {
        self.fulls[0].revision
    }

    pub fn last(&self) -> Revision {
        self.files.last().map_or(0, |(_, header)| header.last).max(self.first())
    }

    pub(crate) fn covers(&self, point: RestorePoint) -> bool {
        match point {
            RestorePoint::Newest => true,
            RestorePoint::Revision(revision) => (self.first()..=self.last()).contains(&revision),
            RestorePoint::Time(time_ms) => {
                self.times_ms.is_some_and(|(first, last)| (first..=last).contains(&time_ms))
            }
        }
    }

    /// Adds the next record, unless revisions are missing before it.
    fn add(&mut self, number: u64, header: RecordHeader) -> io::Result<()> {
        if header.after > self.last() {
            let why = format!("the changes before it end at revision {}, not {}", self.last(), header.after);
            return Err(io::Error::other(why));
        }
        self.files.pop_if(|(known, _)| *known == number);
        self.files.push((number, header));

        let time_ms = header.known_until_ms();
        if header.last >= self.first() {
            let (first, last) = self.times_ms.unwrap_or((time_ms, time_ms));
            self.times_ms = Some((first, last.max(time_ms)));
        }
        Ok(())
    }

    /// The revisions and times, for people. The times are rounded so that `--at` accepts them.
    pub fn describe(&self) -> String {
        let times = self.times_ms.map(|(first, last)| (first.next_multiple_of(1000), last));
        let times = times.filter(|(first, last)| first <= last);
        let times = times.map(|(first, last)| format!("{} to {}, ", format_time(first), format_time(last)));
        format!("{}revisions {} to {}", times.unwrap_or_default(), self.first(), self.last())
    }

    /// The records from a file on, up to the first one for which `is_last` holds.
    fn records(&self, first_file: u64, is_last: impl Fn(&RecordHeader) -> bool) -> Records {
        let files = self.files.iter().filter(|(number, _)| *number >= first_file);
        let count = files.clone().position(|(_, end)| is_last(end)).map_or(usize::MAX, |last| last + 1);
        Records(
            files.take(count).map(|(number, end)| (ChangesFile::of(&self.series, *number), *end)).collect(),
        )
    }

    /// Returns the revision at a time, and the number of the file that has this time.
    fn revision_at(&self, time_ms: u64, note: Note) -> Result<(Revision, u64), Problem> {
        let is_after = |header: &RecordHeader| header.known_until_ms() > time_ms;
        let file = self.files.iter().find(|(_, end)| is_after(end)).or(self.files.last());
        let (number, end) = file.copied().expect("a span with times has a file");

        // The first record that reaches past that time has the times of all candidate revisions.
        let mut found = ChangePage::default();
        let is_last = |header: &RecordHeader| is_after(header) || *header == end;
        let read = self.records(number, |_| true).for_each(&is_last, &is_last, &mut |page| {
            found = page;
            Ok(())
        });
        read.map_err(Problem::error)?;
        let revision = revision_at(&found.times, time_ms, found.last, note).clamp(found.after, found.last);
        Ok((revision.max(self.first()), number))
    }

    /// The state at a point of this span. Its files are verified, so an error means corruption.
    pub(crate) fn backup(
        &self,
        point: RestorePoint,
        history: History,
        note: Note,
    ) -> Result<Backup, Problem> {
        let ((revision, last_file), time_ms) = match point {
            RestorePoint::Newest => ((self.last(), u64::MAX), None),
            RestorePoint::Revision(revision) => ((revision, u64::MAX), None),
            RestorePoint::Time(time_ms) => (self.revision_at(time_ms, note)?, Some(time_ms)),
        };
        // A later backup of the same revision may have other users.
        let usable =
            self.fulls.iter().rfind(|full| full.revision <= revision && full.first_file <= last_file);
        let full = usable.filter(|_| history == History::Short).unwrap_or(&self.fulls[0]);

        // Users have no revisions, so the records after the last needed change count, too, while nothing else changes.
        let is_later = |header: &RecordHeader| {
            header.last > revision || time_ms.is_some_and(|it| header.complete_at_ms > it)
        };
        let (mut users, has_users) = (None, |header: &RecordHeader| header.has_users && !is_later(header));
        let read = self.records(full.first_file, is_later).for_each(&has_users, &is_later, &mut |page| {
            users = page.users;
            Ok(())
        });
        read.map_err(Problem::error)?;

        let (after, is_last) = (full.revision, move |header: &RecordHeader| header.last >= revision);
        let records = self.records(full.first_file, is_last);
        records.verify(&is_last).map_err(Problem::error)?;
        let pages = Box::new(move |each: &mut dyn FnMut(ChangePage) -> io::Result<()>| {
            records.for_each(&|header| header.last > header.after.max(after), &is_last, each)
        });
        let file = open_full(&self.series, full)
            .map_err(cannot("read", &full.path))?
            .continued(IncrementalChanges { after, pages, users })
            .until(revision);
        Ok(Backup { file: file.map_err(cannot("read", &full.path))?, path: full.path.clone() })
    }
}

fn open_full(series: &Series, full: &FullBackup) -> io::Result<BackupFile<Unpacked>> {
    if !has_label(&full.path, &series.label_of_full(full.revision))? {
        return Err(io::Error::other("it is cut off or corrupt, or belongs to another series"));
    }
    open_file(&full.path, false)?.verified()
}

/// Files, each with the record at which it ends for this reader. The open one may have grown since.
struct Records(Vec<(ChangesFile, RecordHeader)>);

impl Records {
    /// Calls `each` for the pages that are wanted.
    fn for_each(
        &self,
        is_wanted: &dyn Fn(&RecordHeader) -> bool,
        is_last: &dyn Fn(&RecordHeader) -> bool,
        each: &mut dyn FnMut(ChangePage) -> io::Result<()>,
    ) -> io::Result<()> {
        self.pass(Check::Headers, is_wanted, is_last, each)
    }

    fn verify(&self, is_last: &dyn Fn(&RecordHeader) -> bool) -> io::Result<()> {
        self.pass(Check::Everything, &|_| false, is_last, &mut |_| Ok(()))
    }

    /// An error names the file.
    fn pass(
        &self,
        check: Check,
        is_wanted: &dyn Fn(&RecordHeader) -> bool,
        is_last: &dyn Fn(&RecordHeader) -> bool,
        each: &mut dyn FnMut(ChangePage) -> io::Result<()>,
    ) -> io::Result<()> {
        for (file, end) in &self.0 {
            let named = |error| io::Error::other(fault(file, &error));
            let mut records = file.read().map_err(named)?;
            loop {
                let header = records.next(check).map_err(named)?;
                let header = header.ok_or_else(|| named(io::Error::other("it has become shorter")))?;
                if is_wanted(&header) {
                    each(records.page().map_err(named)?)?;
                }
                if is_last(&header) {
                    return Ok(());
                }
                if header == *end {
                    break;
                }
            }
        }
        Ok(())
    }
}

fn fault(file: &ChangesFile, error: &io::Error) -> String {
    match error.kind() {
        ErrorKind::NotFound => format!("{}: it is missing", file.path().display()),
        _ => format!("{}: {error}", file.path().display()),
    }
}

impl Coverage {
    pub fn read(dir: &Path, check: Check) -> Result<Self, Problem> {
        let all = Series::readable_in(dir).map_err(cannot("read", dir))?;
        let scheduled = rotation::list(dir)?;
        if all.is_empty() && scheduled.is_empty() {
            let message =
                format!("{} is no directory of `snapshot save --follow` or `--every`", dir.display());
            return Err(Problem::error(message).hint(
                "name one backup file. For the data of a stopped node, make one with `bellwether snapshot save FILE --data-dir DIR`",
            ));
        }
        let (spans, faults, notes) = Default::default();
        let mut coverage =
            Self { dir: dir.to_owned(), spans, scheduled: Vec::new(), faults, notes, unreachable_end: None };
        all.iter().try_for_each(|series| coverage.add(series, check))?;
        scheduled.into_iter().try_for_each(|file| coverage.add_scheduled(file, check))?;
        Ok(coverage)
    }

    fn add_scheduled(&mut self, file: ScheduledBackup, check: Check) -> Result<(), Problem> {
        let verified = (check == Check::Everything).then(|| open_file(&file.path, false)?.verified());
        match verified {
            Some(Err(error)) if error.kind() == NO_ROOM => return Err(cannot("check", &file.path)(error)),
            Some(Err(error)) => self.faults.push(cannot("read", &file.path)(error).to_string()),
            Some(Ok(_)) | None => self.scheduled.push(file),
        }
        Ok(())
    }

    fn add(&mut self, series: &Series, check: Check) -> Result<(), Problem> {
        let Listing { mut fulls, changes } = series.list().map_err(cannot("read", &series.dir))?;
        if fulls.is_empty() {
            let note =
                format!("{}: it has no full backup, so its changes give no state", series.dir.display());
            self.unreachable_end = Some(note.clone());
            self.notes.push(note);
        }
        if check == Check::Everything {
            fulls = self.intact(series, fulls)?;
        }

        let last_file = changes.last().copied();
        let mut numbers: Vec<u64> =
            changes.into_iter().chain(fulls.iter().map(|full| full.first_file)).collect();
        numbers.sort_unstable();
        numbers.dedup();
        // A missing file is found by reading the one after each that exists.
        let successors: Vec<u64> =
            numbers.windows(2).filter(|it| it[0] + 1 < it[1]).map(|it| it[0] + 1).collect();
        numbers.extend(successors);
        numbers.sort_unstable();

        let (mut span, mut fulls) = (None::<Span>, fulls.into_iter().peekable());
        for number in numbers {
            while let Some(full) = fulls.next_if(|full| full.first_file == number) {
                match &mut span {
                    Some(span) => span.fulls.push(full),
                    None => (span, self.unreachable_end) = (Some(Span::of(series, full)), None),
                }
            }
            let file = ChangesFile::of(series, number);
            if Some(number) > last_file {
                // A copy of only the closed files lacks the one that was open during the last full backup.
                self.notes.push(format!(
                    "{}: it is not there, so the changes end before it",
                    file.path().display()
                ));
            } else if let Err(error) = self.add_file(&file, span.as_mut(), check) {
                self.add_fault(fault(&file, &error));
                self.end(span.take());
            }
        }
        self.end(span);
        Ok(())
    }

    fn add_fault(&mut self, fault: String) {
        self.unreachable_end = Some(fault.clone());
        self.faults.push(fault);
    }

    fn intact(&mut self, series: &Series, fulls: Vec<FullBackup>) -> Result<Vec<FullBackup>, Problem> {
        let mut intact = Vec::new();
        for full in fulls {
            match open_full(series, &full) {
                Ok(_) => intact.push(full),
                Err(error) if error.kind() == NO_ROOM => return Err(cannot("check", &full.path)(error)),
                Err(error) => self.add_fault(cannot("read", &full.path)(error).to_string()),
            }
        }
        Ok(intact)
    }

    fn add_file(&mut self, file: &ChangesFile, mut span: Option<&mut Span>, check: Check) -> io::Result<()> {
        let mut records = file.read()?;
        while let Some(header) = records.next(check)? {
            span.as_mut().map_or(Ok(()), |span| span.add(file.number, header))?;
        }
        if records.is_half_written {
            self.notes
                .push(format!("{}: its last record is half written, and is left out", file.path().display()));
        }
        Ok(())
    }

    /// Ends a span. A full backup that the changes do not reach can still be restored at its own revision.
    fn end(&mut self, span: Option<Span>) {
        let Some(mut span) = span else { return };
        let last = span.last();
        let alone: Vec<FullBackup> = span.fulls.extract_if(.., |full| full.revision > last).collect();
        let alone: Vec<Span> = alone.into_iter().map(|full| Span::of(&span.series, full)).collect();
        self.spans.push(span);
        self.spans.extend(alone);
    }

    pub(crate) fn span_at(
        &self,
        point: RestorePoint,
        history: History,
        note: Note,
    ) -> Result<&Span, Problem> {
        let span = match point {
            RestorePoint::Newest => self.newest(note)?,
            RestorePoint::Revision(revision) => {
                self.unique_span(&format!("revision {revision}"), point, note)?
            }
            RestorePoint::Time(time_ms) => {
                let span = self.unique_span(&format_time(time_ms), point, note)?;
                require_steady_clock(span.files.iter().map(|(_, end)| end.last_time_ms), time_ms)?;
                span
            }
        };

        let earlier = self.spans.iter().take_while(|it| !std::ptr::eq(*it, span)).last();
        if let Some(earlier) = earlier.filter(|_| history == History::Whole) {
            note(format!(
                "note: this history goes back only to a gap or to another cluster. For the one before it, add --at {}",
                earlier.last()
            ));
        }
        Ok(span)
    }

    fn newest(&self, note: Note) -> Result<&Span, Problem> {
        let (Some(span), None) = (self.spans.last(), &self.unreachable_end) else {
            let why = self.unreachable_end.as_deref().unwrap_or("there is none");
            return Err(
                Problem::error(format!("the newest state cannot be read: {why}")).hint(self.choices())
            );
        };
        self.notes.iter().for_each(|text| note(format!("note: {text}")));
        let time =
            span.times_ms.map(|(_, last)| format!(", as of {}", format_time(last))).unwrap_or_default();
        note(format!("note: the backup ends with revision {}{time}", span.last()));
        Ok(span)
    }

    /// The series of different clusters, or of one that was rolled back, may have the same revisions.
    fn unique_span(&self, asked: &str, point: RestorePoint, note: Note) -> Result<&Span, Problem> {
        let mut found: Vec<&Span> = self.spans.iter().filter(|span| span.covers(point)).collect();
        found.dedup_by_key(|span| &span.series.dir);
        match found[..] {
            [span] => Ok(span),
            [] => {
                self.faults.iter().chain(&self.notes).for_each(|fault| note(format!("note: {fault}")));
                Err(Problem::error(format!("{} does not cover {asked}", self.dir.display()))
                    .hint(self.choices()))
            }
            _ => {
                let named = |span: &&Span| {
                    format!("{} ({})", shell::word(&span.series.dir.to_string_lossy()), span.describe())
                };
                let hint = found.iter().map(named).collect::<Vec<_>>().join(" or ");
                Err(Problem::usage(format!("{asked} is ambiguous, because several histories have it"))
                    .hint(format!("name the directory of one: {hint}")))
            }
        }
    }

    fn choices(&self) -> String {
        /// Listing more spans would hide the error.
        const SHOWN: usize = 3;
        let newest = &self.spans[self.spans.len().saturating_sub(SHOWN)..];
        match newest.iter().map(Span::describe).collect::<Vec<_>>().join("; ") {
            none if none.is_empty() => match self.scheduled.last() {
                Some(newest) => {
                    format!("its newest backup is {}", shell::word(&newest.path.to_string_lossy()))
                }
                None => "it has no complete full backup".to_owned(),
            },
            spans => format!("--at can select {spans}. `bellwether snapshot status DIR` shows everything"),
        }
    }
}
