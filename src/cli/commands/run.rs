//! `bellwether run`: starts a program with the keys of folders as its environment, and again when they change.

mod variables;

use std::ffi::OsString;
use std::future::pending;
use std::time::Duration;

use bellwether_client::internal::{jittered, should_retry};
use bellwether_client::{Client, Error};
use tokio::time::sleep;

use self::variables::Variables;
use crate::cli::Failure;
use crate::cli::child::{self, End, Job, Signals};
use crate::cli::connect::endpoints::{self, Endpoints, LocalArgs};
use crate::cli::connect::follow::{DebounceArgs, Outage, StartArgs};
use crate::cli::connect::reads::{Call, Keys, folder_prefix, next_change};
use crate::cli::ui::{complete, output};

/// The pause before the next attempt, when no node responds.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// The pause after an error that lasts until somebody corrects it, such as a refused login.
const REFUSAL_INTERVAL: Duration = Duration::from_secs(10);

const EXAMPLES: &str = "\
Examples:
  bellwether run config/web/ -- ./server                  start it with DB_HOST from db/host
  bellwether run config/base/ config/web/ -- ./server     later folders win
  bellwether run config/web/ --watch -- ./server          restart it after each release

The variables are named as by `bellwether export --output env`, and replace inherited ones. All are those of one \
revision. Locks and other keys with a lease are left out.

The command never starts without its variables. These are refused: an empty folder, two keys of a folder with one \
name, a value that is not text or is longer than 100 KiB, and names that choose which code runs, such as PATH, \
LD_PRELOAD and NODE_OPTIONS.

With --watch, a change of a variable sends SIGTERM to the command, and SIGKILL after 10 seconds, and then starts it \
again. During an outage, and after a change that is refused, it keeps running with the variables that it has.

Signals are passed to the command. When it ends by itself, `bellwether run` exits with its exit code.";

#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Run {
    /// The folders with the variables, such as config/web/
    #[arg(required = true, value_name = "FOLDER", value_parser = folder, add = complete::keys())]
    folders: Vec<String>,

    /// Restart the command whenever a variable changes
    #[arg(long)]
    watch: bool,

    #[command(flatten)]
    debounce: DebounceArgs,

    #[command(flatten)]
    start: StartArgs,

    #[command(flatten)]
    local: LocalArgs,

    /// The command, with its arguments
    #[arg(last = true, required = true)]
    command: Vec<OsString>,

    #[command(flatten)]
    endpoints: Endpoints,
}

/// An unset variable of the shell must not pass the whole store to a program.
fn folder(text: &str) -> Result<String, &'static str> {
    if text.is_empty() { Err("name a folder, such as config/web/") } else { Ok(folder_prefix(text)) }
}

fn note_leased(keys: &Keys) {
    let mut leased = keys.leased();
    if let Some(first) = leased.next() {
        let (count, first) = (output::keys(1 + leased.count() as u64), first.key.to_string());
        output::note(format_args!(
            "note: left out because of a TTL or a lease: {count}, the first {first:?}"
        ));
    }
}

impl Run {
    pub(crate) fn run(self) -> Result<(), Failure> {
        if self.debounce.is_set() && !self.watch {
            return Err(Failure::usage("--debounce needs --watch"));
        }
        let client = self.local.client(&self.endpoints)?;
        endpoints::block_on(async {
            let mut signals = Signals::listen()?;
            let first = self.start.begin(async || self.read(&client, None).await);
            let mut keys = signals.unless_terminated(first).await??;
            let mut variables = Variables::of(&self.folders, &keys)?;
            note_leased(&keys);
            loop {
                let job = Job::new(&self.command, variables.for_job());
                let next = self.next_variables(&client, &mut keys, &variables);
                variables = match child::run_until_outdated(job, &mut signals, next).await? {
                    End::Exited(0) => return Ok(()),
                    End::Exited(code) => return Err(Failure::passed(code)),
                    End::Stopped(next) => {
                        self.newest_variables(&client, &mut keys, &next).await.unwrap_or(next)
                    }
                };
            }
        })
    }

    async fn read(&self, client: &Client, min_revision: Option<u64>) -> Result<Keys, Error> {
        let mut keys = Keys { min_revision, ..Keys::default() };
        for folder in &self.folders {
            keys.read(client, Call::List(folder.clone())).await?;
        }
        Ok(keys)
    }

    /// The program may have taken seconds to stop, in which a bad release was undone. It is down, so this does not wait
    /// for the cluster.
    async fn newest_variables(
        &self,
        client: &Client,
        keys: &mut Keys,
        last: &Variables,
    ) -> Option<Variables> {
        let newest = tokio::time::timeout(Duration::from_millis(500), self.read(client, keys.revision))
            .await
            .ok()?
            .ok()?;
        let variables = last.next(&self.folders, &newest).ok()?;
        *keys = newest;
        Some(variables)
    }

    /// Waits for variables that the program should get instead of `present`. No error ends this wait, because that
    /// would end the program.
    async fn next_variables(&self, client: &Client, keys: &mut Keys, present: &Variables) -> Variables {
        if !self.watch {
            return pending().await;
        }
        let mut refusal = None;
        loop {
            *keys = self.next_keys(client, keys).await;
            let revision = keys.revision.expect("a folder was read");
            match present.next(&self.folders, keys) {
                Ok(next) if next.has_values_of(present) => refusal = None,
                Ok(next) => {
                    let names = present.changed_names(&next);
                    output::note(format_args!(
                        "restarting the command for revision {revision}: {names} changed"
                    ));
                    return next;
                }
                // A lock in the folder changes it again and again.
                Err(failure) if refusal == Some(failure.to_string()) => {}
                Err(failure) => {
                    output::note(format_args!(
                        "warning: the command keeps its variables, because those of revision {revision} are refused: {failure}"
                    ));
                    refusal = Some(failure.to_string());
                }
            }
        }
    }

    /// Reads the folders again, as soon as they have changed.
    async fn next_keys(&self, client: &Client, known: &Keys) -> Keys {
        let (mut outage, mut has_history) = (Outage::default(), true);
        loop {
            let changed = if has_history { next_change(client, known, &self.debounce).await } else { Ok(()) };
            let read = match changed {
                // A node that is behind must not take the program back, but a restored cluster may.
                Ok(()) => self.read(client, known.revision.filter(|_| has_history)).await,
                Err(error) => Err(error),
            };
            let error = match read {
                Ok(keys) => return keys,
                Err(Error::Compacted { .. }) if has_history => {
                    has_history = false;
                    continue;
                }
                Err(error) => error,
            };
            outage.note_with(&error, "the command keeps running with its variables");
            sleep(jittered(if should_retry(client, &error) { RETRY_INTERVAL } else { REFUSAL_INTERVAL }))
                .await;
        }
    }
}
