//! Chooses the backup in a directory that has the wanted state.
//!
//! A directory may have series, files of `--every`, or both, and they may be of several clusters. A restored cluster
//! continues the earlier ones, which shows in its higher revisions. Any other cluster is unrelated, and is most often a
//! node that came back empty. Its backups are the newest but rarely the wanted ones, so the user must choose,
//! by a name or by a point that only one cluster has.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::{Duration, SystemTime};

use bellwether_base::env::Workers;
use bellwether_base::problem::{Problem, cannot};
use bellwether_base::shell;
use bellwether_base::types::Revision;

use crate::changes::Check;
use crate::coverage::{Coverage, Span};
use crate::rotation::ScheduledBackup;
use crate::{Backup, History, Note, RestorePoint, open_at, time};

/// A restored cluster begins above this revision, unless `--bump-revision` says otherwise.
const RESTORED_REVISION: Revision = 1_000_000_000;
/// A backup may be this much newer than the time in its name.
const STAMP_PRECISION: Duration = Duration::from_secs(1);

/// The last backup of a cluster.
struct Latest<'a> {
    path: &'a Path,
    revision: Revision,
    /// For people.
    content: String,
}

pub(crate) fn select(
    dir: &Path,
    point: RestorePoint,
    history: History,
    note: Note,
) -> Result<Backup, Problem> {
    let quick = Coverage::read(dir, Check::Headers)?;
    match from_scheduled(&quick, point, note) {
        Ok(Some(backup)) => return Ok(backup),
        Ok(None) => {}
        Err(failure) if !failure.is_usage && quick.spans.iter().any(|span| span.covers(point)) => {
            note(format!("warning: {}. Reading the continuous backup instead", failure.message));
        }
        Err(failure) => return Err(failure),
    }
    let failure = match related_span(&quick, point, history, note)?.backup(point, history, note) {
        Ok(backup) => return Ok(backup),
        Err(failure) => failure,
    };

    // Other files may provide the same state, as `snapshot status` would report.
    note(format!("warning: {failure}. Verifying all files, to find a way around it"));
    related_span(&Coverage::read(dir, Check::Everything)?, point, history, note)?.backup(point, history, note)
}

fn related_span(
    coverage: &Coverage,
    point: RestorePoint,
    history: History,
    note: Note,
) -> Result<&Span, Problem> {
    let span = coverage.span_at(point, history, note)?;
    let earlier = coverage.spans.iter().take_while(|it| !std::ptr::eq(*it, span));
    let others = other_clusters(coverage, span.series.cluster(), earlier, saved_at(span));
    let related = require_related(&coverage.dir, Latest::of_span(span), others);
    related.or_else(|problem| unless_unique(problem, coverage, Some(span.series.cluster()), point, note))?;
    Ok(span)
}

/// Returns `None` if a series has the state, or if nothing has.
fn from_scheduled(coverage: &Coverage, point: RestorePoint, note: Note) -> Result<Option<Backup>, Problem> {
    let span = coverage.spans.iter().rfind(|span| span.covers(point));
    let file = match point {
        RestorePoint::Newest => {
            coverage.scheduled.last().filter(|file| span.is_none_or(|it| saved_at(it) <= file.time))
        }
        _ if span.is_some() => None,
        RestorePoint::Revision(_) => return from_any_file(coverage, point, note),
        // The first backup after that time has it in its history.
        RestorePoint::Time(time_ms) => {
            coverage.scheduled.iter().find(|it| it.time + STAMP_PRECISION > time(time_ms))
        }
    };
    let Some(file) = file else { return Ok(None) };

    // The changes after the last full backup may be newer still.
    let cluster = file.cluster.as_deref();
    if let Some(span) = span.filter(|span| cluster.is_none_or(|it| it == span.series.cluster()))
        && Latest::of_file(file)?.revision <= span.last()
    {
        return Ok(None);
    }

    from_file(coverage, file, point, note).map(Some)
}

/// The name of a file does not say which revisions it has. The error is that of the newest file.
fn from_any_file(coverage: &Coverage, point: RestorePoint, note: Note) -> Result<Option<Backup>, Problem> {
    let mut first_failure = None;
    for file in coverage.scheduled.iter().rev() {
        match from_file(coverage, file, point, note) {
            Ok(backup) => return Ok(Some(backup)),
            Err(failure) => first_failure = first_failure.or(Some(failure)),
        }
    }
    first_failure.map_or(Ok(None), Err)
}

fn from_file(
    coverage: &Coverage,
    file: &ScheduledBackup,
    point: RestorePoint,
    note: Note,
) -> Result<Backup, Problem> {
    let cluster = file.cluster.as_deref();
    let earlier = coverage.spans.iter().filter(|span| span.fulls[0].time <= file.time);
    let others = cluster.map(|it| other_clusters(coverage, it, earlier, file.time));
    if let Some(others) = others.filter(|others| !others.is_empty()) {
        let related = require_related(&coverage.dir, Latest::of_file(file)?, others);
        related.or_else(|problem| unless_unique(problem, coverage, cluster, point, note))?;
    }
    let backup = open_at(&file.path, point, false, note)?;
    note(format!("note: reading {}", file.path.display()));
    Ok(backup)
}

/// The time of the span's last full backup, on the same clock as the names of other files.
fn saved_at(span: &Span) -> SystemTime {
    span.fulls.last().expect("a span has a full backup").time
}

/// The last backup of each other cluster, among these spans and the files up to that time.
fn other_clusters<'a>(
    coverage: &'a Coverage,
    own: &str,
    spans: impl Iterator<Item = &'a Span>,
    until: SystemTime,
) -> Vec<Latest<'a>> {
    let mut latest: BTreeMap<&str, Latest<'a>> =
        spans.map(|span| (span.series.cluster(), Latest::of_span(span))).collect();
    let files = coverage.scheduled.iter().filter(|file| file.time <= until);
    let files: BTreeMap<&str, &ScheduledBackup> =
        files.filter_map(|file| Some((file.cluster.as_deref()?, file))).collect();

    for (cluster, file) in files.into_iter().filter(|(cluster, _)| *cluster != own) {
        let unreadable = |_| Latest { path: &file.path, revision: 0, content: "unreadable".to_owned() };
        let file = Latest::of_file(file).unwrap_or_else(unreadable);
        if latest.get(cluster).is_none_or(|span| span.revision < file.revision) {
            latest.insert(cluster, file);
        }
    }
    latest.remove(own);
    latest.into_values().collect()
}

fn require_related<'a>(dir: &Path, chosen: Latest<'a>, mut others: Vec<Latest<'a>>) -> Result<(), Problem> {
    if others.iter().all(|other| chosen.revision > other.revision.max(RESTORED_REVISION)) {
        return Ok(());
    }
    others.push(chosen);
    let named =
        others.iter().map(|it| format!("{} ({})", shell::word(&it.path.to_string_lossy()), it.content));
    let message = format!(
        "{} has backups of unrelated clusters, for example because a node came back empty, or a restore has lowered the revisions",
        dir.display()
    );
    Err(Problem::usage(message).hint(format!("name one of them: {}", Vec::from_iter(named).join(" or "))))
}

/// Unrelated clusters are only worth a warning if the point is in no other than `cluster`. A point in two series was
/// refused before, and the clusters of one directory follow each other in time.
fn unless_unique(
    problem: Problem,
    coverage: &Coverage,
    cluster: Option<&str>,
    point: RestorePoint,
    note: Note,
) -> Result<(), Problem> {
    let mut others = coverage.scheduled.iter().filter(|file| file.cluster.as_deref() != cluster);
    // A cluster that is much further has skipped the revision in a restore.
    let may_have = |file, revision: Revision| {
        Latest::of_file(file).is_ok_and(|last| {
            (revision..revision.saturating_add(RESTORED_REVISION / 2)).contains(&last.revision)
        })
    };
    match point {
        RestorePoint::Newest => Err(problem),
        RestorePoint::Revision(revision) if others.any(|file| may_have(file, revision)) => Err(problem),
        RestorePoint::Revision(_) | RestorePoint::Time(_) => {
            note(format!(
                "warning: {}. --at chooses among them. To choose yourself, {}",
                problem.message,
                problem.hint.unwrap_or_default()
            ));
            Ok(())
        }
    }
}

impl<'a> Latest<'a> {
    fn of_span(span: &'a Span) -> Self {
        Self { path: &span.series.dir, revision: span.last(), content: span.describe() }
    }

    fn of_file(file: &'a ScheduledBackup) -> Result<Self, Problem> {
        let looked = crate::open_file(&file.path, false).and_then(|backup| backup.look(&Workers::Threads));
        let found = looked.map_err(|error| cannot("read", &file.path)(error).hint("name another backup"))?;
        let content = format!("{} keys at revision {}", found.keys, found.revision);
        Ok(Self { path: &file.path, revision: found.revision, content })
    }
}
