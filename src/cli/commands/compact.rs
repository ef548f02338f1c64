//! `bellwether compact`: deletes the history, and frees the space that it takes.

use std::io::{self, IsTerminal};
use std::time::Duration;

use bellwether_base::at::At;
use bellwether_client::{Client, Error};
use serde::Deserialize;

use crate::cli::Failure;
use crate::cli::connect::at::AtArgs;
use crate::cli::connect::endpoints::{self, Call, Endpoints};
use crate::cli::ui::{input, output};

const EXAMPLE: &str = "\
Example:
  bellwether compact --at '10 minutes ago'    keep the last ten minutes
  bellwether compact --yes                    keep only the current values

Current values stay. Earlier states can no longer be read or reverted to, and a watch that resumes \
from one must read its keys again. `bellwether du` shows how much the history takes.";

const TIMEOUT: Duration = Duration::from_secs(5);
const FIRST_KEY: &str = "/v1/keys?limit=1&keys_only=true&consistency=linearizable";

#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLE, mut_arg("at", |at| at.help(
    "Keep the history from this time or revision on, such as '10 minutes ago' or 42 [default: now]"
)))]
pub struct Compact {
    #[command(flatten)]
    at: AtArgs,

    /// Do not ask for confirmation
    #[arg(long, short)]
    yes: bool,

    #[command(flatten)]
    endpoints: Endpoints,
}

#[derive(Deserialize)]
struct RevisionResponse {
    revision: u64,
}

impl Compact {
    pub fn run(self) -> Result<(), Failure> {
        if !self.yes && !io::stdin().is_terminal() {
            return Err(Failure::usage("a compaction cannot be undone").hint("without a terminal, add --yes"));
        }
        let client = self.endpoints.client()?;
        let outcome = endpoints::block_on(async {
            let Some(revision) = endpoints::until_signal(Call::Read, self.choose(&client)).await? else {
                return Ok("the history before that is already gone".to_owned());
            };
            let path = format!("/v1/compact?revision={revision}");
            let compact = async { Ok(client.call_leader(&path, String::new()).await) };
            match endpoints::until_signal(Call::Write, compact).await? {
                Ok(_) => Ok(format!("the history before revision {revision} is deleted")),
                Err(Error::Invalid { .. }) if is_compacted(&client, revision).await => {
                    Ok(format!("the history before revision {revision} is already gone"))
                }
                Err(error) => Err(error.into()),
            }
        })?;
        output::done(outcome)?;
        output::note("note: the nodes free the space in the background, which takes some seconds");
        Ok(())
    }

    /// The revision to which the user has agreed. `None` if the time is older than the history.
    async fn choose(&self, client: &Client) -> Result<Option<u64>, Failure> {
        let revision = match self.at.at {
            None => newest_revision(client).await?,
            Some(At::Revision(revision)) => revision,
            Some(time) => match client.revision_at(&time.to_string(), TIMEOUT).await {
                // Recorded times are not exact, and keeping too much does no harm.
                Ok(moment) => moment.earliest_revision,
                Err(Error::Compacted { .. }) => return Ok(None),
                Err(error) => return Err(error.into()),
            },
        };
        if !self.yes && !input::confirm(&format!("Delete the history before revision {revision}?")).await? {
            return Err(Failure::error("nothing was deleted"));
        }
        Ok(Some(revision))
    }
}

/// The node refuses to compact the same history twice, which is no failure for this command.
async fn is_compacted(client: &Client, revision: u64) -> bool {
    let path = format!("{FIRST_KEY}&revision={}", revision.saturating_sub(1).max(1));
    let read = client.request(http::Method::GET, &path, String::new()).await;
    // Revision 1 has no history before it.
    revision <= 1 || matches!(read, Err(Error::Compacted { .. }))
}

async fn newest_revision(client: &Client) -> Result<u64, Failure> {
    let page = client.request(http::Method::GET, FIRST_KEY, String::new()).await?;
    Ok(serde_json::from_slice::<RevisionResponse>(&page).map_err(Failure::error)?.revision)
}
