//! The parts that all client commands share: the flags of reads and writes, the time to wait, and a call that a signal
//! can interrupt.

use std::future::Future;
use std::time::Duration;

use bellwether_base::duration;
use bellwether_client::{Ack as ClientAck, Client, Condition, Error, ReadOptions, WriteOptions};
use rustix::process::Signal;
use tokio::runtime::{Builder, Runtime};

use crate::cli::child::Signals;
use crate::cli::connect::at::AtArgs;
use crate::cli::connect::from::FromArgs;
use crate::cli::connect::source::Selection;
use crate::cli::ui::failure;
use crate::cli::ui::output::FormatArgs;
use crate::cli::{Exit, Failure};
use bellwether_backup::KeyFilter;
use bellwether_base::types::Ack;

pub(crate) use super::access::Access;
pub(crate) use super::cluster::Endpoints;

/// The name of the user and of the role that may do everything.
pub(crate) const ROOT: &str = "root";

/// The flags of commands that read keys.
#[derive(Debug, clap::Args)]
pub(crate) struct ReadArgs {
    /// Read the newest state, as without this flag
    #[arg(long = "linearizable", hide = true, conflicts_with_all = ["from", "local"])]
    _is_linearizable: bool,

    #[command(flatten)]
    local: LocalArgs,

    /// Wait until the node has reached this revision
    #[arg(long, value_name = "REVISION", conflicts_with = "from")]
    min_revision: Option<u64>,

    /// Read the state at this revision, as far back as the history goes
    #[arg(long, value_name = "REVISION", value_parser = clap::value_parser!(u64).range(1..), conflicts_with = "at")]
    revision: Option<u64>,

    #[command(flatten)]
    at: AtArgs,

    #[command(flatten)]
    pub from: FromArgs,

    /// How long to wait for the reply, such as 500ms or 5s
    #[arg(long, value_name = "TIME", default_value = "5s", value_parser = duration)]
    timeout: Duration,
}

impl ReadArgs {
    pub(crate) fn selection<'a>(&self, wanted: KeyFilter<'a>, raw: bool) -> Selection<'a> {
        let options = ReadOptions {
            min_revision: self.min_revision,
            revision: self.revision,
            timeout: self.timeout,
            raw,
            ..ReadOptions::default()
        };
        Selection { wanted, at: self.at, options, local: self.local }
    }
}

/// For a command that reads keys, and changes none.
#[derive(Clone, Copy, Debug, clap::Args)]
pub(crate) struct LocalArgs {
    /// Read a node's own data, which needs no quorum, but may lack the latest writes
    #[arg(long)]
    local: bool,
}

impl LocalArgs {
    pub(crate) fn client(self, endpoints: &Endpoints) -> Result<Client, Failure> {
        let client = endpoints.client()?;
        if self.local {
            client.read_locally();
        } else {
            let advice = "without a quorum, --local reads a node's own data, which may be stale";
            failure::advise(&[Exit::NoLeader, Exit::Unknown], advice);
        }
        Ok(client)
    }
}

/// For a command whose argument always is a prefix.
#[derive(Debug, clap::Args)]
pub(crate) struct AlwaysPrefix {
    /// Has no effect, and lets the command take a prefix as `get` does
    #[arg(long = "prefix", hide = true)]
    _is_prefix: bool,
}

/// The flags that `put`, `del` and `incr` share.
#[derive(Debug, clap::Args)]
pub(crate) struct WriteArgs {
    /// Write only if the key still has this revision, as shown by `get --output json`
    #[arg(long, value_name = "REVISION")]
    pub if_match: Option<u64>,

    /// Acknowledge the write when it is on the leader's disk, on a majority's disks, or on every voter's
    /// disk [default: set by the server]
    #[arg(long, value_enum, value_name = "WHEN")]
    pub ack: Option<Ack>,

    /// How long to wait for the reply, such as 500ms or 5s
    #[arg(long, value_name = "TIME", default_value = "5s", value_parser = duration)]
    pub timeout: Duration,

    #[command(flatten)]
    pub format: FormatArgs,
}

impl WriteArgs {
    pub(crate) fn options(&self) -> WriteOptions {
        WriteOptions {
            condition: self.if_match.map_or(Condition::Always, Condition::IfMatch),
            ack: self.ack.map(|ack| match ack {
                Ack::Leader => ClientAck::Leader,
                Ack::Quorum => ClientAck::Quorum,
                Ack::All => ClientAck::All,
            }),
            timeout: self.timeout,
            ..WriteOptions::default()
        }
    }
}

/// Says whether an interrupted call may have changed something.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Call {
    Read,
    Write,
}

/// A runtime for everything that a command does.
pub(crate) fn runtime() -> Result<Runtime, Failure> {
    let runtime = Builder::new_current_thread().enable_all().build();
    runtime.map_err(|error| Failure::error(format!("cannot start the runtime: {error}")))
}

/// Runs one call to its end, or to a signal. Everything that the call owns, such as a temporary file, is dropped
/// first.
pub(crate) fn run<T>(call: Call, work: impl Future<Output = Result<T, Failure>>) -> Result<T, Failure> {
    block_on(until_signal(call, work))
}

/// As [`run`], for a single request of the client.
pub(crate) fn request<T>(call: Call, request: impl Future<Output = Result<T, Error>>) -> Result<T, Failure> {
    run(call, async { Ok(request.await?) })
}

/// Runs one step of a command to its end, or to a signal.
pub(crate) async fn until_signal<T>(
    call: Call,
    work: impl Future<Output = Result<T, Failure>>,
) -> Result<T, Failure> {
    until_signal_with(&mut Signals::ending()?, call, work).await
}

/// As [`until_signal`], for a command that must miss no signal between its steps.
pub(crate) async fn until_signal_with<T>(
    signals: &mut Signals,
    call: Call,
    work: impl Future<Output = Result<T, Failure>>,
) -> Result<T, Failure> {
    tokio::select! {
        biased;
        outcome = work => outcome,
        signal = signals.wait_for_termination() => Err(interrupted(call, signal)),
    }
}

/// Runs work that handles signals by itself.
pub(crate) fn block_on<T>(work: impl Future<Output = Result<T, Failure>>) -> Result<T, Failure> {
    let runtime = runtime()?;
    let outcome = runtime.block_on(work);
    // Name resolution runs on a thread that cannot be stopped, so this function does not wait for it.
    runtime.shutdown_background();
    outcome
}

fn interrupted(call: Call, signal: Signal) -> Failure {
    let exit = if signal == Signal::INT { Exit::Interrupted } else { Exit::Terminated };
    let failure = Failure::new(exit, "interrupted");
    match call {
        Call::Read => failure,
        Call::Write => failure.hint("the write may or may not have been applied"),
    }
}

/// Parses a duration of at least a millisecond: `500ms`, `5s`, `1m30s`.
pub(crate) fn duration(text: &str) -> Result<Duration, String> {
    let time = duration_or_zero(text)?;
    if time < Duration::from_millis(1) { Err("it must be at least 1ms".to_owned()) } else { Ok(time) }
}

pub(crate) fn duration_or_zero(text: &str) -> Result<Duration, String> {
    let time = duration::parse(text).filter(|time| *time <= MAX_WAIT);
    time.ok_or_else(|| format!("{text:?} is not a valid duration; write 500ms, 5s or 1m"))
}

/// Parses a time to live, in whole seconds: `30s`, `1m30s`, `12h`, `7d`.
pub(crate) fn ttl(text: &str) -> Result<Duration, String> {
    let time = duration::parse(text).filter(|time| !time.is_zero() && time.subsec_nanos() == 0);
    time.ok_or_else(|| format!("{text:?} is not a valid time to live; write 30s, 10m, 12h or 7d"))
}

/// One hour: longer than anybody waits for one reply.
const MAX_WAIT: Duration = Duration::from_secs(60 * 60);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn time_spans_need_a_unit() {
        assert_eq!(duration("500ms"), Ok(Duration::from_millis(500)));
        assert_eq!(duration("2m"), Ok(Duration::from_secs(120)));
        assert_eq!(duration("1m30s"), Ok(Duration::from_secs(90)));
        for bad in ["", "5", "s", "-1s", "0s", "1us", "5M", "99999999999999999999s", "61m"] {
            assert!(duration(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn a_time_to_live_may_be_long() {
        let hours = |hours: u64| Ok(Duration::from_secs(hours * 3600));
        assert_eq!(
            [ttl("120m"), ttl("12h"), ttl("7d"), ttl("1h60m")],
            [hours(2), hours(12), hours(168), hours(2)]
        );
        for bad in ["", "5", "0d", "-1h", "h", "1s500ms", "5M"] {
            assert!(ttl(bad).is_err(), "{bad}");
        }
    }
}
