//! `bellwether lock`: runs a command while nobody else holds the lock.

use std::convert::Infallible;
use std::ffi::OsString;
use std::time::Duration;

use bellwether_client::internal::Admin;
use bellwether_client::{Client, Holder, LeaseId, LockStatus};
use serde::Deserialize;
use serde_json::json;

use crate::cli::child::hold::{self, HoldArgs};
use crate::cli::connect::endpoints::{self, Call, Endpoints};
use crate::cli::connect::ranges::PAGE_ROWS;
use crate::cli::ui::output::{self, Format, FormatArgs, List};
use crate::cli::{Exit, Failure};

/// A shorter wait is not worth a note.
const NOTE_AFTER: Duration = Duration::from_secs(1);

const EXAMPLES: &str = "\
Examples:
  bellwether lock backup -- ./backup.sh            wait for the lock, then run the script
  bellwether lock backup --timeout 10s -- make     give up after 10 seconds
  bellwether lock backup --timeout 0s -- make      give up if somebody holds the lock
  bellwether lock backup --show                    show whether somebody holds the lock
  bellwether lock --list                           list all locks with their holders
  bellwether lock backup --release --token 42      take the lock away from a holder that hangs

The command gets BELLWETHER_FENCING_TOKEN: a number that is higher for each later holder. Systems that \
the command changes can refuse older numbers. It also gets BELLWETHER_LEASE, and BELLWETHER_LOCK_KEY: a key that \
exists only while it holds the lock, for `bellwether txn --if-exists`.

The exit code is that of the command. If the lock is lost, \
the command gets SIGTERM, and SIGKILL after a fifth of --ttl, or at once if the lease has run out during a sleep. \
The exit code is then 1. The command also ends if this process is killed.";

#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Lock {
    /// The name of the lock, without `/`. `etcdctl lock locks/NAME` takes the same one
    #[arg(required_unless_present = "list")]
    name: Option<String>,

    /// List all locks that are held, with their holders and the number of waiters
    #[arg(long, conflicts_with_all = ["name", "command", "timeout", "ttl", "wait_for_cluster"])]
    list: bool,

    /// With --list: read a node's own data, which needs no quorum, but may name earlier holders
    #[arg(long, conflicts_with = "name")]
    local: bool,

    /// Show who holds the lock, without taking it
    #[arg(long, conflicts_with_all = ["list", "release", "command"])]
    show: bool,

    /// A label that others see next to this machine's name and the id of this process, such as the name of a job
    #[arg(long, value_name = "TEXT", requires = "command")]
    label: Option<String>,

    /// Take the lock away from its holder. The next waiter gets it at once, so make sure that the holder has stopped
    #[arg(long, conflicts_with_all = ["list", "command", "timeout", "ttl", "wait_for_cluster"])]
    release: bool,

    /// With --release: only if the holder still has this fencing token
    #[arg(long, value_name = "TOKEN", requires = "release", conflicts_with_all = ["list", "command"])]
    token: Option<u64>,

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

impl Lock {
    pub(crate) fn run(self) -> Result<(), Failure> {
        let client = self.endpoints.client()?;
        if self.local {
            client.read_locally();
        }
        let Some(name) = &self.name else { return list(&client, self.format.format()) };
        if self.release {
            return endpoints::run(Call::Write, release(&client, name, self.token, self.format));
        }
        if self.show {
            let (status, holder) = endpoints::request(
                Call::Read,
                self.hold.start.begin(async || client.lock_holder(name).await),
            )?;
            return show(name, &status, &holder, self.format.format());
        }
        // In `bellwether lock backup && job`, the job must not run.
        if self.command.is_empty() {
            return Err(Failure::usage("a lock is held only while a command runs").hint(
                "add -- COMMAND. --show shows the holder, and `bellwether lock --list` lists all locks",
            ));
        }

        let lock = self.hold.acquire(async |options| match &self.label {
            Some(label) => client.lock_with_label(name, label, options).await,
            None => client.lock(name, options).await,
        });
        let acquire = async {
            tokio::select! { biased;
                held = lock => held,
                never = note_holder(&client, name), if self.hold.may_wait() => match never {},
            }
        };
        endpoints::block_on(hold::run(&client, acquire, &self.command))
    }
}

async fn release(
    client: &Client,
    name: &str,
    expected: Option<u64>,
    format: FormatArgs,
) -> Result<(), Failure> {
    let (status, holder) = client.lock_holder(name).await?;
    let Some(token) = status.fencing_token else {
        return Err(Failure::new(Exit::NotFound, format!("nobody holds the lock {name:?}")));
    };
    if expected.is_some_and(|expected| expected != token) || !client.release_lock(name, token).await? {
        return Err(Failure::new(Exit::PreconditionFailed, format!("the lock {name:?} has changed hands"))
            .hint("nothing was released; `bellwether lock --list` shows the holder"));
    }
    let text = format!("Released the lock {name:?} with fencing token {token}{}", about(&holder));
    format.done(text, json!({"name": name, "fencingToken": token, "holder": holder}))
}

/// Prints the lock's holder, once it is clear that this process has to wait.
async fn note_holder(client: &Client, name: &str) -> Infallible {
    let mut was_own = false;
    loop {
        tokio::time::sleep(NOTE_AFTER).await;
        let Ok((status @ LockStatus { fencing_token: Some(_), .. }, holder)) = client.lock_holder(name).await
        else {
            continue;
        };
        let is_own = holder.pid == Some(std::process::id())
            && holder.host.as_deref() == rustix::system::uname().nodename().to_str().ok();
        // This process may also have got its turn just now.
        let why = match (is_own, std::mem::replace(&mut was_own, is_own)) {
            (true, true) => "it is this process's turn, but renewals are too slow for its --ttl".to_owned(),
            (false, _) if status.waiting > 0 => describe_status(&status, &holder),
            _ => continue,
        };
        output::note(format_args!("waiting for the lock {name:?}: {why}"));
        return std::future::pending().await;
    }
}

#[derive(Deserialize)]
struct Listing {
    locks: Vec<ListedLock>,
    more: bool,
}

#[derive(Deserialize)]
struct ListedLock {
    name: String,
    holder: Contender,
    waiting: u64,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Contender {
    lease: LeaseId,
    fencing_token: u64,
    #[serde(flatten)]
    about: Holder,
}

fn list(client: &Client, format: Format) -> Result<(), Failure> {
    let Listing { locks, more } =
        endpoints::request(Call::Read, Admin::Locks { limit: PAGE_ROWS }.send(client))?;
    if more {
        output::note(format_args!("note: these are only the first {PAGE_ROWS} locks"));
    }

    if format == Format::Table {
        let row = |ListedLock { name, holder, waiting }: &ListedLock| {
            let or_dash = |text: Option<String>| text.unwrap_or_else(|| "-".to_owned());
            [
                output::cell(name).into_owned(),
                holder.lease.to_string(),
                holder.fencing_token.to_string(),
                waiting.to_string(),
                or_dash(holder.about.age.map(age)),
                or_dash(describe_holder(&holder.about)),
            ]
        };
        return output::print(output::table(
            ["LOCK", "LEASE", "FENCING TOKEN", "WAITING", "AGE", "HOLDER"],
            locks.iter().map(row),
        ));
    }
    let item = |ListedLock { name, holder, waiting }: ListedLock| match format {
        Format::Raw => name.into_bytes(),
        _ => {
            let status =
                LockStatus { fencing_token: Some(holder.fencing_token), lease: Some(holder.lease), waiting };
            to_json(&name, &status, &holder.about).into_bytes()
        }
    };
    let mut list = List::new(format);
    list.add(locks.into_iter().map(item))?;
    list.end()
}

fn to_json(name: &str, status: &LockStatus, holder: &Holder) -> String {
    let LockStatus { fencing_token: token, lease, waiting } = status;
    let lease = lease.map(|lease| lease.to_string());
    let mut json = json!({"name": name, "held": token.is_some(), "fencingToken": token, "lease": lease, "waiting": waiting});
    if token.is_some() {
        json["holder"] = json!(holder);
    }
    output::cell(&json.to_string()).into_owned()
}

fn show(name: &str, status: &LockStatus, holder: &Holder, format: Format) -> Result<(), Failure> {
    match format {
        Format::Json | Format::Jsonl => output::line(to_json(name, status, holder)),
        Format::Raw => output::line(status.fencing_token.map(|token| token.to_string()).unwrap_or_default()),
        Format::Table => output::line(describe_status(status, holder)),
    }
}

fn describe_status(status: &LockStatus, holder: &Holder) -> String {
    let Some(token) = status.fencing_token else { return "free".to_owned() };
    let owner =
        status.lease.map_or_else(|| "a key without a lease".to_owned(), |lease| format!("lease {lease}"));
    format!("held by {owner}, fencing token {token}, {} waiting{}", status.waiting, about(holder))
}

/// Such as ` (web-1 pid 4711 "nightly", for 3m)`, or nothing if the holder has not described itself.
fn about(holder: &Holder) -> String {
    let since = holder.age.map(|seconds| format!(", for {}", age(seconds))).unwrap_or_default();
    describe_holder(holder).map(|name| format!(" ({name}{since})")).unwrap_or_default()
}

fn describe_holder(Holder { host, pid, label, .. }: &Holder) -> Option<String> {
    let parts = [
        host.clone(),
        pid.map(|pid| format!("pid {pid}")),
        label.as_ref().map(|label| format!("\"{label}\"")),
    ];
    let text = parts.into_iter().flatten().collect::<Vec<_>>().join(" ");
    (!text.is_empty()).then(|| output::cell(&text).into_owned())
}

/// One word, so that the columns before the holder can be split at spaces.
fn age(seconds: u64) -> String {
    match seconds {
        0..120 => format!("{seconds}s"),
        120..7200 => format!("{}m", seconds / 60),
        7200..172_800 => format!("{}h", seconds / 3600),
        _ => format!("{}d", seconds / 86_400),
    }
}
