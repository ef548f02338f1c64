//! The page: the medians of both systems and their ratio.

use anyhow::Result;
use bellwether_testkit::NODES;
use serde::Serialize;

use super::page::{self, Page};
use super::plots::PLOTS;
use super::samples::{Clients, Connections, Figure, Job, Samples};
use super::{Plan, spread};
use crate::number::{count, number};
use crate::probe::machine::Machine;

/// The results of all rounds.
#[derive(Debug, Serialize)]
pub struct Comparison {
    pub quick: bool,
    pub plan: Plan,
    pub machine: Machine,
    pub etcd_version: String,
    pub disk: Samples,
    /// The results in etcd's protocol, and those that do not depend on a protocol.
    pub bellwether: Samples,
    pub http: Samples,
    pub etcd: Samples,
}

/// One line of a table.
struct Row {
    name: String,
    figure: Figure,
    decimals: usize,
}

fn row(name: impl Into<String>, figure: Figure, decimals: usize) -> Row {
    Row { name: name.into(), figure, decimals }
}

/// The jobs in the tables, with the numbers of clients for which each was measured.
const JOBS: [(Job, &str, &[Clients]); 6] = [
    (Job::Put, "Writes", &Clients::ALL),
    (Job::LocalGet, "Local reads", &[Clients::One, Clients::Many]),
    (Job::Get, "Linearizable reads", &[Clients::Many]),
    (Job::Mixed, "9 linearizable reads to 1 write", &[Clients::Many]),
    (Job::Swap, "Compare-and-swaps", &[Clients::Many]),
    (Job::Watch, "Events to 100 watchers of writes", &[Clients::Many]),
];

impl Page for Comparison {
    fn markdown(&self, stem: Option<&str>) -> String {
        let pictures = |stem| PLOTS.iter().map(|plot| plot.link(stem)).collect::<String>();
        let sections = [
            introduction(self),
            stem.map(pictures).unwrap_or_default(),
            self.table("Throughput, operations a second", by_job(Figure::Rate, 0)),
            by_connections(self),
            self.table(
                "Processor seconds per 1,000 operations, summed over the three servers",
                by_job(Figure::ServerCpu, 3),
            ),
            spread::table(self),
            self.table("Latency seen by a client, milliseconds", latencies()),
            limits(self),
            self.table("The rest", rest(self)),
            method(self),
        ];
        sections.concat()
    }

    fn pictures(&self) -> Result<Vec<(&'static str, String)>> {
        PLOTS.iter().map(|plot| Ok((plot.name, plot.draw(self)?))).collect()
    }
}

impl Comparison {
    /// Three cells: the medians of both systems, and their ratio.
    pub fn compared(&self, figure: Figure, decimals: usize) -> [String; 3] {
        page::compared(self.bellwether.median(figure), self.etcd.median(figure), decimals)
    }

    fn table(&self, title: &str, rows: Vec<Row>) -> String {
        let header =
            format!("## {title}\n\n| | Bellwether | etcd | ratio | over HTTP |\n|---|---:|---:|---:|---:|");
        let cells = |Row { name, figure, decimals }| {
            let http = number(self.http.median(figure), decimals);
            [name].into_iter().chain(self.compared(figure, decimals)).chain([http]).collect()
        };
        page::table(&header, rows.into_iter().map(cells))
    }
}

fn introduction(results: &Comparison) -> String {
    let disk = |figure| number(results.disk.median(figure), 0);
    let about = format!(
        "Three nodes of Bellwether and three of etcd {}, on the same machine as the client. Every write is synced to \
        disk. The client uses etcd's protocol with both systems, and also Bellwether's HTTP API. The ratios are the \
        result, because machines differ. [How to measure your own cluster](../../docs/guides/load-testing.md).",
        results.etcd_version,
    );
    format!(
        "{} The disk takes {} `fdatasync`/s from one writer and {} from three at once.\n\n",
        page::head("With our own load generator", " --lean", &about, results.quick, &results.machine),
        disk(Figure::SyncsByOne),
        disk(Figure::SyncsByThree),
    )
}

fn by_job(figure: fn(Job, Clients) -> Figure, decimals: usize) -> Vec<Row> {
    let of = |(job, name, clients): (Job, &'static str, &'static [Clients])| {
        clients.iter().map(move |clients| {
            let plural = if clients.count() == 1 { "client" } else { "clients" };
            row(format!("{name}, {} {plural}", clients.count()), figure(job, *clients), decimals)
        })
    };
    JOBS.into_iter().flat_map(of).collect()
}

/// The table of writes with both kinds of connections. The other tables show the faster one of each system.
fn by_connections(results: &Comparison) -> String {
    let rows = |clients: Clients| {
        let (own, shared) = (Connections::Own, Connections::Shared);
        let name = format!("{} clients", clients.count());
        let few = super::FEW_CONNECTIONS;
        [
            row(format!("{name}, one connection each"), Figure::PutsBy(clients, own), 0),
            row(format!("{name}, {few} shared connections"), Figure::PutsBy(clients, shared), 0),
        ]
    };
    let rows = [Clients::Many, Clients::Most].into_iter().flat_map(rows).collect();
    results.table("Writes by the connections of the clients, operations a second", rows)
}

fn latencies() -> Vec<Row> {
    let named = |rows: Vec<Row>, what: &str| {
        rows.into_iter().map(|row| Row { name: format!("{}: {what}", row.name), ..row }).collect::<Vec<_>>()
    };
    let (p50, p99) = (named(by_job(Figure::P50, 2), "p50"), named(by_job(Figure::P99, 2), "p99"));
    p50.into_iter().zip(p99).flat_map(|(p50, p99)| [p50, p99]).collect()
}

/// The limits of the hardware, and how much of them is used.
fn limits(results: &Comparison) -> String {
    let floor = |samples: &Samples| {
        let trip = samples.median(Figure::P50(Job::LocalGet, Clients::One))?;
        let floor = results.disk.median(Figure::SyncTime)? + trip;
        Some(samples.median(Figure::P50(Job::Put, Clients::One))? / floor)
    };
    let systems = [&results.bellwether, &results.http, &results.etcd];
    let [ours, http, theirs] = systems.map(|samples| number(floor(samples), 2));
    let mut rows = Vec::new();
    for clients in Clients::ALL {
        let name = |what| format!("{what}, clients: {}", clients.count());
        rows.push(row(name("log syncs per write"), Figure::SyncsPerWrite(clients), 3));
        let bytes = name("bytes to disk per byte of key and value");
        rows.push(row(bytes, Figure::DiskBytesPerByte(clients), 2));
    }
    format!(
        "{}With one client, a write can't be faster than one `fdatasync` of the disk and one round trip of a \
        local read. The median write takes {ours} times that in etcd's protocol, {http} times over HTTP, and \
        {theirs} times with etcd.\n\n",
        results.table("Towards the limit, an average node", rows)
    )
}

fn rest(results: &Comparison) -> Vec<Row> {
    let Plan { keys, missed, most_keys, .. } = results.plan;
    let (keys, missed, most) = (count(keys), count(missed), count(most_keys));
    vec![
        row("kill -9 of the leader: longest time without an accepted write, s", Figure::KilledGap, 3),
        row("SIGTERM of the leader: the same, s", Figure::TerminatedGap, 3),
        row("SIGSTOP of the leader: the same, s", Figure::PausedGap, 3),
        row(
            format!("a node with {keys} keys that missed {missed} writes has them after, s"),
            Figure::CatchUp,
            2,
        ),
        row(format!("a node with {most} keys starts in, s"), Figure::StartFull, 2),
        row("start of three servers to the first accepted write, s", Figure::StartToWrite, 2),
        row("memory of one idle node (the largest), MiB", Figure::MemoryIdle, 1),
        row(format!("memory of one node with {keys} keys, MiB"), Figure::MemoryFilled, 1),
        row("the same after all of these reads, writes and watches, MiB", Figure::MemoryLoaded, 1),
        row("processor use of three idle nodes, cores", Figure::IdleCpu, 3),
        row("the load generator's own, s per 1,000 writes, 64 clients", CLIENT_CPU, 3),
    ]
}

const CLIENT_CPU: Figure = Figure::ClientCpu(Job::Put, Clients::Many);

fn method(results: &Comparison) -> String {
    let spread = |samples: &Samples| {
        let rates = by_job(Figure::Rate, 0).into_iter().filter_map(|row| samples.spread(row.figure));
        number(rates.max_by(f64::total_cmp).map(|spread| spread * 100.0), 0)
    };
    // A single round has no spread, and 0% would read as a perfect result.
    let variation = match results.plan.rounds {
        1 => String::new(),
        _ => format!(
            " The tables show the medians of the rounds. The highest and the lowest throughput of a load \
            differed by up to {}% (Bellwether) and {}% (etcd).",
            spread(&results.bellwether),
            spread(&results.etcd),
        ),
    };
    let worst = |samples: &Samples| number(samples.max(Figure::KilledGap), 2);
    format!(
        "## How it is measured\n\n\
        - Rounds: {rounds}. Each one begins with empty clusters and default settings. Both clusters run at the same \
        time, and each load runs on one after the other, for {window} s after a warm-up.{variation}\n\
        - One load generator measures both systems. Each client sends a request, waits for the answer, and \
        sends the next one. Values have {value} bytes, and the {keys} keys are equally likely. The generator shares \
        the cores with the servers.\n\
        - In etcd's protocol, all clients share {few} connections. Over HTTP, each client has its own HTTP/1.1 \
        connection and sends JSON values. Writes by many clients are measured with both kinds of connections \
        (shared ones use HTTP/2), and the faster one of each system counts.\n\
        - Writes, swaps and the mix go to the leader, reads and watches to all nodes. If a table says that clients \
        are spread over all nodes, every request goes to the node that its client is connected to. A write is \
        acknowledged when a majority has it on disk, which is the default of both systems. Lost swaps are not \
        counted.\n\
        - Processor time is user and system time from `/proc/<pid>/stat`, memory is `VmRSS`, and bytes to disk are \
        `write_bytes` of `/proc/<pid>/io`. Syncs of the log come from `/metrics` of each system. They do not \
        include syncs of tables.\n\
        - When a leader ends, the other nodes get a write every 5 ms. The result is the longest time between two \
        accepted writes. {outages} leaders of each system were killed. The longest time was {ours_worst} s \
        (Bellwether) and {theirs_worst} s (etcd).\n\
        - A node has caught up, or started, when a local read on this node shows the last write before its start. \
        Separate clusters are used for this. They have only the first writes of all keys, and the writes that the \
        node missed. The start with the most keys is measured once.\n\
        - For the `fdatasync`/s of the disk, each write has 512 bytes, in a file that exists already. {nodes} nodes \
        share the disk.\n",
        rounds = results.plan.rounds,
        window = results.plan.window.as_secs_f64(),
        value = results.plan.value_bytes,
        keys = count(results.plan.keys),
        few = super::FEW_CONNECTIONS,
        outages = results.bellwether.of(Figure::KilledGap).len(),
        ours_worst = worst(&results.bellwether),
        theirs_worst = worst(&results.etcd),
        nodes = NODES,
    )
}

#[cfg(test)]
pub mod tests {
    use super::*;

    /// The results of a run that measured almost nothing.
    pub fn results() -> Comparison {
        let mut results = Comparison {
            quick: false,
            plan: Plan::full(),
            machine: Machine { cores: 2, memory_gib: 4, kernel: "6.1.0".into() },
            etcd_version: "3.7.3".into(),
            disk: Samples::default(),
            bellwether: Samples::default(),
            http: Samples::default(),
            etcd: Samples::default(),
        };
        let rate = Figure::Rate(Job::Put, Clients::Many);
        results.bellwether.add(rate, 21_000.0);
        results.http.add(rate, 25_000.0);
        results.etcd.add(rate, 5_000.0);
        results
    }

    #[test]
    fn the_same_connections_are_compared() {
        let mut results = results();
        for (samples, factor) in [(&mut results.bellwether, 2.0), (&mut results.etcd, 1.0)] {
            samples.add(Figure::PutsBy(Clients::Many, Connections::Own), 2_000.0 * factor);
            samples.add(Figure::PutsBy(Clients::Many, Connections::Shared), 3_000.0 * factor);
        }
        let text = results.markdown(None);
        assert!(text.contains("| 64 clients, one connection each | 4,000 | 2,000 | 2.00 | – |"), "{text}");
        assert!(text.contains("| 64 clients, 3 shared connections | 6,000 | 3,000 | 2.00 | – |"), "{text}");
    }

    #[test]
    fn rows_have_medians_and_ratios() {
        let text = results().markdown(Some("page"));
        assert!(text.contains("| Writes, 64 clients | 21,000 | 5,000 | 4.20 | 25,000 |"), "{text}");
        assert!(text.contains("| Writes, 1 client | – | – | – | – |"), "{text}");
        assert!(text.contains("](page-writes.svg)"), "{text}");
    }

    #[test]
    fn the_floor_of_a_write_is_a_sync_and_a_round_trip() {
        let mut results = results();
        results.disk.add(Figure::SyncTime, 0.1);
        results.etcd.add(Figure::P50(Job::LocalGet, Clients::One), 0.3);
        results.etcd.add(Figure::P50(Job::Put, Clients::One), 1.0);
        let text = results.markdown(None);
        assert!(text.contains("2.50 times with etcd"), "{text}");
    }
}
