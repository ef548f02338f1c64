//! `bellwether apply`: makes a folder equal to some files, in one revision.
//!
//! The node compares and writes. This command asks it twice: for the changes, and then to make them if the folder is
//! still as it was.

mod files;

use std::ffi::OsString;
use std::io::{self, IsTerminal};
use std::path::{Path, PathBuf};
use std::time::Duration;

use bellwether_client::{ApplyOptions, Client, Error, Release, ReleasedKey, Value};
use bellwether_formats::FileFormat;
use serde::Serialize;

use crate::cli::child::{Signals, check};
use crate::cli::connect::endpoints::{self, Call, Endpoints};
use crate::cli::connect::ranges::check_scope;
use crate::cli::connect::reads::folder_prefix;
use crate::cli::connect::revisions::{Revisions, note_undo};
use crate::cli::ui::input;
use crate::cli::ui::output::{self, Format, FormatArgs, shell};
use crate::cli::ui::preview::{Difference, Preview};
use crate::cli::ui::secrecy::Secrecy;
use crate::cli::{Exit, Failure};

/// The time for each request. It is longer than any election.
const TIMEOUT: Duration = Duration::from_secs(30);

const EXAMPLES: &str = "\
Examples:
  bellwether apply base/ prod/ --into config/prod/ --dry-run --exit-code   review, or find drift
  bellwether apply base/ prod/ --into config/prod/ --since 118             release after a review
  bellwether apply app.yaml --into app/ --check ./validate                validate it first

Afterwards, the folder has exactly the keys of the files. Only locks and other keys with a lease stay as they are.

In a directory, web/db.yaml becomes the folder web/db/, and a file named .env belongs to the directory's own folder. \
Hidden files and other kinds of file are skipped. Files are read as by `import`.

Each later argument is a layer: its objects merge with the earlier ones, anything else replaces, and null removes. A / \
in a name makes levels, too, but a layer that would replace another name only for that reason is refused.

DB_PORT in a .env file, db.port in a .properties file and db/port in the other formats are one setting. It gets the \
value of the later layer, and of these three keys the last that any layer has. A name that could stand for two keys is refused.";

#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Apply {
    /// JSON, YAML, TOML, .env or .properties files, or directories of them. Later ones win. `-` is standard input
    #[arg(required = true, value_name = "PATH")]
    paths: Vec<PathBuf>,

    /// The folder that becomes equal to the files, such as config/prod/
    #[arg(long, value_name = "FOLDER")]
    into: String,

    /// Only show the changes, and the revision for --since. This needs no permission to write
    #[arg(long)]
    dry_run: bool,

    /// With --dry-run: exit with 4 if the folder differs from the files
    #[arg(long, requires = "dry_run")]
    exit_code: bool,

    /// Change nothing, and exit with 4, if the folder was changed after this revision
    #[arg(long, value_name = "REVISION")]
    since: Option<u64>,

    /// A shell command that must accept the merged document first. It gets the JSON in $BELLWETHER_NEW_FILE, and on
    /// standard input
    #[arg(long, value_name = "COMMAND")]
    check: Option<OsString>,

    /// Store all strings as plain text, without quotes, as etcd's clients expect
    #[arg(long)]
    raw: bool,

    /// The format of the arguments that are files [default: from the file extension, otherwise json]
    #[arg(long, value_enum, value_name = "FORMAT")]
    format: Option<FileFormat>,

    /// Allow the folder '', which is the whole store, or /
    #[arg(long)]
    all: bool,

    /// Do not ask for confirmation on a terminal
    #[arg(long, short)]
    yes: bool,

    #[command(flatten)]
    secrecy: Secrecy,

    #[command(flatten)]
    output: FormatArgs,

    #[command(flatten)]
    endpoints: Endpoints,
}

impl Apply {
    pub(crate) fn run(mut self) -> Result<(), Failure> {
        check_scope(&self.into, self.all)?;
        self.into = folder_prefix(&self.into);
        // Unset variables, as in `config/$ENV/` and `$ENV/`.
        if self.into.contains("//") {
            return Err(
                Failure::usage("a name in the folder of --into is empty").hint("is a variable not set?")
            );
        }
        if self.paths.iter().any(|path| path == Path::new("/")) {
            return Err(Failure::usage("a layer is the root directory").hint("is a variable not set?"));
        }
        check::refuse_empty(self.check.as_ref())?;
        let document = files::merge(&self.paths, self.format, &self.into, self.secrecy)?;
        let client = self.endpoints.client()?;

        endpoints::block_on(async {
            self.validate(&document).await?;
            let plan = self.send(&client, &document, self.since, true).await?;
            if self.dry_run || plan.changes.is_empty() {
                return self.report_plan(&plan);
            }

            self.confirm(&plan).await?;
            let release = self.send(&client, &document, Some(plan.revision), false).await?;
            self.report_release(&release)
        })
    }

    async fn validate(&self, document: &str) -> Result<(), Failure> {
        let Some(command) = &self.check else { return Ok(()) };
        // Validators choose their parser by the file's ending.
        let dir = tempfile::tempdir()
            .map_err(|error| Failure::error(format!("cannot write the file for --check: {error}")))?;
        let mut signals = Signals::listen()?;
        let checked =
            check::run(command, document, Some(&dir.path().join("release.json")), &mut signals).await;
        // The command's own code could be taken for one of ours, such as the 4 of --exit-code.
        checked.map_err(|failure| match failure.exit_of_child() {
            Some(_) if signals.end().is_none() => {
                Failure::error("the check has rejected the files, so nothing was changed")
            }
            _ => failure,
        })
    }

    async fn send(
        &self,
        client: &Client,
        document: &str,
        since: Option<u64>,
        dry_run: bool,
    ) -> Result<Release, Failure> {
        // The result must depend only on the files, not on the form that the keys happen to have.
        let options =
            ApplyOptions { since, dry_run, exact: true, raw: self.raw, all: self.all, timeout: TIMEOUT };
        let sent = async {
            client.apply(&self.into, Value::Json(document.to_owned()), &options).await.map_err(|error| {
                let hint = match &error {
                    Error::PreconditionFailed { .. } | Error::Compacted { .. } => {
                        "--dry-run without --since shows the changes against the folder as it is now".to_owned()
                    }
                    Error::Unknown { .. } => format!(
                        "the folder has all of the release or none of it; `bellwether history --prefix -- {}` shows which",
                        shell::word(&self.into)
                    ),
                    _ => return error.into(),
                };
                Failure::from(error).hint(hint)
            })
        };
        endpoints::until_signal(if dry_run { Call::Read } else { Call::Write }, sent).await
    }

    async fn confirm(&self, plan: &Release) -> Result<(), Failure> {
        let asks = !self.yes && io::stdin().is_terminal();
        if self.output.format() == Format::Table {
            self.list(plan, Format::Table, summary(plan, ["to add", "to change", "to delete"]))?;
        } else if asks {
            plan.changes.iter().for_each(|change| output::note(self.difference(change)));
        }

        let question = format!("Release this to {}?", output::cell(&self.into));
        match !asks || endpoints::until_signal(Call::Read, input::confirm(&question)).await? {
            true => Ok(()),
            false => Err(Failure::error("nothing was changed")),
        }
    }

    fn report_plan(&self, plan: &Release) -> Result<(), Failure> {
        let revision = plan.revision;
        if plan.changes.is_empty() {
            return self.print(plan, format!("nothing to change at revision {revision}"));
        }
        let counts = summary(plan, ["to add", "to change", "to delete"]);
        self.print(plan, format!("{counts}; to release only onto this state, use --since {revision}"))?;
        match self.exit_code {
            true => Err(Failure::new(Exit::PreconditionFailed, "the folder differs from the files")),
            false => Ok(()),
        }
    }

    fn report_release(&self, release: &Release) -> Result<(), Failure> {
        let done = format!(
            "ok revision {}, {}",
            release.revision,
            summary(release, ["added", "changed", "deleted"])
        );
        match self.output.format() {
            Format::Table => output::line(done)?,
            _ => self.print(release, done)?,
        }

        if release.changes.is_empty() {
            output::note(format_args!(
                "note: an attempt whose response was lost, or another client, has made these changes. `bellwether history --prefix -- {}` shows their revision",
                shell::word(&self.into)
            ));
        } else {
            note_undo(&Revisions::from_iter([release.revision..=release.revision]), &self.into);
        }
        Ok(())
    }

    fn print(&self, release: &Release, summary: String) -> Result<(), Failure> {
        #[derive(Serialize)]
        struct Report {
            revision: u64,
            changes: Vec<Difference>,
        }

        match self.output.format() {
            format if format.is_json() => output::json(&Report {
                revision: release.revision,
                changes: release.changes.iter().map(|change| self.difference(change)).collect(),
            }),
            format => self.list(release, format, summary),
        }
    }

    fn difference(&self, ReleasedKey { key, before, after }: &ReleasedKey) -> Difference {
        let [from, to] = [before, after].map(|value| value.as_ref().map(Value::as_bytes));
        Difference::new(key, from, to, self.secrecy)
    }

    fn list(&self, release: &Release, format: Format, summary: String) -> Result<(), Failure> {
        let mut preview = Preview::new(format, self.secrecy);
        release.changes.iter().try_for_each(|change| preview.add(&self.difference(change)))?;
        preview.end(summary)
    }
}

fn summary(release: &Release, [add, change, delete]: [&str; 3]) -> String {
    let added = release.changes.iter().filter(|it| it.before.is_none()).count();
    let deleted = release.changes.iter().filter(|it| it.after.is_none()).count();
    let changed = release.changes.len() - added - deleted;
    format!("{added} {add}, {changed} {change}, {deleted} {delete}")
}
