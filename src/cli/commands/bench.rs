//! `bellwether bench`: puts a load on a running cluster and prints the results.

use std::time::Duration;

use bellwether_client::Error;
use bellwether_load::report::{self, Format};
use bellwether_load::target::etcd::EtcdTarget;
use bellwether_load::target::http::{Body, HttpTarget, NO_LEASES};
use bellwether_load::target::{Address, Freshness, Route};
use bellwether_load::{AnyTarget, Distribution, Extent, Load, Outcome, Pace, Workload};
use http::HeaderValue;

use crate::cli::connect::endpoints::{self, Access, Call, Endpoints};
use crate::cli::ui::output;
use crate::cli::{Exit, Failure};

/// The nodes of `bellwether up`. The load goes to all nodes in the list.
const DEFAULT_ENDPOINTS: &str = "http://127.0.0.1:4001,http://127.0.0.1:4002,http://127.0.0.1:4003";
/// The largest number of keys in one reply of our HTTP API.
const MAX_RANGE_KEYS: i64 = 10_000;

const EXAMPLE: &str = "\
Example:
  bellwether bench put --clients 256 --duration 30s
  bellwether bench get --local --rate 5000 --keys 1000000 --distribution zipf
  bellwether bench watch --watchers 100 --etcd http://localhost:4001
  bellwether bench txn --fill --count 100000 --output json

Without --rate, each client sends its next request after the reply to the last one, and the \
latency is the time from request to reply. With --rate, the latency begins when the request was \
due. The keys have the names k000000000 and so on. They are not deleted afterwards.";

#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLE)]
pub(crate) struct Bench {
    /// The operation to measure
    #[arg(value_enum, default_value = "put")]
    workload: Workload,

    #[command(flatten)]
    target: TargetArgs,

    /// The number of clients, each with one request at a time. For watch, the number of writers
    #[arg(long, value_name = "N", default_value_t = 64, value_parser = clap::value_parser!(u16).range(1..))]
    clients: u16,

    /// Requests per second of all clients together [default: no limit]
    #[arg(long, value_name = "N")]
    rate: Option<f64>,

    /// How long to measure, such as 500ms or 1m
    #[arg(long, value_name = "TIME", default_value = "10s", value_parser = endpoints::duration)]
    duration: Duration,

    /// Measure this number of requests, instead of a duration
    #[arg(long, value_name = "N", conflicts_with = "duration", value_parser = clap::value_parser!(u64).range(1..))]
    count: Option<u64>,

    /// The warm-up time before the measurement
    #[arg(long, value_name = "TIME", default_value = "1s", value_parser = endpoints::duration_or_zero)]
    warmup: Duration,

    /// How long to wait for a reply. A reply that comes later counts as an error
    #[arg(long, value_name = "TIME", default_value = "10s", value_parser = endpoints::duration)]
    timeout: Duration,

    /// The number of keys
    #[arg(long, value_name = "N", default_value_t = 100_000, value_parser = clap::value_parser!(u64).range(1..1_000_000_000))]
    keys: u64,

    /// The distribution of requests over the keys
    #[arg(long, value_enum, default_value_t)]
    distribution: Distribution,

    /// Write every key once before the measurement
    #[arg(long)]
    fill: bool,

    /// The size of a value in bytes
    #[arg(long, value_name = "BYTES", default_value_t = 256, value_parser = clap::value_parser!(u32).range(8..=1_000_000))]
    value_size: u32,

    /// The number of keys in one range
    #[arg(long, value_name = "N", default_value_t = 1000, value_parser = clap::value_parser!(u32).range(1..=MAX_RANGE_KEYS))]
    range_size: u32,

    /// The number of watchers, each with its own stream
    #[arg(long, value_name = "N", default_value_t = 100, value_parser = clap::value_parser!(u16).range(1..))]
    watchers: u16,

    /// Read the node's local state, which may be old, instead of the newest values
    #[arg(long)]
    local: bool,

    /// Process ids of servers on this machine, to measure their CPU time and memory
    #[arg(long, value_delimiter = ',', value_name = "PIDS")]
    pids: Vec<u32>,

    /// The seed for the choice of keys. With the same seed, the keys are the same
    #[arg(long, value_name = "N", default_value_t = 1)]
    seed: u64,

    /// The format of the results
    #[arg(long, short, value_enum, value_name = "FORMAT", default_value_t)]
    output: Format,
}

#[derive(Debug, clap::Args)]
struct TargetArgs {
    /// Use etcd's protocol with these nodes, of Bellwether or of etcd
    #[arg(long, value_name = "ENDPOINTS")]
    etcd: Option<String>,

    /// The number of HTTP/2 connections that all clients share [default: one per client]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..))]
    connections: Option<u16>,

    /// Send writes to all nodes, which forward them, instead of to the leader
    #[arg(long, requires = "etcd")]
    spread_writes: bool,

    /// How to send values over HTTP, without --etcd
    #[arg(long, value_enum, default_value_t, conflicts_with = "etcd")]
    body: Body,

    #[command(flatten)]
    endpoints: Endpoints,
}

impl TargetArgs {
    fn access(&self) -> Result<Access, Failure> {
        self.endpoints.access_at(self.etcd.as_deref(), DEFAULT_ENDPOINTS)
    }
}

impl Bench {
    pub(crate) fn run(self) -> Result<(), Failure> {
        self.check()?;
        let outcome = endpoints::run(Call::Read, self.measure())?;
        let text = report::show(&outcome, self.output).map_err(Failure::error)?;
        output::print(text)?;
        match outcome.first_error {
            Some(error) if outcome.operations == 0 => {
                Err(Failure::error(format!("all requests failed; the first error: {error}")))
            }
            _ => Ok(()),
        }
    }

    /// Checks for mistakes that neither clap nor a server would report as clearly.
    fn check(&self) -> Result<(), Failure> {
        if self.rate.is_some_and(|rate| !rate.is_finite() || rate <= 0.0) {
            return Err(Failure::usage("--rate must be more than 0 requests per second"));
        }
        let reads = matches!(self.workload, Workload::Get | Workload::Mixed | Workload::Range);
        if self.local && !reads {
            return Err(Failure::usage(
                "--local works only with get, mixed and range; choose one of them, or leave it out",
            ));
        }
        let over_http = self.target.etcd.is_none();
        match self.workload {
            Workload::Watch if over_http => {
                Err(Failure::usage("the HTTP API has no watches; use --etcd with the same nodes"))
            }
            Workload::Lease if over_http => Err(Failure::usage(NO_LEASES)),
            Workload::Lease if self.fill => Err(Failure::usage("leases have no keys; leave --fill out")),
            _ => Ok(()),
        }
    }

    async fn measure(&self) -> Result<Outcome, Failure> {
        let connections = self.target.connections.map(usize::from);
        let (load, access) = (self.load(), self.target.access()?);
        let nodes = addresses(&access).await?;
        if self.target.etcd.is_none() {
            access.client()?.check_endpoints().await?;
        }
        let target = match &self.target.etcd {
            Some(_) => AnyTarget::Etcd(EtcdTarget::of(nodes, connections)),
            None => AnyTarget::Http(HttpTarget::of(nodes, self.target.body, connections)),
        };
        self.prepare(&target, &access).await?;

        let title = format!("{:?}, {} clients", self.workload, self.clients);
        map_load_error(target.run(&load, &self.pids, &title).await)
    }

    /// Waits for the leader, so that a cluster without a leader has its own exit code. Then writes the keys
    /// if `--fill` is set.
    async fn prepare(&self, target: &AnyTarget, access: &Access) -> Result<(), Failure> {
        let for_the_leader = self.fill || matches!(self.load().route(), Route::Leader);
        // If only one node is named, the load goes to this node, leader or not.
        if for_the_leader
            && access.urls.len() > 1
            && let Err(error) = target.leader().await
        {
            return Err(without_leader(access, &error).await);
        }
        if self.fill {
            let (keys, bytes, clients) = (self.keys, self.value_size as usize, self.clients.into());
            map_load_error(target.fill(keys, bytes, clients).await)?;
        }
        Ok(())
    }

    fn load(&self) -> Load {
        Load {
            workload: self.workload,
            spread_writes: self.target.spread_writes,
            clients: self.clients.into(),
            keys: self.keys,
            distribution: self.distribution,
            freshness: if self.local { Freshness::Local } else { Freshness::Linearizable },
            value_bytes: self.value_size as usize,
            range_size: self.range_size,
            watchers: self.watchers.into(),
            pace: self.rate.map_or(Pace::Closed, Pace::Open),
            warmup: self.warmup,
            extent: self.count.map_or(Extent::Time(self.duration), Extent::Requests),
            timeout: self.timeout,
            seed: self.seed,
        }
    }
}

/// The failure when no leader is found. If no node can be reached, the failure says that instead.
async fn without_leader(access: &Access, error: &anyhow::Error) -> Failure {
    let responses = match access.client() {
        Ok(client) => client.status().await,
        Err(error) => return error,
    };
    match responses.into_iter().map(|(_, response)| response).reduce(Result::or) {
        Some(Err(nobody @ Error::Unreachable { .. })) => nobody.into(),
        _ => Failure::new(Exit::NoLeader, format!("{error:#}")),
    }
}

fn map_load_error<T>(outcome: anyhow::Result<T>) -> Result<T, Failure> {
    outcome.map_err(|error| Failure::error(format!("{error:#}")))
}

async fn addresses(access: &Access) -> Result<Vec<Address>, Failure> {
    // The password is exchanged for a token, because verifying it with every request is slow.
    let token = access.log_in().await?.map(|(_, token)| token).or_else(|| access.token.clone());
    let token = token.map(HeaderValue::try_from).transpose().map_err(Failure::error)?;
    let credentials = bellwether_load::target::Access { tls: access.tls_config()?, token };
    Address::parse_all_for(&access.urls, &credentials).map_err(Failure::usage)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::parse;

    /// The message with which the check refuses these arguments. It is empty if they pass.
    fn refusal(arguments: &str) -> String {
        let arguments: Vec<&str> = arguments.split_whitespace().collect();
        match parse::<Bench>(&arguments).map(|bench| bench.check()) {
            Ok(Ok(())) => String::new(),
            Ok(Err(failure)) => {
                assert_eq!(failure.exit(), Exit::Usage);
                format!("{failure:?}")
            }
            Err(error) => error.to_string(),
        }
    }

    #[test]
    fn valid_arguments_are_accepted() {
        for fine in [
            "",
            "put --endpoints http://a:1,http://b:1 --body bytes",
            "get --local --rate 0.5 --distribution zipf",
            "range --local --range-size 10000 --etcd a:2379",
            "txn --count 7 --output csv --connections 3 --timeout 500ms",
            "watch --watchers 5 --etcd http://a:1",
            "lease --etcd a:1 --pids 1,2",
            "put --spread-writes --etcd a:1,b:1",
        ] {
            assert_eq!(refusal(fine), "", "{fine}");
        }
    }

    #[test]
    fn other_arguments_are_refused_with_a_fix() {
        for (arguments, fix) in [
            ("watch", "--etcd"),
            ("lease", "--etcd"),
            ("lease --fill --etcd a:1", "leave --fill out"),
            ("put --local", "leave it out"),
            ("put --rate 0", "more than 0"),
            ("put --rate NaN", "more than 0"),
            ("put --clients 0", "1.."),
            ("put --count 5 --duration 1s", "cannot be used with"),
            ("put --body bytes --etcd a:1", "cannot be used with"),
            ("put --spread-writes", "--etcd"),
            ("range --range-size 10001", "1..=10000"),
            ("put --duration 5", "write 500ms, 5s or 1m"),
            ("put --timeout 0s", "at least 1ms"),
            ("read", "possible values"),
        ] {
            let message = refusal(arguments);
            assert!(message.contains(fix), "{arguments}: {message}");
        }
    }

    #[test]
    fn endpoints_may_leave_the_scheme_out() {
        let bench: Bench = parse(&["--etcd", "a:1, https://b:2,"]).expect("arguments");
        let access = bench.target.access().expect("nodes");
        assert_eq!(access.urls, ["http://a:1", "https://b:2"]);
    }
}
