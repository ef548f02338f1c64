//! Keys as one object: the value of `a/b` is in the field `b` of the field `a`.
//!
//! Keys come in their order, in which all keys below `a/` follow each other. So the object is written as the keys
//! come, and only the names of the open objects are in memory.

use std::collections::BTreeMap;
use std::fmt;

use bellwether_client::Value;
use serde::de::{Deserializer, MapAccess, Visitor};
use serde_json::value::RawValue;

use super::{Entry, Objects, Problem, yaml};
use bellwether_base::limits::MAX_KEY_BYTES;
use bellwether_base::text;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Style {
    Json,
    Yaml,
}

pub struct Nested {
    style: Style,
    is_flat: bool,
    /// The names of the open objects.
    open: Vec<String>,
    /// Whether the innermost object has no fields yet.
    is_first: bool,
    /// Keys with a value. Each is the beginning of the next one, and maybe of the next key to come.
    values: Vec<String>,
}

impl Nested {
    /// With `is_flat`, each key is one field.
    pub fn new(style: Style, is_flat: bool) -> Self {
        Self { style, is_flat, open: Vec::new(), is_first: true, values: Vec::new() }
    }

    pub fn add(&mut self, key: &str, json: &str, text: &mut String) -> Result<(), Problem> {
        let mut parts = vec![key];
        if !self.is_flat {
            self.check(key)?;
            parts = key.split('/').collect();
        }
        let name = parts.pop().unwrap_or_default();
        let shared = self.open.iter().zip(&parts).take_while(|(open, part)| open == *part).count();
        self.close(shared, text);
        for part in &parts[shared..] {
            self.begin(part, text);
            self.open.push((*part).to_owned());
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

    /// Refuses a key below another one that has a value.
    fn check(&mut self, key: &str) -> Result<(), Problem> {
        while self.values.last().is_some_and(|value| !key.starts_with(value.as_str())) {
            self.values.pop();
        }
        if let Some(value) = self.values.iter().find(|value| key[value.len()..].starts_with('/')) {
            let why = format!("{value:?} has a value, and is also the parent of {key:?}");
            return Err(Problem::error(why).hint("use --output jsonl, or --flat"));
        }
        self.values.push(key.to_owned());
        Ok(())
    }

    /// Writes the name of a field.
    fn begin(&self, name: &str, text: &mut String) {
        let depth = self.open.len();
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

    /// Closes all objects but the outermost `depth`.
    fn close(&mut self, depth: usize, text: &mut String) {
        while self.open.len() > depth {
            self.open.pop();
            if self.style == Style::Json {
                text.push_str(&format!("\n{}}}", indent(self.open.len() + 1)));
            }
        }
    }

    pub fn end(mut self, text: &mut String) {
        self.close(0, text);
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

    /// The line in which `part`, a slice of `json`, begins.
    fn find(&self, json: &str, part: &RawValue) -> usize {
        let offset = part.get().as_ptr().addr() - json.as_ptr().addr();
        self.0[..self.0.partition_point(|(from, _)| *from <= offset)].last().map_or(1, |(_, line)| *line)
    }
}

/// The names and values of an object. A map would keep only one of two fields with the same name.
struct Fields<'a>(Vec<(&'a RawValue, &'a RawValue)>);

impl<'a> Visitor<'a> for Fields<'a> {
    type Value = Self;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'a>>(mut self, mut fields: A) -> Result<Self, A::Error> {
        while let Some(field) = fields.next_entry()? {
            self.0.push(field);
        }
        Ok(self)
    }
}

/// `None` if the text is no object.
pub(crate) fn fields_of(json: &str) -> Option<Vec<(&RawValue, &RawValue)>> {
    let Fields(fields) = serde_json::Deserializer::from_str(json).deserialize_map(Fields(Vec::new())).ok()?;
    Some(fields)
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
    let (mut entries, mut objects) = (Vec::new(), vec![(String::new(), super::json::check(json)?)]);
    let mut add = |key: String, value: &str, line: usize| {
        entries.push(Entry::new(key, Value::Json(value.to_owned()), line));
    };
    while let Some((prefix, object)) = objects.pop() {
        let line = lines.find(json, object);
        let fields = fields_of(object.get()).ok_or_else(|| {
            format!("line {line}: expected names with their values, not a list or a single value")
        })?;
        let has_slash = |(name, _): &(&RawValue, &RawValue)| {
            serde_json::from_str::<String>(name.get()).is_ok_and(|name| name.contains('/'))
        };
        let stays_whole = fields.is_empty() || (inner == Objects::KeepNames && fields.iter().any(has_slash));
        if let Some(key) = prefix.strip_suffix('/').filter(|key| stays_whole || is_value(key)) {
            add(key.to_owned(), if fields.is_empty() { "{}" } else { object.get() }, line);
            continue;
        }

        let mut names = BTreeMap::new();
        for (name, value) in fields {
            let line = lines.find(json, name);
            let name: String = serde_json::from_str(name.get())
                .map_err(|_| format!("line {line}: the name {name} has half a character"))?;
            let key = format!("{prefix}{name}");
            if let Some(first) = names.insert(name, line) {
                return Err(format!("line {line}: {}", duplicate_name(&key, first)));
            }
            // No server accepts a longer key. Without this limit, a deep object would take forever.
            let is_parent =
                value.get().starts_with('{') && inner != Objects::Whole && key.len() <= MAX_KEY_BYTES;
            if is_parent { objects.push((key + "/", value)) } else { add(key, value.get(), line) }
        }
    }
    entries.sort_by(|a, b| (&a.key, a.line).cmp(&(&b.key, b.line)));
    Ok(entries)
}

#[cfg(test)]
mod tests {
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
