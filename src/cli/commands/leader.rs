//! `bellwether leader move`: moves the leadership to another node while clients write.

use clap::Subcommand;
use serde_json::{Value, json};

use bellwether_client::internal::Admin;

use crate::cli::Failure;
use crate::cli::connect::endpoints::{self, Call, Endpoints};
use crate::cli::ui::complete;
use crate::cli::ui::output::FormatArgs;

#[derive(Debug, clap::Args)]
pub struct Leader {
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
    pub fn run(self) -> Result<(), Failure> {
        let LeaderAction::Move { to } = self.action;
        let client = self.endpoints.client()?;
        let response: Value =
            endpoints::request(Call::Write, Admin::MoveLeader { to: to.as_deref() }.send(&client))?;
        let leader = response["leaderId"].as_str();
        self.format
            .done(format_args!("{} leads now", leader.unwrap_or("nobody")), json!({"leaderId": leader}))
    }
}
