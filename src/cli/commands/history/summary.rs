//! Counts the changes that a list had no room for. A large import takes many revisions, and a list that ends
//! inside the newest one would hide the others from a user who wants to undo it.

use std::time::Duration;

use bellwether_client::internal::RevisionSummary;

use crate::cli::ui::output;

/// The revisions that are read for the summary: an import of 128,000 keys.
pub(super) const REVISIONS: usize = 1000;
/// A revision with this many changes may be one of several. A large import sends up to 128 keys at a time.
const BULK_CHANGES: u64 = 10;
/// Recorded times are exact only to a second.
const MAX_PAUSE: Duration = Duration::from_secs(2);

/// Whether these neighbours in the history look like parts of one import. web/keys/batches.js has the same rule.
fn belong_together(newer: &RevisionSummary, older: &RevisionSummary) -> bool {
    let pause =
        newer.time.zip(older.time).map(|(newer, older)| newer.duration_since(older).unwrap_or_default());
    newer.user == older.user
        && pause.is_some_and(|pause| pause <= MAX_PAUSE)
        && newer.changes.max(older.changes) >= BULK_CHANGES
        && newer.changes.min(older.changes) > 1
}

/// Describes the run that has the revision `cut`, between its neighbours. `None` if that revision stands alone.
/// `revisions` begin with the newest.
pub(super) fn of(revisions: &[RevisionSummary], cut: u64) -> Option<String> {
    let runs: Vec<_> = revisions.chunk_by(belong_together).collect();
    let place = runs.iter().position(|run| run.len() > 1 && run.iter().any(|it| it.revision == cut))?;
    let is_unfinished = place + 1 == runs.len() && revisions.len() >= REVISIONS;
    let runs = &runs[place.saturating_sub(1)..runs.len().min(place + 2)];

    let lines = runs.iter().map(|run| {
        let (newest, oldest) = (&run[0], &run[run.len() - 1]);
        let range = if run.len() > 1 { format!("{}..", oldest.revision) } else { String::new() };
        let keys = output::keys(run.iter().map(|it| it.changes).sum());
        let by = newest.user.as_deref().map(|user| format!(" by {}", output::cell(user))).unwrap_or_default();
        format!("\n  {range}{}: {keys}{by}", newest.revision)
    });
    let lines: String = lines.collect();
    let end = if is_unfinished { "\n  The older revisions may belong to it, too." } else { "" };
    Some(format!("Several revisions look like one import. `revert --only` takes such a range:{lines}{end}"))
}
