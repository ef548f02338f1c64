//! `snapshot save --follow`: a continuous backup.
//!
//! Two loops fill a series (`bellwether_backup::series`). One asks for the new changes every second and appends them, and the
//! other saves full backups. So the changes go on while a large backup is received, and are never compacted meanwhile.
//! The files are the only state, from which a restart continues. Failures end the command as they end a `schedule`.

mod feed;

use std::fs::{File, TryLockError};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use bellwether_base::proto::log::Users;
use bellwether_client::Client;
use bellwether_client::internal::{Download, Receipt};
use bellwether_node::{ChangePage, RevisionTime};
use tokio::sync::watch;
use tokio::time::sleep;

use self::feed::{Feed, FetchedPage};
use super::Save;
use super::download::{self, Destination, cannot_store, is_out_of_space};
use super::schedule::{self, Schedule, report, report_saved};
use crate::cli::connect::endpoints::{self, Access, Call};
use crate::cli::ui::output;
use crate::cli::{Failure, cannot};
use bellwether_backup::POSSIBLY_STALE;
use bellwether_backup::changes::{Appender, ChangesFile, RecordHeader, recover_end};
use bellwether_backup::series::Series;

const DEFAULT_INTERVAL: Duration = Duration::from_hours(1);
/// The pause after a page that had all changes.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// A change file is closed at this age or size. A copy of only the closed files gets its changes from then on.
const FILE_AGE: Duration = Duration::from_mins(1);
const FILE_BYTES: u64 = 64 << 20;
/// The least time between two receipts, each of which costs an fsync and a request.
const RECEIPT_INTERVAL: Duration = Duration::from_secs(1);

/// The end of a series.
#[derive(Clone, Copy)]
struct SeriesEnd {
    /// The number of the last file.
    file: u64,
    header: RecordHeader,
    /// The time at which the last page was requested.
    requested_at: Instant,
}

pub(crate) fn run(options: &Save, access: &Access) -> Result<(), Failure> {
    let (client, dir) = (access.client()?, &options.file);
    if dir == Path::new("-") {
        return Err(Failure::usage("--follow needs a directory"));
    }
    schedule::note_if_login_expires(access);
    schedule::prepare(dir)?;
    let _lock = lock(dir)?;

    endpoints::run(Call::Read, async {
        let (mut feed, mut known) = (Feed::new(&client, dir), last_series(dir, options.keep as usize)?);
        let mut schedule = Schedule::new(options.every.unwrap_or(DEFAULT_INTERVAL));
        loop {
            let (writer, first) = Writer::begin(options, dir, &mut feed, known.take()).await?;
            let (series, end) = (writer.series.clone(), writer.end.subscribe());
            tokio::select! {
                biased;
                broken = writer.follow(&mut feed, first) => broken?,
                failure = save_fulls(options, &client, &series, end, &mut schedule) => return Err(failure),
            }
        }
    })
}

/// Locks the directory, because two processes would append to the same file.
fn lock(dir: &Path) -> Result<File, Failure> {
    let path = dir.join(".lock");
    let file = File::options().append(true).create(true).open(&path).map_err(cannot("create", &path))?;
    match file.try_lock() {
        Err(TryLockError::WouldBlock) => {
            Err(Failure::error(format!("another `snapshot save --follow` writes to {}", dir.display()))
                .hint("give each one a directory of its own"))
        }
        // Some network file systems have no locks.
        Ok(()) | Err(TryLockError::Error(_)) => Ok(file),
    }
}

/// The newest series and its end, if it can be continued.
fn last_series(dir: &Path, keep: usize) -> Result<Option<(Series, SeriesEnd)>, Failure> {
    let Some(series) = Series::all_in(dir).map_err(cannot("read", dir))?.pop() else { return Ok(None) };
    if series.dir == dir {
        return Err(
            Failure::usage(format!("{} is one series", dir.display())).hint("name the directory above it")
        );
    }

    // A lower `--keep` must make room before anything is written.
    series.prune(dir, keep)?;
    let listing = series.list().map_err(cannot("read", &series.dir))?;
    let end = match recover_end(&series, &listing.changes) {
        Ok(end) => end,
        // The series is intact, and continues once there is room.
        Err(error) if is_out_of_space(&error) => return Err(cannot_store(dir)(error)),
        Err(error) => {
            output::note(format_args!("warning: {error}; a new series begins"));
            None
        }
    };
    Ok(end.map(|(file, header)| (series, SeriesEnd { file, header, requested_at: Instant::now() })))
}

/// Returns the reason why a page does not continue a series.
fn break_between(
    series: &Series,
    end: &RecordHeader,
    FetchedPage { cluster, page, .. }: &FetchedPage,
) -> Option<String> {
    // A revision keeps its time, or gets an earlier one when the node thins its times out.
    let is_rewritten =
        RevisionTime::find(&page.times, page.after).is_some_and(|time| time > end.last_time_ms);
    if cluster != series.cluster() {
        Some(format!("another cluster answers, {cluster}"))
    } else if page.after > end.last {
        Some(format!("the changes after revision {} were compacted before they were saved", end.last))
    } else if page.after < end.last || is_rewritten {
        Some(format!("the cluster was rolled back, and no longer has the saved revision {}", end.last))
    } else {
        None
    }
}

/// Appends pages to a series.
struct Writer {
    series: Series,
    end: watch::Sender<SeriesEnd>,
    open: Option<(Appender, Instant)>,
    /// The users that were written last to the open file. Each file has them first, and then when they change.
    users: Option<Users>,
    /// The newest full backup, as of the last look at the directory.
    full: Option<PathBuf>,
}

impl Writer {
    /// Continues the known series, or begins a new one. Also returns the next page.
    async fn begin(
        options: &Save,
        dir: &Path,
        feed: &mut Feed<'_>,
        known: Option<(Series, SeriesEnd)>,
    ) -> Result<(Self, FetchedPage), Failure> {
        let writer =
            |series, end| Self { series, end: watch::Sender::new(end), open: None, users: None, full: None };
        if let Some((series, end)) = known {
            let fetched = feed.next(Some(end.header.last)).await?;
            let Some(why) = break_between(&series, &end.header, &fetched) else {
                report(
                    options,
                    format!("{}: continuing after revision {}", series.dir.display(), end.header.last),
                );
                return Ok((writer(series, end), fetched));
            };
            note_break(&series, &why);
        }

        let fetched = feed.next(None).await?;
        let series = Series::create(dir, &fetched.cluster).map_err(cannot_store(dir))?;
        report(options, format!("{}: following from revision {}", series.dir.display(), fetched.page.after));
        Ok((
            writer(
                series,
                SeriesEnd { file: 0, header: RecordHeader::default(), requested_at: fetched.requested_at },
            ),
            fetched,
        ))
    }

    /// Returns when the history no longer continues the series.
    async fn follow(mut self, feed: &mut Feed<'_>, mut fetched: FetchedPage) -> Result<(), Failure> {
        let mut confirmed_at: Option<Instant> = None;
        loop {
            let header = self.append(fetched.page, fetched.requested_at)?;
            let is_due = confirmed_at.is_none_or(|at| at.elapsed() >= RECEIPT_INTERVAL);
            if let Some(receipt) = fetched.receipt.filter(|_| is_due) {
                self.confirm(receipt)?;
                confirmed_at = Some(Instant::now());
            }
            if header.complete_at_ms > 0 {
                sleep(POLL_INTERVAL).await;
            }
            fetched = feed.next(Some(header.last)).await?;
            if let Some(why) = break_between(&self.series, &header, &fetched) {
                note_break(&self.series, &why);
                return self.close();
            }
        }
    }

    /// Tells the node that the page which was appended last would survive a power cut.
    fn confirm(&mut self, receipt: Receipt) -> Result<(), Failure> {
        // Changes give no state without a full backup, which may not have arrived yet, or may have been deleted.
        let newest = || Some(self.series.list().ok()?.fulls.pop()?.path);
        self.full = self.full.take().filter(|full| full.exists()).or_else(newest);
        if self.full.is_none() {
            return Ok(());
        }

        let (open, _) = self.open.as_ref().expect("a page was just appended");
        let path = open.file.path();
        // Writes to a file succeed even after somebody has deleted it.
        open.sync().and_then(|()| path.metadata()).map_err(cannot_store(&path))?;
        // A node that hangs must not delay the next page, which another one can send.
        tokio::spawn(receipt.confirm());
        Ok(())
    }

    fn append(&mut self, mut page: ChangePage, requested_at: Instant) -> Result<RecordHeader, Failure> {
        if self
            .open
            .as_ref()
            .is_some_and(|(open, since)| open.bytes >= FILE_BYTES || since.elapsed() >= FILE_AGE)
        {
            self.close()?;
        }
        let (open, _) = match &mut self.open {
            Some(open) => open,
            none => {
                let file = ChangesFile::of(&self.series, self.end.borrow().file + 1);
                none.insert((file.create().map_err(cannot_store(&file.path()))?, Instant::now()))
            }
        };

        page.users = page.users.filter(|users| self.users.as_ref() != Some(users));
        let header = open.append(&page).map_err(cannot_store(&open.file.path()))?;
        self.users = page.users.or(self.users.take());
        self.end.send_replace(SeriesEnd { file: open.file.number, header, requested_at });
        Ok(header)
    }

    fn close(&mut self) -> Result<(), Failure> {
        let Some((open, _)) = self.open.take() else { return Ok(()) };
        let path = open.file.path();
        self.users = None;
        open.close().map_err(cannot_store(&path))
    }
}

impl Drop for Writer {
    /// After a signal, the last changes get into a closed file, too.
    fn drop(&mut self) {
        // A failed write may have left half a record, which must not get an end mark.
        if let Some((open, _)) = self.open.take() {
            let _ = open.file.recover();
        }
    }
}

fn note_break(series: &Series, why: &str) {
    output::note(format_args!("warning: {} ends, because {why}. A new series begins", series.dir.display()));
}

/// Saves a full backup whenever one is due, and returns only the failure that ends the command.
async fn save_fulls(
    options: &Save,
    client: &Client,
    series: &Series,
    mut end: watch::Receiver<SeriesEnd>,
    schedule: &mut Schedule,
) -> Failure {
    let last = series.list().ok().and_then(|listing| Some(listing.fulls.last()?.time));
    let mut pause = schedule.resume(last);
    loop {
        sleep(pause).await;
        pause = match save_full(options, client, series, &mut end).await {
            Ok(()) => schedule.after_success(),
            Err(failure) => match schedule.after_failure(client, "the full backup", &series.dir, failure) {
                Ok(pause) => pause,
                Err(fatal) => return fatal,
            },
        };
    }
}

async fn save_full(
    options: &Save,
    client: &Client,
    series: &Series,
    end: &mut watch::Receiver<SeriesEnd>,
) -> Result<(), Failure> {
    // A current backup has all that is saved by now, so no earlier file is needed to continue it.
    let before = *end.borrow();
    let destination = |download: &Download| {
        let revision = download.revision().unwrap_or_default();
        if download.may_be_older() {
            return Err(Failure::error(POSSIBLY_STALE));
        }
        if download.cluster() != Some(series.cluster()) || revision < before.header.last {
            return Err(Failure::error("it is from another history than the changes"));
        }
        Ok(Destination {
            path: series.path_of_full(before.file, revision),
            label: series.label_of_full(revision),
        })
    };
    let received = download::receive(client, options.max_rate, destination).await?;

    // Only a page from after the backup proves that both are of the same history. Otherwise the series ends here.
    let (received_at, revision) = (Instant::now(), received.revision);
    let confirms = |end: &SeriesEnd| end.requested_at >= received_at && end.header.last >= revision;
    end.wait_for(confirms).await.map_err(Failure::error)?;
    let saved = received.finish().await?;
    let pruned = series.prune(&options.file, options.keep as usize);
    report_saved(options, saved);
    Ok(pruned?)
}
