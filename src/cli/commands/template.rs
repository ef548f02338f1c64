//! `bellwether template`: makes a file from a template and keys, and again when the keys change.

mod numbers;
mod pending;
mod render;
mod tree;

use std::ffi::OsString;
use std::fs;
use std::path::PathBuf;
use std::time::Duration;

use bellwether_client::internal::{jittered, should_retry};
use bellwether_client::{Client, Error};
use tokio::time::sleep;

use self::pending::PendingMarker;
use self::render::{RenderError, Renderer};
use crate::cli::child::{self, Job, Signals, check};
use crate::cli::connect::endpoints::{self, Endpoints, LocalArgs};
use crate::cli::connect::follow::{DebounceArgs, StartArgs};
use crate::cli::connect::reads::{FolderReader, Keys, next_change};
use crate::cli::ui::output;
use crate::cli::{Failure, cannot};
use bellwether_base::env::target::Target;

/// The pause before the next attempt, when no node responds.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

const EXAMPLES: &str = "\
Examples:
  bellwether template app.conf.tmpl           print the result
  bellwether template nginx.tmpl --file nginx.conf --watch --keep-going \\
      --check 'nginx -t -c \"$BELLWETHER_NEW_FILE\"' -- nginx -s reload

Templates are written for MiniJinja, which has the syntax of Jinja and most of its filters:
  port = {{ get(\"config/port\", 8080) }}
  {% for server in list(\"servers/\") %}
  server {{ server.name }} {{ server.value.address }};
  {% endfor %}

get(KEY) is the value of a key. A missing key is an error, unless a second argument gives a default. \
list(PREFIX) has all keys with a prefix: `key`, `name` (the key without the prefix) and `value`. \
tree(FOLDER) is a folder as one object, nested as by `export`, without the keys that have a lease, unless they have replaced a value without one. \
env(NAME) is a variable of the environment. Both take a default as get does, for an empty folder or an unset variable. \
All values are those of one revision. A loop over an object gets its fields sorted by name. \
A value such as 1.10 keeps its digits, so it is text except in arithmetic, comparisons, sort, min and max; `| float` \
converts it. Inside an object or a list, 1.10 is the number 1.1. \
Macros, Python's methods such as split(), and include, import and extends work; they find files in and below the \
template's directory.

If the command fails, `bellwether template` exits with its exit code, unless you add --keep-going. The next run \
then runs the command again, even if the file stays the same.";

#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Template {
    /// The file with the template
    template: PathBuf,

    /// Write to this file instead of standard output, and only if its content changes
    #[arg(long = "file", value_name = "FILE")]
    output_file: Option<PathBuf>,

    /// Keep running, and render again after each change
    #[arg(long)]
    watch: bool,

    /// A shell command that must accept each new version first, which it finds in the file $BELLWETHER_NEW_FILE. If it
    /// fails, the old file stays, and --watch goes on
    #[arg(long, value_name = "COMMAND")]
    check: Option<OsString>,

    /// With --watch: wait for the cluster and for missing keys, and go on after the command has failed
    #[arg(long, requires = "watch")]
    keep_going: bool,

    #[command(flatten)]
    debounce: DebounceArgs,

    #[command(flatten)]
    start: StartArgs,

    #[command(flatten)]
    local: LocalArgs,

    /// The command to run after the output has changed, with its arguments
    #[arg(last = true)]
    command: Vec<OsString>,

    #[command(flatten)]
    endpoints: Endpoints,
}

impl Template {
    pub(crate) fn run(self) -> Result<(), Failure> {
        if self.debounce.is_set() && !self.watch {
            return Err(Failure::usage("--debounce needs --watch"));
        }
        check::refuse_empty(self.check.as_ref())?;
        let client = self.local.client(&self.endpoints)?;
        let source = render::read(&self.template).map_err(cannot("read", &self.template))?;
        let renderer = Renderer { file: self.template.clone(), source };
        endpoints::block_on(async {
            let mut signals = Signals::listen()?;
            self.follow(&client, &renderer, &mut signals).await
        })
    }

    async fn follow(
        &self,
        client: &Client,
        renderer: &Renderer,
        signals: &mut Signals,
    ) -> Result<(), Failure> {
        let (mut last, mut problem) = (None, String::new());
        let mut is_published = false;
        let mut folders = FolderReader::default();
        loop {
            let (text, keys) = match last {
                None => {
                    signals.unless_terminated(self.render_first(client, renderer, &mut folders)).await??
                }
                Some(_) => signals.unless_terminated(renderer.render(client, &mut folders)).await?,
            };
            let has_response = !matches!(text, Err(RenderError::Cluster(_)));
            match text {
                Ok(text) => {
                    if !is_published || last.as_ref() != Some(&text) {
                        render::note_binary(&keys, &text);
                        is_published = self.publish(&text, signals).await?;
                    }
                    last = Some(text);
                    problem.clear();
                }
                Err(RenderError::Cluster(error)) if !should_retry(client, &error) => return Err(error.into()),
                Err(error) if last.is_none() && !self.keep_going => return Err(error.into()),
                // The last version stays until the cluster responds and all keys exist again.
                Err(error) => report_once(error, &mut problem),
            }
            if !self.watch {
                return Ok(());
            }
            tokio::select! {
                changed = next_change(client, &keys, &self.debounce), if has_response => match changed {
                    Ok(()) | Err(Error::Compacted { .. }) => {}
                    Err(error) if should_retry(client, &error) => report_once(RenderError::Cluster(error), &mut problem),
                    Err(error) => return Err(error.into()),
                },
                () = sleep(jittered(RETRY_INTERVAL)), if !has_response => {}
                end = signals.terminated() => return Err(end),
            }
        }
    }

    async fn render_first(
        &self,
        client: &Client,
        renderer: &Renderer,
        folders: &mut FolderReader,
    ) -> Result<(Result<String, RenderError>, Keys), Error> {
        let render = async || match renderer.render(client, folders).await {
            (Err(RenderError::Cluster(error)), _) if error.is_temporary() => Err(error),
            rendered => Ok(rendered),
        };
        StartArgs { wait_for_cluster: self.start.wait_for_cluster || self.keep_going }.begin(render).await
    }

    /// Writes a version, and runs the command unless it has succeeded for this version before. Returns false if the
    /// check or the command has failed, and the watch goes on.
    async fn publish(&self, text: &str, signals: &mut Signals) -> Result<bool, Failure> {
        let is_installed =
            |path: &PathBuf| path.is_file() && fs::read(path).is_ok_and(|known| known == text.as_bytes());
        let is_new = !self.output_file.as_ref().is_some_and(is_installed);
        if let Some(check) = self.check.as_ref().filter(|_| is_new) {
            let checked = check::run(check, text, self.output_file.as_deref(), signals).await;
            if has_failed_by_itself(&checked, signals) {
                output::note("the check has rejected the new version; the last version stays");
                if !check.to_string_lossy().contains("BELLWETHER_NEW_FILE") {
                    output::note(
                        "note: if it also rejects a correct version, it may be reading the installed file instead of \
                         $BELLWETHER_NEW_FILE",
                    );
                }
                return if self.watch { Ok(false) } else { checked.map(|()| false) };
            }
            checked?;
        }

        let Some(path) = &self.output_file else {
            output::bytes(text.as_bytes())?;
            return self.run_command(signals).await;
        };
        let target = is_new.then(|| Target::open(path)).transpose().map_err(cannot("write to", path))?;
        let needs_marker = !self.command.is_empty() && target.as_ref().is_none_or(Target::is_file);
        let pending = needs_marker.then(|| PendingMarker::of(path));
        if let Some(target) = target {
            pending.iter().try_for_each(PendingMarker::set).map_err(cannot("write to", path))?;
            target.write(text.as_bytes()).map_err(cannot("write to", path))?;
        }

        if is_new || pending.as_ref().is_some_and(PendingMarker::is_set) {
            if !self.run_command(signals).await? {
                return Ok(false);
            }
            pending.iter().for_each(PendingMarker::clear);
        }
        Ok(true)
    }

    /// Returns whether the command has succeeded.
    async fn run_command(&self, signals: &mut Signals) -> Result<bool, Failure> {
        if self.command.is_empty() {
            return Ok(true);
        }
        let ran = child::run_to_success(Job::new(&self.command, Vec::new()), signals).await;
        if self.keep_going && has_failed_by_itself(&ran, signals) {
            output::note("the command runs again after the next change");
            return Ok(false);
        }
        ran.map(|()| true)
    }
}

/// Whether a command has ended with an error. After a signal, or if it could not be started, no watch goes on.
fn has_failed_by_itself(ran: &Result<(), Failure>, signals: &mut Signals) -> bool {
    ran.as_ref().is_err_and(|failure| failure.exit_of_child().is_some()) && signals.end().is_none()
}

/// Reports an error, but not a second time in a row.
fn report_once(error: RenderError, last: &mut String) {
    let problem = Failure::from(error).to_string();
    if *last != problem {
        output::note(format_args!("{problem}; the last version stays"));
        *last = problem;
    }
}
