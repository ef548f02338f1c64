//! Finds the parts in which two values differ, so that one line can show a change.
//!
//! JSON objects are compared field by field, at any depth: `db.pool.max 50 → 5, +db.tls true, -debug`. Lists, texts and
//! everything else are cut around their first difference. [`parts()`] leaves out nothing, and takes as many lines as that needs.

mod align;
mod parts;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::{self, Display, Formatter};

use serde_json::value::RawValue;

pub use self::parts::{Part, parts};
use crate::text::{cell, excerpt, excerpts, truncated};

/// Deeper objects are compared like texts, because each level parses all those below it again.
const MAX_DEPTH: usize = 16;
/// More fields than this are only counted. Each repeats its path, so a line could be far longer than both values.
const MAX_FIELDS: usize = 100;

/// A field that was added, changed or removed. The texts are excerpts, and have no control characters.
#[derive(Debug, PartialEq, Eq)]
pub struct ChangedField {
    /// The names from the outermost object on, joined by dots.
    pub path: String,
    pub from: Option<String>,
    pub to: Option<String>,
}

/// The difference between two JSON objects.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct ChangedFields {
    /// In the order of their names.
    pub listed: Vec<ChangedField>,
    pub omitted: usize,
}

type Object<'a> = BTreeMap<String, &'a RawValue>;

impl ChangedFields {
    /// `None` if one of the values is no object, or if they differ only in their layout.
    pub fn between(old: &[u8], new: &[u8]) -> Option<Self> {
        let mut fields = Self::default();
        each_field(old, new, &mut |path, from, to| fields.add(path, from.map(compact), to.map(compact)))?;
        (!fields.listed.is_empty()).then_some(fields)
    }

    fn add(&mut self, path: &[&str], from: Option<Vec<u8>>, to: Option<Vec<u8>>) {
        if from == to {
            return;
        }
        if self.listed.len() == MAX_FIELDS {
            self.omitted += 1;
            return;
        }

        let shown = match (&from, &to) {
            (Some(from), Some(to)) => excerpts(from, to).map(Some),
            _ => [from, to].map(|json| json.as_deref().map(excerpt)),
        };
        let [from, to] = shown.map(|text| text.map(|text| cell(&text).into_owned()));
        self.listed.push(ChangedField { path: shown_path(path), from, to });
    }
}

/// Gets the names that lead to a field, and its old and its new JSON.
type Visit<'a> = dyn FnMut(&[&str], Option<&str>, Option<&str>) + 'a;

/// Visits the innermost fields whose texts differ. `None` if one of the values is no object.
fn each_field(old: &[u8], new: &[u8], visit: &mut Visit<'_>) -> Option<()> {
    compare(&serde_json::from_slice(old).ok()?, &serde_json::from_slice(new).ok()?, &[], visit);
    Some(())
}

fn compare(old: &Object<'_>, new: &Object<'_>, parents: &[&str], visit: &mut Visit<'_>) {
    for name in old.keys().chain(new.keys()).collect::<BTreeSet<_>>() {
        let [from, to] = [old, new].map(|object| object.get(name).map(|json| json.get()));
        if from == to {
            continue;
        }

        let path = [parents, &[name.as_str()]].concat();
        match (object(from), object(to)) {
            (Some(old), Some(new)) if path.len() < MAX_DEPTH => compare(&old, &new, &path, visit),
            _ => visit(&path, from, to),
        }
    }
}

/// Long names are cut, because a path is repeated for all that it leads to.
fn shown_path(path: &[&str]) -> String {
    path.iter().map(|name| cell(&truncated(name)).into_owned()).collect::<Vec<_>>().join(".")
}

fn object(json: Option<&str>) -> Option<Object<'_>> {
    serde_json::from_str(json?).ok()
}

/// Valid JSON without the white space between its parts.
pub fn compact(json: &str) -> Vec<u8> {
    let mut compact = Vec::with_capacity(json.len());
    let mut is_in_string = false;
    let mut bytes = json.bytes();
    while let Some(byte) = bytes.next() {
        match byte {
            b'\\' => compact.extend([byte].into_iter().chain(bytes.next())),
            _ if byte.is_ascii_whitespace() && !is_in_string => {}
            _ => {
                is_in_string ^= byte == b'"';
                compact.push(byte);
            }
        }
    }
    compact
}

/// Excerpts around the first difference of two values. In JSON, white space counts only if nothing else differs.
pub fn first_difference(old: &[u8], new: &[u8]) -> [String; 2] {
    let compacted =
        [old, new].map(|value| serde_json::from_slice(value).map(|json: &RawValue| compact(json.get())));
    match compacted {
        [Ok(old), Ok(new)] if old != new => excerpts(&old, &new),
        _ => excerpts(old, new),
    }
}

impl Display for ChangedFields {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        for (place, ChangedField { path, from, to }) in self.listed.iter().enumerate() {
            f.write_str(if place == 0 { "" } else { ", " })?;
            match (from, to) {
                (Some(from), Some(to)) => write!(f, "{path} {from} → {to}")?,
                (None, Some(to)) => write!(f, "+{path} {to}")?,
                (_, None) => write!(f, "-{path}")?,
            }
        }
        if self.omitted > 0 { write!(f, ", and {} more", self.omitted) } else { Ok(()) }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn line(old: impl ToString, new: impl ToString) -> Option<String> {
        ChangedFields::between(old.to_string().as_bytes(), new.to_string().as_bytes())
            .map(|it| it.to_string())
    }

    #[test]
    fn nested_fields_are_named_by_their_path() {
        let old = json!({"db": {"host": "x".repeat(100), "pool": {"max": 50}}, "debug": true});
        let new = json!({"db": {"host": "x".repeat(100), "pool": {"max": 5}, "tls": {"on": 1}}});
        assert_eq!(line(old, new).as_deref(), Some(r#"db.pool.max 50 → 5, +db.tls {"on":1}, -debug"#));
        assert_eq!(line("[1]", "[2]"), None);
    }

    #[test]
    fn a_new_layout_hides_no_change_and_is_none_itself() {
        let hosts = |last: &str| json!({"hosts": [&"a \" b".repeat(30), last], "z": [1, 2]});
        assert_eq!(line(hosts("old"), format!("{:#}", hosts("old"))), None);

        let shown = line(hosts("old"), format!("{:#}", hosts("new"))).expect("a change");
        assert!(shown.starts_with("hosts …") && shown.contains(r#""old"] → …"#), "{shown}");
        assert!(shown.ends_with(r#""new"]"#), "{shown}");

        let [old, new] = [hosts("old")["hosts"].to_string(), format!("{:#}", hosts("new")["hosts"])];
        let [old, new] = first_difference(old.as_bytes(), new.as_bytes());
        assert!(old.ends_with(r#""old"]"#) && new.ends_with(r#""new"]"#), "{old} → {new}");
    }

    #[test]
    fn deep_and_wide_objects_give_a_limited_line() {
        let deep = |leaf| format!("{}{leaf}{}", r#"{"a":"#.repeat(10_000), "}".repeat(10_000));
        let shown = line(deep(1), deep(2)).expect("a change");
        assert!(shown.contains(":1}") && shown.contains(":2}") && shown.len() < 300, "{shown}");

        let wide = |value: u8| json!((0..150).map(|n| (n.to_string(), value)).collect::<BTreeMap<_, _>>());
        assert!(line(wide(1), wide(2)).expect("a change").ends_with(" 1 → 2, and 50 more"));
    }

    #[test]
    fn control_characters_are_escaped() {
        let shown = line(json!({"\u{1b}[2J": "a"}), json!({"\u{1b}[2J": "\u{9b}"})).expect("a change");
        assert!(!shown.contains(char::is_control), "{shown}");
    }
}
