//! `bellwether compact`: deletes the history, and frees the space that it takes.

use std::io::{self, IsTerminal};
use std::time::Duration;

use bellwether_base::at::At;
use bellwether_client::internal::Admin;
use bellwether_client::{Client, Error};
use serde_json::json;

use crate::cli::Failure;
use crate::cli::connect::at::AtArgs;
use crate::cli::connect::endpoints::{self, Call, Endpoints};
use crate::cli::connect::ranges::{is_compacted, revision_of_read};
use crate::cli::ui::input;
use crate::cli::ui::output::{self, FormatArgs};

const EXAMPLE: &str = "\
Example:
  bellwether compact --at '10 minutes ago'    keep the last ten minutes
  bellwether compact --yes                    keep only the current values

Current values stay. Earlier states can no longer be read or reverted to, and a watch that resumes \
from one must read its keys again. `bellwether du` shows how much the history takes.";

const TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLE, mut_arg("at", |at| at.help(
    "Keep the history from this time or revision on, such as '10 minutes ago' or 42 [default: now]"
)))]
pub(crate) struct Compact {
    #[command(flatten)]
    at: AtArgs,

    /// Do not ask for confirmation
    #[arg(long, short)]
    yes: bool,

    /// Show how far the history would be deleted, and delete nothing
    #[arg(long)]
    dry_run: bool,

    #[command(flatten)]
    format: FormatArgs,

    #[command(flatten)]
    endpoints: Endpoints,
}

impl Compact {
    pub(crate) fn run(self) -> Result<(), Failure> {
        if !self.yes && !self.dry_run && !io::stdin().is_terminal() {
            return Err(Failure::usage("a compaction cannot be undone").hint("without a terminal, add --yes"));
        }
        let client = self.endpoints.client()?;
        let Some(revision) = endpoints::run(Call::Read, self.choose(&client))? else {
            return self.format.done("the history before that is already gone", json!({"revision": null}));
        };
        let outcome = if self.dry_run {
            endpoints::run(Call::Read, preview(&client, revision))?
        } else {
            endpoints::run(Call::Write, compact(&client, revision))?
        };
        self.format.done(
            format_args!("the history before revision {revision} {outcome}"),
            json!({"revision": revision}),
        )?;
        if !self.dry_run {
            output::note("note: the nodes free the space in the background, which takes some seconds");
        }
        Ok(())
    }

    /// The revision to which the user has agreed. `None` if the time is older than the history.
    async fn choose(&self, client: &Client) -> Result<Option<u64>, Failure> {
        let revision = match self.at.at {
            None => revision_of_read(client, None).await?,
            Some(At::Revision(revision)) => revision,
            Some(time) => match client.revision_at(&time.to_string(), TIMEOUT).await {
                // Recorded times are not exact, and keeping too much does no harm.
                Ok(moment) => moment.earliest_revision,
                Err(Error::Compacted { .. }) => return Ok(None),
                Err(error) => return Err(error.into()),
            },
        };
        if !self.yes
            && !self.dry_run
            && !input::confirm(&format!("Delete the history before revision {revision}?")).await?
        {
            return Err(Failure::error("nothing was deleted"));
        }
        Ok(Some(revision))
    }
}

const ALREADY_GONE: &str = "is already gone";

async fn preview(client: &Client, revision: u64) -> Result<&'static str, Failure> {
    if is_compacted(client, revision).await {
        return Ok(ALREADY_GONE);
    }
    // This refuses a future revision, as the compaction would.
    revision_of_read(client, Some(revision)).await?;
    Ok("would be deleted")
}

async fn compact(client: &Client, revision: u64) -> Result<&'static str, Failure> {
    match (Admin::Compact { revision }).perform(client).await {
        Ok(_) => Ok("is deleted"),
        Err(Error::Invalid { .. }) if is_compacted(client, revision).await => Ok(ALREADY_GONE),
        Err(error) => Err(error.into()),
    }
}
