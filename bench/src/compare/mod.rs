//! The comparisons with etcd. Each run writes one [`Page`].
//!
//! The default run measures throughput and CPU time with a client that we did not write ([`ordinary`]). Others
//! measure the cost of growing data ([`growth`]), ten million keys and a million watches ([`scale`]), the effect of
//! requests for very many keys on other clients ([`heavy`]), and the cost of authentication and TLS ([`secured`]).
//!
//! The run with our own lean load generator adds latencies and outages. Each of its rounds measures a cluster of each
//! system ([`round`]), and then a second pair ([`returns`]). Its page ([`report`]) shows the medians of the rounds.

mod accepted;
mod gaps;
mod growth;
mod heavy;
mod loads;
mod ordinary;
mod outages;
mod page;
mod plots;
mod report;
mod returns;
mod round;
mod samples;
mod scale;
mod secured;
mod spent;
mod spread;
mod system;

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use bellwether_testkit::{Cluster, NODES, etcd_version};
use serde::Serialize;

use crate::probe::fsync;
use crate::probe::machine::Machine;

use page::Page;
use report::Comparison;
use round::Side;
use samples::{Figure, Samples};

/// The time for which the disk is measured before each round.
const FSYNC_WINDOW: Duration = Duration::from_secs(1);
/// The number of shared connections in one of the two ways in which writes by many clients are measured. An
/// application with a few processes would have as many.
const FEW_CONNECTIONS: usize = 3;
/// Enough clients to fill a store quickly. The speed of a fill is not a result.
const FILL_CLIENTS: usize = 64;
/// The runs whose systems and rows cannot be chosen.
const FIXED_SYSTEMS: [&str; 4] = ["lean", "growth", "scale", "secured"];

#[derive(Debug, clap::Args)]
pub struct Compare {
    /// The Bellwether binary
    #[arg(long, value_name = "PATH")]
    bellwether: PathBuf,

    /// The etcd binary
    #[arg(long, value_name = "PATH")]
    etcd: PathBuf,

    /// The program from bench/client, for the default run
    #[arg(long, value_name = "PATH")]
    client: Option<PathBuf>,

    /// Also measure this earlier Bellwether binary, in the default run or with --heavy
    #[arg(long, value_name = "NAME=PATH", value_parser = system::named, conflicts_with_all = FIXED_SYSTEMS)]
    before: Vec<(String, String)>,

    /// Also measure Bellwether with this setting, named without BELLWETHER_, in the default run or with --heavy
    #[arg(long, value_name = "NAME=VALUE", value_parser = system::named, conflicts_with_all = FIXED_SYSTEMS)]
    with: Vec<(String, String)>,

    /// A directory for the data of the clusters, on the disk to measure
    #[arg(long, value_name = "DIR")]
    dir: PathBuf,

    /// Write the page to this file, and its pictures beside it [default: print the page]
    #[arg(long, value_name = "PATH")]
    out: Option<PathBuf>,

    /// Run few and short rounds, to see that everything works
    #[arg(long)]
    quick: bool,

    /// The number of rounds [default: 3, or 1 with --quick]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..))]
    rounds: Option<u16>,

    /// Measure with our own load generator instead, also latencies and outages
    #[arg(long, group = "page")]
    lean: bool,

    /// Measure the cost of growing data instead, which takes much longer
    #[arg(long, group = "page", conflicts_with = "rounds")]
    growth: bool,

    /// Measure ten million keys and a million watches instead, without etcd
    #[arg(long, group = "page", conflicts_with = "rounds")]
    scale: bool,

    /// The sizes: revisions with --growth [default: 10000,1000000,10000000], keys with --scale [default:
    /// 1000000,10000000]
    #[arg(long, value_name = "N", value_delimiter = ',')]
    sizes: Vec<u64>,

    /// Measure requests for very many keys instead, and their effect on other clients
    #[arg(long, group = "page", conflicts_with = "rounds")]
    heavy: bool,

    /// Only the rows with this text in their names, such as "watch", in the default run or with --heavy
    #[arg(long, value_name = "TEXT", conflicts_with_all = FIXED_SYSTEMS)]
    only: Option<String>,

    /// Measure the cost of users, TLS and password guessing instead
    #[arg(long, group = "page")]
    secured: bool,

    /// Print all samples as one JSON object
    #[arg(long)]
    json: bool,
}

/// The extent of the measurements.
#[derive(Clone, Debug, Serialize)]
pub struct Plan {
    pub rounds: usize,
    pub warmup: Duration,
    pub window: Duration,
    /// The time for which a cluster stays idle before its idle values are measured.
    pub idle: Duration,
    /// The number of keys that are written before the loads, and from which the loads draw.
    pub keys: u64,
    pub value_bytes: usize,
    /// The number of leaders that are killed in a round. As many are stopped, and frozen.
    pub outages: usize,
    /// The number of writes that a node misses before it catches up.
    pub missed: u64,
    /// The number of keys in a node that is started with many keys.
    pub most_keys: u64,
}

impl Plan {
    fn full() -> Self {
        Self {
            rounds: 3,
            warmup: Duration::from_secs(2),
            window: Duration::from_secs(8),
            idle: Duration::from_secs(5),
            keys: 100_000,
            value_bytes: 256,
            outages: 5,
            missed: 50_000,
            most_keys: 1_000_000,
        }
    }

    fn quick() -> Self {
        Self {
            rounds: 1,
            warmup: Duration::from_millis(500),
            window: Duration::from_secs(1),
            idle: Duration::from_secs(2),
            keys: 10_000,
            outages: 1,
            missed: 5_000,
            most_keys: 20_000,
            ..Self::full()
        }
    }
}

impl Compare {
    pub async fn run(self) -> Result<()> {
        match self {
            Self { growth: true, .. } => self.show(growth::run(&self)).await,
            Self { heavy: true, .. } => self.show(heavy::run(&self)).await,
            Self { secured: true, .. } => self.show(secured::run(&self)).await,
            Self { scale: true, .. } => self.show(scale::run(&self)).await,
            Self { lean: true, .. } => self.show(self.all_rounds()).await,
            _ => self.show(ordinary::run(&self)).await,
        }
    }

    fn wants(&self, row: &str) -> bool {
        self.only.as_ref().is_none_or(|text| row.contains(text))
    }

    /// Writes or prints the page, and prints its samples as JSON if requested.
    async fn show(&self, measuring: impl Future<Output = Result<impl Page>>) -> Result<()> {
        let page = tokio::select! {
            page = measuring => page?,
            // The clusters are dropped, and with them the processes.
            _ = tokio::signal::ctrl_c() => bail!("interrupted"),
        };
        if self.json {
            println!("{}", serde_json::to_string(&page)?);
        }
        match &self.out {
            Some(out) => page.write(out)?,
            None if self.json => {}
            None => print!("{}", page.markdown(None)),
        }
        Ok(())
    }

    async fn all_rounds(&self) -> Result<Comparison> {
        let mut plan = if self.quick { Plan::quick() } else { Plan::full() };
        plan.rounds = self.rounds.map_or(plan.rounds, usize::from);
        let mut results = Comparison {
            quick: self.quick,
            plan: plan.clone(),
            machine: Machine::here(),
            etcd_version: etcd_version(&self.etcd)?,
            disk: Samples::default(),
            bellwether: Samples::default(),
            http: Samples::default(),
            etcd: Samples::default(),
        };
        let bellwether = || Cluster::bellwether(&self.bellwether, &self.dir.join("bellwether"), &[]);
        let etcd = || Cluster::etcd(&self.etcd, &self.dir.join("etcd"), NODES, &[]);
        for round in 1..=plan.rounds {
            eprintln!("round {round} of {}: disk", plan.rounds);
            self.disk(&mut results.disk)?;
            eprintln!("round {round} of {}: loads and outages", plan.rounds);
            let ours = Side {
                name: "bellwether",
                cluster: bellwether()?,
                samples: &mut results.bellwether,
                http: Some(&mut results.http),
            };
            let theirs = Side { name: "etcd", cluster: etcd()?, samples: &mut results.etcd, http: None };
            round::run([ours, theirs], &plan).await?;
            eprintln!("round {round} of {}: returns", plan.rounds);
            let is_last = round == plan.rounds;
            returns::run(bellwether()?, &plan, is_last, &mut results.bellwether)
                .await
                .context("bellwether")?;
            returns::run(etcd()?, &plan, is_last, &mut results.etcd).await.context("etcd")?;
        }
        Ok(results)
    }

    fn disk(&self, samples: &mut Samples) -> Result<()> {
        let one = fsync::probe(&self.dir, 1, FSYNC_WINDOW)?;
        let three = fsync::probe(&self.dir, NODES, FSYNC_WINDOW)?;
        samples.add(Figure::SyncsByOne, one.per_second);
        samples.add(Figure::SyncTime, one.p50_us as f64 / 1000.0);
        samples.add(Figure::SyncsByThree, three.per_second);
        Ok(())
    }
}
