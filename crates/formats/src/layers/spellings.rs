//! Finds the settings that files of different kinds spell differently.
//!
//! `db: {port: 1}` in YAML, `db.port=1` in `.properties` and `DB_PORT=1` in `.env` all give a program the variable
//! `DB_PORT`, so they are one setting. It gets the value of the later layer, and the key of the spelling that tells
//! most. So the order of the layers does not change which keys exist.
//!
//! Names in files of one kind are compared exactly, because their authors may well mean `a.b` and `a-b` to differ.

use std::collections::{BTreeMap, BTreeSet};

use bellwether_base::text::truncated;

use super::{Layers, Name, Setting, Settings};
use crate::{FileFormat, variable_name};

/// From the spelling that tells least about a key to the one that tells most.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Spelling {
    /// `DB_PORT`
    Variable,
    /// `db.port`, or any other name in a format without objects.
    Property,
    /// `db/port`, from nested objects.
    Path,
}

impl Spelling {
    pub(super) fn of(format: FileFormat, name: &str) -> Self {
        match format {
            _ if format.is_nested() => Self::Path,
            FileFormat::Env | FileFormat::DockerEnv if name == variable_name(name) => Self::Variable,
            _ => Self::Property,
        }
    }

    /// The form that a name in this spelling shares with the other names of its setting.
    fn common_form(self, name: &str) -> String {
        // As variables, all Japanese names of one length would be alike.
        let beyond_ascii = name.chars().filter(|c| self == Self::Property && !c.is_ascii());
        variable_name(name).chars().chain(beyond_ascii).collect()
    }
}

#[derive(Clone, Copy)]
struct Found<'a> {
    key: &'a str,
    setting: &'a Setting,
    /// Whether it is in the layer that ends.
    is_new: bool,
}

/// A key of the layer that stands for another key of the earlier layers.
struct Match {
    later: String,
    earlier: String,
    is_earlier_precise: bool,
}

impl Layers {
    /// Gives each setting of the layer and its match in the earlier layers one key.
    pub(super) fn unite_spellings(&mut self) -> Result<(), String> {
        for Match { later, earlier, is_earlier_precise } in self.matches()? {
            if is_earlier_precise {
                let name = self.merged[&earlier].name.clone();
                let setting = Setting { name, ..self.layer.remove(&later).expect("it was found there") };
                self.add_key(earlier, setting)?;
            } else {
                self.merged.remove(&earlier);
            }
        }
        Ok(())
    }

    fn matches(&self) -> Result<Vec<Match>, String> {
        let mut matches = Vec::new();
        let mut earlier_of = BTreeMap::new();
        let mut later_of = BTreeMap::new();
        self.each_pair(|vague, precise| {
            let (later, earlier) = if vague.is_new { (vague, precise) } else { (precise, vague) };
            // A key that both have means itself, and nothing else.
            let is_taken = self.merged.contains_key(later.key) || self.layer.contains_key(earlier.key);
            // One layer may well have both `http_proxy` and `HTTP_PROXY` in a file, or `HOST` in `db.env` and `DB_HOST`.
            let may_differ = later.setting.file == earlier.setting.file
                || precise.setting.name.spelling <= vague.setting.name.spelling;
            if !later.is_new || (earlier.is_new && may_differ) {
                return Ok(());
            } else if earlier.is_new {
                return Err(conflict(later, "is the same setting as", earlier));
            }
            // A later `http_proxy` is a variable of its own beside `HTTP_PROXY`.
            let is_other_variable = precise.is_new
                && precise.setting.name.is_variable
                && precise.setting.name.folder_bytes == vague.setting.name.folder_bytes;
            // A name with a slash can meet the same key in two folders.
            if is_taken || is_other_variable || earlier_of.get(later.key) == Some(&earlier.key) {
                return Ok(());
            }

            if vague.key.contains('[') && !precise.key.contains('[') && precise.setting.json.starts_with('[')
            {
                let why = conflict(vague, "is an item of the list", precise);
                return Err(why + "; a layer replaces a list as a whole, so write it in the same way in both");
            }
            for (one, other, known) in [(later, earlier, &mut earlier_of), (earlier, later, &mut later_of)] {
                if let Some(first) = known.insert(one.key, other.key) {
                    let name = &one.key[one.setting.name.folder_bytes..];
                    let [name, first, other] = [name, first, other.key].map(truncated);
                    return Err(format!(
                        "{}: {name} could stand for {first:?} or for {other:?}",
                        one.setting.place()
                    ));
                }
            }
            let [later, earlier] = [later.key, earlier.key].map(str::to_owned);
            matches.push(Match { later, earlier, is_earlier_precise: vague.is_new });
            Ok(())
        })?;
        Ok(matches)
    }

    /// Visits each name of a format without objects with each key in its folder that spells it more precisely.
    fn each_pair<'a>(
        &'a self,
        mut visit: impl FnMut(Found<'a>, Found<'a>) -> Result<(), String>,
    ) -> Result<(), String> {
        let scope =
            |found: &Found<'a>| (&found.key[..found.setting.name.folder_bytes], found.setting.name.spelling);
        let scopes = BTreeSet::from_iter(self.below("").map(|found| scope(&found)));
        for (folder, spelling) in scopes.into_iter().filter(|(_, spelling)| *spelling != Spelling::Path) {
            let mut names: BTreeMap<String, Vec<Found<'_>>> = BTreeMap::new();
            let mut lists = BTreeMap::new();
            for found in self.below(folder).filter(|found| scope(found) == (folder, spelling)) {
                let name = &found.key[folder.len()..];
                names.entry(spelling.common_form(name)).or_default().push(found);
                // Spring writes a list as `hosts[0]=a`. One item of each layer is enough to notice that.
                lists.extend(
                    name.split_once('[').map(|(list, _)| ((spelling.common_form(list), found.is_new), found)),
                );
            }

            // The folder of `db.env` tells that `DB_HOST` is `db/HOST`.
            let tells_more = |name: &Name| name.spelling > spelling || name.folder_bytes > folder.len();
            for precise in self.below(folder).filter(|found| tells_more(&found.setting.name)) {
                let name = spelling.common_form(&precise.key[folder.len()..]);
                let same = names.get(&name).into_iter().flatten();
                let item =
                    lists.get(&(name, !precise.is_new)).filter(|_| precise.setting.json.starts_with('['));
                same.chain(item).try_for_each(|vague| visit(*vague, precise))?;
            }
        }
        Ok(())
    }

    /// The settings of all layers in a folder.
    fn below<'a>(&'a self, folder: &'a str) -> impl Iterator<Item = Found<'a>> {
        let of = move |settings: &'a Settings, is_new| {
            let settings =
                settings.range(folder.to_owned()..).take_while(move |(key, _)| key.starts_with(folder));
            settings.map(move |(key, setting)| Found { key, setting, is_new })
        };
        of(&self.merged, false).chain(of(&self.layer, true))
    }
}

fn conflict(one: Found<'_>, relation: &str, other: Found<'_>) -> String {
    let [key, other_key] = [one.key, other.key].map(truncated);
    format!("{}: {key:?} {relation} {other_key:?} in {}", one.setting.place(), other.setting.place())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::super::tests::merge;

    /// Each file is a layer.
    fn stack(files: &[(&str, &str)]) -> Result<serde_json::Value, String> {
        let layers = Vec::from_iter(files.iter().map(|(name, text)| [(*name, "", *text)]));
        merge(&Vec::from_iter(layers.iter().map(|layer| &layer[..])))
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
    fn the_folder_of_a_file_is_part_of_the_name() {
        for (inner, outer, key) in [
            (("db.env", "db/", "HOST=1"), (".env", "", "DB_HOST=2"), "HOST"),
            (("db.properties", "db/", "host=1"), ("a.properties", "", "db.host=2"), "host"),
            (("db.env", "db/", "HOST=1"), ("a.properties", "", "db.host=2"), "HOST"),
            (("db.env", "db/", "HOST=1"), ("a.properties", "", "db/host=2"), "HOST"),
        ] {
            assert_eq!(merge(&[&[inner], &[outer]]), Ok(json!({"db": {key: 2}})), "{outer:?}");
            assert_eq!(merge(&[&[outer], &[inner]]), Ok(json!({"db": {key: 1}})), "{outer:?}");
        }
        let one_layer = merge(&[&[("db.env", "db/", "HOST=1"), (".env", "", "DB_HOST=2")]]);
        assert_eq!(one_layer, Ok(json!({"db": {"HOST": 1}, "DB_HOST": 2})));
    }

    #[test]
    fn the_later_layer_gives_the_value_and_the_most_precise_spelling_the_key() {
        let spellings = [("a.env", "DB_PORT=N"), ("a.properties", "db.port=N"), ("a.yaml", "db: {port: N}")];
        for order in (0..27).map(|number| [number % 3, number / 3 % 3, number / 9]) {
            let texts = [0, 1, 2].map(|at| spellings[order[at]].1.replace('N', &at.to_string()));
            let files = [0, 1, 2].map(|at| (spellings[order[at]].0, texts[at].as_str()));
            let expected = [json!({"DB_PORT": 2}), json!({"db.port": 2}), json!({"db": {"port": 2}})];
            assert_eq!(
                stack(&files).as_ref(),
                Ok(&expected[order.into_iter().max().expect("three")]),
                "{files:?}"
            );
        }
        assert_eq!(stack(&[("a.properties", "a.b=1\nc=1"), ("b.yaml", "a: {b: null}")]), Ok(json!({"c": 1})));
    }

    #[test]
    fn names_that_are_only_alike_stay_apart() {
        for (files, expected) in [
            ([("a.properties", "a.b=1"), ("b.properties", "a-b=2")], json!({"a.b": 1, "a-b": 2})),
            ([("a.yaml", "住所: 1"), ("b.properties", "名前=2")], json!({"住所": 1, "名前": 2})),
            ([("a.env", "A=1"), ("b.env", "a=2")], json!({"A": 1, "a": 2})),
            ([("a.env", "a=1\nA=1"), ("b.env", "A=2")], json!({"a": 1, "A": 2})),
            ([("a.yaml", "a_b: 1\na: {b: 1}"), ("b.properties", "a_b=2")], json!({"a_b": 2, "a": {"b": 1}})),
        ] {
            assert_eq!(stack(&files), Ok(expected));
        }
    }

    #[test]
    fn ambiguity_is_refused_in_both_orders() {
        for (one, other, says) in [
            ("a_b: 1\na: {b: 1}", "a.b=2", "could stand for"),
            ("a: {b: 1}", "a.b=2\na-b=3", "could stand for"),
            ("a: {b: [1]}", "a.b[0]=2", "is an item of the list"),
        ] {
            let files = [("a.yaml", one), ("b.properties", other)];
            for files in [files, [files[1], files[0]]] {
                assert!(stack(&files).is_err_and(|why| why.contains(says)), "{files:?}");
            }
        }
        let why =
            merge(&[&[("a.yaml", "", "a: {b: 1}"), ("a.properties", "", "a.b=2")]]).expect_err("no order");
        assert_eq!(why, r#"a.properties: line 1: "a.b" is the same setting as "a/b" in a.yaml: line 1"#);
    }
}
