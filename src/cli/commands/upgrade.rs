//! `bellwether upgrade`: shows whether an upgrade can still be rolled back, and finishes it.

use bellwether_base::proto::BATCH_FORMAT;
use bellwether_client::{Client, LogFormat};
use clap::Subcommand;
use futures::future::join_all;
use serde_json::json;

use crate::cli::Failure;
use crate::cli::connect::endpoints::{self, Call, Endpoints};
use crate::cli::ui::log_format::{describe, oldest_reader};
use crate::cli::ui::output::{self, FormatArgs};

#[derive(Debug, clap::Args)]
pub struct Upgrade {
    #[command(subcommand)]
    action: UpgradeAction,

    #[command(flatten)]
    endpoints: Endpoints,
}

#[derive(Debug, Subcommand)]
enum UpgradeAction {
    /// Show the format of the cluster's log, and the oldest version to which you can roll back
    Status {
        #[command(flatten)]
        flags: FormatArgs,
    },
    /// Use the newest format, once all members run the new version. This ends the possibility of a rollback
    Finish,
}

impl Upgrade {
    pub fn run(self) -> Result<(), Failure> {
        let client = self.endpoints.client()?;
        let format = match self.action {
            UpgradeAction::Status { .. } => endpoints::run(Call::Read, format(&client))?,
            UpgradeAction::Finish => endpoints::run(Call::Write, finish(&client))?,
        };
        if format.newest < BATCH_FORMAT {
            output::note(
                "The leader runs an older version than this command. Finish again after you have upgraded it",
            );
        }
        match self.action {
            UpgradeAction::Status { flags } if flags.format().is_json() => output::json(&json!({
                "inUse": format.in_use,
                "readByAll": format.read_by_all,
                "newest": format.newest,
                "rollbackPossible": format.rollback_possible,
                "oldestVersion": oldest_reader(format.in_use),
            })),
            UpgradeAction::Status { .. } => output::line(describe(format)),
            UpgradeAction::Finish => output::done(describe(format)),
        }
    }
}

/// The leader's view. If it runs an older version than another endpoint, it does not know that an upgrade is under way.
async fn format(client: &Client) -> Result<LogFormat, Failure> {
    let older = || Failure::error("the leader runs an older version").hint("upgrade all members first");
    let mut format = client.log_format().await?.ok_or_else(older)?;

    let others = join_all(client.endpoints().iter().map(|endpoint| client.log_format_of(endpoint))).await;
    let newest = others.into_iter().flatten().flatten().map(|other| other.newest);
    format.newest = newest.fold(format.newest, u32::max);
    format.rollback_possible = format.in_use < format.newest;
    Ok(format)
}

async fn finish(client: &Client) -> Result<LogFormat, Failure> {
    let before = format(client).await?;
    if !before.rollback_possible {
        return Ok(before);
    }
    if before.read_by_all < before.newest {
        let failure =
            Failure::error(format!("not all members are known to read log format {}", before.newest));
        return Err(failure
            .hint("upgrade and start all members first; `bellwether member list` shows their versions"));
    }
    client.finish_upgrade().await?;
    format(client).await
}
