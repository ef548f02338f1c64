//! Prints the result of `bellwether history --prefix`.

use std::io::{self, IsTerminal};

use bellwether_client::internal::{Fields, KeyChange, PrefixHistory, json_line};
use bellwether_client::{Key, LeaseId, Value};
use serde::Serialize;

use super::table::{self, Line};
use super::{Shown, item};
use crate::cli::Failure;
use crate::cli::ui::output::{self, Format, List};

/// A change beyond the limit only tells how the history continues.
pub(super) fn print(history: &PrefixHistory, limit: usize, format: Format) -> Result<(), Failure> {
    let (shown, older) = history.changes.split_at(limit.min(history.changes.len()));
    if format == Format::Table {
        output::print(table::of(["KEY", "CHANGE"], shown.iter().map(line).collect()))?;
    } else {
        let mut list = List::new(format);
        list.add(shown.iter().filter_map(|shown| match format {
            Format::Raw => item(&shown.version, format),
            _ => Some(as_json(shown).into_bytes()),
        }))?;
        list.end()?;
    }

    let oldest = history.oldest_revision;
    if oldest > 0 && older.first().is_none_or(|next| next.version.revision < oldest) {
        output::note(format_args!(
            "The history is compacted at revision {oldest}, so deletions and replaced values before that may be missing."
        ));
    }
    match shown.last().zip(older.first()) {
        // A script that continued with the revision would miss changes, so every format gets this note.
        Some((last, _)) if cut_revision(history, limit).is_some() => output::note(format_args!(
            "Revision {0} has more changes. To continue, add --before {1}; to skip them, add --before {0}",
            last.version.revision, last.cursor
        )),
        _ if format != Format::Table => {}
        Some((last, _)) => {
            output::note(format_args!("For older changes, add --before {}", last.version.revision))
        }
        None if shown.is_empty() => output::note("No change was found below this prefix."),
        None if oldest == 0 => output::note("This is the beginning of the history."),
        None => {}
    }
    Ok(())
}

/// The revision inside which a list of this length ends.
pub(super) fn cut_revision(history: &PrefixHistory, limit: usize) -> Option<u64> {
    let [last, next] = history.changes.get(limit - 1..=limit)? else { return None };
    Some(last.version.revision).filter(|revision| *revision == next.version.revision)
}

fn line(KeyChange { key, version, previous, lease, .. }: &KeyChange) -> Line<'_, 2> {
    let part = table::changed_part(version, previous.as_ref());
    let shows_old_value = part.is_some();
    let mut what = part.unwrap_or_else(|| table::new_value(version));

    // Unlike in the history of one key, a person cannot find the old value in the next line.
    if let Some(new) = version.value.as_ref().filter(|_| io::stdout().is_terminal()) {
        match previous {
            Some(old) if old != new && !shows_old_value => {
                let [old, new] = output::value_excerpts(old, new);
                what = format!("{new} (was {old})");
            }
            None if version.version == 1 => what += " (new)",
            _ => {}
        }
        if lease.is_some() {
            what += " (expires with its lease)";
        }
    }
    Line { version, cells: [output::cell(&key.to_string()).into_owned(), what] }
}

fn as_json(KeyChange { key, cursor, version, lease, previous }: &KeyChange) -> String {
    #[derive(Serialize)]
    struct Change<'a> {
        #[serde(flatten)]
        key: Fields<&'a Key>,
        #[serde(flatten)]
        version: Shown<'a>,
        #[serde(skip_serializing_if = "Option::is_none")]
        lease: Option<LeaseId>,
        #[serde(skip_serializing_if = "Option::is_none")]
        previous: Option<Fields<&'a Value>>,
        cursor: &'a str,
    }
    let previous = previous.as_ref().map(Fields);
    json_line(&Change { key: Fields(key), version: Shown::of(version), lease: *lease, previous, cursor })
}
