//! The output of the commands. A full disk is an error, which is reported once. A reader that closes its pipe
//! early, as `head` does, is no error.
//!
//! Keys, values and names are untrusted input, and a terminal would interpret their control characters. So the
//! functions here escape them, except [`line()`], [`print()`] and [`row`]. These pass on colours, and need untrusted
//! text to be escaped with [`cell`].

use std::borrow::Cow;
use std::fmt::Display;
use std::io::{self, ErrorKind, IsTerminal, Write};

pub(crate) use bellwether_base::shell;
use bellwether_base::text::{self, escaped};
pub(crate) use bellwether_base::text::{cell, keys, truncated as excerpt};
use bellwether_client::{KeyValue, Value, Written};
use clap::ValueEnum;
use indicatif::{ProgressBar, ProgressStyle};
use serde::Serialize;
use serde_json::Value as Json;
use unicode_width::UnicodeWidthStr;

use crate::cli::Failure;
use crate::cli::ui::suggestions;

/// A longer cell does not widen its column, because that would make every line wrap.
const MAX_COLUMN_CHARS: usize = 100;

/// The form of a result.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Format {
    /// A table or text, for reading
    #[value(alias = "text")]
    Table,
    /// One JSON value
    Json,
    /// One JSON object in each line
    Jsonl,
    /// Only the values or names, without quotes, if the command has any
    Raw,
}

impl Format {
    /// For a result that is one object, which looks the same in both JSON formats.
    pub(crate) fn is_json(self) -> bool {
        matches!(self, Self::Json | Self::Jsonl)
    }
}

/// The flags of every command with a result.
#[derive(Clone, Copy, Debug, clap::Args)]
pub(crate) struct FormatArgs {
    /// The output format
    #[arg(long, short, value_enum, value_name = "FORMAT", default_value_t = Format::Table, global = true)]
    output: Format,

    /// The older spelling of --output json
    #[arg(long, conflicts_with = "output", global = true, hide = true)]
    json: bool,
}

impl FormatArgs {
    pub(crate) fn format(self) -> Format {
        self.format_with(Format::Json)
    }

    /// For a command whose `--json` has always meant another format.
    pub(crate) fn format_with(self, of_json_flag: Format) -> Format {
        if self.json { of_json_flag } else { self.output }
    }

    /// Reports a change that was made, in words or as JSON.
    pub(crate) fn done(self, text: impl Display, json: impl Into<Json>) -> Result<(), Failure> {
        if self.format().is_json() { done(json.into()) } else { done(text) }
    }
}

/// Prints a line on standard output.
pub(crate) fn line(text: impl Display) -> Result<(), Failure> {
    print(format_args!("{text}\n"))
}

/// Prints text that has its own line ends.
pub(crate) fn print(text: impl Display) -> Result<(), Failure> {
    let mut out = anstream::stdout();
    let printed = write!(out, "{text}").and_then(|()| out.flush());
    ignore_broken_pipe(printed)
}

/// Writes bytes to standard output, unchanged. A terminal would obey control characters, so they are escaped there.
pub(crate) fn bytes(bytes: &[u8]) -> Result<(), Failure> {
    ignore_broken_pipe(write_data(bytes))
}

/// Moves the cursor of a terminal, or erases. Unlike a colour, such a sequence is also needed with `NO_COLOR`.
pub(crate) fn control(sequence: &str) -> Result<(), Failure> {
    let mut out = io::stdout();
    ignore_broken_pipe(out.write_all(sequence.as_bytes()).and_then(|()| out.flush()))
}

fn write_data(bytes: &[u8]) -> io::Result<()> {
    let mut out = io::stdout();
    match out.is_terminal() {
        true => out.write_all(message(&String::from_utf8_lossy(bytes).replace("\r\n", "\n")).as_bytes())?,
        false => out.write_all(bytes)?,
    }
    out.flush()
}

/// Prints a line about a change that was made. The change stays if the line cannot be printed.
pub(crate) fn done(text: impl Display) -> Result<(), Failure> {
    line(message(&text.to_string()))
        .map_err(|failure| failure.hint("the command did its work; only its output is missing"))
}

/// Prints one line about a write: `ok revision 7`, or JSON.
pub(crate) fn written(written: &Written, key: &str, format: FormatArgs) -> Result<(), Failure> {
    let mut reply =
        serde_json::json!({ "key": key, "revision": written.revision, "leaderId": written.leader });
    if let Some(lease) = written.lease {
        reply["lease"] = lease.to_string().into();
    }
    format.done(written.revision.map_or_else(|| "ok".to_owned(), |it| format!("ok revision {it}")), reply)
}

/// Prints a line of data, as [`bytes()`] does. If nobody reads the output any more, the command ends, without an error.
pub(crate) fn data(line: impl AsRef<[u8]>) -> Result<(), Failure> {
    stop_on_broken_pipe(write_data(&[line.as_ref(), b"\n"].concat()))
}

/// Prints a value as one line of JSON.
pub(crate) fn json(value: &impl Serialize) -> Result<(), Failure> {
    data(serde_json::to_vec(value).map_err(Failure::error)?)
}

/// Prints a short list. `cells` gives the row of a record in the table, and the raw format has only its first cell.
pub(crate) fn records<T: Serialize, const N: usize>(
    format: Format,
    records: &[T],
    head: [&str; N],
    cells: impl Fn(&T) -> [String; N],
) -> Result<(), Failure> {
    match format {
        Format::Json => json(&records),
        Format::Jsonl => records.iter().try_for_each(json),
        Format::Raw => records.iter().try_for_each(|record| row(&cells(record)[0])),
        Format::Table => print(table(head, records.iter().map(cells))),
    }
}

/// Prints a line of a table whose end is not known. If nobody reads it any more, the command ends, without an
/// error.
pub(crate) fn row(line: impl Display) -> Result<(), Failure> {
    let mut out = anstream::stdout();
    stop_on_broken_pipe(writeln!(out, "{line}").and_then(|()| out.flush()))
}

fn stop_on_broken_pipe(printed: io::Result<()>) -> Result<(), Failure> {
    match printed {
        Err(error) if error.kind() == ErrorKind::BrokenPipe => Err(Failure::passed(0)),
        printed => ignore_broken_pipe(printed),
    }
}

/// A table with aligned columns. The last line has a line end, too.
pub(crate) fn table<const N: usize>(head: [&str; N], rows: impl IntoIterator<Item = [String; N]>) -> String {
    align(&std::iter::once(head.map(str::to_owned)).chain(rows).collect::<Vec<_>>())
}

/// Like [`table`], for lines whose columns are not known in advance. The first line is the head.
pub(crate) fn align(lines: &[impl AsRef<[String]>]) -> String {
    let lines: Vec<&[String]> = lines.iter().map(AsRef::as_ref).collect();
    let widths = (0..lines[0].len()).map(|column| {
        let cells = lines.iter().map(|line| line[column].width());
        cells.filter(|chars| *chars <= MAX_COLUMN_CHARS).max().unwrap_or_default()
    });
    let widths: Vec<usize> = widths.collect();

    let mut text = String::new();
    for line in &lines {
        for (cell, width) in line.iter().zip(&widths) {
            // `format!` would count characters, and those of Japanese take two columns.
            text.extend([cell, &" ".repeat(width.saturating_sub(cell.width()) + 2)].map(String::as_str));
        }
        text.truncate(text.trim_end().len());
        text.push('\n');
    }
    text
}

/// Escapes all control characters except line feeds and tabs.
fn message(text: &str) -> Cow<'_, str> {
    escaped(text, &['\n', '\t'])
}

/// A value for a cell of a table, in one line.
pub(crate) fn value_cell(value: &Value) -> String {
    cell(&one_line(&value.to_json().0)).into_owned()
}

/// The beginning of a value, for a cell of a table. Plain text looks different from a JSON string.
pub(crate) fn value_excerpt(value: &Value) -> String {
    match value {
        Value::Json(_) => excerpt(&value_cell(value)).into_owned(),
        Value::Bytes(text) if bellwether_formats::is_plain_text(value) => {
            format!("{} (plain text)", excerpt(&cell(&String::from_utf8_lossy(text))))
        }
        Value::Bytes(bytes) => text::excerpt(bytes),
    }
}

/// The beginning of a value in a listing on standard output. Scripts read every value as JSON, as from `get`.
pub(crate) fn listed_value(value: &Value) -> String {
    if io::stdout().is_terminal() { value_excerpt(value) } else { excerpt(&value_cell(value)).into_owned() }
}

/// Excerpts of two different values, which differ, too.
pub(crate) fn value_excerpts(one: &Value, other: &Value) -> [String; 2] {
    let usual = [one, other].map(value_excerpt);
    if usual[0] != usual[1] && text::differ_early(one.as_bytes(), other.as_bytes()) {
        return usual;
    }
    text::excerpts(one.as_bytes(), other.as_bytes()).map(|excerpt| cell(&excerpt).into_owned())
}

/// JSON in one line. It has line ends only between its parts, where a space means the same.
pub(crate) fn one_line(json: &str) -> String {
    json.replace(['\n', '\r'], " ")
}

/// A key with its value, for a line of a table.
pub(crate) fn key_value(entry: &KeyValue) -> String {
    format!("{}  {}", cell(&entry.key.to_string()), value_cell(&entry.value))
}

/// A list that is printed while it is read, so that it may be longer than the memory.
pub(crate) struct List {
    format: Format,
    is_empty: bool,
}

impl List {
    pub(crate) fn new(format: Format) -> Self {
        Self { format, is_empty: true }
    }

    /// Prints some items, each in its form for the format.
    pub(crate) fn add(&mut self, items: impl IntoIterator<Item = Vec<u8>>) -> Result<(), Failure> {
        let items: Vec<Vec<u8>> = items.into_iter().collect();
        if items.is_empty() { Ok(()) } else { data(self.part(&items)) }
    }

    /// The text for some items: each has a line, and in JSON, all are parts of one array.
    fn part(&mut self, items: &[Vec<u8>]) -> Vec<u8> {
        let start = if std::mem::take(&mut self.is_empty) { "[" } else { "," };
        match self.format {
            Format::Json => [start.as_bytes(), &items.join(&b",\n"[..])].concat(),
            Format::Table | Format::Jsonl | Format::Raw => items.join(&b'\n'),
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.is_empty
    }

    pub(crate) fn end(self) -> Result<(), Failure> {
        match self.format {
            Format::Json => data(if self.is_empty { "[]" } else { "]" }),
            Format::Table | Format::Jsonl | Format::Raw => Ok(()),
        }
    }
}

/// A bar for work on many keys. It is visible only if standard error is a terminal.
pub(crate) fn progress(keys: u64) -> ProgressBar {
    let style = ProgressStyle::with_template("{bar:30} {pos} of {len} keys, {eta} left");
    ProgressBar::new(keys).with_style(style.expect("a template"))
}

/// Prints a line on standard error. If that fails, there is no other place to report it.
pub(crate) fn note(text: impl Display) {
    let _ = writeln!(anstream::stderr(), "{}", message(&suggestions::completed(&text.to_string())));
}

/// Prints an error on standard error.
pub(crate) fn error(text: &str) {
    let red = anstyle::AnsiColor::Red.on_default().bold();
    let _ = writeln!(anstream::stderr(), "{red}error:{red:#} {}", message(&suggestions::completed(text)));
}

fn ignore_broken_pipe(printed: io::Result<()>) -> Result<(), Failure> {
    match printed {
        Err(error) if error.kind() != ErrorKind::BrokenPipe => {
            Err(Failure::error(format!("cannot write to standard output: {error}")))
        }
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use bellwether_base::text::EXCERPT_CHARS;

    use super::*;

    #[test]
    fn wide_characters_keep_a_table_aligned() {
        let lines = [["設定", "1"], ["abcde", "2"], ["e\u{301}", "3"]].map(|line| line.map(str::to_owned));
        assert_eq!(align(&lines), "設定   1\nabcde  2\ne\u{301}      3\n");
    }

    #[test]
    fn a_terminal_gets_no_control_characters_of_users() {
        assert_eq!(escaped("a\tö\n", &['\t', '\n']), "a\tö\n");
        assert_eq!(cell("\u{1b}[31m\u{9b}2J\r\n"), "\\u001b[31m\\u009b2J\\u000d\\u000a");
        assert_eq!(value_cell(&Value::Json("{\n\"a\": 1}".into())), "{ \"a\": 1}");
    }

    #[test]
    fn a_long_text_is_cut_between_characters() {
        assert_eq!(excerpt(&"ö".repeat(EXCERPT_CHARS)), "ö".repeat(EXCERPT_CHARS));
        assert_eq!(excerpt(&"ö".repeat(EXCERPT_CHARS + 1)), format!("{}…", "ö".repeat(EXCERPT_CHARS)));
    }

    #[test]
    fn a_list_in_parts_is_one_json_array() {
        let mut list = List::new(Format::Json);
        let parts = [list.part(&[b"1".to_vec(), b"2".to_vec()]), list.part(&[b"3".to_vec()]), b"]".to_vec()];
        assert_eq!(serde_json::from_slice::<Vec<u8>>(&parts.concat()).expect("JSON"), [1, 2, 3]);
        let mut list = List::new(Format::Jsonl);
        assert_eq!(list.part(&[b"1".to_vec(), b"2".to_vec()]), b"1\n2");
    }
}
