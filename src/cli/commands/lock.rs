//! `bellwether lock`: runs a command while nobody else holds the lock.

use std::convert::Infallible;
use std::ffi::OsString;
use std::time::Duration;

use bellwether_client::{Client, LeaseId, LockStatus};
use http::Method;
use serde::Deserialize;
use serde_json::json;

use crate::cli::Failure;
use crate::cli::child::hold::{self, HoldArgs};
use crate::cli::connect::endpoints::{self, Call, Endpoints};
use crate::cli::formats::PAGE_ROWS;
use crate::cli::ui::output::{self, Format, FormatArgs, List};

/// A shorter wait is not worth a note.
const NOTE_AFTER: Duration = Duration::from_secs(1);

const EXAMPLES: &str = "\
Examples:
  bellwether lock backup -- ./backup.sh            wait for the lock, then run the script
  bellwether lock backup --timeout 10s -- make     give up after 10 seconds
  bellwether lock backup                           show whether somebody holds the lock
  bellwether lock --list                           list all locks with their holders

The command gets BELLWETHER_FENCING_TOKEN: a number that is higher for each later holder. Systems that \
the command changes can refuse older numbers. The exit code is that of the command. If the lock is lost, \
the command gets SIGTERM, and SIGKILL after a fifth of --ttl, or at once if the lease has run out during a sleep. \
The exit code is then 1. The command also ends if this process is killed.";

#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub struct Lock {
    /// The name of the lock. `etcdctl lock locks/NAME` takes the same one
    #[arg(required_unless_present = "list")]
    name: Option<String>,

    /// List all locks that are held, with their holders and the number of waiters
    #[arg(long, conflicts_with_all = ["name", "command", "timeout", "ttl"])]
    list: bool,

    #[command(flatten)]
    hold: HoldArgs,

    /// The command and its arguments. Without a command, shows the state of the lock
    #[arg(last = true)]
    command: Vec<OsString>,

    #[command(flatten)]
    format: FormatArgs,

    #[command(flatten)]
    endpoints: Endpoints,
}

impl Lock {
    pub fn run(self) -> Result<(), Failure> {
        let client = self.endpoints.client()?;
        let Some(name) = &self.name else { return list(&client, self.format.format()) };
        if self.command.is_empty() {
            let status = endpoints::request(Call::Read, client.lock_status(name))?;
            return show(name, &status, self.format.format());
        }

        let options = self.hold.options();
        let acquire = async {
            tokio::select! { biased;
                held = client.lock(name, &options) => held,
                never = note_holder(&client, name) => match never {},
            }
        };
        endpoints::run_to_the_end(hold::run(&client, acquire, &self.command))
    }
}

/// Says whom this process is waiting for, once it is clear that it has to wait.
async fn note_holder(client: &Client, name: &str) -> Infallible {
    loop {
        tokio::time::sleep(NOTE_AFTER).await;
        // Without a waiter, the holder may be this process.
        if let Ok(LockStatus { fencing_token: Some(token), lease: Some(lease), waiting: waiting @ 1.. }) =
            client.lock_status(name).await
        {
            output::note(format_args!(
                "waiting for the lock {name:?}: held by lease {lease}, fencing token {token}, {waiting} waiting"
            ));
            return std::future::pending().await;
        }
    }
}

#[derive(Deserialize)]
struct Listing {
    locks: Vec<Listed>,
    more: bool,
}

#[derive(Deserialize)]
struct Listed {
    name: String,
    holder: Holder,
    waiting: u64,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Holder {
    lease: LeaseId,
    fencing_token: u64,
}

fn list(client: &Client, format: Format) -> Result<(), Failure> {
    let path = format!("/v1/locks?limit={PAGE_ROWS}&consistency=linearizable");
    let reply = endpoints::request(Call::Read, client.request(Method::GET, &path, String::new()))?;
    let Listing { locks, more } = serde_json::from_slice(&reply).map_err(Failure::error)?;
    if more {
        output::note(format_args!("note: these are only the first {PAGE_ROWS} locks"));
    }

    if format == Format::Table {
        let row = |Listed { name, holder, waiting }: &Listed| {
            [
                output::cell(name).into_owned(),
                holder.lease.to_string(),
                holder.fencing_token.to_string(),
                waiting.to_string(),
            ]
        };
        return output::print(output::table(
            ["LOCK", "LEASE", "FENCING TOKEN", "WAITING"],
            locks.iter().map(row),
        ));
    }
    let item = |Listed { name, holder, waiting }: Listed| match format {
        Format::Raw => name.into_bytes(),
        _ => {
            let status =
                LockStatus { fencing_token: Some(holder.fencing_token), lease: Some(holder.lease), waiting };
            to_json(&name, &status).into_bytes()
        }
    };
    let mut list = List::new(format);
    list.add(locks.into_iter().map(item))?;
    list.end()
}

fn to_json(name: &str, status: &LockStatus) -> String {
    let LockStatus { fencing_token: token, lease, waiting } = status;
    let lease = lease.map(|lease| lease.to_string());
    let json = json!({"name": name, "held": token.is_some(), "fencingToken": token, "lease": lease, "waiting": waiting});
    output::cell(&json.to_string()).into_owned()
}

fn show(name: &str, status: &LockStatus, format: Format) -> Result<(), Failure> {
    let (token, lease) = (status.fencing_token, status.lease.map(|lease| lease.to_string()));
    match (format, token, lease) {
        (Format::Json | Format::Jsonl, ..) => output::line(to_json(name, status)),
        (Format::Raw, token, _) => output::line(token.map(|token| token.to_string()).unwrap_or_default()),
        (Format::Table, None, _) => output::line("free"),
        (Format::Table, Some(token), lease) => output::line(format_args!(
            "held by lease {}, fencing token {token}, {} waiting",
            lease.unwrap_or_default(),
            status.waiting
        )),
    }
}
