//! Files with nested objects, in which the value of `a/b` is in the field `b` of the field `a`.
//!
//! [`bellwether_base::document`] decides which keys they stand for. This module adds their layout and their lines.

use std::collections::BTreeSet;
use std::convert::Infallible;

use bellwether_client::Value;
use serde_json::value::RawValue;

use super::{Entry, Objects, Problem, yaml};
use bellwether_base::document::{self, Leaf, Mistake, Nesting, Place};
use bellwether_base::json::{Tokens, has_fields};
use bellwether_base::text;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Style {
    Json,
    Yaml,
}

/// Writes the object while its keys come, in their order.
pub struct Nested {
    style: Style,
    /// `None` if each key is one field.
    nesting: Option<Nesting>,
    /// The number of open objects inside the outermost one.
    depth: usize,
    /// Whether the innermost object has no fields yet.
    is_first: bool,
}

impl Nested {
    /// With `is_flat`, each key is one field.
    pub fn new(style: Style, is_flat: bool) -> Self {
        Self { style, nesting: (!is_flat).then(Nesting::default), depth: 0, is_first: true }
    }

    pub fn add(&mut self, key: &str, json: &str, text: &mut String) -> Result<(), Problem> {
        let Place { closed, opened, name } = match &mut self.nesting {
            Some(nesting) => nesting
                .place(key)
                .map_err(|keys| Problem::error(keys.describe("")).hint("use --output jsonl, or --flat"))?,
            None => Place { closed: 0, opened: Vec::new(), name: key },
        };
        self.close(closed, text);
        for parent in opened {
            self.begin(parent, text);
            self.depth += 1;
            self.is_first = true;
        }

        self.begin(name, text);
        self.is_first = false;
        match self.style {
            Style::Json => text.push_str(json),
            Style::Yaml => text.push_str(&yaml::value(json).map_err(|error| {
                let failure = Problem::error(format!("the value of {key:?} is not valid text: {error}"));
                failure.hint("--output jsonl can hold it")
            })?),
        }
        Ok(())
    }

    /// Writes the name of a field.
    fn begin(&self, name: &str, text: &mut String) {
        let depth = self.depth;
        match self.style {
            Style::Json => {
                text.push(if self.is_first { '{' } else { ',' });
                let name = serde_json::Value::from(name);
                text.push_str(&format!("\n{}{name}: ", indent(depth + 1)));
            }
            Style::Yaml => {
                let line_end = if self.is_first && depth == 0 { "" } else { "\n" };
                let (indent, name) = (indent(depth), yaml::name(name));
                text.push_str(&match yaml::is_long(&name) {
                    true => format!("{line_end}{indent}? {name}\n{indent}:"),
                    false => format!("{line_end}{indent}{name}:"),
                });
            }
        }
    }

    fn close(&mut self, objects: usize, text: &mut String) {
        for _ in 0..objects {
            if self.style == Style::Json {
                text.push_str(&format!("\n{}}}", indent(self.depth)));
            }
            self.depth -= 1;
        }
    }

    pub fn end(mut self, text: &mut String) {
        self.close(self.depth, text);
        text.push_str(match self.style {
            _ if self.is_first => "{}\n",
            Style::Json => "\n}\n",
            Style::Yaml => "\n",
        });
    }
}

fn indent(depth: usize) -> String {
    "  ".repeat(depth)
}

/// Maps offsets in the JSON to lines of the source file: each offset with the line that applies from there on.
#[derive(Default)]
pub(crate) struct Lines(pub Vec<(usize, usize)>);

impl Lines {
    /// The lines of a file that is JSON itself.
    pub(crate) fn of(json: &str) -> Self {
        Self(json.match_indices('\n').map(|(offset, _)| offset).zip(2..).collect())
    }

    fn find(&self, offset: usize) -> usize {
        self.0[..self.0.partition_point(|(from, _)| *from <= offset)].last().map_or(1, |(_, line)| *line)
    }
}

/// The reason for refusing a name that an object has already. Most readers would silently drop the first value.
pub(crate) fn duplicate_name(name: &str, first_line: usize) -> String {
    format!(
        "the name {:?} appears twice, first in line {first_line}; merge the two, or remove one",
        text::truncated(name)
    )
}

/// Reads the keys of an object. An empty object is a value. `inner` says which other objects are, and `is_value` is
/// asked about the name of each remaining one.
pub(crate) fn read(
    json: &str,
    lines: &Lines,
    inner: Objects,
    is_value: &mut dyn FnMut(&str) -> bool,
) -> Result<Vec<Entry>, String> {
    let document = super::json::check(json)?;
    let space = json.len() - json.trim_ascii_start().len();
    let line = |offset| lines.find(space + offset);
    let explain = |mistake| match mistake {
        Mistake::NoObject => {
            format!("line {}: expected names with their values, not a list or a single value", line(0))
        }
        Mistake::NoText { offset } => format!("line {}: a name has half a character", line(offset)),
        Mistake::Twice { key, first, offset } => {
            format!("line {}: {}", line(offset), duplicate_name(&key, line(first)))
        }
    };

    let kept = if inner == Objects::KeepNames { objects_with_slashes(document) } else { BTreeSet::new() };
    let is_whole = |key: &str| inner == Objects::Whole || kept.contains(key) || is_value(key);
    let mut entries = Vec::new();
    let Ok(read) = document::flatten(document, "", is_whole, |leaf| {
        let is_empty_object = leaf.json.starts_with('{') && !has_fields(leaf.json);
        let value = Value::Json(if is_empty_object { "{}" } else { leaf.json }.to_owned());
        let entry = Entry::new(leaf.key.to_owned(), value, line(leaf.offset));
        entries.push(Entry { slashes_in_names: slashes_in_names(&leaf).collect(), ..entry });
        Ok::<_, Infallible>(())
    });
    read.map_err(explain)?;
    entries.sort_by(|a, b| (&a.key, a.line).cmp(&(&b.key, b.line)));
    Ok(entries)
}

fn slashes_in_names(Leaf { key, name_starts, .. }: &Leaf<'_>) -> impl Iterator<Item = usize> {
    let slashes = key.match_indices('/').map(|(offset, _)| offset);
    slashes.filter(|offset| name_starts.binary_search(&(offset + 1)).is_err())
}

/// The keys of the objects that have a name with a slash. [`read`] reports any mistake.
fn objects_with_slashes(document: &RawValue) -> BTreeSet<String> {
    let mut objects = BTreeSet::new();
    let Ok(_) = document::flatten(
        document,
        "",
        |_| false,
        |leaf| {
            for slash in slashes_in_names(&leaf) {
                let name_start =
                    leaf.name_starts[leaf.name_starts.partition_point(|start| *start <= slash) - 1];
                objects.extend(leaf.key[..name_start].strip_suffix('/').map(str::to_owned));
            }
            Ok::<_, Infallible>(())
        },
    );
    objects
}

/// The names and values of an object, as they are written.
pub(crate) fn fields_of(object: &RawValue) -> impl Iterator<Item = (&str, &str)> {
    let mut tokens = Tokens::of(object);
    assert_eq!(tokens.next(), Some("{"));
    std::iter::from_fn(move || {
        let name = bellwether_base::json::has_next_part(&mut tokens).then(|| tokens.value())?;
        tokens.next();
        Some((name, tokens.value()))
    })
}

#[cfg(test)]
mod tests {
    use bellwether_base::limits::MAX_KEY_BYTES;

    use super::*;

    fn read(json: &str, is_flat: bool) -> Result<Vec<Entry>, String> {
        super::read(
            json,
            &Lines::of(json),
            if is_flat { Objects::Whole } else { Objects::Split },
            &mut |_| false,
        )
    }

    fn keys(json: &str, is_flat: bool) -> Vec<(String, String)> {
        let text = |value: &Value| String::from_utf8_lossy(value.as_bytes()).into_owned();
        read(json, is_flat).expect(json).iter().map(|entry| (entry.key.clone(), text(&entry.value))).collect()
    }

    #[test]
    fn only_full_objects_are_parents() {
        let json = r#"{"b": {"d": 1.00, "c": [{"x": 1}], "e": {}}, "a/": null}"#;
        let own = |keys: &[(&str, &str)]| -> Vec<(String, String)> {
            keys.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect()
        };
        let nested = [("a/", "null"), ("b/c", r#"[{"x": 1}]"#), ("b/d", "1.00"), ("b/e", "{}")];
        assert_eq!(keys(json, false), own(&nested));
        assert_eq!(keys(json, true)[1].0, "b");
        assert!(keys("{}", false).is_empty());
        for bad in ["", "[1]", "1", "{\"a\":1}{}"] {
            assert!(read(bad, false).is_err(), "{bad}");
        }
    }

    #[test]
    fn a_deep_object_ends_at_the_longest_key() {
        let json = format!("{}1{}", "{\"a\":".repeat(3_000), "}".repeat(3_000));
        let entries = read(&json, false).expect("valid");
        assert_eq!((entries.len(), entries[0].key.len()), (1, MAX_KEY_BYTES + 1));
    }
}
