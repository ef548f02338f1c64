//! The file of an import.
//!
//! The file is read twice: first to find mistakes before anything is written, then for its values. So a file that
//! can be read only once, such as a pipe, is copied first. JSON Lines stay on disk both times, and other formats are
//! read into memory.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::io::{self, BufReader, Read, Seek};
use std::path::Path;

use super::existing::Existing;
use crate::cli::Failure;
use crate::cli::ui::output;
use crate::cli::ui::secrecy::Secrecy;
use bellwether_base::text::{self, is_utf16};
use bellwether_client::Client;
use bellwether_formats::{self as formats, Entry, FileFormat, Objects};

pub(crate) struct Source {
    /// The name of the file in errors.
    name: String,
    prefix: String,
    content: Content,
    /// `None` if the file gives each key and the bytes of its value exactly.
    document: Option<Document>,
    /// The keys that a `.env` file calls by another name, with that name.
    pub variables: BTreeMap<String, String>,
}

enum Content {
    Lines(File),
    Entries(Vec<Entry>),
}

impl Source {
    /// `prefix` comes before the names in the file.
    pub(crate) fn open(
        path: &Path,
        chosen: Option<FileFormat>,
        objects: Objects,
        document: Option<usize>,
        prefix: &str,
    ) -> Result<Self, Failure> {
        let format = chosen.unwrap_or_else(|| FileFormat::of(path));
        if document.is_some() && !matches!(format, FileFormat::Yaml | FileFormat::Properties) {
            let why = format!(
                "only YAML and .properties files have documents, and this one is read as {}",
                format.name()
            );
            return Err(Failure::usage(why).hint("--format chooses another format"));
        }
        let is_stdin = path == Path::new("-");
        let name = if is_stdin { "standard input".to_owned() } else { path.display().to_string() };
        let unreadable = |error: io::Error| Failure::error(format!("cannot read {name}: {error}"));
        let invalid = |why: String| Failure::usage(format!("{name}: {why}"));
        let mut file = if is_stdin { copy(io::stdin().lock()) } else { open(path) }.map_err(unreadable)?;
        let (content, document) = if format == FileFormat::Jsonl {
            (Content::Lines(as_utf8(file).map_err(unreadable)?), None)
        } else {
            let mut bytes = Vec::new();
            file.read_to_end(&mut bytes).map_err(unreadable)?;
            let text = formats::decode(&bytes).map_err(invalid)?;
            // Exports have written JSON under such names.
            let may_be_json = matches!(format, FileFormat::Properties | FileFormat::Toml) && chosen.is_none();
            let format =
                if may_be_json && text.trim_start().starts_with('{') { FileFormat::Json } else { format };
            match read_dump(&text, format) {
                Some(entries) => (Content::Entries(entries.map_err(invalid)?), None),
                None => {
                    let (document, entries) =
                        Document::open(&name, text.into_owned(), format, objects, document)?;
                    (Content::Entries(entries), Some(document))
                }
            }
        };
        Ok(Self { name, prefix: prefix.to_owned(), content, document, variables: BTreeMap::new() })
    }

    /// Points out the values in YAML that may not mean what their author thinks.
    pub(crate) fn note_doubts(&self, secrecy: Secrecy) {
        let Some(Document { text, format: FileFormat::Yaml, number, .. }) = &self.document else { return };
        let is_hidden = |name: &str| secrecy.hides_key(&format!("{}{name}", self.prefix));
        for note in formats::notes_on_yaml(text, *number, is_hidden) {
            output::note(format_args!("note: {note}"));
        }
    }

    pub(crate) fn inexact_format(&self) -> Option<FileFormat> {
        self.document.as_ref().map(|document| document.format)
    }

    /// Lets the names in the file stand for the keys that the cluster has.
    pub(crate) async fn match_existing(&mut self, client: &Client) -> Result<(), Failure> {
        let (Some(document), Content::Entries(entries)) = (&self.document, &mut self.content) else {
            return Ok(());
        };
        let existing = Existing { client, prefix: &self.prefix };
        if matches!(document.format, FileFormat::Env | FileFormat::DockerEnv) {
            self.variables = existing.rename_variables(entries).await?;
            return Ok(());
        }

        let values = existing.values_among(&document.parents).await?;
        let read = |objects| document.read(&self.name, objects, &mut |name| values.contains(name));
        if !values.is_empty() {
            *entries = read(document.objects)?;
        }
        if document.objects == Objects::Split && !document.parents.is_empty() {
            note_split_names(entries, &read(Objects::KeepNames)?);
        }
        Ok(())
    }

    /// All keys of the file, each with the prefix.
    pub(crate) fn entries(&self) -> Result<Box<dyn Iterator<Item = Result<Entry, Failure>> + '_>, Failure> {
        let checked = move |entry: Result<Entry, String>| {
            entry.and_then(|entry| self.check(entry)).map_err(|why| self.refuse(&why))
        };
        Ok(match &self.content {
            Content::Entries(entries) => Box::new(entries.iter().cloned().map(Ok).map(checked)),
            Content::Lines(file) => {
                let mut file = file;
                file.rewind().map_err(|error| self.refuse(&error.to_string()))?;
                Box::new(formats::read_lines(BufReader::new(file)).map(checked))
            }
        })
    }

    /// Reads the whole file once.
    pub(crate) fn names(&self) -> Result<Names, Failure> {
        let mut names = Names(BTreeSet::new());
        for entry in self.entries()? {
            let entry = entry?;
            if !names.0.insert(hash(&entry.key)) {
                return Err(self.refuse(&entry.describe("the key appears twice")));
            }
        }
        Ok(names)
    }

    fn refuse(&self, why: &str) -> Failure {
        Failure::usage(format!("{}: {why}", self.name))
    }

    fn check(&self, mut entry: Entry) -> Result<Entry, String> {
        entry.key.insert_str(0, &self.prefix);
        entry.check_size(0).map_err(|why| entry.describe(&why))?;
        Ok(entry)
    }
}

/// `None` if the file is no dump of another store.
fn read_dump(text: &str, format: FileFormat) -> Option<Result<Vec<Entry>, String>> {
    (format == FileFormat::Json).then(|| formats::dumps::read(text, output::note)).flatten()
}

struct Document {
    text: String,
    format: FileFormat,
    objects: Objects,
    number: Option<usize>,
    /// The names of the objects whose fields are keys, unless the cluster has them as values.
    parents: Vec<String>,
}

impl Document {
    /// Returns also the keys that an empty cluster would get.
    fn open(
        name: &str,
        text: String,
        format: FileFormat,
        objects: Objects,
        number: Option<usize>,
    ) -> Result<(Self, Vec<Entry>), Failure> {
        let document = Self { text, format, objects, number, parents: Vec::new() };

        let mut parents = Vec::new();
        let entries = document.read(name, objects, &mut |parent| {
            parents.push(parent.to_owned());
            false
        })?;
        Ok((Self { parents, ..document }, entries))
    }

    fn read(
        &self,
        name: &str,
        objects: Objects,
        is_value: &mut dyn FnMut(&str) -> bool,
    ) -> Result<Vec<Entry>, Failure> {
        formats::read_document(self.format, &self.text, objects, self.number, is_value).map_err(|why| {
            let hint =
                format!("the file was read as {}; --format chooses another format", self.format.name());
            Failure::usage(format!("{name}: {why}")).hint(hint)
        })
    }
}

fn note_split_names(split: &[Entry], kept: &[Entry]) {
    if let Some(object) =
        kept.iter().find(|it| split.binary_search_by(|split| split.key.cmp(&it.key)).is_err())
    {
        output::note(format_args!(
            "note: a name with a / is split, such as in {:?}, so an export has another shape. With --keep-names, such \
             objects stay whole",
            output::excerpt(&object.key)
        ));
    }
}

/// Opens a file that can be read twice.
fn open(path: &Path) -> io::Result<File> {
    let file = File::open(path)?;
    if file.metadata()?.is_file() { Ok(file) } else { copy(file) }
}

/// Copies the input to an anonymous temporary file.
fn copy(mut from: impl Read) -> io::Result<File> {
    let mut copied = tempfile::tempfile()?;
    io::copy(&mut from, &mut copied)?;
    copied.rewind()?;
    Ok(copied)
}

/// JSON Lines are split before they are decoded, so that they need little memory. That works only for UTF-8.
fn as_utf8(mut file: File) -> io::Result<File> {
    let mut bytes = Vec::new();
    (&file).take(2).read_to_end(&mut bytes)?;
    if !is_utf16(&bytes) {
        return Ok(file);
    }
    copy(text::of_file(file.read_to_end(&mut bytes).map(|_| bytes))?.as_bytes())
}

/// The keys of a file. A long file has many, so each is only a hash. Of ten million files with a million keys,
/// less than one has two keys with the same hash.
pub(crate) struct Names(BTreeSet<u64>);

impl Names {
    pub(crate) fn contains(&self, key: &str) -> bool {
        self.0.contains(&hash(key))
    }

    pub(crate) fn count(&self) -> usize {
        self.0.len()
    }
}

fn hash(key: &str) -> u64 {
    let mut hasher = DefaultHasher::new();
    key.hash(&mut hasher);
    hasher.finish()
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    fn keys(bytes: &[u8], name: &str) -> Result<Vec<String>, String> {
        let dir = tempfile::tempdir().expect("a directory");
        let path = dir.path().join(name);
        fs::write(&path, bytes).expect("written");
        let source = Source::open(&path, None, Objects::Split, None, "p/").map_err(|why| why.to_string())?;
        source.names().map_err(|why| why.to_string())?;
        let entries = source.entries().map_err(|why| why.to_string())?;
        entries.map(|entry| Ok(entry.map_err(|why| why.to_string())?.key)).collect()
    }

    #[test]
    fn files_are_read_in_any_unicode_encoding() {
        let utf16 = |text: &str| -> Vec<u8> {
            [0xfeff].into_iter().chain(text.encode_utf16()).flat_map(u16::to_le_bytes).collect()
        };
        let (json, lines) = ("{\"Ü\":1}", "{\"key\":\"Ü\",\"value\":1}\r\n\r\n");
        for (text, name) in
            [(json, "a.json"), (lines, "a.jsonl"), ("Ü: 1\r\n", "a.yaml"), ("Ü=1", "a.properties")]
        {
            for bytes in [text.as_bytes().to_vec(), format!("\u{feff}{text}").into_bytes(), utf16(text)] {
                assert_eq!(keys(&bytes, name), Ok(vec!["p/Ü".to_owned()]), "{name}");
            }
        }
        assert!(
            keys(b"a=1\nb=K\xf6ln", "a.properties").is_err_and(|why| why.contains("line 2: it is not UTF-8"))
        );
    }

    #[test]
    fn mistakes_are_found_before_anything_is_written() {
        let twice = "{\"key\":\"a\",\"value\":1}\n".repeat(2);
        let long = format!("A=1\nB={}", "x".repeat(bellwether_base::limits::MAX_VALUE_BYTES));
        for (text, name, parts) in [
            (twice.as_str(), "a.jsonl", ["line 2", "\"p/a\"", "twice"]),
            (&long, "a.env", ["line 2", "\"p/B\"", "maximum"]),
            ("{\"a/b\":1,\"a\":{\"b\":2}}", "a.json", ["a.json", "\"p/a/b\"", "twice"]),
            ("a=1", "a.json", ["a.json", "read as json", "--format"]),
        ] {
            let why = keys(text.as_bytes(), name).expect_err(name);
            assert!(parts.iter().all(|part| why.contains(part)), "{why}");
        }
    }
}
