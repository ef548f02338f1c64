//! `bellwether elect`: runs a command while this process leads an election.

use std::convert::Infallible;
use std::ffi::OsString;
use std::time::Duration;

use bellwether_client::internal::{Fields, json_line, should_retry};
use bellwether_client::{Client, Leader, Value};
use serde::Serialize;
use serde_json::json;

use crate::cli::child::hold::{self, HoldArgs};
use crate::cli::connect::endpoints::{self, Call, Endpoints};
use crate::cli::connect::follow::{Outage, StartArgs};
use crate::cli::ui::output::{self, Format, FormatArgs};
use crate::cli::{Exit, Failure};

/// A candidate that has won learns that within this time.
const TURN_TIMEOUT: Duration = Duration::from_secs(5);

const EXAMPLES: &str = "\
Examples:
  bellwether elect scheduler -- ./scheduler     run the scheduler on one machine at a time
  bellwether elect scheduler --show             show the machine that leads
  bellwether elect scheduler --watch            print a line whenever that changes

The command gets BELLWETHER_FENCING_TOKEN: a number that is higher for each later leader. It also gets \
BELLWETHER_LEASE, and BELLWETHER_LOCK_KEY: a key that exists only while it leads, for `bellwether txn --if-exists`.

The exit code is \
that of the command. If the leadership is lost, the command gets SIGTERM, and after a fifth of --ttl \
SIGKILL, and the exit code is 1.";

#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Elect {
    /// The name of the election. `etcdctl elect elections/NAME` takes part in the same one
    name: String,

    /// The text that others see while this process leads [default: the name of this machine]
    #[arg(long, value_name = "TEXT")]
    value: Option<String>,

    /// Store that text as it is, as etcdctl does, and not as a JSON string
    #[arg(long)]
    raw: bool,

    /// Show the leader, without taking part
    #[arg(long, conflicts_with_all = ["command", "value", "raw", "watch"])]
    show: bool,

    /// Show the leader now and after each change, without taking part
    #[arg(long, conflicts_with_all = ["command", "value", "raw", "timeout", "ttl"])]
    watch: bool,

    #[command(flatten)]
    hold: HoldArgs,

    /// The command and its arguments
    #[arg(last = true)]
    command: Vec<OsString>,

    #[command(flatten)]
    format: FormatArgs,

    #[command(flatten)]
    endpoints: Endpoints,
}

impl Elect {
    pub(crate) fn run(self) -> Result<(), Failure> {
        let client = self.endpoints.client()?;
        if self.watch {
            return endpoints::run(
                Call::Read,
                follow(&client, &self.name, self.hold.start, self.format.format()),
            );
        }
        if self.show {
            let leader = endpoints::request(
                Call::Read,
                self.hold.start.begin(async || client.leader(&self.name).await),
            )?;
            let Some(leader) = leader else {
                return Err(Failure::new(Exit::NotFound, format!("nobody leads {:?}", self.name)));
            };
            return show(&self.name, &leader, self.format.format());
        }
        // In `bellwether elect scheduler && job`, the job must not run while somebody else leads.
        if self.command.is_empty() {
            return Err(Failure::usage("a candidate takes part only while a command runs")
                .hint("add -- COMMAND. --show shows the leader"));
        }

        let machine = || rustix::system::uname().nodename().to_string_lossy().into_owned();
        let text = self.value.unwrap_or_else(machine);
        let value = if self.raw { Value::bytes(text) } else { Value::string(&text) };
        let elect = self.hold.acquire(async |options| client.elect(&self.name, value.clone(), options).await);
        let acquire = async {
            tokio::select! { biased;
                held = elect => held,
                never = note_own_turn(&client, &self.name, &value), if self.hold.may_wait() => match never {},
            }
        };
        endpoints::block_on(hold::run(&client, acquire, &self.command))
    }
}

/// Says why this process still waits, if the election names its value as the leader.
async fn note_own_turn(client: &Client, name: &str, value: &Value) -> Infallible {
    let mut was_own = false;
    loop {
        tokio::time::sleep(TURN_TIMEOUT).await;
        let Ok(Some(leader)) = client.leader(name).await else { continue };
        let is_own = leader.value.plain() == value.plain();
        if std::mem::replace(&mut was_own, is_own) && is_own {
            output::note(format_args!(
                "waiting for the election {name:?}: another process leads with the same value, or it is this process's turn, but renewals are too slow for its --ttl"
            ));
            return std::future::pending().await;
        }
    }
}

async fn follow(client: &Client, name: &str, start: StartArgs, format: Format) -> Result<(), Failure> {
    let mut observer = start.begin(async || client.observe(name).await).await?;
    let mut outage = Outage::default();
    loop {
        match (observer.next().await, format) {
            (Ok(Some(leader)), _) => show(name, &leader, format)?,
            (Ok(None), Format::Json | Format::Jsonl) => {
                output::data(json!({"name": name, "fencingToken": null}).to_string())?
            }
            (Ok(None), Format::Raw) => output::data("")?,
            (Ok(None), Format::Table) => output::line("nobody leads")?,
            (Err(error), _) if should_retry(client, &error) => outage.note(&error),
            (Err(error), _) => return Err(error.into()),
        }
    }
}

fn show(name: &str, leader: &Leader, format: Format) -> Result<(), Failure> {
    #[derive(Serialize)]
    #[serde(rename_all = "camelCase")]
    struct Shown<'a> {
        name: &'a str,
        #[serde(flatten)]
        value: Fields<&'a Value>,
        fencing_token: u64,
        revision: u64,
    }
    let Leader { ref value, fencing_token, revision, .. } = *leader;
    match format {
        Format::Json | Format::Jsonl => {
            output::data(json_line(&Shown { name, value: Fields(value), fencing_token, revision }))
        }
        Format::Raw => output::data(leader.value.plain()),
        Format::Table => {
            let value = String::from_utf8_lossy(&leader.value.plain()).into_owned();
            let token = leader.fencing_token;
            output::line(format_args!("{} leads, fencing token {token}", output::cell(&value)))
        }
    }
}
