//! The comparisons with other systems. Each run writes one [`Page`].
//!
//! The default run measures latency, throughput, failover and memory with clients that we did not write
//! ([`ordinary`]). The others measure locks, sessions, watches and lists ([`coordination`]), the load of a control plane and the cost of idling ([`kubernetes`]), ten million
//! keys and a million watches ([`scale`]), and the effect of requests for very many keys on other clients ([`heavy`]).

pub mod accepted;
mod client;
mod coordination;
mod disk;
mod gaps;
mod heavy;
mod kubernetes;
mod ordinary;
mod page;
mod ratios;
mod round;
mod scale;
mod system;
mod zookeeper;

use std::path::PathBuf;
use std::process::Command;

use anyhow::{Context, Result, bail};

use crate::probe::machine::Machine;

use disk::Disk;
use page::{Page, RunInfo};

#[derive(Debug, clap::Args)]
pub struct Compare {
    /// The Bellwether binary
    #[arg(long, value_name = "PATH")]
    bellwether: PathBuf,

    /// The etcd binary
    #[arg(long, value_name = "PATH")]
    etcd: PathBuf,

    /// A directory with ZooKeeper's jars, for the default run and --coordination [default: leave ZooKeeper out]
    #[arg(long, value_name = "DIR", conflicts_with_all = ["scale", "heavy", "kubernetes", "maintenance"])]
    zookeeper: Option<PathBuf>,

    /// The program from bench/client, for the default run, --coordination and --kubernetes
    #[arg(long, value_name = "PATH")]
    client: Option<PathBuf>,

    /// Also measure this earlier Bellwether binary, except with --scale
    #[arg(long, value_name = "NAME=PATH", value_parser = system::named, conflicts_with = "scale")]
    before: Vec<(String, String)>,

    /// Also measure Bellwether with this setting, named without BELLWETHER_, except with --scale
    #[arg(long, value_name = "NAME=VALUE", value_parser = system::named, conflicts_with = "scale")]
    with: Vec<(String, String)>,

    /// A directory for the data of the clusters, on the disk to measure
    #[arg(long, value_name = "DIR")]
    dir: PathBuf,

    /// Give each node a modelled cloud volume with ext4 instead of that disk. Needs root
    #[arg(long, conflicts_with = "scale")]
    volumes: bool,

    /// Write the page to this file, and its pictures beside it [default: print the page]
    #[arg(long, value_name = "PATH")]
    out: Option<PathBuf>,

    /// The command with which a reader of the page can repeat this run
    #[arg(long, value_name = "TEXT", default_value = "bench/compare")]
    command: String,

    /// Run few and short rounds, to see that everything works
    #[arg(long)]
    quick: bool,

    /// The number of rounds [default: 3, or 1 with --quick]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..))]
    rounds: Option<u16>,

    /// Measure ten million keys and a million watches instead, without etcd
    #[arg(long, group = "page", conflicts_with = "rounds")]
    scale: bool,

    /// The numbers of keys for --scale [default: 1000000,10000000]
    #[arg(long, value_name = "N", value_delimiter = ',')]
    sizes: Vec<u64>,

    /// Measure requests for very many keys instead, and their effect on other clients
    #[arg(long, group = "page", conflicts_with = "rounds")]
    heavy: bool,

    /// Measure the load of a Kubernetes control plane instead, and the cost of an idle cluster
    #[arg(long, group = "page", conflicts_with = "only")]
    kubernetes: bool,

    /// Measure locks, sessions, watches and lists instead
    #[arg(long, group = "page")]
    coordination: bool,

    /// Measure restart, backup, restore, a new member, compaction and defragmentation instead, on an aged store
    #[arg(long, group = "page", conflicts_with = "only")]
    maintenance: bool,

    /// Only the rows with this text in their names, such as "watch", in the default run, with --coordination or --heavy
    #[arg(long, value_name = "TEXT", conflicts_with = "scale")]
    only: Option<String>,

    /// Print all samples as one JSON object
    #[arg(long)]
    json: bool,
}

impl Compare {
    pub async fn run(self) -> Result<()> {
        match self {
            Self { heavy: true, .. } => self.show(heavy::run(&self)).await,
            Self { kubernetes: true, .. } => self.show(kubernetes::run(&self)).await,
            Self { coordination: true, .. } => self.show(coordination::run(&self)).await,
            Self { maintenance: true, .. } => self.show(scale::maintenance::run(&self)).await,
            Self { scale: true, .. } => self.show(scale::run(&self)).await,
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

    async fn circumstances(&self) -> Result<RunInfo> {
        let said = Command::new(&self.bellwether).arg("--version").output().context("starting Bellwether")?;
        let version = String::from_utf8(said.stdout)?.trim().to_owned();
        let cluster = self.systems()[0].cluster(&self.dir.join("disk"))?;
        let disk = Disk::measure(cluster, self.volumes).await.context("measuring the disk")?;
        Ok(RunInfo {
            command: self.command.clone(),
            version,
            quick: self.quick,
            machine: Machine::here(),
            disk,
        })
    }
}
