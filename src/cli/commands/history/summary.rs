//! Counts the changes that a list had no room for. An import of 300 keys takes three revisions, and a list that ends
//! inside the newest one would hide the other two from whoever wants to undo it.

use std::time::Duration;

use bellwether_client::internal::RevisionSummary;

use crate::cli::ui::output;

/// The revisions that are read for the summary: an import of 25,000 keys.
pub(super) const REVISIONS: usize = 200;
/// The runs that the summary names: the large one, and enough to see where it begins.
const RUNS: usize = 3;
/// A revision with this many changes is probably one of several, because a transaction holds 128.
const BULK_CHANGES: u64 = 100;
/// Recorded times are exact only to a second.
const MAX_PAUSE: Duration = Duration::from_secs(2);

/// Whether these neighbours in the history look like parts of one import. web/keys/change-entry.js has the same rule.
fn belong_together(newer: &RevisionSummary, older: &RevisionSummary) -> bool {
    let pause =
        newer.time.zip(older.time).map(|(newer, older)| newer.duration_since(older).unwrap_or_default());
    newer.user == older.user
        && pause.is_some_and(|pause| pause <= MAX_PAUSE)
        && newer.changes.max(older.changes) >= BULK_CHANGES
        && newer.changes.min(older.changes) > 1
}

/// `revisions` begin with the newest. Returns `None` unless the first of them is part of a run.
pub(super) fn of(revisions: &[RevisionSummary]) -> Option<String> {
    let runs: Vec<_> = revisions.chunk_by(belong_together).take(RUNS).collect();
    runs.first().filter(|run| run.len() > 1)?;

    let lines = runs.iter().map(|run| {
        let (newest, oldest) = (&run[0], &run[run.len() - 1]);
        let range = if run.len() > 1 { format!("{}..", oldest.revision) } else { String::new() };
        let keys = output::keys(run.iter().map(|it| it.changes).sum());
        let by = newest.user.as_deref().map(|user| format!(" by {}", output::cell(user))).unwrap_or_default();
        format!("\n  {range}{}: {keys}{by}", newest.revision)
    });
    let lines: String = lines.collect();
    Some(format!(
        "Several revisions were written at once, as by an import. `revert --only` takes such a range:{lines}"
    ))
}
