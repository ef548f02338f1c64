//! `bellwether import`: writes the keys of a file, or of a running etcd.

mod batches;
mod etcd;
mod existing;
mod quotes;
mod release;
mod source;
mod undo;
mod writes;

use std::cell::{Cell, RefCell};
use std::path::PathBuf;
use std::pin::pin;
use std::time::Duration;

use bellwether_client::{Client, KeyRange, ReadOptions, WriteOptions};
use futures::{FutureExt, StreamExt};
use indicatif::ProgressBar;

use self::batches::{batches, size_in_txn};
use self::etcd::Mirror;
use self::source::{Names, Source};
use self::undo::UndoRecord;
use self::writes::{Change, Tally, Writes};
use crate::cli::child::Signals;
use crate::cli::connect::endpoints::{self, Call, Endpoints};
use crate::cli::connect::ranges::{PAGE_ROWS, check_scope, is_queue_entry};
use crate::cli::ui::output::{self, FormatArgs, shell};
use crate::cli::ui::preview::Preview;
use crate::cli::ui::secrecy::Secrecy;
use crate::cli::{Exit, Failure};
use bellwether_base::limits::MAX_TXN_OPS;
use bellwether_formats::{Entry, FileFormat, Kinds, Objects, is_null};

/// The number of batches in flight. Each has at most one value of the largest size, or several smaller ones.
const MAX_CONCURRENT_BATCHES: usize = 8;
/// The timeout for writing a batch. It is longer than any election.
const TIMEOUT: Duration = Duration::from_secs(30);
/// After a signal or a failure, the transactions in flight get this long to name their revisions.
const STOP_TIMEOUT: Duration = Duration::from_secs(3);

const EXAMPLES: &str = "\
Examples:
  bellwether import config.yaml --into config/ --dry-run      show what would change
  bellwether import config.yaml --into config/ --delete       remove other keys, like `apply`
  bellwether import app.toml --into app/ --raw                store strings as plain text
  bellwether import --etcd http://old:2379 registry/          copy from etcd, and follow its changes

In JSON, YAML and TOML, {\"db\":{\"port\":1}} stands for the key db/port, unless the key db exists and has an object, \
which is then replaced as a whole. An array is one \
value. In a .env file, DB_PORT stands for db/port if that key exists. \
A mistake in the file is found before anything is written. Keys that have their value already are not written, so \
an import that was interrupted can be started again. If somebody changes a key at the same time, the key stays as \
it is, and the exit code is 4. At its end, an import prints the command that undoes it.

All changes get one revision, unless they are more than 10,000, or have more than 3 MiB with the values that they \
replace. A larger import writes 128 keys at a time.

A value that you have not edited since an export keeps its bytes, and a key with plain text gets plain text again. \
Other strings become JSON strings. With --raw, every string in the file becomes plain text. The dates of TOML become strings.

The dumps of `etcdctl get -w json` and `consul kv export` are recognised and decoded. In .env and .properties files, a \
value is a number only if programs print it with the same digits, so 3.10 stays text.

A file that is encrypted, as by sops or ansible-vault, or that has git's conflict markers is refused. A name must not appear twice. YAML is read by the core schema of YAML 1.2, so yes and no are text. Numbers that JSON \
cannot write as they are stay text, too: 0x1F, 0o17, 007, +1, .5, 1., .inf and .nan. A tag such as !!int 0x1F \
converts them. Other tags than those of the core schema are refused. Aliases and merge keys are expanded. $NAME in a .env file is text.";

#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Import {
    /// The file. `-` is standard input. With --etcd, a prefix: only keys that begin with it are copied
    #[arg(default_value = "-")]
    file: PathBuf,

    /// Copy the keys of a running etcd, with their leases, and follow its changes until Ctrl-C or SIGTERM.
    /// Takes endpoints or a context. With endpoints, the connection flags apply to both clusters
    #[arg(long, value_name = "ENDPOINTS", group = "place", conflicts_with_all = ["format", "flat", "raw", "since"])]
    etcd: Option<String>,

    /// With --etcd: end as soon as everything is copied
    #[arg(long, requires = "etcd")]
    until_caught_up: bool,

    /// Put this before each name in the file, such as config/
    #[arg(long, alias = "prefix", value_name = "PREFIX", group = "place")]
    into: Option<String>,

    /// Store all strings as plain text, without quotes, as etcd's clients expect
    #[arg(long)]
    raw: bool,

    /// The format of the file [default: from the file extension, otherwise json]
    #[arg(long, value_enum, value_name = "FORMAT")]
    format: Option<FileFormat>,

    /// The document to read, from 1, if a YAML or .properties file has several
    #[arg(long, value_name = "NUMBER", value_parser = clap::value_parser!(u16).range(1..), conflicts_with = "etcd")]
    document: Option<u16>,

    /// Store the objects in a JSON, YAML or TOML file as values, instead of one key for each of their fields
    #[arg(long)]
    flat: bool,

    /// Store an object as one value if a name in it has a /, such as prometheus.io/scrape in Helm values, so that an
    /// export has the same shape
    #[arg(long, conflicts_with_all = ["flat", "etcd"])]
    keep_names: bool,

    /// Only show which keys would be added, changed and removed
    #[arg(long)]
    dry_run: bool,

    /// Remove the keys below --into that the file does not have. Keys with a lease stay, unless the file is JSON Lines
    /// or a dump. With --etcd: remove those that etcd does not have
    #[arg(long, requires = "place")]
    delete: bool,

    /// Allow --delete with the prefix '', which is the whole store, or /
    #[arg(long, requires = "delete")]
    all: bool,

    /// Also import the keys that had a lease, or are named like a lock's queue entry. They will never expire
    #[arg(long, conflicts_with = "etcd")]
    permanent: bool,

    /// Leave keys that were changed or deleted after this revision, such as that of an export
    #[arg(long, value_name = "REVISION")]
    since: Option<u64>,

    #[command(flatten)]
    secrecy: Secrecy,

    #[command(flatten)]
    output: FormatArgs,

    #[command(flatten)]
    endpoints: Endpoints,
}

impl Import {
    pub(crate) fn run(self) -> Result<(), Failure> {
        if self.delete {
            check_scope(if self.etcd.is_some() { self.copied_prefix() } else { self.prefix() }, self.all)?;
        }
        if let Some(etcd) = &self.etcd {
            return endpoints::block_on(self.copy(etcd));
        }
        if self.prefix().ends_with(char::is_alphanumeric) {
            let hint = format!("write {}", shell::flag("--into", &format!("{}/", self.prefix())));
            return Err(Failure::usage("the prefix and the names would become one word").hint(hint));
        }
        let client = self.endpoints.client()?;
        let objects = match (self.flat, self.keep_names) {
            (true, _) => Objects::Whole,
            (_, true) => Objects::KeepNames,
            _ => Objects::Split,
        };
        let mut source =
            Source::open(&self.file, self.format, objects, self.document.map(usize::from), self.prefix())?;
        source.note_doubts(self.secrecy);
        let tally = endpoints::block_on(self.import_until_signal(&client, &mut source));
        let tally = tally.map_err(|failure| self.incomplete(failure))?;
        if tally.ephemeral > 0 {
            output::note(format_args!(
                "note: left out, because they were meant to end and would now stay forever: {}. --permanent imports them",
                output::keys(tally.ephemeral)
            ));
        }
        if tally.spared > 0 {
            output::note(format_args!(
                "note: --delete keeps {} with a lease, because this format cannot hold leases. `bellwether del` \
                 removes such keys",
                output::keys(tally.spared)
            ));
        }
        if tally.lost_ttls > 0 {
            let (keys, removes) =
                (output::keys(tally.lost_ttls), if self.dry_run { "would remove" } else { "has removed" });
            output::note(format_args!("note: the import {removes} the time to live (TTL) of {keys}"));
        }
        let conflict = Failure::new(Exit::PreconditionFailed, "some keys were changed by somebody else");
        match tally.conflicts {
            0 => Ok(()),
            _ if self.dry_run => Err(conflict.hint("an import would write only the other keys")),
            _ => Err(conflict.hint("the other keys were imported; --dry-run shows the rest")),
        }
    }

    fn copied_prefix(&self) -> &str {
        self.file.to_str().filter(|prefix| *prefix != "-").unwrap_or_default()
    }

    async fn copy(&self, etcd: &str) -> Result<(), Failure> {
        let prefix = self.copied_prefix();
        let (from, to) = (self.endpoints.access_to_other(etcd)?, self.endpoints.access()?);
        let signals = &mut Signals::ending()?;
        let mirror =
            endpoints::until_signal_with(signals, Call::Read, Mirror::new(&from, &to, prefix, self.delete));
        let mirror = mirror.await?;
        if self.dry_run {
            return endpoints::until_signal_with(
                signals,
                Call::Read,
                mirror.preview(Preview::new(self.output.format(), self.secrecy)),
            )
            .await;
        }
        mirror.run(signals, self.until_caught_up, self.output).await
    }

    fn prefix(&self) -> &str {
        self.into.as_deref().unwrap_or_default()
    }

    /// An import that ends halfway may need its undo most, so the command for that is printed in any case.
    async fn import_until_signal(&self, client: &Client, source: &mut Source) -> Result<Tally, Failure> {
        let call = if self.dry_run { Call::Read } else { Call::Write };
        let (undo, is_stopping) = (UndoRecord::default(), Cell::new(false));

        let tally = {
            let mut import = pin!(self.import(client, source, &undo, &is_stopping));
            match endpoints::until_signal(call, async { Ok(import.as_mut().await) }).await {
                Ok(tally) => tally,
                Err(interrupted) => {
                    is_stopping.set(true);
                    if undo.is_in_doubt() {
                        let ending = tokio::time::timeout(STOP_TIMEOUT, import).map(Ok);
                        let _ = endpoints::until_signal(call, ending).await;
                    }
                    Err(interrupted)
                }
            }
        };

        // Each step listens anew, so only a further signal cuts the note short.
        let _ = endpoints::until_signal(call, undo.note(client, self.prefix()).map(Ok)).await;
        tally
    }

    async fn import(
        &self,
        client: &Client,
        source: &mut Source,
        undo: &UndoRecord,
        is_stopping: &Cell<bool>,
    ) -> Result<Tally, Failure> {
        source.match_existing(client).await?;
        let names = &source.names()?;
        if self.delete && names.count() == 0 {
            let failure = Failure::usage("the file has no keys, so --delete would remove all");
            return Err(failure.hint("`bellwether del --prefix` removes all keys with a prefix"));
        }

        let bar = if self.dry_run { ProgressBar::hidden() } else { output::progress(names.count() as u64) };
        let options = WriteOptions { timeout: TIMEOUT, ..WriteOptions::default() };
        let writes = Writes {
            client,
            options,
            since: self.since,
            preview: self.dry_run.then(|| RefCell::new(Preview::new(self.output.format(), self.secrecy))),
            kinds: Kinds { format: source.inexact_format(), is_raw: self.raw },
            variables: &source.variables,
            quotes: RefCell::default(),
            release: RefCell::default(),
            includes_leased: self.permanent,
            undo,
            is_stopping,
            bar,
        };
        let mut tally = Tally::default();
        let put = |batch: Result<_, Failure>| async { writes.put(batch?).await };
        // A dry run prints its lines in the order of the keys.
        let at_once = if self.dry_run { 1 } else { MAX_CONCURRENT_BATCHES };
        let size = |entry: &Entry| size_in_txn(&entry.key, Some(&entry.value));
        let wanted = batches(source.entries()?, size).take_while(|_| !is_stopping.get());
        let mut outcomes = futures::stream::iter(wanted).map(put).buffered(at_once);
        while let Some(outcome) = outcomes.next().await {
            if outcome.is_err() {
                is_stopping.set(true);
                let _ = tokio::time::timeout(STOP_TIMEOUT, outcomes.by_ref().count()).await;
            }
            tally.add(outcome?);
        }
        drop(outcomes);
        // A signal ends the batches early, and then nothing must be deleted or reported as done.
        writes.require_running()?;

        if self.delete {
            tally.add(self.delete_others(&writes, names).await?);
        }
        tally.add(writes.finish().await?);

        writes.bar.finish_and_clear();
        match writes.preview {
            Some(preview) => preview.into_inner().end(tally)?,
            None => self.output.done(tally, tally.to_json())?,
        }
        writes.quotes.into_inner().note();
        Ok(tally)
    }

    async fn delete_others(&self, writes: &Writes<'_>, names: &Names) -> Result<Tally, Failure> {
        let range = KeyRange::prefix(self.prefix());
        let options = ReadOptions { timeout: TIMEOUT, ..ReadOptions::default() };
        let pages = writes.client.pages(&range, &options).with_rows(PAGE_ROWS);
        // An export leaves a key with `null` out of such a format, so the file's silence says the same as that key.
        let lacks_null = writes.kinds.format.is_some_and(|format| !format.is_nested());
        let mut pages = if lacks_null { pages } else { pages.keys_only() };
        let mut tally = Tally::default();
        let mut spared = 0;
        while let Some(page) = pages.next().await? {
            // No file has the queue entries of locks and elections, and their holders are still running.
            let mut others = page
                .entries
                .into_iter()
                .filter(|entry| !is_queue_entry(entry) && !is_null(&entry.value))
                .filter_map(|entry| {
                    // Only clients of etcd can delete a key that is not text.
                    let key = entry.key.as_str().filter(|key| !names.contains(key))?.to_owned();
                    // Only an exact format can mark a lease, so an export leaves such keys out of the others.
                    if entry.lease.is_some() && writes.kinds.format.is_some() {
                        spared += 1;
                        return None;
                    }
                    Some(Change { key, before: Some(entry), after: None })
                });
            loop {
                let batch: Vec<Change> = others.by_ref().take(MAX_TXN_OPS).collect();
                if batch.is_empty() {
                    break;
                }
                tally.add(writes.delete(batch).await?);
            }
        }
        Ok(Tally { spared, ..tally })
    }

    /// Adds a hint on how to continue after an import has failed partway.
    fn incomplete(&self, failure: Failure) -> Failure {
        if self.dry_run || matches!(failure.exit(), Exit::Usage | Exit::Authentication) {
            return failure;
        }
        failure.hint("some keys may be written; the same command completes the import")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_prefix_ends_with_a_separator() {
        let import: Import = crate::cli::parse(&["a.json", "--prefix", "config"]).expect("parses");
        let why = import.run().expect_err("joins two words").to_string();
        assert!(why.contains("--into config/"), "{why}");
    }
}
