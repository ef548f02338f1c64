//! `bellwether alarm`: lists and clears the alarms of etcd's API, which refuse writes until an operator clears them.

use clap::Subcommand;
use serde::{Deserialize, Serialize};
use serde_json::json;

use bellwether_client::Client;
use bellwether_client::internal::Admin;

use crate::cli::Failure;
use crate::cli::connect::endpoints::{self, Call, Endpoints};
use crate::cli::ui::output::{self, FormatArgs};

#[derive(Debug, clap::Args)]
pub(crate) struct Alarm {
    #[command(subcommand)]
    action: AlarmAction,

    #[command(flatten)]
    format: FormatArgs,

    #[command(flatten)]
    endpoints: Endpoints,
}

#[derive(Debug, Subcommand)]
enum AlarmAction {
    /// List the active alarms
    #[command(alias = "ls")]
    List,
    /// Clear the alarms. An alarm that a node has raised itself remains until its cause is fixed
    Disarm,
}

#[derive(Deserialize)]
struct AlarmResponse {
    #[serde(default)]
    alarms: Vec<AlarmMember>,
}

#[derive(Deserialize)]
struct AlarmMember {
    /// In decimal, and absent if the alarm names no member.
    #[serde(rename = "memberID")]
    member: Option<String>,
    alarm: String,
}

/// An alarm as the command prints it.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct ActiveAlarm {
    alarm: String,
    /// In hexadecimal, as in `member list`.
    member_id: Option<String>,
}

impl From<AlarmMember> for ActiveAlarm {
    fn from(AlarmMember { member, alarm }: AlarmMember) -> Self {
        let id = member.and_then(|id| id.parse::<u64>().ok());
        Self { alarm, member_id: id.map(|id| format!("{id:016x}")) }
    }
}

impl ActiveAlarm {
    fn cells(&self) -> [String; 2] {
        [output::cell(&self.alarm).into_owned(), self.member_id.as_deref().unwrap_or("-").to_owned()]
    }
}

impl Alarm {
    pub(crate) fn run(self) -> Result<(), Failure> {
        let client = self.endpoints.client()?;
        let active = list(&client)?;
        if let AlarmAction::List = self.action {
            let alarms: Vec<ActiveAlarm> = active.into_iter().map(ActiveAlarm::from).collect();
            return output::records(self.format.format(), &alarms, ["ALARM", "MEMBER"], ActiveAlarm::cells);
        }

        for AlarmMember { member, alarm } in &active {
            let body =
                json!({"action": "DEACTIVATE", "memberID": member.as_deref().unwrap_or("0"), "alarm": alarm});
            endpoints::request(Call::Write, Admin::Alarm(&body).perform(&client))?;
        }
        match list(&client)?.first() {
            None => self.format.done("no alarm is active", json!({"cleared": active.len()})),
            Some(AlarmMember { alarm, .. }) => {
                Err(Failure::error(format!("the alarm {} is still active", output::cell(alarm)))
                    .hint("it ends with its cause, which `bellwether doctor` shows"))
            }
        }
    }
}

fn list(client: &Client) -> Result<Vec<AlarmMember>, Failure> {
    let request = json!({"action": "GET"});
    Ok(endpoints::request(Call::Read, Admin::Alarm(&request).send::<AlarmResponse>(client))?.alarms)
}
