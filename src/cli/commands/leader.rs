//! `bellwether leader move`: moves the leadership to another node while clients write.

use std::time::{Duration, Instant};

use clap::Subcommand;
use serde_json::{Value, json};

use bellwether_client::internal::Admin;
use bellwether_client::{Client, Error};

use crate::cli::Failure;
use crate::cli::connect::endpoints::{self, Call, Endpoints};
use crate::cli::ui::complete;
use crate::cli::ui::output::FormatArgs;

/// The time for which the command waits for a leader, as a write does.
const ELECTION_WAIT: Duration = Duration::from_secs(5);
const RETRY_INTERVAL: Duration = Duration::from_millis(200);

#[derive(Debug, clap::Args)]
pub(crate) struct Leader {
    #[command(subcommand)]
    action: LeaderAction,

    #[command(flatten)]
    format: FormatArgs,

    #[command(flatten)]
    endpoints: Endpoints,
}

#[derive(Debug, Subcommand)]
enum LeaderAction {
    /// Transfer the leadership to another node. Writes wait for a few milliseconds
    Move {
        /// The new leader, such as node-2 [default: the best other voter that is up to date]
        #[arg(value_name = "NAME", add = complete::members())]
        to: Option<String>,
    },
}

impl Leader {
    pub(crate) fn run(self) -> Result<(), Failure> {
        let LeaderAction::Move { to } = self.action;
        let client = self.endpoints.client()?;
        let response: Value = endpoints::request(Call::Write, move_leader(&client, to.as_deref()))?;
        let leader = response["leaderId"].as_str();
        self.format
            .done(format_args!("{} leads now", leader.unwrap_or("nobody")), json!({"leaderId": leader}))
    }
}

/// The leader may change meanwhile, for example because of the slow disk that is the reason for this command.
async fn move_leader(client: &Client, to: Option<&str>) -> Result<Value, Error> {
    let began = Instant::now();
    loop {
        match (Admin::MoveLeader { to }).send(client).await {
            Err(Error::NoLeader { .. } | Error::NotSent { .. }) if began.elapsed() < ELECTION_WAIT => {
                tokio::time::sleep(RETRY_INTERVAL).await
            }
            result => return result,
        }
    }
}
