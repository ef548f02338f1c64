//! Prints the result of `bellwether history --prefix`.

use bellwether_client::internal::{KeyChange, PrefixHistory};

use super::{change, item, json_fields, time_cell};
use crate::cli::Failure;
use crate::cli::ui::output::{self, Format, List};

/// A change beyond the limit only tells how the history continues.
pub(super) fn print(history: &PrefixHistory, limit: usize, format: Format) -> Result<(), Failure> {
    let (shown, older) = history.changes.split_at(limit.min(history.changes.len()));
    if format == Format::Table {
        output::print(output::table(["REVISION", "TIME", "KEY", "CHANGE"], shown.iter().map(line)))?;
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
            "The history is compacted at revision {oldest}. Before that, it has only the last write of each key that \
             still existed."
        ));
    }
    match shown.last().zip(older.first()) {
        // A script that continued with the revision would miss changes, so every format gets this note.
        Some((last, next)) if last.version.revision == next.version.revision => output::note(format_args!(
            "Revision {0} has more changes. To continue, add --before {1}; to skip them, add --before {0}",
            last.version.revision, last.cursor
        )),
        _ if format != Format::Table => {}
        Some((last, _)) => {
            output::note(format_args!("For older changes, add --before {}", last.version.revision))
        }
        None if oldest == 0 => output::note("This is the beginning of the history."),
        None => {}
    }
    Ok(())
}

fn line(KeyChange { key, version, previous, .. }: &KeyChange) -> [String; 4] {
    let key = output::cell(&key.to_string()).into_owned();
    [version.revision.to_string(), time_cell(version), key, change(version, previous.as_ref())]
}

fn as_json(KeyChange { key, cursor, version, previous }: &KeyChange) -> String {
    let previous =
        previous.as_ref().map(|old| format!(",\"previous\":{{{}}}", output::one_line(&old.to_fields())));
    let cursor = serde_json::Value::from(cursor.as_str());
    format!(
        "{{{},{}{},\"cursor\":{cursor}}}",
        key.to_fields(),
        json_fields(version),
        previous.unwrap_or_default()
    )
}
