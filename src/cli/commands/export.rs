//! `bellwether export`: writes keys to a file, or prints them.

use std::io::{self, IsTerminal, Write};
use std::path::{Path, PathBuf};
use std::time::Duration;

use bellwether_client::{Key, ReadOptions};
use bytes::Bytes;
use clap::ValueEnum;
use clap::builder::{PossibleValuesParser, TypedValueParser};
use indicatif::ProgressBar;

use crate::cli::connect::at::AtArgs;
use crate::cli::connect::endpoints::{self, AlwaysPrefix, Call, Endpoints, LocalArgs};
use crate::cli::connect::from::FromArgs;
use crate::cli::connect::ranges::PAGE_ROWS;
use crate::cli::connect::ranges::is_queue_entry;
use crate::cli::connect::source::{Pages, Selection, Source};
use crate::cli::ui::output::shell;
use crate::cli::ui::{output, pointers};
use crate::cli::{Exit, Failure, cannot};
use bellwether_backup::KeyFilter;
use bellwether_base::env::target::Target;
use bellwether_formats::{FileFormat, Losses, Writer, decode};

/// The time for one page. A node may have to read it from a slow disk.
const TIMEOUT: Duration = Duration::from_secs(30);

const EXAMPLES: &str = "\
Examples:
  bellwether export config/ --output yaml       print all keys below config/
  bellwether export --file keys.jsonl           save all keys, whatever their values
  bellwether export app/ --output docker-env    print variables for `docker run --env-file`

All keys are those of one revision. `bellwether import` reads the same formats, and a note says if it \
would not restore a name or a value. Locks and elections are left out. Only jsonl can mark the keys that have a lease or a time to live, so \
the other formats leave them out. Without any key, nothing is written, and the exit code is 3. \
`bellwether snapshot save` saves everything, also the history.";

#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Export {
    /// Export only keys that begin with this, such as config/. The prefix is stripped from the exported names
    #[arg(default_value = "")]
    prefix: String,

    /// Write to this file instead of standard output
    #[arg(long)]
    file: Option<PathBuf>,

    /// The format [default: from the file extension, otherwise json]
    #[arg(long = "output", short = 'o', value_name = "FORMAT", value_parser = written_format())]
    format: Option<FileFormat>,

    #[command(flatten)]
    _prefix: AlwaysPrefix,

    /// Write each key with its prefix
    #[arg(long)]
    full_keys: bool,

    /// Write one field for each key in JSON and YAML, instead of nested objects
    #[arg(long)]
    flat: bool,

    /// Leave out the keys that have a lease or a time to live, also in jsonl
    #[arg(long)]
    skip_leased: bool,

    /// Write the keys that have a lease or a time to live, also in a format that cannot mark them. After an import,
    /// they will never expire
    #[arg(long, conflicts_with = "skip_leased")]
    permanent: bool,

    #[command(flatten)]
    at: AtArgs,

    #[command(flatten)]
    from: FromArgs,

    #[command(flatten)]
    local: LocalArgs,

    #[command(flatten)]
    endpoints: Endpoints,
}

fn written_format() -> impl TypedValueParser<Value = FileFormat> {
    let names =
        PossibleValuesParser::new(FileFormat::WRITTEN.iter().filter_map(ValueEnum::to_possible_value));
    names.try_map(|name| FileFormat::from_str(&name, false))
}

impl Export {
    pub(crate) fn run(self) -> Result<(), Failure> {
        if let Some(file) =
            self.file.as_deref().filter(|it| self.format.is_none() && FileFormat::of(it) == FileFormat::Toml)
        {
            let has_toml = |bytes: Vec<u8>| {
                !bytes.is_empty() && !decode(&bytes).is_ok_and(|it| it.trim_start().starts_with('{'))
            };
            if file.is_file() && std::fs::read(file).is_ok_and(has_toml) {
                let why =
                    format!("an export cannot write TOML, and would replace {} with JSON", file.display());
                return Err(Failure::usage(why).hint("export to a .yaml or .json file, or add --output json"));
            }
            output::note("note: an export cannot write TOML, so the file gets JSON");
        }
        let options = ReadOptions { timeout: TIMEOUT, ..ReadOptions::default() };
        let selection =
            Selection { wanted: KeyFilter::prefix(&self.prefix), at: self.at, options, local: self.local };
        let mut source = Source::open(&self.from, &self.endpoints, &selection)?;
        endpoints::run(Call::Read, async {
            self.export(source.pages(&selection, |pages| pages.with_rows(PAGE_ROWS)).await?).await
        })
    }

    fn format(&self) -> FileFormat {
        let by_name = || self.file.as_deref().map_or(FileFormat::Json, FileFormat::of);
        self.format.unwrap_or_else(by_name).as_written()
    }

    async fn export(&self, mut pages: Pages<'_>) -> Result<(), Failure> {
        let mut out = Destination::open(self.file.as_deref())?;
        let (mut writer, mut text) = (Writer::new(self.format(), self.flat), String::new());
        let mut losses = Losses::new(self.format(), self.flat);
        let (mut count, mut leases, mut revision, mut bar) = (0, 0, 0, None);
        let (mut queue_entries, mut left_out) = (0, 0);
        let marks_leases = self.format() == FileFormat::Jsonl;
        let skips_leased = self.skip_leased || !(marks_leases || self.permanent);
        while let Some(mut page) = pages.next().await? {
            let bar = bar.get_or_insert_with(|| out.progress(page.count as u64));
            bar.inc(page.entries.len() as u64);
            queue_entries += page.entries.extract_if(.., |entry| is_queue_entry(entry)).count() as u64;
            left_out +=
                page.entries.extract_if(.., |entry| skips_leased && entry.lease.is_some()).count() as u64;
            for entry in &page.entries {
                let name = self.name(&entry.key);
                writer.add(&name, &entry.value, entry.lease, &mut text)?;
                losses.check(&entry.key, &name, &entry.value);
                leases += u64::from(entry.lease.is_some());
            }
            // Another format may fail at a later key, and half an object is of no use on standard output.
            if self.format() == FileFormat::Jsonl || out.is_file() {
                out.write(&mut text)?;
            }
            (count, revision) = (count + page.entries.len(), page.revision);
        }
        if let Some(bar) = bar {
            bar.finish_and_clear();
        }

        losses.notes().iter().for_each(|loss| output::note(format_args!("note: {loss}")));
        if queue_entries > 0 {
            output::note(format_args!(
                "note: left out, as entries in the queue of a lock or an election: {}",
                output::keys(queue_entries)
            ));
        }
        if left_out > 0 {
            let advice =
                if self.skip_leased { "" } else { ". To keep them, use --output jsonl, or --permanent" };
            output::note(format_args!(
                "note: left out, because of a lease: {}{advice}",
                output::keys(left_out)
            ));
        }
        // A mistyped prefix must not replace a good file.
        if count == 0 {
            pointers::note_pattern(&self.prefix);
            let why = format!("there are no keys to export with the prefix {:?}", self.prefix);
            return Err(Failure::new(Exit::NotFound, why).hint("nothing was written"));
        }

        writer.end(&mut text);
        out.write(&mut text)?;
        if leases > 0 && marks_leases {
            let leased = output::keys(leases);
            output::note(format_args!(
                "note: an import skips {leased} with a lease, unless it has --permanent"
            ));
        }
        if out.is_file() {
            self.note_flags_of_import();
        }
        let goes_back = match self.left_out() {
            "" => String::new(),
            prefix => format!(", to import with {}", shell::flag("--into", prefix)),
        };
        out.finish(format_args!("{count} keys at revision {revision}{goes_back}"))
    }

    /// Names the flags without which an import would read the file in another way.
    fn note_flags_of_import(&self) {
        let format = self.format();
        if self.file.as_deref().is_some_and(|file| FileFormat::of(file).as_written() != format) {
            output::note(format_args!("note: an import of this file needs --format {}", format.name()));
        }
        if self.flat && format.is_nested() {
            output::note("note: an import of this file needs --flat");
        }
    }

    /// The name of a key in the file.
    fn name(&self, key: &Key) -> Key {
        Key::from(Bytes::copy_from_slice(&key.as_bytes()[self.left_out().len()..]))
    }

    /// The part of the keys that their names leave out.
    fn left_out(&self) -> &str {
        if self.full_keys { "" } else { left_out(&self.prefix) }
    }
}

/// The part of a prefix that names leave out. A prefix can end in the middle of a word: `co` stands for `config/a`,
/// too, and that name stays whole.
fn left_out(prefix: &str) -> &str {
    if !prefix.ends_with(char::is_alphanumeric) {
        return prefix;
    }
    &prefix[..prefix.rfind('/').map_or(0, |slash| slash + 1)]
}

/// The destination of an export: a file, or standard output.
struct Destination<'a>(Option<(Target, &'a Path)>);

impl<'a> Destination<'a> {
    fn open(file: Option<&'a Path>) -> Result<Self, Failure> {
        let open = |path: &'a Path| -> Result<_, Failure> {
            Ok((Target::open_new_private(path).map_err(cannot("write to", path))?, path))
        };
        Ok(Self(file.filter(|path| *path != Path::new("-")).map(open).transpose()?))
    }

    fn is_file(&self) -> bool {
        self.0.as_ref().is_some_and(|(target, _)| target.is_file())
    }

    /// On a terminal that shows the keys, a bar would be in the way.
    fn progress(&self, keys: u64) -> ProgressBar {
        let is_free = self.0.is_some() || !io::stdout().is_terminal();
        if is_free { output::progress(keys) } else { ProgressBar::hidden() }
    }

    fn write(&mut self, text: &mut String) -> Result<(), Failure> {
        match &self.0 {
            Some((target, path)) => {
                target.file().write_all(text.as_bytes()).map_err(cannot("write to", path))?
            }
            None if text.is_empty() => {}
            None => output::data(text.trim_end_matches('\n'))?,
        }
        text.clear();
        Ok(())
    }

    fn finish(self, what: impl std::fmt::Display) -> Result<(), Failure> {
        let Some((target, path)) = self.0 else { return Ok(()) };
        let is_file = target.is_file();
        target.finish().map_err(cannot("write to", path))?;
        if is_file { output::done(format_args!("{}: {what}", path.display())) } else { Ok(()) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_leave_out_whole_words() {
        for (prefix, out) in
            [("", ""), ("config/", "config/"), ("app.", "app."), ("conf", ""), ("a/b/c", "a/b/")]
        {
            assert_eq!(left_out(prefix), out);
        }
    }
}
