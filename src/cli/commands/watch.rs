//! `bellwether watch`: prints the changes of keys, or runs a command for each.

use std::ffi::OsString;
use std::io::{self, IsTerminal};
use std::os::unix::ffi::OsStringExt;
use std::time::Duration;

use anstyle::AnsiColor;
use bellwether_client::internal::{jittered, should_retry};
use bellwether_client::{Change, Client, Error, KeyRange, ReadOptions};

use crate::cli::Failure;
use crate::cli::child::{self, Job, MAX_VARIABLE_BYTES, Signals};
use crate::cli::connect::best_effort;
use crate::cli::connect::endpoints::{self, Endpoints, LocalArgs};
use crate::cli::connect::follow::{DebounceArgs, Outage, STALE_AFTER, StartArgs};
use crate::cli::ui::output::{self, Format, FormatArgs, shell};
use crate::cli::ui::{complete, pointers};

/// The pause after an error, because a node refuses a login at once.
const RETRY_INTERVAL: Duration = Duration::from_millis(200);

const EXAMPLES: &str = "\
Examples:
  bellwether watch config/                            print all changes of keys below config/
  bellwether watch config/ --initial -- ./reload      run a command for each key and change
  bellwether watch config/ --debounce 2s -- ./reload  run it once after a burst of changes

The command gets the change in BELLWETHER_TYPE (put or delete), BELLWETHER_CHANGED_KEY, BELLWETHER_VALUE and \
BELLWETHER_REVISION, and as JSON on standard input. BELLWETHER_VALUE has no quotes around a string, and is not \
set if the value is longer than 100 KiB or contains a zero byte. If the command fails, the watch ends with its \
exit code, and says which flag continues it without a gap. The command may then get a change a second time. With --debounce, \
the variables have the last change, and standard input has all of them, one in each line.";

#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Watch {
    /// The key. If it ends with `/`, all keys below it. If it is empty, all keys
    #[arg(add = complete::keys())]
    key: String,

    /// Watch all keys that begin with KEY
    #[arg(long)]
    prefix: bool,

    /// Begin with the changes of this revision, as far back as the history goes
    #[arg(long = "start-revision", alias = "from", value_name = "REVISION", value_parser = clap::value_parser!(u64).range(1..))]
    from: Option<u64>,

    /// First print the existing keys, unless --start-revision continues an earlier watch
    #[arg(long)]
    initial: bool,

    #[command(flatten)]
    debounce: DebounceArgs,

    #[command(flatten)]
    start: StartArgs,

    #[command(flatten)]
    local: LocalArgs,

    /// The command for each change, with its arguments
    #[arg(last = true)]
    command: Vec<OsString>,

    #[command(flatten)]
    format: FormatArgs,

    #[command(flatten)]
    endpoints: Endpoints,
}

impl Watch {
    pub(crate) fn run(self) -> Result<(), Failure> {
        let client = self.local.client(&self.endpoints)?;
        endpoints::block_on(async {
            let (mut signals, mut resume) = (Signals::listen()?, None);
            let end = self.follow(&client, &mut signals, &mut resume).await;
            if let Some(resume) = resume.filter(|_| !self.command.is_empty()) {
                output::note(resume.advice());
            }
            end
        })
    }

    /// `resume` is always the position from which another watch would miss nothing, if there is one.
    async fn follow(
        &self,
        client: &Client,
        signals: &mut Signals,
        resume: &mut Option<Resume>,
    ) -> Result<(), Failure> {
        let is_prefix = self.prefix || self.key.is_empty() || self.key.ends_with('/');
        let range = match is_prefix {
            true => KeyRange::prefix(&self.key),
            false => KeyRange::key(&self.key),
        };

        let (mut after, mut pending) = (self.from.map(|from| from - 1), Vec::new());
        if self.initial && self.from.is_none() {
            let options = ReadOptions::default();
            let mut pages = client.pages(&range, &options);
            while let Some(page) =
                signals.unless_terminated(self.start.begin(async || pages.next().await)).await??
            {
                (after, *resume) = (Some(page.revision), Some(Resume::Initial));
                pending.extend(page.entries.into_iter().map(Change::Put));
                if !self.debounce.is_set() {
                    self.deliver(&mut pending, signals).await?;
                }
            }
            self.deliver(&mut pending, signals).await?;
        }

        let watch = self.start.begin(async || client.watch(&range, after).await);
        let mut watch = signals.unless_terminated(watch).await?.map_err(failed)?;
        watch.set_reconnect_timeout(STALE_AFTER);
        self.note_start(client, is_prefix).await;
        let mut outage = Outage::default();
        loop {
            // One revision may have several changes, so the position advances only after the last of them.
            *resume = Some(Resume::From(watch.revision() + 1));
            let mut next = Some(signals.unless_terminated(watch.next()).await?);
            let debounce = self.debounce.begin();
            while let Some(Ok(changes)) = next {
                if pending.is_empty() {
                    *resume = Some(Resume::From(changes.revision));
                }
                pending.extend(changes.changes);
                next = match &debounce {
                    Some(debounce) => signals.unless_terminated(debounce.more(watch.next())).await?,
                    None => None,
                };
            }
            self.deliver(&mut pending, signals).await?;

            match next.and_then(Result::err) {
                None => outage = Outage::default(),
                Some(error) if should_retry(client, &error) => {
                    outage.note(&error);
                    signals.unless_terminated(tokio::time::sleep(jittered(RETRY_INTERVAL))).await?;
                }
                Some(error) => {
                    resume.take_if(|_| matches!(error, Error::Compacted { .. }));
                    return Err(failed(error));
                }
            }
        }
    }

    /// Tells a person that the watch has begun. Many forget the slash at the end of a prefix.
    async fn note_start(&self, client: &Client, is_prefix: bool) {
        let key = &self.key;
        if io::stderr().is_terminal() {
            output::note(match (key.is_empty(), is_prefix) {
                (true, _) => "waiting for changes of all keys".to_owned(),
                (_, true) => format!("waiting for changes of keys that begin with {key:?}"),
                _ => format!("waiting for changes of {key:?}"),
            });
        }

        if key.ends_with('*') {
            pointers::note_pattern(key);
        }

        let below = format!("{key}/");
        if !is_prefix && let Some(keys @ 1..) = best_effort::count(client, &below).await {
            let (keys, below) = (output::keys(keys), shell::word(&below));
            output::note(format_args!(
                "hint: this watches only the key {key:?}; for the {keys} below it, watch {below}"
            ));
        }
    }

    /// Prints the changes or passes them to the command, and empties the list.
    async fn deliver(&self, pending: &mut Vec<Change>, signals: &mut Signals) -> Result<(), Failure> {
        let changes = std::mem::take(pending);
        if self.command.is_empty() {
            return changes.iter().try_for_each(|change| print(change, self.format.format()));
        }
        for batch in changes.chunks(if self.debounce.is_set() { usize::MAX } else { 1 }) {
            let input: String = batch.iter().map(|change| change.to_json() + "\n").collect();
            let last = batch.last().expect("no chunk is empty");
            let job = Job { input: Some(input.into_bytes()), ..Job::new(&self.command, variables(last)) };
            child::run_to_success(job, signals).await?;
        }
        Ok(())
    }
}

/// The beginning of a watch that continues this one.
#[derive(Clone, Copy)]
enum Resume {
    Initial,
    From(u64),
}

impl Resume {
    fn advice(self) -> String {
        match self {
            // The keys come in the order of their names, so no revision separates those that are done.
            Resume::Initial => {
                "not all present keys were handled; to continue, watch with --initial again".to_owned()
            }
            Resume::From(revision) => format!("to continue, watch with --start-revision {revision}"),
        }
    }
}

fn failed(error: Error) -> Failure {
    let hint = match &error {
        Error::Compacted { oldest: Some(oldest), .. } => {
            format!("use --start-revision {oldest}, or --initial for the present keys")
        }
        Error::Compacted { oldest: None, .. } => "watch again with --initial for the present keys".to_owned(),
        _ => return error.into(),
    };
    Failure::from(error).hint(hint)
}

fn print(change: &Change, format: Format) -> Result<(), Failure> {
    let (green, red) = (AnsiColor::Green.on_default(), AnsiColor::Red.on_default());
    let (key, revision) = (change.key().to_string(), change.revision());
    match (format, change) {
        (Format::Json | Format::Jsonl, change) => output::data(change.to_json()),
        (Format::Raw, Change::Put(entry)) => output::data(entry.value.plain()),
        (Format::Raw, Change::Delete { .. }) => Ok(()),
        (Format::Table, Change::Put(entry)) => {
            let entry = output::key_value(entry);
            output::row(format_args!("{revision}  {green}put{green:#}     {entry}"))
        }
        (Format::Table, Change::Delete { .. }) => {
            output::row(format_args!("{revision}  {red}delete{red:#}  {}", output::cell(&key)))
        }
    }
}

fn variables(change: &Change) -> Vec<(&'static str, Option<OsString>)> {
    let text = |bytes: &[u8]| {
        let fits = bytes.len() <= MAX_VARIABLE_BYTES && !bytes.contains(&0);
        fits.then(|| OsString::from_vec(bytes.to_vec()))
    };
    let (kind, value) = match change {
        Change::Put(entry) => ("put", text(&entry.value.plain())),
        Change::Delete { .. } => ("delete", None),
    };
    vec![
        ("BELLWETHER_TYPE", Some(kind.into())),
        // BELLWETHER_KEY is the private key of a client certificate.
        ("BELLWETHER_CHANGED_KEY", text(change.key().as_bytes())),
        ("BELLWETHER_VALUE", value),
        ("BELLWETHER_REVISION", Some(change.revision().to_string().into())),
    ]
}

#[cfg(test)]
mod tests {
    use bellwether_client::{KeyValue, Value};

    use super::*;

    fn put(value: Value) -> Change {
        Change::Put(KeyValue {
            key: "a".into(),
            value,
            revision: 7,
            create_revision: 7,
            version: 1,
            lease: None,
        })
    }

    #[test]
    fn variables_hold_the_plain_value_if_they_can() {
        let value = |value: Value| variables(&put(value))[2].1.clone();
        assert_eq!(value(Value::string("a\"b")), Some("a\"b".into()));
        assert_eq!(value(Value::bytes(&b"a\0b"[..])), None);
        assert_eq!(value(Value::bytes(vec![b'a'; MAX_VARIABLE_BYTES + 1])), None);
        let delete = Change::Delete { key: "a".into(), revision: 7 };
        assert_eq!(variables(&delete)[2], ("BELLWETHER_VALUE", None), "not that of an outer command");
    }
}
