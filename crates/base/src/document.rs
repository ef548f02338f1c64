//! Converts between the keys of a folder and one nested document: the key `db/port` is the field `port` of the field `db`.
//!
//! [`flatten`] finds the keys of a document, and [`Nesting`] the places of keys in one. Each takes one pass. Files,
//! templates and `/v1/tree` all use these two, so they agree on what a folder looks like.

use std::collections::BTreeMap;

use serde_json::value::RawValue;

use crate::json::{self, Tokens};
use crate::limits::MAX_KEY_BYTES;
use crate::text::truncated;

/// A value in a document that becomes one key. Arrays and empty objects are such values.
pub struct Leaf<'a> {
    pub key: &'a str,
    /// Where each name begins in the key. A name may contain a `/` itself, so the key alone does not tell.
    pub name_starts: &'a [usize],
    pub json: &'a str,
    /// The offset of its last name in the document.
    pub offset: usize,
}

/// The reason why JSON is no document. Offsets are those of names in the JSON.
#[derive(Debug, PartialEq, Eq)]
pub enum Mistake {
    NoObject,
    /// A name has half a character, such as `"\ud800"`.
    NoText {
        offset: usize,
    },
    /// An object has a name twice. Most programs would silently drop the first value.
    Twice {
        key: String,
        first: usize,
        offset: usize,
    },
}

/// Visits the leaves in the order of the document, with `prefix` before each key. `is_whole` can make an object a leaf,
/// by its key. The outer error is that of `visit`.
pub fn flatten<E>(
    document: &RawValue,
    prefix: &str,
    mut is_whole: impl FnMut(&str) -> bool,
    mut visit: impl FnMut(Leaf<'_>) -> Result<(), E>,
) -> Result<Result<(), Mistake>, E> {
    let mut tokens = Tokens::of(document);
    if tokens.next() != Some("{") {
        return Ok(Err(Mistake::NoObject));
    }

    // For each open object: where its names begin in the key, and the names so far with their offsets.
    let mut name_starts = vec![prefix.len()];
    let mut names = vec![BTreeMap::new()];
    let mut key = prefix.to_owned();
    while let Some((start, known)) = name_starts.last().zip(names.last_mut()) {
        if !json::has_next_part(&mut tokens) {
            name_starts.pop();
            names.pop();
            continue;
        }

        let offset = tokens.offset();
        let Some(name) = json::text_of(tokens.value()) else { return Ok(Err(Mistake::NoText { offset })) };
        key.replace_range(*start.., &name);
        if let Some(first) = known.insert(name, offset) {
            return Ok(Err(Mistake::Twice { key, first, offset }));
        }
        let colon = tokens.next();
        debug_assert_eq!(colon, Some(":"));

        // No node takes a longer key. Without this limit, the keys of a deep object would be far larger than its text.
        if json::has_fields(tokens.rest()) && key.len() <= MAX_KEY_BYTES && !is_whole(&key) {
            tokens.next();
            key.push('/');
            name_starts.push(key.len());
            names.push(BTreeMap::new());
        } else {
            visit(Leaf { key: &key, name_starts: &name_starts, json: tokens.value(), offset })?;
        }
    }
    Ok(Ok(()))
}

/// Places keys in a document. They must come in their order, in which all keys below `a/` follow each other. So a
/// document can be written while its keys are read.
#[derive(Default)]
pub struct Nesting {
    last: String,
    /// The lengths of the keys so far with which `last` begins, including its own. For example, `db-2` comes between
    /// `db` and `db/port`.
    beginnings: Vec<usize>,
    depth: usize,
}

/// The way from the previous key to the next one.
pub struct Place<'a> {
    /// The number of objects that end.
    pub closed: usize,
    /// The names of the objects that begin then, the outermost first.
    pub opened: Vec<&'a str>,
    /// The key's name in the innermost object.
    pub name: &'a str,
}

/// Two keys such as `db` and `db/port`, which no document can hold.
#[derive(Debug)]
pub struct ParentWithValue {
    parent: String,
    child: String,
}

impl Nesting {
    pub fn place<'a>(&mut self, key: &'a str) -> Result<Place<'a>, ParentWithValue> {
        assert!(self.beginnings.is_empty() || *self.last < *key, "keys come once each, and in their order");
        let same = self.last.bytes().zip(key.bytes()).take_while(|(one, other)| one == other).count();
        while self.beginnings.pop_if(|length| *length > same).is_some() {}
        if let Some(&length) = self.beginnings.last().filter(|length| key.as_bytes()[**length] == b'/') {
            return Err(ParentWithValue { parent: key[..length].to_owned(), child: key.to_owned() });
        }

        // The objects that both keys are in stay open.
        let shared = key.as_bytes()[..same].iter().filter(|byte| **byte == b'/').count();
        let mut opened = Vec::from_iter(key.split('/').skip(shared));
        let name = opened.pop().expect("a key has a name after each slash");
        let closed = self.depth - shared;

        self.depth = shared + opened.len();
        self.beginnings.push(key.len());
        key.clone_into(&mut self.last);
        Ok(Place { closed, opened, name })
    }

    /// The number of open objects inside the document.
    pub fn depth(&self) -> usize {
        self.depth
    }
}

impl ParentWithValue {
    /// `prefix` comes before both keys.
    pub fn describe(&self, prefix: &str) -> String {
        let [parent, child] = [&self.parent, &self.child].map(|key| format!("{prefix}{key}"));
        format!("{:?} has a value, and is also the parent of {:?}", truncated(&parent), truncated(&child))
    }
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;

    use super::*;

    fn leaves(json: &str) -> Result<Vec<String>, Mistake> {
        let mut leaves = Vec::new();
        let Ok(read) = flatten(
            serde_json::from_str(json).expect("JSON"),
            "p/",
            |key| key == "p/whole",
            |Leaf { key, name_starts, json, .. }| {
                leaves.push(format!("{key} {name_starts:?} {json}"));
                Ok::<_, Infallible>(())
            },
        );
        read.map(|()| leaves)
    }

    #[test]
    fn only_objects_with_fields_are_parents() {
        let json =
            r#"{"b": {"d/e": 1.00, "c": [{"x": 1}], "": { }}, "whole": {"x": 1, "x": 2}, "\u0061": null}"#;
        let expected = [
            "p/b/d/e [2, 4] 1.00",
            r#"p/b/c [2, 4] [{"x": 1}]"#,
            "p/b/ [2, 4] { }",
            r#"p/whole [2] {"x": 1, "x": 2}"#,
            "p/a [2] null",
        ];
        assert_eq!(leaves(json).expect("a document"), expected);
        assert_eq!(leaves("{}"), Ok(Vec::new()));
    }

    #[test]
    fn each_mistake_has_its_place() {
        assert_eq!(leaves("[1]"), Err(Mistake::NoObject));
        assert_eq!(leaves(r#"{"\ud800":1}"#), Err(Mistake::NoText { offset: 1 }));
        let twice = Mistake::Twice { key: "p/a".to_owned(), first: 1, offset: 13 };
        assert_eq!(leaves(r#"{"a":{"b":1},"a":{"c":1}}"#), Err(twice));
    }

    #[test]
    fn keys_share_their_objects_but_have_no_parent_with_a_value() {
        let mut nesting = Nesting::default();
        let places = ["", "a-b", "a//x", "a/b/c", "a/b/d", "a/é", "a/ü/f", "z"].map(|key| {
            let Place { closed, opened, name } = nesting.place(key).expect(key);
            format!("{closed} {opened:?} {name}")
        });
        let expected = [
            r#"0 [] "#,
            "0 [] a-b",
            r#"0 ["a", ""] x"#,
            r#"1 ["b"] c"#,
            "0 [] d",
            "1 [] é",
            r#"0 ["ü"] f"#,
            "2 [] z",
        ];
        assert_eq!(places, expected);

        assert!(nesting.place("z-2").is_ok());
        let refusal = nesting.place("z/port").err().expect("z has a value").describe("p/");
        assert_eq!(refusal, r#""p/z" has a value, and is also the parent of "p/z/port""#);
    }
}
