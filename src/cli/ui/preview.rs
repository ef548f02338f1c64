//! The output of `--dry-run`: one line for each key that would change, and a summary.

use std::fmt::{self, Display, Formatter};

use anstyle::AnsiColor;
use bellwether_client::{Pages, Value};
use serde::Serialize;

use crate::cli::Failure;
use crate::cli::ui::output::{self, Format, List};

#[derive(Clone, Copy, Serialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Action {
    Add,
    Change,
    Delete,
}

/// A key that would change. The values are excerpts for people, with their control characters escaped.
#[derive(Serialize)]
pub(crate) struct Difference {
    pub action: Action,
    pub key: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub from: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub to: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lease: Option<String>,
}

impl Difference {
    pub(crate) fn put(key: &str, before: Option<&Value>, after: &Value) -> Self {
        let (action, from, to) = match before {
            None => (Action::Add, None, output::value_excerpt(after)),
            Some(before) => {
                let [from, to] = output::value_excerpts(before, after);
                (Action::Change, Some(from), to)
            }
        };
        Self { action, key: key.to_owned(), from, to: Some(to), lease: None }
    }

    pub(crate) fn deletion(key: &impl ToString) -> Self {
        Self { action: Action::Delete, key: key.to_string(), from: None, to: None, lease: None }
    }
}

impl Display for Difference {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let (sign, color) = match self.action {
            Action::Add => ('+', AnsiColor::Green.on_default()),
            Action::Change => ('~', AnsiColor::Yellow.on_default()),
            Action::Delete => ('-', AnsiColor::Red.on_default()),
        };
        write!(f, "{color}{sign} {}{color:#}", output::cell(&self.key))?;
        match (&self.from, &self.to) {
            (Some(from), Some(to)) => write!(f, "  {from} -> {to}")?,
            (Some(value), None) | (None, Some(value)) => write!(f, "  {value}")?,
            (None, None) => {}
        }
        self.lease.iter().try_for_each(|lease| write!(f, " (lease {lease})"))
    }
}

/// Prints the differences while they are found, so that they may be more than the memory holds.
pub(crate) struct Preview {
    format: Format,
    list: List,
    count: u64,
}

impl Preview {
    pub(crate) fn new(format: Format) -> Self {
        Self { format, list: List::new(format), count: 0 }
    }

    pub(crate) fn add(&mut self, difference: &Difference) -> Result<(), Failure> {
        self.count += 1;
        match self.format {
            Format::Table => output::row(difference),
            Format::Raw => output::data(&difference.key),
            Format::Json | Format::Jsonl => {
                self.list.add([serde_json::to_vec(difference).map_err(Failure::error)?])
            }
        }
    }

    pub(crate) async fn add_deletions(&mut self, pages: Pages) -> Result<(), Failure> {
        let mut pages = pages.keys_only();
        while let Some(page) = pages.next().await? {
            page.entries.iter().try_for_each(|entry| self.add(&Difference::deletion(&entry.key)))?;
        }
        Ok(())
    }

    pub(crate) fn count(&self) -> u64 {
        self.count
    }

    /// In a format for programs, the summary is only a note.
    pub(crate) fn end(self, summary: impl Display) -> Result<(), Failure> {
        if self.format == Format::Table {
            return output::line(summary);
        }
        output::note(summary);
        self.list.end()
    }
}
