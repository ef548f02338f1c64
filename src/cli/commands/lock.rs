//! `bellwether lock`: runs a command while nobody else holds the lock.

use std::ffi::OsString;

use bellwether_client::LockStatus;
use serde_json::json;

use crate::cli::Failure;
use crate::cli::child::hold::{self, HoldArgs};
use crate::cli::connect::endpoints::{self, Call, Endpoints};
use crate::cli::ui::output::{self, Format, FormatArgs};

const EXAMPLES: &str = "\
Examples:
  bellwether lock backup -- ./backup.sh            wait for the lock, then run the script
  bellwether lock backup --timeout 10s -- make     give up after 10 seconds
  bellwether lock backup                           show whether somebody holds the lock

The command gets BELLWETHER_FENCING_TOKEN: a number that is higher for each later holder. Systems that \
the command changes can refuse older numbers. The exit code is that of the command. If the lock is lost, \
the command gets SIGTERM, and SIGKILL after a fifth of --ttl, or at once if the lease has run out during a sleep. \
The exit code is then 1. The command also ends if this process is killed.";

#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub struct Lock {
    /// The name of the lock. `etcdctl lock locks/NAME` takes the same one
    name: String,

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
        if self.command.is_empty() {
            let status = endpoints::request(Call::Read, client.lock_status(&self.name))?;
            return show(&self.name, &status, self.format.format());
        }
        let options = self.hold.options();
        endpoints::run_to_the_end(hold::run(&client, client.lock(&self.name, &options), &self.command))
    }
}

fn show(name: &str, status: &LockStatus, format: Format) -> Result<(), Failure> {
    let (token, lease) = (status.fencing_token, status.lease.map(|lease| lease.to_string()));
    match (format, token, lease) {
        (Format::Json | Format::Jsonl, token, lease) => output::line(output::cell(
            &json!({
                "name": name,
                "held": token.is_some(),
                "fencingToken": token,
                "lease": lease,
                "waiting": status.waiting,
            })
            .to_string(),
        )),
        (Format::Raw, token, _) => output::line(token.map(|token| token.to_string()).unwrap_or_default()),
        (Format::Table, None, _) => output::line("free"),
        (Format::Table, Some(token), lease) => output::line(format_args!(
            "held by lease {}, fencing token {token}, {} waiting",
            lease.unwrap_or_default(),
            status.waiting
        )),
    }
}
