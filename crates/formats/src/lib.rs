//! The formats of the files of `export` and `import`.
//!
//! | format | the keys `db/host` and `db/port` |
//! |---|---|
//! | JSON | `{"db":{"host":"a","port":1}}` |
//! | JSON Lines | `{"key":"db/host","value":"a"}` and `{"key":"db/port","value":1}` |
//! | YAML | as JSON |
//! | .env | `DB_HOST=a` and `DB_PORT=1` |
//! | Docker's .env | the same, but never with quotes |
//! | .properties | `db/host=a` and `db/port=1` |
//!
//! JSON Lines keep every value exactly, and a file of any size needs little memory. The other formats are for
//! people and for other programs. They cannot tell the text `a` from the JSON value `"a"`. [`Losses`] finds
//! what a format does not keep. An import also reads TOML and [`dumps`], and [`Kinds`] keeps plain text plain.
#![allow(clippy::disallowed_methods, clippy::disallowed_types, reason = "it runs outside of a node")]

mod docker;
pub mod dumps;
mod env;
#[cfg(test)]
mod fuzz;
pub mod json;
mod kinds;
mod layers;
mod losses;
mod nested;
pub mod properties;
pub mod secrets;
mod toml;
mod unfinished;
mod writer;
mod yaml;
mod yaml_documents;

use std::borrow::Cow;
use std::fmt::{self, Display, Formatter};
use std::io::BufRead;
use std::path::Path;

use bellwether_client::{KeyValue, Value};
use clap::ValueEnum;
use serde_json::value::RawValue;

pub use self::env::{Names as VariableNames, name_of as variable_name, variable_name_with_case};
pub use self::kinds::{Kinds, is_json_string, is_null, is_plain_text};
pub use self::layers::Layers;
pub use self::losses::Losses;
use self::nested::Lines;
pub use self::writer::Writer;
pub use self::yaml_documents::{notes as notes_on_yaml, yaml_names_without_value};
use bellwether_base::limits::{MAX_KEY_BYTES, MAX_VALUE_BYTES};
use bellwether_base::problem::Problem;

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum FileFormat {
    /// One object with the keys below `a/` in its field `a`
    Json,
    /// One object with `key` and `value` in each line. Keeps every value exactly
    Jsonl,
    /// As json, but in YAML
    Yaml,
    /// NAME=value in each line, with quotes as for a shell
    Env,
    /// As env, but without quotes, for `docker run --env-file`
    DockerEnv,
    /// name=value in each line, as Java reads it
    Properties,
    /// As json, but in TOML
    Toml,
}

impl FileFormat {
    /// The formats of an export. TOML is only read, because it has no null.
    pub const WRITTEN: [Self; 6] =
        [Self::Json, Self::Jsonl, Self::Yaml, Self::Env, Self::DockerEnv, Self::Properties];

    /// The format that an export writes to a file of this format.
    pub fn as_written(self) -> Self {
        if self == Self::Toml { Self::Json } else { self }
    }

    /// Whether its objects stand for several keys.
    pub fn is_nested(self) -> bool {
        matches!(self, Self::Json | Self::Yaml | Self::Toml)
    }

    pub fn name(self) -> String {
        self.to_possible_value().map(|value| value.get_name().to_owned()).unwrap_or_default()
    }

    /// The format that the name of a file stands for, such as `keys.yml` or `.env.local`. Other names stand for
    /// JSON.
    pub fn of(file: &Path) -> Self {
        let name = file.file_name().unwrap_or_default().to_string_lossy().to_lowercase();
        let ending = if name.starts_with(".env") { Some("env") } else { name.rsplit('.').next() };
        ending.and_then(Self::of_ending).unwrap_or(Self::Json)
    }

    /// The format of the files whose names end with a dot and this text.
    pub fn of_ending(ending: &str) -> Option<Self> {
        Some(match ending.to_lowercase().as_str() {
            "json" => Self::Json,
            "env" => Self::Env,
            "jsonl" | "ndjson" => Self::Jsonl,
            "yaml" | "yml" => Self::Yaml,
            "properties" => Self::Properties,
            "toml" => Self::Toml,
            _ => return None,
        })
    }
}

/// A key in a file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    pub key: String,
    pub value: Value,
    /// The line of the file, if the format provides it.
    pub line: Option<usize>,
    /// Whether the file says that the key had a lease.
    pub is_leased: bool,
    /// In a file with nested objects, the offsets of the key's slashes that belong to a name, as in `/api`. The others
    /// lead from an object to its field.
    pub slashes_in_names: Vec<usize>,
}

impl Entry {
    pub fn new(key: String, value: Value, line: usize) -> Self {
        Self { key, value, line: Some(line), is_leased: false, slashes_in_names: Vec::new() }
    }

    /// Refuses a key or a value that no node would take. The key gets a prefix of this length.
    pub fn check_size(&self, prefix_bytes: usize) -> Result<(), String> {
        let (key, value) = (prefix_bytes + self.key.len(), self.value.as_bytes().len());
        if !(1..=MAX_KEY_BYTES).contains(&key) {
            return Err(format!("a key has 1 to {MAX_KEY_BYTES} bytes, and this one {key}"));
        }
        if value > MAX_VALUE_BYTES {
            return Err(format!("the value has {value} bytes; the maximum is {MAX_VALUE_BYTES}"));
        }
        Ok(())
    }

    /// A message about this entry, with its line and its key.
    pub fn describe(&self, why: &str) -> String {
        /// An error does not repeat longer keys.
        const SHOWN: usize = 100;
        let line = self.line.map(|line| format!("line {line}: ")).unwrap_or_default();
        let key: String = self.key.chars().take(SHOWN).collect();
        format!("{line}{key:?}: {why}")
    }
}

/// The text of a file. An error names the line and the encoding.
pub fn decode(bytes: &[u8]) -> Result<Cow<'_, str>, String> {
    let text = bellwether_base::text::decode(bytes)?;
    // No format allows a zero byte, and names with them would look right in a terminal.
    let Some((before, _)) = text.split_once('\0') else { return Ok(text) };
    let line = before.matches('\n').count() + 1;
    Err(format!("line {line}: it has a zero byte, like UTF-16 without a byte-order mark; save it as UTF-8"))
}

/// The way in which the objects of a JSON or YAML file become keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Objects {
    /// Each field is a key.
    Split,
    /// Each field is a key, but an object with a name such as `prometheus.io/scrape` stays one value. In a key, that
    /// name would look like two.
    KeepNames,
    Whole,
}

impl Objects {
    fn of(is_flat: bool) -> Self {
        if is_flat { Self::Whole } else { Self::Split }
    }
}

/// The reason why a file cannot be read. It names the line.
#[derive(Debug, PartialEq, Eq)]
pub enum ReadError {
    /// The file has several documents, and none was chosen. `advice` is for a command that can choose one.
    SeveralDocuments {
        why: String,
        advice: String,
    },
    Invalid(String),
}

impl From<String> for ReadError {
    fn from(why: String) -> Self {
        Self::Invalid(why)
    }
}

impl Display for ReadError {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self {
            Self::SeveralDocuments { why, advice } => write!(f, "{why}; {advice}"),
            Self::Invalid(why) => f.write_str(why),
        }
    }
}

/// Reads all keys of a file.
pub fn read(format: FileFormat, text: &str, objects: Objects) -> Result<Vec<Entry>, ReadError> {
    read_document(format, text, objects, None, &mut |_| false)
}

/// `document` chooses a part of a file that has several, from 1. `is_value` can keep an object whole, by its name.
pub fn read_document(
    format: FileFormat,
    text: &str,
    objects: Objects,
    document: Option<usize>,
    is_value: &mut dyn FnMut(&str) -> bool,
) -> Result<Vec<Entry>, ReadError> {
    unfinished::refuse_text(format, text)?;
    let entries = match format {
        FileFormat::Properties => properties::read(text, document),
        FileFormat::Json => {
            nested::read(text, &Lines::of(text), objects, is_value).map_err(ReadError::Invalid)
        }
        FileFormat::Yaml => yaml_documents::to_json(text, document)
            .and_then(|(json, lines)| Ok(nested::read(&json, &lines, objects, is_value)?)),
        FileFormat::Toml => toml::to_json(text)
            .and_then(|(json, lines)| nested::read(&json, &lines, objects, is_value))
            .map_err(ReadError::Invalid),
        FileFormat::Env => env::read(&with_line_feeds(text)).map_err(ReadError::Invalid),
        FileFormat::DockerEnv => docker::read(&with_line_feeds(text)).map_err(ReadError::Invalid),
        FileFormat::Jsonl => return read_lines(text.as_bytes()).map(|entry| Ok(entry?)).collect(),
    };
    unfinished::refuse_sops(text, entries.as_deref().ok())?;
    entries
}

fn no_such_document(number: usize, documents: usize) -> String {
    format!("there is no document {number}: the file has {documents}, not counting empty ones")
}

/// The text as if it had been saved with line feeds. In a file that has those, a carriage return is part of a value.
fn with_line_feeds(text: &str) -> Cow<'_, str> {
    match (text.matches('\n').count(), text.matches("\r\n").count()) {
        (0, _) => text.replace('\r', "\n").into(),
        (all, windows) if all == windows => text.replace("\r\n", "\n").into(),
        _ => text.into(),
    }
}

/// Reads JSON Lines one by one.
pub fn read_lines(from: impl BufRead) -> impl Iterator<Item = Result<Entry, String>> {
    from.split(b'\n').enumerate().filter_map(|(index, line)| {
        let line = line.map_err(|error| error.to_string());
        let entry = line.and_then(|line| read_line(&line, index + 1));
        // The parser sees only one line, so its own number is always 1.
        let at_line =
            |why: String| format!("line {}: {}", index + 1, why.replace(" at line 1 column ", " at column "));
        entry.map_err(at_line).transpose()
    })
}

fn read_line(bytes: &[u8], line: usize) -> Result<Option<Entry>, String> {
    let decoded = decode(bytes).map_err(|why| why.replacen("line 1: ", "", 1))?;
    let text = decoded.trim();
    if text.is_empty() {
        return Ok(None);
    }
    if !text.starts_with('{') {
        unfinished::refuse_text(FileFormat::Jsonl, text).map_err(|why| why.replacen("line 1: ", "", 1))?;
    }
    if let Some(row) = dumps::read_line(text, line) {
        return row.map(Some);
    }
    let read = KeyValue::from_json(text).map_err(|error| match serde_json::from_str::<&RawValue>(text) {
        _ if text.starts_with('[') => {
            "JSON Lines have one object in each line, and no array around them".to_owned()
        }
        _ if text.contains("}\r") => {
            "the line ends are carriage returns; save the file with line feeds".to_owned()
        }
        Ok(_) => error.to_string(),
        Err(syntax) => json::cause(text, &syntax),
    })?;
    let key = read.key.as_str().ok_or("only clients of etcd can write a key that is not text")?;
    Ok(Some(Entry { is_leased: read.lease.is_some(), ..Entry::new(key.to_owned(), read.value, line) }))
}

/// The JSON value of an unquoted scalar, as in YAML: numbers, `true`, `false` and `null` stand for themselves, and
/// everything else is a string.
fn unquoted(text: &str) -> Value {
    let is_number = text.starts_with(|c: char| c == '-' || c.is_ascii_digit());
    match Value::json(text) {
        Ok(value) if (is_number && text == text.trim()) || matches!(text, "true" | "false" | "null") => value,
        _ => Value::string(text),
    }
}

/// The value of a string in an untyped format. It is a number only if programs print it with the same digits.
fn typed(text: &str) -> Value {
    let value = unquoted(text);
    if is_inexact(&value) { Value::string(text) } else { value }
}

/// Whether this is a number that a program will not print as it is written, such as `3.10`, `12e3456` or an id with 20
/// digits. Most programs read numbers as floating point.
fn is_inexact(value: &Value) -> bool {
    /// Python prints smaller ones with an exponent.
    const MIN_PLAIN: f64 = 0.0001;
    const MAX_EXACT_INTEGER: f64 = (1_u64 << 53) as f64;
    let Value::Json(text) = value else { return false };
    let is_exact = |number: f64| {
        (number == 0.0 || (MIN_PLAIN..=MAX_EXACT_INTEGER).contains(&number.abs()))
            && number.to_string() == *text
            && text != "-0"
    };
    text.parse().is_ok_and(|number| !is_exact(number))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use bellwether_client::Key;
    use proptest::prelude::*;
    use proptest::test_runner::{Config, RngSeed, TestRunner};

    use super::*;

    fn write(format: FileFormat, is_flat: bool, keys: &BTreeMap<String, Value>) -> Result<String, Problem> {
        let (mut writer, mut text) = (Writer::new(format, is_flat), String::new());
        for (key, value) in keys {
            writer.add(&Key::from(key.as_str()), value, None, &mut text)?;
        }
        writer.end(&mut text);
        Ok(text)
    }

    fn read_back(format: FileFormat, is_flat: bool, text: &str) -> BTreeMap<String, Value> {
        let entries = read(format, text, Objects::of(is_flat)).unwrap_or_else(|why| panic!("{why}:\n{text}"));
        entries.into_iter().map(|entry| (entry.key, entry.value)).collect()
    }

    fn keys(keys: &[(&str, &str)]) -> BTreeMap<String, Value> {
        keys.iter().map(|(key, json)| ((*key).to_owned(), Value::Json((*json).to_owned()))).collect()
    }

    #[test]
    fn names_of_files_say_their_format() {
        for (name, format) in [
            ("a/keys.json", FileFormat::Json),
            ("keys", FileFormat::Json),
            ("KEYS.YML", FileFormat::Yaml),
            ("keys.ndjson", FileFormat::Jsonl),
            (".env", FileFormat::Env),
            (".env.local", FileFormat::Env),
            ("prod.env", FileFormat::Env),
        ] {
            assert_eq!(FileFormat::of(Path::new(name)), format, "{name}");
        }
    }

    #[test]
    fn files_look_as_people_write_them() {
        let keys =
            keys(&[("db/host", "\"a b\""), ("db/ports/1", "5432"), ("db/ports/2", "null"), ("on", "1.00")]);
        let text = |format| write(format, false, &keys).expect("text");
        assert_eq!(
            text(FileFormat::Json),
            "{\n  \"db\": {\n    \"host\": \"a b\",\n    \"ports\": {\n      \"1\": 5432,\n      \"2\": null\n    }\n  },\n  \"on\": 1.00\n}\n"
        );
        assert_eq!(
            text(FileFormat::Yaml),
            "db:\n  host: \"a b\"\n  ports:\n    \"1\": 5432\n    \"2\": null\n\"on\": 1.00\n"
        );
        assert_eq!(text(FileFormat::Env), "DB_HOST='a b'\nDB_PORTS_1=5432\nON=1.00\n");
        assert_eq!(text(FileFormat::DockerEnv), "DB_HOST=a b\nDB_PORTS_1=5432\nON=1.00\n");
        assert!(text(FileFormat::Jsonl).starts_with("{\"key\":\"db/host\",\"value\":\"a b\"}\n"));
        for format in [FileFormat::Json, FileFormat::Yaml] {
            assert_eq!(write(format, false, &BTreeMap::new()).expect("text"), "{}\n");
        }
    }

    #[test]
    fn a_key_cannot_be_a_value_and_a_parent_at_once() {
        let keys = keys(&[("a", "1"), ("a-b", "2"), ("a/b", "3")]);
        for format in [FileFormat::Json, FileFormat::Yaml] {
            let why = write(format, false, &keys).expect_err("ambiguous").to_string();
            assert!(why.contains("\"a\"") && why.contains("jsonl"), "{why}");
            assert_eq!(read_back(format, true, &write(format, true, &keys).expect("flat")), keys);
        }
    }

    #[test]
    fn names_that_become_equal_are_refused() {
        let why = write(FileFormat::Env, false, &keys(&[("a-b", "1"), ("a/b", "2")])).expect_err("A_B twice");
        let why = why.to_string();
        assert!(why.contains("\"a-b\"") && why.contains("\"a/b\"") && why.contains("A_B"), "{why}");
    }

    #[test]
    fn only_json_lines_hold_bytes() {
        let bytes = BTreeMap::from([("a".to_owned(), Value::bytes(&b"\xff\0"[..]))]);
        assert!(write(FileFormat::Json, false, &bytes).is_err());
        let text = write(FileFormat::Jsonl, false, &bytes).expect("text");
        assert_eq!(read_back(FileFormat::Jsonl, false, &text), bytes);
    }

    #[test]
    fn errors_name_the_line() {
        for (format, text) in [
            (FileFormat::Json, "{\"a\":1,\n\"b\":x}"),
            (FileFormat::Jsonl, "{\"key\":\"a\",\"value\":1}\n{\"key\":\"a\"}"),
            (FileFormat::Yaml, "a: 1\nb: \"\\q\""),
            (FileFormat::Yaml, "a: &x 1\nb: *y"),
            (FileFormat::Json, "{\"a\":{\"b\":1},\n\"\\u0061\":{\"c\":1}}"),
            (FileFormat::Json, "{\"a\":{\"b\":1,\n\"b\":1}}"),
            (FileFormat::Json, "{\"a\":{\n\"\\ud800\":1}}"),
            (FileFormat::Json, "\n[1]"),
            (FileFormat::Yaml, "# list\n- 1"),
            (FileFormat::Yaml, "a: [{1: a,\n  '1': b}]"),
            (FileFormat::Yaml, "a: 1\nb: !secret x"),
            (FileFormat::DockerEnv, "A=1\nB"),
            (FileFormat::Env, "A=1\rB"),
            (FileFormat::Env, "A=1\nB"),
            (FileFormat::Env, "A=1\nB=\"x\nC=1"),
        ] {
            let why = read(format, text, Objects::Split).expect_err(text).to_string();
            assert!(why.contains("line 2"), "{why}");
        }
    }

    #[test]
    fn text_is_a_number_only_if_it_comes_back_as_written() {
        for format in [FileFormat::Env, FileFormat::DockerEnv, FileFormat::Properties] {
            let value = |text: &str| read_back(format, false, &format!("A={text}"))["A"].clone();
            for text in [
                "3.10",
                "1.0",
                "12e3456",
                "1e3",
                "0.00001",
                "-0",
                "007",
                "9007199254740993",
                "1234567890123456789",
            ] {
                assert_eq!(value(text), Value::string(text));
            }
            for json in ["0", "-5", "8080", "0.25", "3.1", "true", "null"] {
                assert_eq!(value(json), Value::Json(json.to_owned()));
            }
        }
    }

    #[test]
    fn the_encoding_of_a_file_is_named() {
        assert_eq!(decode("\u{feff}é".as_bytes()).as_deref(), Ok("é"));
        for (bytes, encoding) in
            [(&b"a\0=\0"[..], "byte-order mark"), (b"\xff\xfea", "not UTF-16LE"), (b"\xe9", "not UTF-8")]
        {
            assert!(decode(bytes).expect_err(encoding).contains(encoding));
        }
    }

    fn value() -> impl Strategy<Value = Value> {
        prop_oneof![
            any::<i64>().prop_map(|number| Value::Json(number.to_string())),
            "[0-9]{1,30}\\.[0-9]{1,30}e[0-9]{1,3}".prop_map(|text| unquoted(&text)),
            any::<bool>().prop_map(|flag| Value::Json(flag.to_string())),
            Just(Value::Json("null".to_owned())),
            any::<String>().prop_map(|text| Value::string(&text)),
            "[ -~\n\r\t]*".prop_map(|text| Value::string(&text)),
        ]
    }

    fn compound() -> impl Strategy<Value = Value> {
        let json = |values: Vec<Value>| {
            let parts: Vec<_> = values.iter().map(|value| value.to_json().0.into_owned()).collect();
            Value::Json(format!("[{{}},\n {{\"a\": [{}]}}]", parts.join(", ")))
        };
        proptest::collection::vec(value(), 0..3).prop_map(json)
    }

    /// Names and values that one format or another does not keep.
    fn any_keys() -> impl Strategy<Value = BTreeMap<String, Value>> {
        let long = || (1000..1100_usize).prop_map(|length| "n".repeat(length));
        let name = prop_oneof![
            "[A-C_]{1,2}",
            "[aA1/ .#=é\"\n]{0,4}",
            long(),
            long().prop_map(|name| name + "/a"),
            ".{1,3}"
        ];
        let field = prop_oneof!["[ab/]{0,2}", long()];
        let object = proptest::collection::vec((field, value()), 0..3).prop_map(|fields| {
            let field = |(name, value): &(String, Value)| format!("{name:?}: {}", value.to_json().0);
            Value::Json(format!("{{{}}}", fields.iter().map(field).collect::<Vec<_>>().join(",")))
        });
        let text = "[a-c ]{0,4}".prop_map(Value::bytes);
        let tricky = "[ 1a'\"#$\r\n\u{feff}\u{ffff}]{0,3}".prop_map(|text| Value::string(&text));
        proptest::collection::btree_map(name, prop_oneof![value(), tricky, compound(), object, text], 0..3)
    }

    fn is_same(one: &BTreeMap<String, Value>, other: &BTreeMap<String, Value>) -> bool {
        let text = |value: &Value| String::from_utf8_lossy(value.as_bytes()).into_owned();
        let is_same = |(one, other): (&Value, &Value)| match one {
            Value::Json(json) => json::is_same(json, &text(other)),
            Value::Bytes(bytes) => bytes == other.as_bytes(),
        };
        one.keys().eq(other.keys()) && one.values().zip(other.values()).all(is_same)
    }

    pub(crate) fn seeded_runner(cases: u32) -> TestRunner {
        let seed = std::env::var("TEST_SEED").map_or(1, |seed| seed.parse().expect("a number"));
        println!("TEST_SEED={seed}");
        TestRunner::new(Config {
            cases,
            rng_seed: RngSeed::Fixed(seed),
            failure_persistence: None,
            ..Config::default()
        })
    }

    #[test]
    fn an_export_comes_back_unless_it_warns() {
        let outcome = seeded_runner(500).run(&(any_keys(), any::<bool>()), |(keys, is_flat)| {
            for format in FileFormat::WRITTEN {
                let Ok(text) = write(format, is_flat, &keys) else { continue };
                let mut losses = Losses::new(format, is_flat);
                for (key, value) in &keys {
                    losses.check(&Key::from(key.as_str()), &Key::from(key.as_str()), value);
                }
                let read = decode(text.as_bytes())
                    .map_err(ReadError::Invalid)
                    .and_then(|text| read(format, &text, Objects::of(is_flat)));
                let back =
                    read.map(|entries| entries.into_iter().map(|entry| (entry.key, entry.value)).collect());
                let comes_back = back.is_ok_and(|back| is_same(&keys, &back));
                prop_assert_eq!(
                    comes_back,
                    losses.notes().is_empty(),
                    "{:?}: {:?}\n{}",
                    format,
                    losses.notes(),
                    text
                );
            }
            Ok(())
        });
        outcome.expect("a warning for each loss, and for nothing else");
    }

    #[test]
    fn yaml_has_names_of_any_length() {
        let long = "n".repeat(1_100);
        let keys = keys(&[(&format!("a/{long}/b"), "1"), (&long, &format!("[{{\"{long}\" :2}}]"))]);
        let text = write(FileFormat::Yaml, false, &keys).expect("text");
        assert!(is_same(&keys, &read_back(FileFormat::Yaml, false, &text)), "{text}");
    }

    proptest! {
        #[test]
        fn json_lines_give_every_value_back(
            keys in proptest::collection::btree_map(".+", prop_oneof![value(), compound()], 0..6)
        ) {
            let text = write(FileFormat::Jsonl, false, &keys).expect("text");
            for (key, value) in read_back(FileFormat::Jsonl, false, &text) {
                prop_assert_eq!(value.as_bytes(), keys[&key].as_bytes());
            }
        }

        #[test]
        fn nested_objects_give_their_keys_back(
            keys in proptest::collection::btree_map("[a/\\-é\"'\u{2028} ~1]{0,5}", value(), 0..6)
        ) {
            for format in [FileFormat::Json, FileFormat::Yaml] {
                for is_flat in [true, false] {
                    // Some keys are both a value and a parent.
                    let Ok(text) = write(format, is_flat, &keys) else { continue };
                    prop_assert_eq!(&read_back(format, is_flat, &text), &keys);
                }
            }
        }

        #[test]
        fn env_files_give_their_values_back(value in value()) {
            // Such a number comes back as text, of which an export warns.
            let value = if is_inexact(&value) { Value::string(&value.to_json().0) } else { value };
            let mut keys = BTreeMap::from([("A".to_owned(), value)]);
            // A shell has no zero bytes.
            let Ok(text) = write(FileFormat::Env, false, &keys) else { return Ok(()) };
            keys.retain(|_, value| !is_null(value));
            prop_assert_eq!(read_back(FileFormat::Env, false, &text), keys);
        }
    }
}
