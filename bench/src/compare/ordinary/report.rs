//! The page: for each system the median of the rounds, and our ratio to it with the spread of the rounds.

use anyhow::Result;
use plotters::prelude::{BLACK, BLUE, CYAN, MAGENTA, RED, RGBColor, SeriesLabelPosition};

use super::{CLIENTS, Measured, OUTAGES, Ordinary, Results, Round, VALUE_BYTES, Workload};
use crate::chart::{Chart, Series};
use crate::compare::page::{self, Page};
use crate::compare::ratios::{self, median};
use crate::compare::system::ETCD_QUOTA;
use crate::compare::zookeeper::JVM_FLAGS;
use crate::number::count;

const COLORS: [RGBColor; 5] = [BLUE, RED, BLACK, MAGENTA, CYAN];
/// The workloads that show what a single write costs the disk, and how many writes share a flush.
const FLUSHED: [&str; 2] = ["put, 1 client", "put, 64 clients"];

impl Page for Ordinary {
    fn markdown(&self, stem: Option<&str>) -> String {
        let zookeeper = self.zookeeper_version.as_ref().map(|version| format!(" and ZooKeeper {version}"));
        let about = format!(
            "Three nodes of Bellwether, beside three of etcd {}{}. {}",
            self.etcd_version,
            zookeeper.unwrap_or_default(),
            ratios::ABOUT,
        );
        let head = page::head("Compared with etcd and ZooKeeper", &about, &self.circumstances);
        let picture = stem.map(|stem| format!("![Median latency of puts by load]({stem}-latency.svg)\n\n"));

        let (at_rate, saturating) = (|load: &Workload| load.rate > 0, |load: &Workload| load.rate == 0);
        let idle = self.row("idle cluster, per second", |round| Some(round.idle_cores * 1e6));
        let costs = self.rows(saturating, |load| load.cpu_us).chain([idle]);
        let flushes = FLUSHED
            .map(|title| ratios::row(&self.systems, title, 2, |round| round.loads.get(title)?.flushes));
        let gaps = OUTAGES.map(|(title, _)| self.row(title, |round| Some(round.gaps.get(title)? * 1000.0)));
        let memory = [
            self.row("without keys", |round| Some(round.empty_mib)),
            self.row(&format!("with {} keys", count(self.plan.keys)), |round| Some(round.filled_mib)),
        ];
        [
            format!("{head}\n\n"),
            page::table(&self.header("Median latency, µs"), self.rows(at_rate, |load| load.median_us)),
            picture.unwrap_or_default(),
            page::table(&self.header("99th percentile, µs"), self.rows(at_rate, |load| load.p99_us)),
            page::table(
                &self.header("Throughput, requests per second"),
                self.rows(saturating, |load| load.per_second),
            ),
            page::table(&self.header("CPU time of all nodes per request, µs"), costs),
            page::table(&self.header("Flushes of the disk per write and node"), flushes),
            page::table(&self.header("Time without an accepted write, ms"), gaps),
            page::table(&self.header("Memory of the largest node, MiB"), memory),
            self.method(),
        ]
        .concat()
    }

    fn pictures(&self) -> Result<Vec<(&'static str, String)>> {
        let series = self.systems.iter().zip(COLORS.into_iter().cycle()).map(|(system, color)| Series {
            name: &system.name,
            color,
            points: self.put_latencies(system),
        });
        let chart = Chart {
            title: "Median latency of a put, ms",
            along: "puts per second",
            range: 40.0..3000.0,
            legend: SeriesLabelPosition::UpperLeft,
        };
        Ok(vec![("latency", chart.draw(&series.collect::<Vec<_>>())?)])
    }
}

impl Ordinary {
    fn header(&self, title: &str) -> String {
        ratios::header(&self.systems, title)
    }

    fn rows(
        &self,
        is_wanted: fn(&Workload) -> bool,
        figure: fn(&Measured) -> f64,
    ) -> impl Iterator<Item = Vec<String>> {
        let titles = self.workloads.iter().filter(move |workload| is_wanted(workload)).map(|it| it.title);
        titles.map(move |title| self.row(title, |round| round.loads.get(title).map(figure)))
    }

    /// The median in milliseconds at each fixed rate.
    fn put_latencies(&self, system: &Results<Round>) -> Vec<(f64, f64)> {
        let point = |workload: &Workload| {
            let loads = system.rounds.iter().filter_map(|round| round.loads.get(workload.title));
            let medians: Vec<f64> = loads.map(|load| load.median_us).collect();
            Some((workload.rate.into(), median(&medians)? / 1000.0))
        };
        self.workloads.iter().filter(|it| it.request == "put" && it.rate > 0).filter_map(point).collect()
    }

    fn row(&self, title: &str, figure: impl Fn(&Round) -> Option<f64>) -> Vec<String> {
        ratios::row(&self.systems, title, 0, figure)
    }

    fn method(&self) -> String {
        format!(
            "## How it is measured\n\n\
            - Rounds: {rounds}. Each starts new clusters and writes {keys} keys. Each workload then runs on one system \
            after the other, for {window} s after a warm-up, and each round begins with another system.\n\
            - All settings are the defaults, so a write is acknowledged when a majority has fsynced it. Only etcd's \
            quota is raised, with `{ETCD_QUOTA}`.\n\
            - ZooKeeper has the timeouts of its sample configuration, and runs with `{jvm}`. It is first loaded for \
            {jit} s, for its JIT compiler. It has no linearizable read, and keeps no history of its keys.\n\
            - The [client](../client/main.go) uses etcd's own Go library for Bellwether and etcd, and the lighter \
            `go-zookeeper/zk` for ZooKeeper. It shares the cores with the nodes, and limits the throughput of a fast \
            system. CPU time per request is therefore the fairer measure. It is the user and system time of the three \
            nodes.\n\
            - Over HTTP, Go's standard client uses Bellwether's `/key/` and etcd's JSON gateway. Followers forward \
            writes in both.\n\
            - At a fixed rate, requests arrive at random times on {CLIENTS} connections, without waiting for each other. \
            Latency counts from the scheduled time.\n\
            - Unless a row says otherwise, values have {VALUE_BYTES} bytes and each client has its own connection. \
            Connections go to all nodes in turn, beginning with the leader. A request that fails ends the run.\n\
            - During an outage, each of the other two nodes gets a write every 5 ms. The table has the longest time \
            between two that were accepted. Memory is `VmRSS`, before any workload.\n",
            rounds = self.plan.rounds,
            keys = count(self.plan.keys),
            window = self.plan.window.as_secs(),
            jvm = JVM_FLAGS.join(" "),
            jit = self.plan.jit.as_secs(),
        )
    }
}

#[cfg(test)]
mod tests {
    use super::super::{Plan, at_rate, workload};
    use super::*;
    use crate::compare::disk::Disk;
    use crate::compare::page::RunInfo;
    use crate::probe::machine::Machine;

    #[test]
    fn ratios_are_taken_within_each_round() {
        let workloads = vec![workload("put, 1 client", "put", 1), at_rate("get, 600 per second", "get", 600)];
        let system = |name: &str, has: usize, rates: [f64; 3]| {
            let round = |per_second| {
                let load = Measured {
                    per_second,
                    cpu_us: 50.0,
                    median_us: 6e6 / per_second,
                    p99_us: 1.0,
                    flushes: Some(1.5),
                };
                let loads = workloads[..has].iter().map(|workload| (workload.title, load)).collect();
                Round {
                    idle_cores: 0.01,
                    loads,
                    gaps: [(OUTAGES[0].0, 150.0 / per_second)].into(),
                    ..Round::default()
                }
            };
            Results { name: name.to_owned(), rounds: rates.map(round).into() }
        };
        let systems = vec![
            system("Bellwether", 2, [3000.0, 1000.0, 8000.0]),
            system("etcd", 2, [1000.0, 500.0, 2000.0]),
            system("ZooKeeper", 1, [3000.0, 2000.0, 4000.0]),
        ];
        let results = Ordinary {
            plan: Plan::new(false, None),
            circumstances: RunInfo {
                command: "bench/compare".into(),
                version: "bellwether 0.4.0".into(),
                quick: false,
                machine: Machine::here(),
                disk: Disk::default(),
            },
            etcd_version: "3.7.3".into(),
            zookeeper_version: Some("3.9.6".into()),
            workloads,
            systems,
        };

        let text = results.markdown(None);
        for line in [
            "| | Bellwether | etcd | ratio | ZooKeeper | ratio |",
            "| put, 1 client | 3,000 | 1,000 | **3.00** (2.00–4.00) | 3,000 | **1.00** (0.50–2.00) |",
            "| get, 600 per second | 2,000 | 6,000 | **0.33** (0.25–0.50) | – | – |",
            "| put, 1 client | 1.50 | 1.50 |",
            "| idle cluster, per second | 10,000 |",
            "| leader killed (SIGKILL) | 50 | 150 |",
            "`bellwether 0.4.0`",
        ] {
            assert!(text.contains(line), "{line} is missing in\n{text}");
        }
    }
}
