//! `bellwether lease`: grants, renews and ends leases, and keeps one alive while a command runs.

use std::ffi::OsString;
use std::time::Duration;

use bellwether_client::{LeaseId, LeaseStatus};
use clap::Subcommand;
use serde_json::json;

use crate::cli::child::hold;
use crate::cli::child::{self, Job, Signals};
use crate::cli::connect::endpoints::{self, Call, Endpoints};
use crate::cli::connect::follow::StartArgs;
use crate::cli::ui::output::{self, Format, FormatArgs};
use crate::cli::ui::preview::Preview;
use crate::cli::ui::secrecy::Secrecy;
use crate::cli::{Exit, Failure};

const EXAMPLES: &str = "\
Examples:
  bellwether lease run --ttl 30s -- ./server      keep a lease alive as long as the server runs
  bellwether lease list                           show all leases, and the time that they have left

A key with a lease is deleted when the lease ends. `bellwether put --lease ID` attaches a key to a lease, and \
`put --ttl 30s` makes a lease for one key.";

#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Lease {
    #[command(subcommand)]
    action: Action,

    #[command(flatten)]
    format: FormatArgs,

    #[command(flatten)]
    endpoints: Endpoints,
}

#[derive(Debug, Subcommand)]
enum Action {
    /// Grant a lease, and print its id
    Grant {
        /// The TTL: the lease expires after this time unless it is renewed
        #[arg(long, value_name = "TIME", default_value = "30s", value_parser = endpoints::ttl)]
        ttl: Duration,
    },
    /// Renew a lease for its full TTL
    Renew {
        /// The ID of the lease, as `lease grant` or `lease list` prints it
        lease: LeaseId,
    },
    /// Revoke a lease, and delete its keys
    Revoke {
        /// The ID of the lease, as `lease grant` or `lease list` prints it
        lease: LeaseId,

        /// List its keys, and revoke nothing
        #[arg(long)]
        dry_run: bool,
    },
    /// List all leases
    #[command(alias = "ls")]
    List,
    /// Show a lease with its keys
    Show {
        /// The ID of the lease, as `lease grant` or `lease list` prints it
        lease: LeaseId,
    },
    /// Keep a lease alive while a command runs, and revoke it after that
    ///
    /// The command gets the id in BELLWETHER_LEASE. The exit code is that of the command. If the lease is lost,
    /// the command gets SIGTERM, and after a fifth of --ttl SIGKILL, and the exit code is 1.
    Run {
        /// The TTL: if this process dies, the lease expires after this time
        #[arg(long, value_name = "TIME", default_value = "30s", value_parser = endpoints::ttl)]
        ttl: Duration,

        #[command(flatten)]
        start: StartArgs,

        /// The command and its arguments
        #[arg(last = true, required = true)]
        command: Vec<OsString>,
    },
}

impl Lease {
    pub(crate) fn run(self) -> Result<(), Failure> {
        let client = self.endpoints.client()?;
        let missing = |lease| Failure::new(Exit::NotFound, format!("lease not found: {lease}"));
        let format = self.format;
        match self.action {
            Action::Grant { ttl } => {
                let lease = endpoints::request(Call::Write, client.grant_lease(ttl))?;
                format.done(lease.id, json!({"lease": lease.id.to_string(), "ttl": lease.ttl.as_secs()}))
            }
            Action::Renew { lease } => {
                let renewed = endpoints::request(Call::Write, client.renew_lease(lease))?;
                let ttl = renewed.ok_or_else(|| missing(lease))?.ttl;
                let json = json!({"lease": lease.to_string(), "ttl": ttl.as_secs()});
                format.done(format_args!("ok, ends in {}s", ttl.as_secs()), json)
            }
            Action::Revoke { lease, dry_run: true } => {
                let keys =
                    endpoints::request(Call::Read, client.lease(lease))?.ok_or_else(|| missing(lease))?.keys;
                let mut preview = Preview::new(format.format(), Secrecy::default());
                keys.iter().try_for_each(|key| preview.add_values(key, None, None))?;
                preview.end(format_args!("{} would be deleted", output::keys(keys.len() as u64)))
            }
            Action::Revoke { lease, dry_run: false } => {
                match endpoints::request(Call::Write, client.revoke_lease(lease))? {
                    true => format.done("ok", json!({"lease": lease.to_string()})),
                    false => Err(missing(lease)),
                }
            }
            Action::List => {
                let leases = endpoints::request(Call::Read, client.leases())?;
                list(&leases, format.format())
            }
            Action::Show { lease } => {
                let found = endpoints::request(Call::Read, client.lease(lease))?;
                show(&found.ok_or_else(|| missing(lease))?, format.format())
            }
            Action::Run { ttl, start, command } => endpoints::block_on(async {
                let mut signals = Signals::listen()?;
                let lease =
                    signals.unless_terminated(start.begin(async || client.keep_lease(ttl).await)).await??;
                let env = vec![("BELLWETHER_LEASE", Some(lease.id().to_string().into()))];
                let job = Job::new(&command, env);
                let end =
                    child::run(job, &mut signals, lease.lost(), lease.ttl() / 5, || lease.time_left()).await;
                hold::finish(end, lease.revoke()).await
            }),
        }
    }
}

fn as_json(lease: &LeaseStatus) -> serde_json::Value {
    json!({
        "lease": lease.id.to_string(),
        "ttl": lease.ttl.as_secs(),
        "remaining": lease.remaining.as_secs(),
    })
}

fn list(leases: &[LeaseStatus], format: Format) -> Result<(), Failure> {
    match format {
        Format::Json => output::data(serde_json::Value::from_iter(leases.iter().map(as_json)).to_string()),
        Format::Jsonl => leases.iter().try_for_each(|lease| output::data(as_json(lease).to_string())),
        Format::Raw => leases.iter().try_for_each(|lease| output::row(lease.id)),
        Format::Table => {
            let row = |lease: &LeaseStatus| {
                let seconds = |time: Duration| format!("{}s", time.as_secs());
                [lease.id.to_string(), seconds(lease.ttl), seconds(lease.remaining)]
            };
            output::print(output::table(["LEASE", "TTL", "REMAINING"], leases.iter().map(row)))
        }
    }
}

fn show(lease: &LeaseStatus, format: Format) -> Result<(), Failure> {
    match format {
        Format::Json | Format::Jsonl => {
            let keys: Vec<String> = lease.keys.iter().map(ToString::to_string).collect();
            let mut shown = as_json(lease);
            shown["keys"] = keys.into();
            output::data(shown.to_string())
        }
        Format::Raw => lease.keys.iter().try_for_each(|key| output::data(key.as_bytes())),
        Format::Table => {
            let (ttl, remaining) = (lease.ttl.as_secs(), lease.remaining.as_secs());
            output::row(format_args!("{remaining}s of {ttl}s left, {} keys", lease.keys.len()))?;
            lease.keys.iter().try_for_each(|key| output::row(output::cell(&key.to_string())))
        }
    }
}
