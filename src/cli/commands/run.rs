//! `bellwether run`: starts a program with the keys of folders as its environment, and again when they change.

mod variables;

use std::ffi::OsString;
use std::future::pending;
use std::time::Duration;

use bellwether_client::internal::{jittered, should_retry};
use bellwether_client::{Client, Error};
use tokio::time::sleep;

use self::variables::{Folder, Naming, Variables};
use crate::cli::Failure;
use crate::cli::child::{self, End, Job, Signals};
use crate::cli::connect::endpoints::{self, Endpoints, LocalArgs};
use crate::cli::connect::follow::{DebounceArgs, Outage, StartArgs};
use crate::cli::connect::reads::{FolderReader, Keys, Role, folder_prefix, next_change};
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
revision. A key with null gives no variable. Locks, heartbeats and other keys with a lease are left out, unless they \
have replaced a setting, as a hotfix with --ttl does.

The command never starts without its variables. These are refused: an empty folder, two keys of a folder with one \
name, a value that is not text or is longer than 100 KiB, and, without --allow, names that choose which code runs, such \
as PATH, LD_PRELOAD and NODE_OPTIONS.

With --watch, a change of a variable stops the command with SIGTERM, and then starts it again. During an outage, and \
after a change that is refused, it keeps running with the variables that it has.

SIGTERM, SIGHUP, SIGUSR1, SIGUSR2 and SIGWINCH are passed to the command's first process. The others get SIGTERM once \
that has ended. When the command ends by itself, `bellwether run` exits with its exit code.";

#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Run {
    /// The folders with the variables, such as config/web/
    #[arg(required = true, value_name = "FOLDER", value_parser = folder, add = complete::keys())]
    folders: Vec<String>,

    /// Restart the command whenever a variable changes
    #[arg(long)]
    watch: bool,

    /// At a restart, send SIGKILL if the command has not ended this long after SIGTERM
    #[arg(long, value_name = "TIME", default_value = "30s", value_parser = endpoints::duration)]
    stop_timeout: Duration,

    #[command(flatten)]
    naming: Naming,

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

fn note_left_out(variables: &Variables) {
    if let Some(first) = variables.left_out.first() {
        let count = output::keys(variables.left_out.len() as u64);
        output::note(format_args!(
            "note: left out because of a TTL or a lease: {count}, the first {first:?}"
        ));
    }
}

/// The folders at one revision.
struct State {
    keys: Keys,
    folders: Vec<Folder>,
}

impl State {
    /// Differs after each change of a setting, but not when a lock or a heartbeat in a folder changes.
    fn release(&self) -> (usize, Option<u64>) {
        let settings =
            self.folders.iter().flat_map(|folder| &folder.keys).filter(|(_, role)| *role == Role::Setting);
        (settings.clone().count(), settings.map(|(entry, _)| entry.revision).max())
    }
}

/// Reads the folders of a run, again and again.
struct Source<'a> {
    run: &'a Run,
    client: &'a Client,
    reader: FolderReader,
}

impl Run {
    pub(crate) fn run(self) -> Result<(), Failure> {
        if self.debounce.is_set() && !self.watch {
            return Err(Failure::usage("--debounce needs --watch"));
        }
        let client = self.local.client(&self.endpoints)?;
        endpoints::block_on(async {
            let mut signals = Signals::listen()?;
            let mut source = Source { run: &self, client: &client, reader: FolderReader::default() };
            let first = self.start.begin(async || source.read(None).await);
            let mut state = signals.unless_terminated(first).await??;
            let mut variables = Variables::of(&state.folders, &self.naming)?;
            note_left_out(&variables);
            loop {
                let job = Job::service(&self.command, variables.for_job());
                let next = source.next_variables(&mut state, &variables);
                variables =
                    match child::run_until_outdated(job, &mut signals, next, self.stop_timeout).await? {
                        End::Exited(0) => return Ok(()),
                        End::Exited(code) => return Err(Failure::passed(code)),
                        End::Stopped(next) => source.newest_variables(&mut state).await.unwrap_or(next),
                    };
            }
        })
    }
}

impl Source<'_> {
    async fn read(&mut self, min_revision: Option<u64>) -> Result<State, Error> {
        let mut state = State { keys: Keys { min_revision, ..Keys::default() }, folders: Vec::new() };
        for prefix in &self.run.folders {
            let keys = self.reader.read(self.client, &mut state.keys, prefix).await?;
            state.folders.push(Folder { prefix: prefix.clone(), keys });
        }
        Ok(state)
    }

    /// The program may have taken seconds to stop, in which a bad release was undone. It is down, so this does not wait
    /// for the cluster.
    async fn newest_variables(&mut self, state: &mut State) -> Option<Variables> {
        let newest = tokio::time::timeout(Duration::from_millis(500), self.read(state.keys.revision))
            .await
            .ok()?
            .ok()?;
        let variables = Variables::of(&newest.folders, &self.run.naming).ok()?;
        *state = newest;
        Some(variables)
    }

    /// Waits for variables that the program should get instead of `present`. No error ends this wait, because that
    /// would end the program.
    async fn next_variables(&mut self, state: &mut State, present: &Variables) -> Variables {
        if !self.run.watch {
            return pending().await;
        }
        let mut reported = None;
        loop {
            *state = self.next_state(&state.keys).await;
            let revision = state.keys.revision.expect("a folder was read");
            match Variables::of(&state.folders, &self.run.naming) {
                Ok(next) if next.has_values_of(present) => reported = None,
                Ok(next) => {
                    let names = present.changed_names(&next);
                    output::note(format_args!(
                        "restarting the command for revision {revision}: {names} changed"
                    ));
                    return next;
                }
                Err(failure) => {
                    let refusal = Some((state.release(), failure.to_string()));
                    if reported != refusal {
                        output::note(format_args!(
                            "warning: the command keeps its variables, and a new start would fail, because those of revision {revision} are refused: {failure}"
                        ));
                    }
                    reported = refusal;
                }
            }
        }
    }

    /// Reads the folders again, as soon as they have changed.
    async fn next_state(&mut self, known: &Keys) -> State {
        let client = self.client;
        let (mut outage, mut has_history) = (Outage::default(), true);
        loop {
            let changed =
                if has_history { next_change(client, known, &self.run.debounce).await } else { Ok(()) };
            let read = match changed {
                // A node that is behind must not take the program back, but a restored cluster may.
                Ok(()) => self.read(known.revision.filter(|_| has_history)).await,
                Err(error) => Err(error),
            };
            let error = match read {
                Ok(state) => return state,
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
