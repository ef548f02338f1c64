//! Every field, item and line in which two values differ, for a person who must approve the change.

use serde_json::value::RawValue;

use super::align::edits;
use super::{compact, each_field, shown_path};
use crate::text::{EXCERPT_CHARS, cell, ends_of_difference, escaped, same_bytes};

/// In a longer part, nobody would find the change. So it loses the beginning and the end that have stayed the same.
const LONG_BYTES: usize = 8 * EXCERPT_CHARS;

/// A part of a value that was added, changed or removed. Its texts have no control characters except tabs.
#[derive(Debug, PartialEq, Eq)]
pub struct Part {
    /// Such as `db.port`, `rules[3]` or `line 7`, or empty for the whole value. A position is that in the new value,
    /// unless the part was removed.
    pub place: String,
    pub from: Option<String>,
    pub to: Option<String>,
}

/// The parts in which two texts differ. The layout of JSON counts only if nothing else differs.
pub fn parts(old: Option<&str>, new: Option<&str>) -> Vec<Part> {
    let mut parts = Parts::default();
    if let Some((old, new)) = old.zip(new) {
        parts.add_json(old, new);
    }
    if parts.0.is_empty() {
        parts.add_lines("", old, new);
    }
    parts.0
}

#[derive(Default)]
struct Parts(Vec<Part>);

impl Parts {
    /// Adds nothing if one of the values is not JSON.
    fn add_json(&mut self, old: &str, new: &str) {
        let mut add = |path: &[&str], from: Option<&str>, to: Option<&str>| match (from.zip(to), path) {
            (Some((from, to)), _) => self.add_value(&shown_path(path), from, to),
            // The name of a field that comes or goes is a part of the change, so it is not cut.
            (None, [parents @ .., name]) => {
                let dot = if parents.is_empty() { "" } else { "." };
                let place = format!("{}{dot}{}", shown_path(parents), cell(name));
                self.add(place, from.map(compacted).as_deref(), to.map(compacted).as_deref());
            }
            (None, []) => unreachable!("a field has a name"),
        };
        let is_json = |text| serde_json::from_str::<&RawValue>(text).is_ok();
        if each_field(old.as_bytes(), new.as_bytes(), &mut add).is_none() && is_json(old) && is_json(new) {
            self.add_value("", old, new);
        }
    }

    /// Compares lists by their items, strings by their lines, and other JSON as a whole.
    fn add_value(&mut self, path: &str, old: &str, new: &str) {
        let items = |json| serde_json::from_str::<Vec<&RawValue>>(json).ok();
        if let Some(lists) = items(old).zip(items(new)) {
            let [old, new] =
                <[_; 2]>::from(lists).map(|list| Vec::from_iter(list.iter().map(|it| compacted(it.get()))));
            return self.add_edits(&old, &new, |at| format!("{path}[{at}]"));
        }
        match [old, new].map(serde_json::from_str::<String>) {
            [Ok(old), Ok(new)] if old != new && (old.contains('\n') || new.contains('\n')) => {
                self.add_lines(path, Some(&old), Some(&new));
            }
            _ => self.add(path.to_owned(), Some(&compacted(old)), Some(&compacted(new))),
        }
    }

    /// A last line break counts as an empty line after it, so that its loss shows.
    fn add_lines(&mut self, path: &str, old: Option<&str>, new: Option<&str>) {
        let [old, new] =
            [old, new].map(|text| Vec::from_iter(text.into_iter().flat_map(|it| it.split('\n'))));
        let has_lines = old.len().max(new.len()) > 1;
        let place = |at: usize| match path {
            _ if !has_lines => path.to_owned(),
            "" => format!("line {}", at + 1),
            _ => format!("{path}, line {}", at + 1),
        };
        self.add_edits(&old, &new, place);
    }

    fn add_edits<T: AsRef<str> + Ord>(&mut self, old: &[T], new: &[T], place: impl Fn(usize) -> String) {
        for (from, to) in edits(old, new) {
            let place = place(to.or(from).expect("an edit has a side"));
            self.add(place, from.map(|at| old[at].as_ref()), to.map(|at| new[at].as_ref()));
        }
    }

    fn add(&mut self, place: String, from: Option<&str>, to: Option<&str>) {
        let shown = |text: &str| escaped(text, &['\t']).into_owned();
        let [from, to] = match from.zip(to) {
            _ if from == to => return,
            Some((from, to)) if from.len().max(to.len()) > LONG_BYTES => {
                around_changes(from, to).map(|text| Some(shown(&text)))
            }
            _ => [from, to].map(|text| text.map(shown)),
        };
        self.0.push(Part { place, from, to });
    }
}

fn compacted(json: &str) -> String {
    String::from_utf8(compact(json)).expect("only ASCII was removed")
}

/// Both texts from shortly before their first difference until shortly after their last.
fn around_changes(old: &str, new: &str) -> [String; 2] {
    let start = same_bytes(old.as_bytes(), new.as_bytes()).saturating_sub(EXCERPT_CHARS);
    let [old_end, new_end] = ends_of_difference(old.as_bytes(), new.as_bytes());
    [(old, old_end), (new, new_end)].map(|(text, end)| {
        let (start, end) = (text.floor_char_boundary(start), text.ceil_char_boundary(end + EXCERPT_CHARS));
        let dots = |is_cut| if is_cut { "…" } else { "" };
        format!("{}{}{}", dots(start > 0), &text[start..end], dots(end < text.len()))
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn shown(old: impl ToString, new: impl ToString) -> Vec<String> {
        let parts = parts(Some(&old.to_string()), Some(&new.to_string())).into_iter();
        let side = |text: Option<String>| text.unwrap_or_else(|| "none".to_owned());
        parts.map(|Part { place, from, to }| format!("{place}: {} → {}", side(from), side(to))).collect()
    }

    #[test]
    fn every_field_item_and_line_is_named() {
        let old = json!({"a": {"list": [1, 2, 3], "old": 1}, "motd": "a\nb\nc", "n": 1});
        let new = json!({"a": {"list": [0, 1, 2, {"b": 4}]}, "motd": "a\nB\nc\n", "n": "1"});
        let expected = [
            "a.list[0]: none → 0",
            r#"a.list[3]: 3 → {"b":4}"#,
            "a.old: 1 → none",
            "motd, line 2: b → B",
            "motd, line 4: none → ",
            r#"n: 1 → "1""#,
        ];
        assert_eq!(shown(old, format!("{new:#}")), expected);
    }

    #[test]
    fn values_that_differ_have_a_part() {
        assert_eq!(shown(r#"{"a":1}"#, r#"{"a": 1}"#), [r#": {"a":1} → {"a": 1}"#]);
        assert_eq!(shown(r#""A\n""#, r#""\u0041\n""#), [r#": "A\n" → "\u0041\n""#]);
        assert_eq!(shown("a\r\n\x1b", "a\n\x1b"), [r"line 1: a\u000d → a"]);
        assert_eq!(shown(r#""a""#, "a"), [r#": "a" → a"#]);
    }

    #[test]
    fn a_long_line_loses_only_its_same_ends() {
        let (same, between) = ("é".repeat(1000), "x".repeat(1000));
        let [line] = &shown(format!("{same}1{between}3{same}"), format!("{same}2{between}4{same}"))[..]
        else {
            panic!("one part");
        };
        assert!(line.contains(&format!("é2{between}4é")) && !line.contains(&same), "{line}");
    }

    #[test]
    fn a_long_name_is_not_repeated_for_each_item() {
        let name = "n".repeat(10_000);
        let parts = shown(json!({&name: vec![1; 1000]}), json!({&name: vec![2; 1000]}));
        assert!(parts.len() == 1000 && parts.iter().all(|part| part.len() < 100));
        assert_eq!(shown("{}", json!({&name: 1})), [format!("{name}: none → 1")]);
    }
}
