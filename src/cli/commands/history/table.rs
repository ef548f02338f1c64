//! The table of `bellwether history`, and the description of a change in it.

use std::io::{self, IsTerminal};

use bellwether_base::diff::{ChangedFields, first_difference};
use bellwether_base::text::{EXCERPT_CHARS, differ_early, differ_late, truncated};
use bellwether_client::{KeyVersion, Value};

use super::format_time;
use crate::cli::ui::output;

/// The columns REVISION and TIME.
const FIRST_COLUMNS: usize = 2;

pub(super) struct Line<'a, const N: usize> {
    pub version: &'a KeyVersion,
    pub cells: [String; N],
}

/// The table has the column USER only if a line needs it. People find it after the time. In a pipe it comes last, because
/// scripts count the other columns.
pub(super) fn of<const N: usize>(head: [&str; N], lines: Vec<Line<'_, N>>) -> String {
    let user_column = if io::stdout().is_terminal() { FIRST_COLUMNS } else { FIRST_COLUMNS + N };
    let has_users = lines.iter().any(|line| line.version.user.is_some());

    let head = ["REVISION", "TIME"].into_iter().chain(head).map(str::to_owned).collect();
    let lines = lines.into_iter().map(|Line { version, cells }| {
        let time = version.time.map_or_else(|| "-".to_owned(), format_time);
        let cells = [version.revision.to_string(), time].into_iter().chain(cells).collect();
        (cells, version.user.as_deref().unwrap_or("-"))
    });

    let lines = std::iter::once((head, "USER")).chain(lines).map(|(mut cells, user): (Vec<String>, _)| {
        if has_users {
            cells.insert(user_column, output::cell(&truncated(user)).into_owned());
        }
        cells
    });
    output::align(&lines.collect::<Vec<_>>())
}

/// The part that a write has changed. `None` if the beginning of the new value shows it.
pub(super) fn changed_part(version: &KeyVersion, previous: Option<&Value>) -> Option<String> {
    let (old, new) = (previous?.as_bytes(), version.value.as_ref()?.as_bytes());
    if let Some(fields) = ChangedFields::between(old, new) {
        return Some(fields.to_string());
    }

    let [from, to] = first_difference(old, new);
    // A new layout may differ early, and hide what else has changed.
    let is_late = !differ_early(old, new) || differ_late(old, new) || to.starts_with('…');
    let is_hidden = old != new && old.len().max(new.len()) > EXCERPT_CHARS && is_late;
    is_hidden.then(|| output::cell(&format!("{from} → {to}")).into_owned())
}

pub(super) fn new_value(version: &KeyVersion) -> String {
    match &version.value {
        Some(value) => output::listed_value(value),
        None if version.expired => "deleted (lease expired)".to_owned(),
        None => "deleted".to_owned(),
    }
}
