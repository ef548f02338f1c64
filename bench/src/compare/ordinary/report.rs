//! The page: for each system the median of the rounds, and its ratio to etcd with the spread of the rounds.

use anyhow::Result;
use plotters::prelude::{BLUE, RED, SeriesLabelPosition};

use super::{CLIENTS, Measured, Ordinary, Results, Round, VALUE_BYTES, Workload};
use crate::chart::{Chart, Series};
use crate::compare::page::{self, Page};
use crate::compare::samples::median;
use crate::compare::system::{BELLWETHER, ETCD, ETCD_QUOTA};
use crate::number::{count, number};

impl Page for Ordinary {
    fn markdown(&self, stem: Option<&str>) -> String {
        let about = format!(
            "Three nodes of `{}`, as a release build, and three of etcd {}, under load from etcd's own Go client. \
            A ratio is the median of the rounds, followed by the lowest and the highest round.",
            self.version, self.etcd_version,
        );
        let head = page::head("Compared with etcd", "", &about, self.plan.quick, &self.machine);
        let picture = stem.map(|stem| format!("![Median latency of puts by load]({stem}-latency.svg)\n\n"));
        let (at_rate, saturating) = (|load: &Workload| load.rate > 0, |load: &Workload| load.rate == 0);
        let idle = self.row("idle cluster, per second", |round| round.idle_cores * 1e6);
        let costs = self.rows(|_| true, |load| load.cpu_us).chain([idle]);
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
            self.method(),
        ]
        .concat()
    }

    fn pictures(&self) -> Result<Vec<(&'static str, String)>> {
        let series = |name, color, system| Series { name, color, points: self.put_latencies(system) };
        let (ours, theirs) = (&self.systems[0], &self.systems[self.systems.len() - 1]);
        let chart = Chart {
            title: "Median latency of a put, ms",
            along: "puts per second",
            range: 150.0..3000.0,
            legend: SeriesLabelPosition::UpperLeft,
        };
        Ok(vec![("latency", chart.draw(&[series(BELLWETHER, BLUE, ours), series(ETCD, RED, theirs)])?)])
    }
}

impl Ordinary {
    fn header(&self, title: &str) -> String {
        let ours = &self.systems[..self.systems.len() - 1];
        let names: String = ours.iter().map(|system| format!(" {} | ratio |", system.name)).collect();
        format!("## {title}\n\n| |{names} etcd |\n|---|{}---:|", "---:|---:|".repeat(ours.len()))
    }

    fn rows(
        &self,
        is_wanted: fn(&Workload) -> bool,
        figure: fn(&Measured) -> f64,
    ) -> impl Iterator<Item = Vec<String>> {
        let workloads = self.workloads.iter().enumerate().filter(move |(_, workload)| is_wanted(workload));
        workloads.map(move |(at, workload)| self.row(workload.title, |round| figure(&round.loads[at])))
    }

    /// The median in milliseconds at each fixed rate.
    fn put_latencies(&self, system: &Results) -> Vec<(f64, f64)> {
        let point = |(at, workload): (usize, &Workload)| {
            let medians: Vec<f64> = system.rounds.iter().map(|round| round.loads[at].median_us).collect();
            Some((workload.rate.into(), median(&medians)? / 1000.0))
        };
        let puts = self.workloads.iter().enumerate().filter(|(_, it)| it.request == "put" && it.rate > 0);
        puts.filter_map(point).collect()
    }

    fn row(&self, title: &str, figure: impl Fn(&Round) -> f64) -> Vec<String> {
        let of_system = self.systems.iter().map(|system| system.rounds.iter().map(&figure).collect());
        let mut values: Vec<Vec<f64>> = of_system.collect();
        let etcd = values.pop().unwrap_or_default();
        let ours = values.iter().flat_map(|ours| [number(median(ours), 0), ratios(ours, &etcd)]);
        [title.to_owned()].into_iter().chain(ours).chain([number(median(&etcd), 0)]).collect()
    }

    fn method(&self) -> String {
        format!(
            "## How it is measured\n\n\
            - Rounds: {rounds}. Each starts new clusters and writes {keys} keys. Each workload then runs on one system \
            after the other, for {window} s after a warm-up, and each round begins with another system.\n\
            - All settings are the defaults, so a write is acknowledged when a majority has fsynced it. Only etcd's \
            quota is raised, with `{ETCD_QUOTA}`.\n\
            - The [client](../client/main.go) shares the cores with the nodes, and limits the throughput of the faster \
            system. CPU time per request is therefore the fairer measure. It is the user and system time of the three \
            nodes.\n\
            - At a fixed rate, requests arrive at random times on {CLIENTS} connections, without waiting for each other. \
            Latency counts from the scheduled time.\n\
            - Unless a row says otherwise, values have {VALUE_BYTES} bytes and each client has its own connection. \
            Connections go to all nodes in turn, beginning with the leader. A request that fails ends the run.\n",
            rounds = self.plan.rounds,
            keys = count(self.plan.keys),
            window = self.plan.window.as_secs(),
        )
    }
}

/// The median and the extremes of the ratios within each round.
fn ratios(ours: &[f64], theirs: &[f64]) -> String {
    let mut ratios: Vec<f64> = ours.iter().zip(theirs).map(|(ours, theirs)| ours / theirs).collect();
    ratios.sort_by(f64::total_cmp);
    let middle = number(median(&ratios), 2);
    match ratios[..] {
        [lowest, .., highest] => format!("**{middle}** ({lowest:.2}–{highest:.2})"),
        _ => format!("**{middle}**"),
    }
}

#[cfg(test)]
mod tests {
    use super::super::{Plan, at_rate, workload};
    use super::*;
    use crate::probe::machine::Machine;

    #[test]
    fn ratios_are_taken_within_each_round() {
        let system = |name: &str, rates: [f64; 3]| {
            let load =
                |per_second| Measured { per_second, cpu_us: 50.0, median_us: 6e6 / per_second, p99_us: 1.0 };
            let round = |per_second| Round { idle_cores: 0.01, loads: vec![load(per_second); 2] };
            Results { name: name.to_owned(), rounds: rates.map(round).into() }
        };
        let results = Ordinary {
            plan: Plan::new(false, None),
            machine: Machine { cores: 2, memory_gib: 4, kernel: "6.1.0".into() },
            etcd_version: "3.7.3".into(),
            version: "bellwether 0.4.0".into(),
            workloads: vec![workload("put, 1 client", "put", 1), at_rate("put, 600 per second", "put", 600)],
            systems: vec![
                system("Bellwether", [3000.0, 1000.0, 8000.0]),
                system("c134f28", [1000.0, 500.0, 2000.0]),
                system("etcd", [1000.0, 500.0, 2000.0]),
            ],
        };
        let text = results.markdown(None);
        for line in [
            "| | Bellwether | ratio | c134f28 | ratio | etcd |",
            "| put, 1 client | 3,000 | **3.00** (2.00–4.00) | 1,000 | **1.00** (1.00–1.00) | 1,000 |",
            "| put, 600 per second | 2,000 | **0.33** (0.25–0.50) |",
            "| idle cluster, per second | 10,000 |",
        ] {
            assert!(text.contains(line), "{line} is missing in\n{text}");
        }
    }
}
