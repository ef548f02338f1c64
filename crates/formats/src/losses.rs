//! Finds the information that is lost when an export is imported where its keys do not exist.
//!
//! No list of cases decides that, because it would miss one. Instead, each key is written to a file of its own, which
//! the code of `import` then reads. For example, `db/host` comes back from `.env` as `DB_HOST`, so its name is lost.

use std::collections::BTreeMap;

use bellwether_client::{Key, Value};

use super::{FileFormat, Objects, Writer, is_null, json, read};
use bellwether_base::limits::{MAX_KEY_BYTES, MAX_VALUE_BYTES};
use bellwether_base::text;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Loss {
    /// An import would refuse the file.
    Refused,
    /// The format has no line for a key with `null`.
    Null,
    Name,
    /// An object becomes one key for each of its fields.
    Split,
    /// A name with a `/` in an object becomes two.
    SplitName,
    /// Text that is not JSON, as clients of etcd write it, becomes JSON.
    Quoted,
    Type,
}

pub struct Losses {
    format: FileFormat,
    is_flat: bool,
    /// The number of keys with each loss, and the first of them.
    found: BTreeMap<Loss, (u64, String)>,
}

impl Losses {
    pub fn new(format: FileFormat, is_flat: bool) -> Self {
        Self { format, is_flat, found: BTreeMap::new() }
    }

    /// Checks a key, which has this name in the file.
    pub fn check(&mut self, key: &Key, name: &Key, value: &Value) {
        // Only clients of etcd can write such keys and values.
        let fits = key.as_bytes().len() <= MAX_KEY_BYTES && value.as_bytes().len() <= MAX_VALUE_BYTES;
        let losses = if fits && name.as_str().is_some() { self.of(name, value) } else { vec![Loss::Refused] };
        for loss in losses {
            self.found.entry(loss).or_insert_with(|| (0, key.to_string())).0 += 1;
        }
    }

    fn of(&self, name: &Key, value: &Value) -> Vec<Loss> {
        // JSON Lines are exact, and the format of large exports.
        if self.format == FileFormat::Jsonl {
            return Vec::new();
        }

        if is_null(value) && !self.format.is_nested() {
            return vec![Loss::Null];
        }

        let (mut writer, mut text) = (Writer::new(self.format, self.is_flat), String::new());
        let written = writer.add(name, value, None, &mut text);
        writer.end(&mut text);
        let (Ok(()), Ok(entries)) = (written, read(self.format, &text, Objects::of(self.is_flat))) else {
            return vec![Loss::Refused];
        };

        let is_nested = self.format.is_nested();
        let entry = match &entries[..] {
            [entry] if !is_nested || *name == entry.key.as_str() => entry,
            _ => {
                let kept = read(self.format, &text, Objects::KeepNames).unwrap_or_default();
                let is_kept = !self.is_flat && matches!(&kept[..], [entry] if *name == entry.key.as_str());
                return vec![if is_kept { Loss::SplitName } else { Loss::Split }];
            }
        };
        let of_value = match value {
            _ if entry.value.as_bytes().len() > MAX_VALUE_BYTES => Some(Loss::Refused),
            Value::Bytes(_) => Some(Loss::Quoted),
            Value::Json(text) => (!json::is_same(text, &entry.value.to_json().0)).then_some(Loss::Type),
        };
        (*name != entry.key.as_str()).then_some(Loss::Name).into_iter().chain(of_value).collect()
    }

    /// One sentence for each kind of loss.
    pub fn notes(&self) -> Vec<String> {
        const EXACT: &str = "--output jsonl keeps";
        let note = |(loss, (count, first)): (&Loss, &(u64, String))| {
            let keys = format!("{}, such as {:?}", text::keys(*count), text::truncated(first));
            match loss {
                Loss::Refused => format!(
                    "an import will refuse this file because of {keys}: a name or a value is too long, is not \
                     text, has a field twice, or looks encrypted or unmerged. `bellwether snapshot save` keeps everything"
                ),
                Loss::Null => format!("left out, because this format has no null: {keys}. {EXACT} such keys"),
                Loss::Name => format!(
                    "where they do not exist, an import will not restore the names of {keys}. {EXACT} them"
                ),
                Loss::Split => format!(
                    "there is an object in {keys}. Where these keys do not exist, an import makes a key of each of their fields. \
                     To keep them, export and import with --flat"
                ),
                Loss::SplitName => {
                    format!(
                        "an import of this file needs --keep-names, or it splits the names with a / in {keys}"
                    )
                }
                Loss::Quoted => {
                    format!(
                        "there is plain text in {keys}. Where these keys do not exist, an import needs --raw, or it stores JSON strings. {EXACT} the difference"
                    )
                }
                Loss::Type => format!(
                    "where they do not exist, an import will change the type of the value in {keys}, because the format has \
                     only text. {EXACT} it"
                ),
            }
        };
        self.found.iter().map(note).collect()
    }
}
