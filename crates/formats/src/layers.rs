//! Merges the files of a release into one document.
//!
//! A *layer* is a file or a directory of files. Its objects merge with those of the earlier layers, anything else
//! replaces what they have, and `null` removes it. The first layer has nothing to remove, so there `null` is a value.
//!
//! The result is kept as keys such as `db/port`. An object is then all keys below its name, and no key is the parent of
//! another.

use std::collections::BTreeMap;
use std::collections::btree_map::Range;
use std::rc::Rc;

use bellwether_base::text::truncated;
use bellwether_client::Value;

use super::nested::{Nested, Style};
use super::{Entry, FileFormat, variable_name};

#[derive(Default)]
pub struct Layers {
    merged: BTreeMap<String, Setting>,
    /// The files of the layer that has not ended yet.
    layer: BTreeMap<String, Setting>,
    has_base: bool,
}

struct Setting {
    json: String,
    file: Rc<str>,
    line: Option<usize>,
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
        let has_variables = matches!(format, FileFormat::Env | FileFormat::DockerEnv);
        let variables = if has_variables { self.variables_in(folder) } else { BTreeMap::new() };

        let file: Rc<str> = file.into();
        for Entry { key: name, value, line, .. } in entries {
            let Value::Json(json) = value else { unreachable!("only dumps and JSON Lines have bytes") };
            let setting = Setting { json, file: file.clone(), line };
            let own = format!("{folder}{name}");
            let key =
                match variables.get(&name).filter(|_| !self.merged.contains_key(&own)).map(Vec::as_slice) {
                    Some([key]) => key.clone(),
                    Some([one, other, ..]) => {
                        return Err(format!(
                            "{}: {name} could stand for {one:?} or for {other:?}",
                            setting.place()
                        ));
                    }
                    _ => own,
                };
            self.add_key(key, setting)?;
        }
        Ok(())
    }

    /// The keys of the earlier layers in this folder, by the names of their variables.
    fn variables_in(&self, folder: &str) -> BTreeMap<String, Vec<String>> {
        let mut variables: BTreeMap<String, Vec<String>> = BTreeMap::new();
        for key in self
            .merged
            .range(folder.to_owned()..)
            .map(|(key, _)| key)
            .take_while(|key| key.starts_with(folder))
        {
            variables.entry(variable_name(&key[folder.len()..])).or_default().push(key.clone());
        }
        variables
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

    pub fn end_layer(&mut self) {
        for (key, setting) in std::mem::take(&mut self.layer) {
            let below: Vec<String> = children(&self.merged, &key).map(|(child, _)| child.clone()).collect();
            if setting.is_empty_object() && !below.is_empty() {
                continue;
            }
            for replaced in below.iter().map(String::as_str).chain(parents(&key)).chain([key.as_str()]) {
                self.merged.remove(replaced);
            }
            if !(self.has_base && setting.json == "null") {
                self.merged.insert(key, setting);
            }
        }
        self.has_base = true;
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

/// `a` and `a/b` for `a/b/c`.
fn parents(key: &str) -> impl Iterator<Item = &str> {
    key.match_indices('/').map(|(end, _)| &key[..end])
}

fn children<'a>(keys: &'a BTreeMap<String, Setting>, key: &str) -> Range<'a, String, Setting> {
    // `0` is the character after `/`.
    keys.range(format!("{key}/")..format!("{key}0"))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::{Objects, read};

    /// Each layer has files, each of which has a name, a folder and a text.
    fn merge(all: &[&[(&str, &str, &str)]]) -> Result<serde_json::Value, String> {
        let mut layers = Layers::default();
        for layer in all {
            for (file, folder, text) in *layer {
                let format = FileFormat::of(file.as_ref());
                layers.add(file, format, folder, read(format, text, Objects::Split)?)?;
            }
            layers.end_layer();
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
    fn a_variable_means_an_earlier_key_of_its_folder() {
        let base = [("web.yaml", "web/", "db: {host: a}"), ("x.yaml", "", "db_host: b\ndb: {host: c}")];
        let merged = merge(&[&base, &[("web.env", "web/", "DB_HOST=d\nNEW=1")]]).expect("valid");
        assert_eq!(merged["web"], json!({"db": {"host": "d"}, "NEW": 1}));
        let why = merge(&[&base, &[(".env", "", "\nDB_HOST=d")]]).expect_err("ambiguous");
        assert!(why.starts_with(".env: line 2: DB_HOST could stand for"), "{why}");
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
