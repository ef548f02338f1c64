//! `bellwether run`: starts a program with the keys of folders as its environment, and again when they change.
//!
//! `source` reads the folders, and `variables` makes an environment of them. `instance` decides when the program is
//! restarted, and `driver` does it, with `member` for the requests to a group.

mod driver;
mod instance;
mod member;
mod permissions;
mod source;
mod variables;

use std::ffi::OsString;
use std::time::Duration;

use bellwether_client::Value;
use bellwether_client::internal::encode_key;

use self::driver::{Context, Driver};
use self::member::Member;
use self::source::Source;
use self::variables::{Naming, Variables};
use crate::cli::Failure;
use crate::cli::child::Signals;
use crate::cli::connect::endpoints::{self, Endpoints, LocalArgs};
use crate::cli::connect::follow::{DebounceArgs, StartArgs};
use crate::cli::connect::reads::folder_prefix;
use crate::cli::group::Group;
use crate::cli::ui::value::KindArgs;
use crate::cli::ui::{complete, output};

const EXAMPLES: &str = "\
Examples:
  bellwether run config/web/ -- ./server                  start it with DB_HOST from db/host
  bellwether run config/base/ config/web/ -- ./server     later folders win
  bellwether run config/web/ --watch -- ./server          restart it after each release
  bellwether run config/web/ --watch --group web --ready 'curl -fsm5 localhost/health' -- ./server
                                                          restart one instance at a time

The variables are named as by `bellwether export --output env`, and replace inherited ones. All are those of one \
revision, which is in BELLWETHER_REVISION. A key with null gives no variable. Locks, heartbeats and other keys with a lease are left out, unless they \
have replaced a setting, as a hotfix with --ttl does.

The command never starts without its variables. These are refused: an empty folder, two keys of a folder with one \
name, a value that is not text or is longer than 100 KiB, and, without --allow, names that choose which code runs, such \
as PATH, LD_PRELOAD and NODE_OPTIONS.

With --watch, a change of a variable stops the command with SIGTERM, and then starts it again. During an outage, and \
after a change that is refused, it keeps running with the variables that it has. If the command fails within \
10 s after a restart, or is not ready in time, it is tried once more, and then gets its previous variables until the \
next change.

The instances of a --group restart one at a time. If one fails, the others keep their variables until the folders \
change again. `bellwether rollout` shows the instances, and waits for them.

SIGTERM, SIGHUP, SIGUSR1, SIGUSR2 and SIGWINCH are passed to the command's first process. The others get SIGTERM once \
that has ended. When the command ends by itself at any other time, or with code 0, `bellwether run` exits with its exit code.";

#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
#[command(mut_arg("string", |flag| flag.requires("register")), mut_arg("raw", |flag| flag.requires("register")))]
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

    /// A start is good once this shell command succeeds. It gets the same variables, and is repeated until then.
    /// Without it, the command is ready when it has run for 10 s
    #[arg(long, value_name = "COMMAND")]
    ready: Option<OsString>,

    /// A start has failed if it is not ready after this time
    #[arg(long, value_name = "TIME", default_value = "60s", value_parser = endpoints::duration, requires = "ready")]
    ready_timeout: Duration,

    /// Take turns with the other instances of this group, such as prod/web
    #[arg(long, value_name = "NAME", value_parser = Group::parse, requires = "watch")]
    group: Option<Group>,

    /// Keep this key while the command is ready, as `bellwether register` does. VALUE is JSON
    #[arg(long, num_args = 2, value_names = ["KEY", "VALUE"], action = clap::ArgAction::Set, allow_negative_numbers = true)]
    register: Vec<String>,

    #[command(flatten)]
    kind: KindArgs,

    /// Before a stop, delete the key of --register this much earlier, so that a load balancer can notice it
    #[arg(long, value_name = "TIME", default_value = "1s", value_parser = endpoints::duration_or_zero, requires = "register")]
    drain: Duration,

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

impl Run {
    pub(crate) fn run(self) -> Result<(), Failure> {
        if self.debounce.is_set() && !self.watch {
            return Err(Failure::usage("--debounce needs --watch"));
        }
        // That is what remains of `--ready "$CHECK"` if the variable is not set.
        if self.ready.as_ref().is_some_and(|script| script.to_string_lossy().trim().is_empty()) {
            return Err(Failure::usage("--ready is empty, so it would accept every start"));
        }
        let registration = self.registration()?;
        let client = self.local.client(&self.endpoints)?;
        let writer = client.of(client.endpoints())?;

        endpoints::block_on(async {
            let mut signals = Signals::listen()?;
            let source = Source::new(&self, &client);
            let first = self.start.begin(async || source.read(&client, None).await);
            let snapshot = signals.unless_terminated(first).await??;
            let config = source.config(&snapshot)?;
            signals.unless_terminated(permissions::check(&self, &writer)).await??;
            note_left_out(&config.variables);

            let member = self.group.as_ref().map(|group| Member::new(group, &writer));
            let context = Context {
                run: &self,
                client: &client,
                writer: &writer,
                source: &source,
                member: member.as_ref(),
                registration: registration.as_ref(),
            };
            Driver::new(context, snapshot, config).run(&mut signals).await
        })
    }

    /// The key is written only once the program is ready, but a mistake in it must show at once.
    fn registration(&self) -> Result<Option<(String, Value)>, Failure> {
        let [key, value] = &self.register[..] else { return Ok(None) };
        // That is what remains of `services/$NAME` if the variable is not set.
        if key.ends_with('/') {
            return Err(Failure::usage("the key of --register ends with a slash")
                .hint("each instance needs a key of its own"));
        }
        encode_key(key).map_err(|error| Failure::usage(format!("--register: {error}")))?;
        Ok(Some((key.clone(), self.kind.value(value.clone().into_bytes())?)))
    }
}
