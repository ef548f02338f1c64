//! `snapshot status`: verifies a backup, and says what it holds.

use std::collections::BTreeSet;
use std::path::Path;

use bellwether_base::at::format_time;
use bellwether_base::env::Workers;
use bellwether_node::Restored;
use serde_json::json;

use crate::cli::local::etcd_data;
use crate::cli::ui::output::{self, Format};
use crate::cli::{Failure, cannot};
use bellwether_backup::changes::Check;
use bellwether_backup::coverage::{Coverage, Span};
use bellwether_backup::{self as backups, History};

/// Backups of 0.10.0 and earlier tell etcd that authentication is off. Its tools do not mention that.
const AUTH_OFF_IN_ETCD: &str = "note: `bellwether snapshot restore` keeps the users and their passwords. But etcd \
    restores this backup with authentication off and without passwords: if you use its tools, keep clients away until \
    you have set them and run `etcdctl auth enable`";

pub(crate) fn run(path: &Path, skips_hash: bool, format: Format) -> Result<(), Failure> {
    match path {
        _ if !path.is_dir() => describe_file(path, skips_hash, format),
        _ if path.join("member").exists() => etcd_data::describe(path, format),
        _ => describe_directory(path, format),
    }
}

fn describe_file(path: &Path, skips_hash: bool, format: Format) -> Result<(), Failure> {
    let backup = backups::open(path, None, History::Short, skips_hash, output::note)?.file;
    let Restored { keys, revision, .. } = backup.look(&Workers::Threads).map_err(cannot("read", path))?;
    let is_open = backup.is_open_in_etcd().map_err(cannot("read", path))?;
    let is_stale = backup.is_possibly_stale().map_err(cannot("read", path))?;
    let is_partial = backup.is_partial().map_err(cannot("read", path))?;
    // Clears the progress bar before anything is printed.
    drop(backup);

    if is_open {
        output::note(AUTH_OFF_IN_ETCD);
    }
    let verdict = if is_partial {
        "partial"
    } else if is_stale {
        "possibly stale"
    } else {
        "complete"
    };
    if format.is_json() {
        return output::json(
            &json!({"kind": "file", "keys": keys, "revision": revision, "verdict": verdict}),
        );
    }
    output::line(format_args!("{}: {keys} keys at revision {revision}, {verdict}", path.display()))
}

fn describe_directory(dir: &Path, format: Format) -> Result<(), Failure> {
    let Coverage { spans, scheduled, faults, notes, unreachable_end, .. } =
        Coverage::read(dir, Check::Everything)?;
    let is_empty = spans.is_empty() && scheduled.is_empty();
    if format.is_json() {
        let files: Vec<_> = scheduled
            .iter()
            .map(|it| json!({"file": it.path.to_string_lossy(), "cluster": it.cluster}))
            .collect();
        let spans: Vec<_> = spans.iter().map(span_as_json).collect();
        let is_complete = faults.is_empty() && !is_empty && unreachable_end.is_none();
        let verdict = if is_complete { "complete" } else { "incomplete" };
        output::json(
            &json!({"kind": "directory", "verdict": verdict, "spans": spans, "files": files, "faults": faults}),
        )?;
    } else {
        print_spans(&spans)?;
        for file in &scheduled {
            let cluster = output::cell(file.cluster.as_deref().unwrap_or("unknown"));
            output::line(format_args!("{}: a full backup of the cluster {cluster}", file.path.display()))?;
        }
    }
    notes.iter().for_each(|note| output::note(format_args!("note: {note}")));
    let of_files = scheduled.iter().filter_map(|file| file.cluster.as_deref());
    let clusters: BTreeSet<&str> = spans.iter().map(|span| span.series.cluster()).chain(of_files).collect();
    if clusters.len() > 1 {
        warn_if_unrelated(dir);
    }
    faults.iter().for_each(|fault| output::error(fault));

    match (faults.is_empty(), is_empty) {
        (_, true) => Err(Failure::error(format!("nothing can be restored from {}", dir.display()))),
        (false, _) => {
            Err(Failure::error("files are corrupt or missing").hint("the states above can still be restored"))
        }
        _ if unreachable_end.is_some() => Err(Failure::error("the newest state cannot be restored")
            .hint("if its first full backup is on its way, try again later")),
        _ if format.is_json() => Ok(()),
        (true, _) => output::line(format_args!("{}: all files are intact", dir.display())),
    }
}

/// A restore would ask for a choice, which should not come as a surprise on that day.
fn warn_if_unrelated(dir: &Path) {
    if let Err(problem) = backups::open(dir, None, History::Short, false, drop)
        && problem.is_usage
    {
        output::note(format_args!("warning: {}", problem.message));
        problem.hint.iter().for_each(|hint| output::note(format_args!("To restore, {hint}")));
    }
}

fn print_spans(spans: &[Span]) -> Result<(), Failure> {
    for (place, span) in spans.iter().enumerate() {
        let before = place.checked_sub(1).map(|before| &spans[before]);
        if let Some(before) = before {
            output::line(gap(before, span))?;
        }
        let (name, fulls) = (span.series.name(), span.fulls.len());
        let noun = if fulls == 1 { "full backup" } else { "full backups" };
        output::line(format_args!("{name}: {}, {fulls} {noun}", span.describe()))?;
    }
    Ok(())
}

fn span_as_json(span: &Span) -> serde_json::Value {
    json!({
        "series": span.series.name(),
        "firstRevision": span.first(),
        "lastRevision": span.last(),
        "firstTimeMs": span.times_ms.map(|(first, _)| first),
        "lastTimeMs": span.times_ms.map(|(_, last)| last),
        "fullBackups": span.fulls.len(),
    })
}

/// Describes the gap between two spans.
fn gap(before: &Span, after: &Span) -> String {
    let (end, start) = (before.last(), after.first());
    let times = before.times_ms.zip(after.times_ms);
    let times =
        times.map(|((_, end), (start, _))| format!(" from {} to {}", format_time(end), format_time(start)));
    let what = match start.checked_sub(end) {
        _ if before.series.cluster() != after.series.cluster() => "another cluster follows".to_owned(),
        Some(2..) => format!("revisions {} to {} are missing", end + 1, start - 1),
        Some(_) if before.series.dir == after.series.dir => {
            "the next full backup has the revisions, but not their times".to_owned()
        }
        _ => "the history after it may be another one".to_owned(),
    };
    format!("gap{}: {what}", times.unwrap_or_default())
}
