//! The page: for each system the median of the rounds, and its ratio to etcd with the spread of the rounds.

use super::{Measured, Ordinary, Round, VALUE_BYTES};
use crate::compare::page::{self, Page};
use crate::compare::samples::median;
use crate::compare::system::ETCD_QUOTA;
use crate::number::{count, number};

impl Page for Ordinary {
    fn markdown(&self, _: Option<&str>) -> String {
        let about = format!(
            "Three nodes of Bellwether's release build and three of etcd {}, under load from etcd's own Go client. \
            A ratio is the median of the rounds, followed by the lowest and the highest round.",
            self.etcd_version,
        );
        let head = page::head("Compared with etcd", "", &about, self.plan.quick, &self.machine);
        let rates = self.rows(|load| load.per_second);
        let idle = self.row("idle cluster, per second", |round| round.idle_cores * 1e6);
        let costs = self.rows(|load| load.cpu_us).chain([idle]);
        format!(
            "{head}\n\n{}{}{}",
            page::table(&self.header("Throughput, requests per second"), rates),
            page::table(&self.header("CPU time of all nodes per request, µs"), costs),
            self.method()
        )
    }
}

impl Ordinary {
    fn header(&self, title: &str) -> String {
        let ours = &self.systems[..self.systems.len() - 1];
        let names: String = ours.iter().map(|system| format!(" {} | ratio |", system.name)).collect();
        format!("## {title}\n\n| |{names} etcd |\n|---|{}---:|", "---:|---:|".repeat(ours.len()))
    }

    fn rows(&self, figure: fn(&Measured) -> f64) -> impl Iterator<Item = Vec<String>> {
        let workloads = self.workloads.iter().enumerate();
        workloads.map(move |(at, workload)| self.row(workload.title, |round| figure(&round.loads[at])))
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
    use super::super::{Plan, Results, WORKLOADS};
    use super::*;
    use crate::probe::machine::Machine;

    #[test]
    fn ratios_are_taken_within_each_round() {
        let system = |name: &str, rates: [f64; 3]| {
            let round =
                |per_second| Round { idle_cores: 0.01, loads: vec![Measured { per_second, cpu_us: 50.0 }] };
            Results { name: name.to_owned(), rounds: rates.map(round).into() }
        };
        let results = Ordinary {
            plan: Plan::new(false, None),
            machine: Machine { cores: 2, memory_gib: 4, kernel: "6.1.0".into() },
            etcd_version: "3.7.3".into(),
            workloads: vec![WORKLOADS[2]],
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
            "| idle cluster, per second | 10,000 |",
        ] {
            assert!(text.contains(line), "{line} is missing in\n{text}");
        }
    }
}
