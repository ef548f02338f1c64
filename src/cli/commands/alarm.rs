//! `bellwether alarm`: lists and clears the alarms of etcd's API, which refuse writes until an operator clears them.

use clap::Subcommand;
use serde::Deserialize;
use serde_json::json;

use bellwether_client::Client;

use crate::cli::Failure;
use crate::cli::connect::endpoints::{self, Call, Endpoints};
use crate::cli::ui::output;

const PATH: &str = "/v3/maintenance/alarm";

#[derive(Debug, clap::Args)]
pub struct Alarm {
    #[command(subcommand)]
    action: AlarmAction,

    #[command(flatten)]
    endpoints: Endpoints,
}

#[derive(Debug, Subcommand)]
enum AlarmAction {
    /// List the active alarms
    List,
    /// Clear the alarms. An alarm that a node has raised itself remains until its cause is fixed
    Disarm,
}

#[derive(Deserialize)]
struct Listed {
    #[serde(default)]
    alarms: Vec<Raised>,
}

#[derive(Deserialize)]
struct Raised {
    /// In decimal, and absent if the alarm names no member.
    #[serde(rename = "memberID")]
    member: Option<String>,
    alarm: String,
}

impl Alarm {
    pub fn run(self) -> Result<(), Failure> {
        let client = self.endpoints.client()?;
        let active = list(&client)?;
        if let AlarmAction::List = self.action {
            let row = |Raised { member, alarm }: &Raised| {
                let id = member.as_ref().and_then(|id| id.parse::<u64>().ok());
                [
                    output::cell(alarm).into_owned(),
                    id.map_or_else(|| "-".to_owned(), |id| format!("{id:016x}")),
                ]
            };
            return output::print(output::table(["ALARM", "MEMBER"], active.iter().map(row)));
        }

        for Raised { member, alarm } in &active {
            let body =
                json!({"action": "DEACTIVATE", "memberID": member.as_deref().unwrap_or("0"), "alarm": alarm});
            endpoints::request(Call::Write, client.call(PATH, body.to_string()))?;
        }
        match list(&client)?.first() {
            None => output::done("no alarm is active"),
            Some(Raised { alarm, .. }) => {
                Err(Failure::error(format!("the alarm {} is still active", output::cell(alarm)))
                    .hint("it ends with its cause, which `bellwether doctor` shows"))
            }
        }
    }
}

fn list(client: &Client) -> Result<Vec<Raised>, Failure> {
    let reply = endpoints::request(Call::Read, client.call(PATH, json!({"action": "GET"}).to_string()))?;
    Ok(serde_json::from_slice::<Listed>(&reply).map_err(Failure::error)?.alarms)
}
