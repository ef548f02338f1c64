//! Merges the files of a release into one document.
//!
//! A *layer* is a file or a directory of files. Its objects merge with those of the earlier layers, anything else
//! replaces what they have, and `null` removes it. The first layer has nothing to remove, so there `null` is a value.
//!
//! The result is kept as keys such as `db/port`. An object is then all keys below its name, and no key is the parent of
//! another. A slash in a name also makes levels, so the fields `/api` and `/api/admin` look like a parent and its
//! child. In their files they are neighbours, so neither may replace the other.

mod spellings;

use std::collections::BTreeMap;
use std::collections::btree_map::Range;
use std::rc::Rc;

use bellwether_base::text::truncated;
use bellwether_client::Value;

use self::spellings::Spelling;
use super::nested::{Nested, Style};
use super::{Entry, FileFormat};

type Settings = BTreeMap<String, Setting>;

#[derive(Default)]
pub struct Layers {
    merged: Settings,
    /// The files of the layer that has not ended yet.
    layer: Settings,
    has_base: bool,
}

struct Setting {
    json: String,
    file: Rc<str>,
    line: Option<usize>,
    name: Name,
}

/// The way in which a file has written a key.
#[derive(Clone)]
struct Name {
    spelling: Spelling,
    /// Whether the file lists environment variables.
    is_variable: bool,
    /// The bytes of the key that are the folder of the file.
    folder_bytes: usize,
    /// The offsets of the slashes in the key that belong to a name.
    slashes: Vec<usize>,
}

impl Name {
    fn slashes_before(&self, end: usize) -> &[usize] {
        &self.slashes[..self.slashes.partition_point(|offset| *offset < end)]
    }
}

impl Setting {
    fn place(&self) -> String {
        self.line.map_or(self.file.to_string(), |line| format!("{}: line {line}", self.file))
    }

    fn is_empty_object(&self) -> bool {
        self.json == "{}"
    }
}

impl Layers {
    /// Adds a file to the current layer. Its names are below `folder`, which is empty or ends with `/`.
    pub fn add(
        &mut self,
        file: &str,
        format: FileFormat,
        folder: &str,
        entries: Vec<Entry>,
    ) -> Result<(), String> {
        assert!(folder.is_empty() || folder.ends_with('/'), "{folder:?} is no folder");
        let file: Rc<str> = file.into();
        for Entry { key, value, line, mut slashes_in_names, .. } in entries {
            let Value::Json(json) = value else { unreachable!("only dumps and JSON Lines have bytes") };
            if !format.is_nested() {
                slashes_in_names = parents(&key).map(str::len).collect();
            }
            let name = Name {
                spelling: Spelling::of(format, &key),
                is_variable: matches!(format, FileFormat::Env | FileFormat::DockerEnv),
                folder_bytes: folder.len(),
                slashes: slashes_in_names.iter().map(|offset| folder.len() + offset).collect(),
            };
            self.add_key(format!("{folder}{key}"), Setting { json, file: file.clone(), line, name })?;
        }
        Ok(())
    }

    /// The files of one layer have no order, so they must not contradict each other.
    fn add_key(&mut self, key: String, setting: Setting) -> Result<(), String> {
        for parent in parents(&key) {
            if self.layer.get(parent).is_some_and(Setting::is_empty_object) {
                self.layer.remove(parent);
            }
        }
        let child = children(&self.layer, &key).next();
        if child.is_some() && setting.is_empty_object() {
            return Ok(());
        }

        let mut same_or_parent =
            parents(&key).chain([key.as_str()]).filter_map(|key| self.layer.get_key_value(key));
        if let Some((other, its)) = same_or_parent.next().or(child) {
            let (place, key, other) = (setting.place(), truncated(&key), truncated(other));
            let what =
                if key == other { "is also set".to_owned() } else { format!("cannot be beside {other:?}") };
            return Err(format!("{place}: {key:?} {what} in {}", its.place()));
        }
        drop(same_or_parent);
        self.layer.insert(key, setting);
        Ok(())
    }

    pub fn end_layer(&mut self) -> Result<(), String> {
        self.unite_spellings()?;
        for (key, mut setting) in std::mem::take(&mut self.layer) {
            if setting.is_empty_object() && children(&self.merged, &key).next().is_some() {
                continue;
            }

            let below = children(&self.merged, &key).map(|(child, _)| child.as_str());
            let related = Vec::from_iter(below.chain(parents(&key)).chain([key.as_str()]).map(str::to_owned));
            for (other, replaced) in related.iter().filter_map(|other| self.merged.remove_entry(other)) {
                if rests_on_slash((&key, &setting), (&other, &replaced)) {
                    return Err(format!(
                        "{}: {:?} would replace {:?} of {}, but only because a / in a name makes levels; rename one of them, or \
                         write both with the same objects",
                        setting.place(),
                        truncated(&key),
                        truncated(&other),
                        replaced.place()
                    ));
                }
                if other == key && replaced.name.spelling > setting.name.spelling {
                    setting.name = replaced.name;
                }
            }
            if !(self.has_base && setting.json == "null") {
                self.merged.insert(key, setting);
            }
        }
        self.has_base = true;
        Ok(())
    }

    /// The merged document as JSON, or `None` if it has no key.
    pub fn document(&self) -> Option<String> {
        assert!(self.layer.is_empty(), "the last layer has not ended");
        let (mut nested, mut text) = (Nested::new(Style::Json, false), String::new());
        for (key, setting) in &self.merged {
            nested.add(key, &setting.json, &mut text).expect("no key is the parent of another");
        }
        nested.end(&mut text);
        (!self.merged.is_empty()).then_some(text)
    }
}

/// Whether a setting replaces an earlier one although neither is in the other, as their files have written them.
fn rests_on_slash((key, later): (&str, &Setting), (other, earlier): (&str, &Setting)) -> bool {
    if earlier.is_empty_object() && other.len() < key.len() {
        return false;
    }
    // A format without objects has no other way to name `db/port`.
    if key == other && (later.name.spelling != Spelling::Path || earlier.name.spelling != Spelling::Path) {
        return false;
    }
    // Both keys must consist of the same names, up to and including the slash that follows the shorter one.
    let end = key.len().min(other.len()) + 1;
    later.name.slashes_before(end) != earlier.name.slashes_before(end)
}

/// `a` and `a/b` for `a/b/c`.
fn parents(key: &str) -> impl Iterator<Item = &str> {
    key.match_indices('/').map(|(end, _)| &key[..end])
}

fn children<'a>(keys: &'a Settings, key: &str) -> Range<'a, String, Setting> {
    // `0` is the character after `/`.
    keys.range(format!("{key}/")..format!("{key}0"))
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use proptest::collection::{btree_map, vec};
    use proptest::prelude::*;
    use serde_json::{Value as Json, json};

    use super::*;
    use crate::tests::seeded_runner;
    use crate::{Objects, read};

    /// Each layer has files, each of which has a name, a folder and a text.
    pub(super) fn merge(all: &[&[(&str, &str, &str)]]) -> Result<serde_json::Value, String> {
        let mut layers = Layers::default();
        for layer in all {
            for (file, folder, text) in *layer {
                let format = FileFormat::of(file.as_ref());
                layers.add(
                    file,
                    format,
                    folder,
                    read(format, text, Objects::Split).map_err(|error| error.to_string())?,
                )?;
            }
            layers.end_layer()?;
        }
        Ok(layers.document().map_or(json!(null), |text| serde_json::from_str(&text).expect("JSON")))
    }

    #[test]
    fn objects_merge_and_anything_else_replaces() {
        let base = "a: {x: 1, y: 2}\nb: {x: 1}\nc: 1\nd: [1, 2]\ne: {x: 1}\nf: {x: 1}\ng: null";
        let over = "a: {y: 3}\nb: 5\nc: {x: 1}\nd: [3]\ne: null\nf: {}\nh: null";
        let expected =
            json!({"a": {"x": 1, "y": 3}, "b": 5, "c": {"x": 1}, "d": [3], "f": {"x": 1}, "g": null});
        assert_eq!(merge(&[&[("a.yaml", "", base)], &[("b.yaml", "", over)]]), Ok(expected));
        assert_eq!(merge(&[&[("a.yaml", "", "a: 1")], &[("b.yaml", "", "a: null")]]), Ok(json!(null)));
    }

    #[test]
    fn a_slash_in_a_name_replaces_no_other_name() {
        let two = |base, later| merge(&[&[("a.yaml", "", base)], &[("b.yaml", "", later)]]);
        for (one, other) in [("/api: 1", "/api/admin: 2"), ("a/b: 1", "a: null"), ("a: {b: 1}", "a/b: 2")] {
            let why = two(one, other).expect_err(one);
            assert!(why.contains("would replace") && why.contains("a.yaml: line 1"), "{why}");
        }

        assert_eq!(two("a/b: {c: 1}", "a/b: 2"), Ok(json!({"a": {"b": 2}})));
        assert_eq!(two("a: {b/c: 1}", "a: 2"), Ok(json!({"a": 2})));
        let flat = |text| merge(&[&[("a.yaml", "", "a: {b: 1}")], &[("b.properties", "", text)]]);
        assert_eq!(flat("a/b=2"), Ok(json!({"a": {"b": 2}})));
        assert!(flat("a/b/c=2").is_err());
    }

    /// The merge by the names in the documents, which knows nothing of slashes.
    fn merge_by_names(base: &mut Json, layer: &Json) {
        let Some(fields) = layer.as_object() else { return layer.clone_into(base) };
        if !base.is_object() {
            *base = json!({});
        }
        for (name, value) in fields {
            match value {
                Json::Null => drop(base.as_object_mut().expect("an object").remove(name)),
                value => merge_by_names(&mut base[name], value),
            }
        }
    }

    /// The keys and values of a document, in order, but without empty objects.
    fn settings(document: &Json) -> Vec<(String, Value)> {
        let text = if document.is_null() { "{}".to_owned() } else { document.to_string() };
        let entries = read(FileFormat::Json, &text, Objects::Split).expect("a document");
        entries
            .into_iter()
            .map(|it| (it.key, it.value))
            .filter(|(_, value)| value.as_bytes() != b"{}")
            .collect()
    }

    fn any_document() -> impl Strategy<Value = Json> {
        let object = |values| {
            btree_map("a|b|a/b|/a|a/|b/a/b|a.b|A_B|", values, 0..3).prop_map(Json::from_iter).boxed()
        };
        let leaf = prop_oneof![1 => Just(Json::Null), 1 => Just(json!([{}])), 6 => any::<u32>().prop_map(Json::from)];
        object(leaf.prop_recursive(2, 8, 3, object).boxed())
    }

    #[test]
    fn the_folder_has_the_settings_of_any_merge_unless_it_is_refused() {
        let (accepted, refused) = (Cell::new(0), Cell::new(0));
        let outcome = seeded_runner(3000).run(&vec(any_document(), 2..4), |documents| {
            let texts = Vec::from_iter(documents.iter().map(Json::to_string));
            let files = Vec::from_iter(texts.iter().map(|text| [("a.json", "", text.as_str())]));
            let Ok(merged) = merge(&Vec::from_iter(files.iter().map(|file| &file[..]))) else {
                // Only a slash can make documents ambiguous.
                prop_assert!(texts.concat().contains('/'));
                refused.update(|count| count + 1);
                return Ok(());
            };
            accepted.update(|count| count + 1);

            let mut expected = documents[0].clone();
            documents[1..].iter().for_each(|layer| merge_by_names(&mut expected, layer));
            prop_assert_eq!(settings(&merged), settings(&expected));
            Ok(())
        });
        outcome.expect("no setting is lost");
        assert!(accepted.get() > 1500 && refused.get() > 50, "{accepted:?} {refused:?}");
    }

    #[test]
    fn files_of_one_layer_must_agree() {
        for (one, other) in [("db: {a: 1}", "a: 2"), ("db: 1", "a: 2"), ("db: {a: {b: 1}}", "a: 2")] {
            let why = merge(&[&[("x.yaml", "", one), ("db.yaml", "db/", other)]]).expect_err(one);
            assert!(why.starts_with("db.yaml: line 1") && why.ends_with("x.yaml: line 1"), "{why}");
        }
        let merged = merge(&[&[("x.yaml", "", "db: {}"), ("db.yaml", "db/", "a: 2")]]);
        assert_eq!(merged, Ok(json!({"db": {"a": 2}})));
    }
}
