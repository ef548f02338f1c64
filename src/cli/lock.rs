//! `bellwether lock`: runs a command while nobody else holds the lock.

use std::ffi::OsString;
use std::time::Duration;

use bellwether_client::{Client, Error, Held, LockOptions, LockStatus};
use serde_json::json;

use super::command::{self, End, Job, Signals};
use super::endpoints::{self, Call, Endpoints};
use super::output::{self, Format, FormatArgs};
use super::{Exit, Failure};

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

/// The flags that `lock` and `elect` share.
#[derive(Debug, clap::Args)]
pub struct HoldArgs {
    /// How long to wait for others, such as 10s [default: without a limit]
    #[arg(long, value_name = "TIME", value_parser = endpoints::duration)]
    pub timeout: Option<Duration>,

    /// If this process dies, the lock or leadership is released after this time
    #[arg(long, value_name = "TIME", default_value = "30s", value_parser = endpoints::ttl)]
    pub ttl: Duration,
}

impl HoldArgs {
    pub fn options(&self) -> LockOptions {
        LockOptions { ttl: self.ttl, wait: self.timeout }
    }
}

impl Lock {
    pub fn run(self) -> Result<(), Failure> {
        let client = self.endpoints.client()?;
        if self.command.is_empty() {
            let status = endpoints::request(Call::Read, client.lock_status(&self.name))?;
            return show(&self.name, &status, self.format.format());
        }
        let options = self.hold.options();
        endpoints::run_to_the_end(hold(&client, client.lock(&self.name, &options), &self.command))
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

/// Waits for a lock, and holds it while the command runs.
pub async fn hold(
    client: &Client,
    acquire: impl Future<Output = Result<Held, Error>>,
    command: &[OsString],
) -> Result<(), Failure> {
    let mut signals = Signals::listen()?;
    let held = signals.or_end(acquire).await.and_then(|held| held.map_err(not_acquired));
    if held.is_err() {
        // This process may still have a place in the queue.
        client.settle().await;
    }
    let held = held?;
    let env = vec![
        ("BELLWETHER_FENCING_TOKEN", Some(held.fencing_token().to_string().into())),
        ("BELLWETHER_LEASE", Some(held.lease().to_string().into())),
    ];
    let job = Job { command, env, input: None };
    let end = command::run(job, &mut signals, held.lost(), held.ttl() / 5, || held.time_left()).await;
    finish(end, held.release()).await
}

/// Releases the lease behind a command, and ends as the command did.
pub async fn finish(
    end: Result<End, Failure>,
    release: impl Future<Output = Result<(), Error>>,
) -> Result<(), Failure> {
    let released = release.await;
    match end? {
        End::Stopped(reason) => Err(Failure::from(reason).hint("the command was stopped")),
        End::Exited(code) => {
            if let Err(error) = released {
                output::note(format_args!("warning: the lease ends by itself after its time: {error}"));
            }
            if code == 0 { Ok(()) } else { Err(Failure::passed(code)) }
        }
    }
}

fn not_acquired(error: Error) -> Failure {
    match error {
        Error::Conflict { message, .. } => {
            Failure::new(Exit::Unknown, format!("not acquired in time: {message}"))
        }
        error => error.into(),
    }
}
