//! Reads the files and directories of a release, and merges them into one document.

use std::collections::HashSet;
use std::fs;
use std::io::{self, Read};
use std::path::{Path, PathBuf};

use bellwether_base::limits::MAX_RELEASE_KEYS;
use bellwether_formats::{self as formats, Entry, FileFormat, Layers, Objects, ReadError};

use crate::cli::ui::output;
use crate::cli::ui::secrecy::Secrecy;
use crate::cli::{Failure, cannot};

const NO_DUMPS: &str = "`bellwether import` reads dumps and JSON Lines";
/// Links can lead to a directory any number of times, and so multiply its files at each level. A release that fits
/// repeats fewer paths and keys than this within one layer.
const MAX_REPEATED: usize = 3 * MAX_RELEASE_KEYS;

struct Reader<'a> {
    layers: Layers,
    into: &'a str,
    secrecy: Secrecy,
    has_noted_slash: bool,
    skipped: Vec<PathBuf>,
    /// The directories that are being read, so that a link to one of them is noticed.
    open: Vec<PathBuf>,
    /// The directories of this layer that have been read, and the paths and keys that were found in them once more.
    finished: HashSet<PathBuf>,
    repeated: usize,
    /// The files that have been read, and how many of them belong to earlier layers.
    files: usize,
    earlier_files: usize,
}

/// Each path is a layer. `format` is for the paths that are files, and `into` is the folder of the release.
pub(super) fn merge(
    paths: &[PathBuf],
    format: Option<FileFormat>,
    into: &str,
    secrecy: Secrecy,
) -> Result<String, Failure> {
    let mut reader = Reader {
        layers: Layers::default(),
        into,
        secrecy,
        has_noted_slash: false,
        skipped: Vec::new(),
        open: Vec::new(),
        finished: HashSet::new(),
        repeated: 0,
        files: 0,
        earlier_files: 0,
    };
    for path in paths {
        match path.is_dir() && path != Path::new("-") {
            true => reader.add_directory(path, "")?,
            false => reader.add_file(path, format.unwrap_or_else(|| FileFormat::of(path)), "")?,
        }
        // Such as a submodule that was not checked out.
        if reader.files == reader.earlier_files {
            return Err(Failure::usage(format!("{} has no file of a known format", path.display()))
                .hint("if this layer should change nothing, put an empty file such as none.yaml in it"));
        }
        (reader.earlier_files, reader.finished, reader.repeated) = (reader.files, HashSet::new(), 0);
        reader.layers.end_layer().map_err(Failure::usage)?;
    }

    for path in &reader.skipped {
        output::note(format_args!("note: skipped {}", output::cell(&path.display().to_string())));
    }
    reader.layers.document().ok_or_else(|| {
        Failure::usage("the files have no keys, so the release would remove all")
            .hint("`bellwether del --prefix` removes all keys with a prefix")
    })
}

impl Reader<'_> {
    fn add_directory(&mut self, dir: &Path, folder: &str) -> Result<(), Failure> {
        let real = dir.canonicalize().map_err(cannot("read", dir))?;
        if self.open.contains(&real) {
            return Err(Failure::usage(format!(
                "{} is a link to a directory that contains it",
                dir.display()
            )));
        }
        self.open.push(real);

        let listed = fs::read_dir(dir).and_then(|entries| entries.map(|entry| Ok(entry?.path())).collect());
        let mut paths: Vec<PathBuf> = listed.map_err(cannot("read", dir))?;
        paths.sort();
        self.count_repeats(paths.len())?;
        for path in paths {
            let name = path.file_name().and_then(|name| name.to_str());
            let name =
                name.ok_or_else(|| Failure::usage(format!("the name of {} is not UTF-8", path.display())))?;
            let known =
                name.rsplit_once('.').and_then(|(stem, ending)| Some((stem, FileFormat::of_ending(ending)?)));
            match known {
                Some(("", FileFormat::Env)) if !path.is_dir() => {
                    self.add_file(&path, FileFormat::Env, folder)?
                }
                // Such as `.git`, or an editor's copy.
                _ if name.starts_with('.') => self.skipped.push(path),
                // A broken link may stand for a whole directory, whose keys the release would remove.
                _ if fs::metadata(&path).map_err(cannot("read", &path))?.is_dir() => {
                    self.add_directory(&path, &format!("{folder}{name}/"))?;
                }
                Some((stem, format)) => self.add_file(&path, format, &format!("{folder}{stem}/"))?,
                None => self.skipped.push(path),
            }
        }
        self.finished.extend(self.open.pop());
        Ok(())
    }

    fn count_repeats(&mut self, found: usize) -> Result<(), Failure> {
        let Some(dir) = self.open.last().filter(|dir| self.finished.contains(*dir)) else { return Ok(()) };
        self.repeated += found;
        if self.repeated > MAX_REPEATED {
            return Err(Failure::usage(format!("links lead to {} too many times", dir.display()))
                .hint(format!("a release has at most {MAX_RELEASE_KEYS} keys")));
        }
        Ok(())
    }

    fn add_file(&mut self, path: &Path, format: FileFormat, folder: &str) -> Result<(), Failure> {
        let is_stdin = path == Path::new("-");
        let name = if is_stdin { "standard input".to_owned() } else { path.display().to_string() };
        let invalid = |why: String| Failure::usage(format!("{name}: {why}"));
        if format == FileFormat::Jsonl {
            return Err(invalid("JSON Lines are no document".to_owned()).hint(NO_DUMPS));
        }

        let bytes =
            if is_stdin { read_stdin() } else { fs::read(path) }.map_err(cannot("read", name.as_ref()))?;
        if bytes.is_empty() && (is_stdin || !path.is_file()) {
            return Err(invalid("it is empty".to_owned()).hint("has the command that writes it failed?"));
        }
        let text = formats::decode(&bytes).map_err(invalid)?;
        if format == FileFormat::Json && formats::dumps::read(&text, drop).is_some() {
            return Err(invalid("this is a dump of another store".to_owned()).hint(NO_DUMPS));
        }
        let entries = formats::read(format, &text, Objects::Split).map_err(|error| match error {
            // Only `import` has the flag that the advice names.
            ReadError::SeveralDocuments { why, .. } => {
                invalid(why).hint("put each document in a file of its own")
            }
            ReadError::Invalid(why) => invalid(why),
        })?;
        for entry in &entries {
            entry.check_size(self.into.len() + folder.len()).map_err(|why| invalid(entry.describe(&why)))?;
        }
        if format == FileFormat::Yaml {
            if self.earlier_files > 0
                && let Some(entry) = first_without_value(&text, &entries)
            {
                return Err(invalid(
                    entry.describe("it has no value, which would remove it from the earlier layers"),
                )
                .hint("write null if you mean that, or else remove the line"));
            }
            let is_hidden = |key: &str| self.secrecy.hides_key(&format!("{}{folder}{key}", self.into));
            formats::notes_on_yaml(&text, None, is_hidden)
                .iter()
                .for_each(|note| output::note(format_args!("note: {name}: {note}")));
        }
        if let Some(entry) =
            entries.iter().find(|it| !it.slashes_in_names.is_empty() && !self.has_noted_slash)
        {
            let note = entry.describe(
                "a name with a / is split into levels, so the folder has another shape than the file",
            );
            output::note(format_args!("note: {name}: {note}"));
            self.has_noted_slash = true;
        }
        self.files += 1;
        self.count_repeats(entries.len())?;
        self.layers.add(&name, format, folder, entries).map_err(Failure::usage)
    }
}

/// Finds a line such as `db:`, which YAML reads as null. It is what remains if all fields of `db` are commented out.
fn first_without_value<'a>(yaml: &str, entries: &'a [Entry]) -> Option<&'a Entry> {
    let names = formats::yaml_names_without_value(yaml);
    // The names come in the order of their lines. A name inside a list is no entry, and removes nothing.
    let is_named = |entry: &&Entry| {
        let first = names.partition_point(|(line, _)| Some(*line) < entry.line);
        let mut in_line = names[first..].iter().take_while(|(line, _)| Some(*line) == entry.line);
        in_line.any(|(_, name)| entry.key == *name || entry.key.ends_with(&format!("/{name}")))
    };
    entries.iter().filter(|entry| entry.value.as_bytes() == b"null").find(is_named)
}

fn read_stdin() -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    io::stdin().read_to_end(&mut bytes).map(|_| bytes)
}
