//! The operations whose cost depends on all data, on an [`aged`](super::aged) store: with enough memory, with little,
//! and beside writers.

use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::{Context, Result};
use bellwether_testkit::etcd_version;
use rustix::process::Signal;
use serde::Serialize;
use tokio::time::{Instant, sleep};

use super::aged::{self, AgedStore, MemoryLimit, empty_cache};
use super::node::Nodes;
use super::{VALUE_BYTES, timed};
use crate::compare::Compare;
use crate::compare::page::{self, Page, RunInfo};
use crate::compare::ratios::{self, Results};
use crate::compare::system::System;
use crate::number::count;
use crate::probe::disk::{allocated_bytes, written_bytes};

const KEYS: u64 = 300_000;
const QUICK_KEYS: u64 = 10_000;
/// The memory that the sizing guide prescribes for a node with [`KEYS`] keys.
const LITTLE_MEMORY_MIB: u64 = 428;
const WRITES_PER_SECOND: u64 = 2000;
/// The time for writers to begin, and that in which their rate without a backup is measured.
const WRITERS_ALONE: Duration = Duration::from_secs(3);
/// A new member that has written this much is receiving data.
const TRANSFER_BEGUN_BYTES: u64 = 4 << 20;

#[derive(Debug, Serialize)]
pub struct Maintenance {
    circumstances: RunInfo,
    etcd_version: String,
    keys: u64,
    /// This version comes first.
    systems: Vec<Results<Vec<Table>>>,
}

#[derive(Debug, Serialize)]
struct Table {
    title: String,
    rows: Vec<Row>,
}

#[derive(Debug, Serialize)]
struct Row {
    title: String,
    figure: f64,
    decimals: usize,
}

pub async fn run(compare: &Compare) -> Result<Maintenance> {
    let (keys, usual_rounds) = if compare.quick { (QUICK_KEYS, 1) } else { (KEYS, 3) };
    let mut results = Vec::new();
    for system in compare.systems() {
        eprintln!("{}", system.name);
        let rounds = measure(compare, &system, keys, compare.rounds.unwrap_or(usual_rounds)).await;
        results.push(Results { rounds: rounds.context(system.name.clone())?, name: system.name });
    }
    let (circumstances, etcd_version) = (compare.circumstances().await?, etcd_version(&compare.etcd)?);
    Ok(Maintenance { circumstances, etcd_version, keys, systems: results })
}

async fn measure(compare: &Compare, system: &System, keys: u64, rounds: u16) -> Result<Vec<Vec<Table>>> {
    // Declared first, because it can be removed only after the nodes.
    let limit = MemoryLimit::new(LITTLE_MEMORY_MIB).inspect_err(|why| eprintln!("no limit: {why:#}")).ok();
    let mut nodes = Nodes::new(compare, system)?;
    // On a volume, this would take most of the time.
    let store = AgedStore::make(&nodes, keys).await?;
    if compare.volumes {
        nodes.cluster = nodes.cluster.on_volumes(None)?;
    }

    let bench = Bench { compare, nodes, store, keys };
    let mut all = Vec::new();
    for _ in 0..rounds {
        let mut tables = vec![bench.with_enough_memory().await?];
        if let Some(limit) = &limit {
            tables.push(bench.with_little_memory(limit).await?);
        }
        tables.push(bench.beside_writers().await?);
        all.push(tables);
    }
    Ok(all)
}

struct Bench<'a> {
    compare: &'a Compare,
    nodes: Nodes<'a>,
    store: AgedStore,
    keys: u64,
}

impl Table {
    fn new(title: impl Into<String>) -> Self {
        Self { title: title.into(), rows: Vec::new() }
    }

    fn add(&mut self, title: impl Into<String>, figure: f64, decimals: usize) {
        self.rows.push(Row { title: title.into(), figure, decimals });
    }
}

impl Bench<'_> {
    async fn with_enough_memory(&self) -> Result<Table> {
        let (nodes, mut table) = (&self.nodes, Table::new("With enough memory"));
        let value_bytes = (self.keys as usize * VALUE_BYTES) as f64;
        table.add(
            "data directory, times the values",
            allocated_bytes(self.store.path())? as f64 / value_bytes,
            2,
        );

        self.start_cold(&mut table, None).await?;
        self.time(&mut table, "restart after kill -9", nodes.restart_first(Signal::KILL)).await?;
        self.time(&mut table, "download a backup", nodes.download_backup(self.keys)).await?;
        nodes.save_backup()?;
        self.time(&mut table, "restore it", async { nodes.restore_backup() }).await?;
        self.add_member(&mut table).await?;

        self.time(&mut table, "delete half of the keys at once", nodes.delete_half(self.keys)).await?;
        self.time(&mut table, "compact them away", nodes.compact()).await?;
        self.time(&mut table, "defragment", async { nodes.defragment() }).await?;
        Ok(table)
    }

    async fn with_little_memory(&self, limit: &MemoryLimit) -> Result<Table> {
        let mut table = Table::new(format!("With {LITTLE_MEMORY_MIB} MiB of memory"));
        self.start_cold(&mut table, Some(limit)).await?;
        self.time(&mut table, "download a backup", self.nodes.download_backup(self.keys)).await?;
        self.add_member(&mut table).await?;
        Ok(table)
    }

    async fn beside_writers(&self) -> Result<Table> {
        let mut table = Table::new("Beside writers, with enough memory");
        self.store.reset(&self.nodes)?;
        self.nodes.start_first().await?;

        let rate = WRITES_PER_SECOND.to_string();
        let title = format!("download a backup beside {} writes a second", count(WRITES_PER_SECOND));
        let [_, meanwhile] = self.back_up_beside(&mut table, &title, &["--rate", &rate]).await?;
        table.add("writes a second meanwhile", meanwhile, 0);

        let [before, meanwhile] =
            self.back_up_beside(&mut table, "download a backup beside saturated writers", &[]).await?;
        table.add("writes a second before", before, 0);
        table.add("share of that rate meanwhile", meanwhile / before, 2);
        Ok(table)
    }

    async fn time(
        &self,
        table: &mut Table,
        title: &str,
        work: impl Future<Output = Result<()>>,
    ) -> Result<f64> {
        let seconds = timed(&self.nodes.cluster, title, work).await?.seconds;
        table.add(format!("{title}, s"), seconds, 1);
        Ok(seconds)
    }

    async fn start_cold(&self, table: &mut Table, limit: Option<&MemoryLimit>) -> Result<()> {
        let cluster = &self.nodes.cluster;
        self.store.reset(&self.nodes)?;
        empty_cache(&cluster.data_dir(0))?;
        let start = async {
            self.nodes.launch_first()?;
            limit.map_or(Ok(()), |limit| limit.add(cluster.pid(0)))?;
            self.nodes.until_first_accepts().await
        };
        self.time(table, "start with an empty page cache", start).await.map(drop)
    }

    async fn add_member(&self, table: &mut Table) -> Result<()> {
        let (cluster, began) = (&self.nodes.cluster, Instant::now());
        let waiting = async {
            while !cluster.runs(1) || written_bytes(cluster.pid(1))? < TRANSFER_BEGUN_BYTES {
                sleep(Duration::from_millis(20)).await;
            }
            Ok(began.elapsed().as_secs_f64())
        };
        let (all, waited) =
            tokio::try_join!(self.time(table, "add a member", self.nodes.join_second()), waiting)?;
        table.add("of that, without the wait before the transfer, s", all - waited, 1);
        Ok(())
    }

    /// Returns the writes a second before the backup, and during it.
    async fn back_up_beside(&self, table: &mut Table, title: &str, flags: &[&str]) -> Result<[f64; 2]> {
        let mut writers = Command::new(&self.compare.bellwether);
        writers.args(["bench", "put", "--connections=3", "--clients=128", "--keys=1000", "--duration=20m"]);
        writers.args(["--etcd", &self.nodes.cluster.url(0)]).args(flags).stdout(Stdio::null());
        let _writers = tokio::process::Command::from(writers).kill_on_drop(true).spawn()?;
        sleep(WRITERS_ALONE).await;

        let first = self.nodes.revision().await?;
        sleep(WRITERS_ALONE).await;
        let second = self.nodes.revision().await?;
        let seconds = self.time(table, title, self.nodes.download_backup(self.keys)).await?;
        let third = self.nodes.revision().await?;
        Ok([(second - first) as f64 / WRITERS_ALONE.as_secs_f64(), (third - second) as f64 / seconds])
    }
}

impl Page for Maintenance {
    fn markdown(&self, _: Option<&str>) -> String {
        let about = format!(
            "The operations whose cost depends on all data of a node, on an aged store with {} keys of {} bytes, beside \
            etcd {}. {}",
            count(self.keys),
            count(VALUE_BYTES as u64),
            self.etcd_version,
            ratios::ABOUT
        );
        let head = page::head("Maintenance", &about, &self.circumstances);

        let mut tables = String::new();
        for (place, Table { title, rows }) in self.systems[0].rounds[0].iter().enumerate() {
            let rows = rows.iter().enumerate().map(|(line, row)| {
                ratios::row(&self.systems, &row.title, row.decimals, |round| {
                    Some(round[place].rows[line].figure)
                })
            });
            tables += &page::table(&ratios::header(&self.systems, title), rows);
        }

        format!(
            "{head}\n\n{tables}## How it is measured\n\n\
            - Rounds: {rounds}, on one system after the other. Each table begins with a copy of the same store.\n\
            - The values are random letters. To age the store, a random quarter of its keys is overwritten {aging} times, and each time the history before \
            that is compacted. {single} single writes follow, so that etcd has a recent snapshot.\n\
            - A start ends with the first accepted write, and adding a member with its first linearizable read. The \
            transfer begins when the new member has written {begun} MiB. It stays for the later rows.\n\
            - The memory limit is that of a control group, so it includes the page cache. Only the first node has it.\n\
            - Each system's own tool restores a backup that `etcdctl` has saved, on the machine's own disk.\n\
            - The writers are 128 clients of `bellwether bench put`, with values of 256 bytes.\n",
            rounds = self.systems[0].rounds.len(),
            aging = aged::ROUNDS,
            single = count(aged::SINGLE_WRITES as u64),
            begun = TRANSFER_BEGUN_BYTES >> 20,
        )
    }
}
