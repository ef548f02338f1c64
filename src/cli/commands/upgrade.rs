//! `bellwether upgrade`: shows whether an upgrade can still be rolled back, and finishes it.

use bellwether_base::proto::BATCH_FORMAT;
use bellwether_client::Client;
use bellwether_client::internal::LogFormat;
use clap::Subcommand;
use serde_json::json;

use crate::cli::Failure;
use crate::cli::connect::endpoints::{self, Call, Endpoints};
use crate::cli::connect::every_member;
use crate::cli::ui::log_format::{describe, oldest_reader};
use crate::cli::ui::output::{self, FormatArgs};

const OLDER_CLUSTER: &str = "the cluster runs an older version than this command";

#[derive(Debug, clap::Args)]
pub(crate) struct Upgrade {
    #[command(subcommand)]
    action: UpgradeAction,

    #[command(flatten)]
    format: FormatArgs,

    #[command(flatten)]
    endpoints: Endpoints,
}

#[derive(Debug, Subcommand)]
enum UpgradeAction {
    /// Show the format of the cluster's log, and the oldest version to which you can roll back
    Status,
    /// Use the newest format, once all members run the new version. This ends the possibility of a rollback
    Finish,
}

impl Upgrade {
    pub(crate) fn run(self) -> Result<(), Failure> {
        let client = self.endpoints.client()?;
        let format = match self.action {
            UpgradeAction::Status => endpoints::run(Call::Read, format(&client))?.0,
            UpgradeAction::Finish => endpoints::run(Call::Write, finish(&client))?,
        };
        if format.newest < BATCH_FORMAT {
            output::note(format_args!("This is about an earlier upgrade, because {OLDER_CLUSTER}"));
        }
        match self.action {
            _ if self.format.format().is_json() => output::json(&json!({
                "inUse": format.in_use,
                "readByAll": format.read_by_all,
                "newest": format.newest,
                "rollbackPossible": format.rollback_possible,
                "oldestVersion": oldest_reader(format.in_use),
            })),
            UpgradeAction::Status => output::line(describe(format)),
            UpgradeAction::Finish => output::done(describe(format)),
        }
    }
}

/// The name of a member, or its URL if it does not respond, and the newest format that it can read.
type Reader = (String, Option<u32>);

async fn query_members(client: &Client) -> Vec<Reader> {
    let members = every_member::ask(client).await.into_iter().map(|asked| match asked.status {
        Ok(status) => (status.node_id, status.log_format.map(|format| format.newest)),
        Err(_) => (asked.url, None),
    });
    members.collect()
}

/// The leader's view. If it runs an older version than another member, it does not know that an upgrade is under way.
async fn format(client: &Client) -> Result<(LogFormat, Vec<Reader>), Failure> {
    let mut format =
        client.log_format().await?.ok_or_else(|| Failure::error("the leader names no log format"))?;

    let members = query_members(client).await;
    format.newest = members.iter().filter_map(|(_, newest)| *newest).fold(format.newest, u32::max);
    format.rollback_possible = format.in_use < format.newest;
    Ok((format, members))
}

async fn finish(client: &Client) -> Result<LogFormat, Failure> {
    let (before, members) = format(client).await?;
    if !before.rollback_possible {
        if before.newest < BATCH_FORMAT {
            return Err(Failure::error(OLDER_CLUSTER).hint("upgrade all members first"));
        }
        return Ok(before);
    }
    if before.read_by_all < before.newest {
        return Err(not_upgraded(&members, before.newest));
    }

    client.finish_upgrade().await?;
    Ok(format(client).await?.0)
}

fn not_upgraded(members: &[Reader], wanted: u32) -> Failure {
    let mut message = format!("not all members are known to read log format {wanted}");
    for (name, newest) in members.iter().filter(|(_, newest)| *newest < Some(wanted)) {
        let why = if newest.is_some() { "runs an older version" } else { "is down or runs an older version" };
        message.push_str(&format!("; {} {why}", output::cell(name)));
    }
    Failure::error(message)
        .hint("upgrade and start all members first; `bellwether member list` shows their versions")
}
