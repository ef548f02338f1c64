//! The output of `--dry-run`: each key that would change, and a summary.
//!
//! A person approves what a preview shows, so it hides no change. A table has every changed field, item and line, and
//! JSON has whole values. But previews also end up in logs, so a table masks secrets, and JSON omits their values.

use std::fmt::{self, Display, Formatter};

use anstyle::{AnsiColor, Style};
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use bellwether_base::diff::{self, Part};
use bellwether_base::text::{self, EXCERPT_CHARS};
use bellwether_client::{LeaseId, Pages};
use serde::ser::SerializeMap;
use serde::{Serialize, Serializer};
use serde_json::value::RawValue;

use crate::cli::Failure;
use crate::cli::ui::output::{self, Format, List};
use crate::cli::ui::secrecy::{Masked, Secrecy};

const ADDED: Style = AnsiColor::Green.on_default();
const CHANGED: Style = AnsiColor::Yellow.on_default();
const REMOVED: Style = AnsiColor::Red.on_default();
const PLAIN_TEXT: &str = " (plain text)";

/// A key that would change. It is displayed in one line if its values are short, and otherwise with further lines for
/// the parts that differ.
pub(crate) struct Difference {
    key: String,
    /// `None` if the key is new, or if a deletion only names it.
    from: Option<Vec<u8>>,
    /// `None` deletes the key.
    to: Option<Vec<u8>>,
    from_lease: Option<LeaseId>,
    lease: Option<LeaseId>,
    masked: Option<Masked>,
}

impl Difference {
    /// Takes the stored bytes of the old and the new value.
    pub(crate) fn new(
        key: &(impl ToString + ?Sized),
        from: Option<&[u8]>,
        to: Option<&[u8]>,
        secrecy: Secrecy,
    ) -> Self {
        let key = key.to_string();
        let masked = secrecy.mask(&key, [from, to]);
        let [from, to] = [from, to].map(|value| value.map(<[u8]>::to_vec));
        Self { key, from, to, from_lease: None, lease: None, masked }
    }

    /// Adds the leases of the old and the new value.
    pub(crate) fn with_leases(self, from_lease: Option<LeaseId>, lease: Option<LeaseId>) -> Self {
        Self { from_lease, lease, ..self }
    }

    /// Its name in JSON, and its sign and colour in a table.
    fn action(&self) -> (&'static str, char, Style) {
        match (&self.from, &self.to) {
            (_, None) => ("delete", '-', REMOVED),
            (None, Some(_)) => ("add", '+', ADDED),
            (Some(_), Some(_)) => ("change", '~', CHANGED),
        }
    }

    /// The old and the new value for the line of the key, and the parts for the lines below it.
    fn layout(&self) -> ([Option<String>; 2], Vec<Part>) {
        let values = [&self.from, &self.to].map(Option::as_deref);
        let [from, to] = match (&self.masked, values.map(|value| value.map(str::from_utf8).transpose())) {
            (Some(Masked::Whole(words)), _) => {
                return (words.clone(), Vec::new());
            }
            (Some(Masked::Parts(texts)), _) => texts.each_ref().map(Option::as_deref),
            (None, [Ok(from), Ok(to)]) => [from, to],
            (None, _) => return (binary_excerpts(values), Vec::new()),
        };

        let lines = [from, to].map(|text| text.and_then(in_one_line));
        let is_short = |line: &str| line.trim_end_matches(PLAIN_TEXT).chars().count() <= EXCERPT_CHARS;
        let fits = match &lines {
            [Some(old), Some(new)] => is_short(old) && is_short(new) && (old != new || from == to),
            [old, new] => old.is_some() == from.is_some() && new.is_some() == to.is_some(),
        };
        if fits {
            return (lines, Vec::new());
        }
        let kind = |text: &str| match is_json(text) {
            _ if from == to => "(the same value)".to_owned(),
            true => "(JSON)".to_owned(),
            false => PLAIN_TEXT.trim_start().to_owned(),
        };
        // The parts say everything, unless the kind or the lease changes.
        let is_alike = from != to && from.map(is_json) == to.map(is_json) && self.from_lease == self.lease;
        ([from, to].map(|text| text.filter(|_| !is_alike).map(kind)), diff::parts(from, to))
    }
}

fn is_json(text: &str) -> bool {
    serde_json::from_str::<&RawValue>(text).is_ok()
}

/// The whole value, unless it is plain text with several lines.
fn in_one_line(text: &str) -> Option<String> {
    if is_json(text) {
        return Some(output::cell(&output::one_line(text)).into_owned());
    }
    (!text.contains('\n')).then(|| format!("{}{PLAIN_TEXT}", output::cell(text)))
}

/// Bytes that are not text cannot be reviewed, so they get excerpts, which say what they leave out.
fn binary_excerpts(values: [Option<&[u8]>; 2]) -> [Option<String>; 2] {
    let excerpts = match values {
        [Some(from), Some(to)] if from != to => text::excerpts(from, to).map(Some),
        _ => values.map(|value| value.map(text::excerpt)),
    };
    excerpts.map(|excerpt| excerpt.map(|excerpt| output::cell(&excerpt).into_owned()))
}

impl Display for Difference {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let ((_, sign, color), ([from, to], parts)) = (self.action(), self.layout());
        write!(f, "{color}{sign} {}{color:#}", output::cell(&self.key))?;
        let mut separator = "  ";
        for (value, lease) in [(from, self.from_lease), (to, self.lease)] {
            if let Some(value) = value {
                write!(f, "{}{value}", std::mem::replace(&mut separator, " -> "))?;
                lease.iter().try_for_each(|lease| write!(f, " (lease {lease})"))?;
            }
        }

        for Part { place, from, to } in parts {
            let colon = if place.is_empty() { "" } else { ": " };
            for (sign, color, text) in [('-', REMOVED, from), ('+', ADDED, to)] {
                text.iter()
                    .try_for_each(|text| write!(f, "\n    {color}{sign} {place}{colon}{text}{color:#}"))?;
            }
        }
        Ok(())
    }
}

/// Each value is a string with the stored bytes, so `"1"` is the number, and `"\"1\""` the JSON string.
impl Serialize for Difference {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        let mut fields = to.serialize_map(None)?;
        fields.serialize_entry("action", self.action().0)?;
        fields.serialize_entry("key", &self.key)?;
        for (name, value) in [("from", &self.from), ("to", &self.to)] {
            // A placeholder could be written back.
            let (Some(value), None) = (value, &self.masked) else { continue };
            if let Ok(text) = str::from_utf8(value) {
                fields.serialize_entry(name, text)?;
            } else {
                fields.serialize_entry(name, &BASE64_STANDARD.encode(value))?;
                fields.serialize_entry(&format!("{name}Encoding"), "base64")?;
            }
        }
        if self.masked.is_some() {
            fields.serialize_entry("hidden", &true)?;
        }
        for (name, lease) in [("fromLease", self.from_lease), ("lease", self.lease)] {
            lease.iter().try_for_each(|lease| fields.serialize_entry(name, lease))?;
        }
        fields.end()
    }
}

/// Prints the differences while they are found, so that they may be more than the memory holds.
pub(crate) struct Preview {
    format: Format,
    secrecy: Secrecy,
    list: List,
    count: u64,
}

impl Preview {
    pub(crate) fn new(format: Format, secrecy: Secrecy) -> Self {
        Self { format, secrecy, list: List::new(format), count: 0 }
    }

    pub(crate) fn add_values(
        &mut self,
        key: &(impl ToString + ?Sized),
        from: Option<&[u8]>,
        to: Option<&[u8]>,
    ) -> Result<(), Failure> {
        self.add(&Difference::new(key, from, to, self.secrecy))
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

    /// Whether [`Preview::add_deletion`] needs the value.
    pub(crate) fn has_deleted_values(&self) -> bool {
        self.format.is_json()
    }

    /// A table only names the key, because all of its value goes.
    pub(crate) fn add_deletion(&mut self, key: &impl ToString, value: &[u8]) -> Result<(), Failure> {
        self.add_values(key, self.has_deleted_values().then_some(value), None)
    }

    pub(crate) async fn add_deletions(&mut self, pages: Pages) -> Result<(), Failure> {
        let mut pages = if self.has_deleted_values() { pages } else { pages.keys_only() };
        while let Some(page) = pages.next().await? {
            page.entries
                .iter()
                .try_for_each(|entry| self.add_deletion(&entry.key, entry.value.as_bytes()))?;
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
