//! The goals of the project, and whether Bellwether reaches them.

use super::page;
use super::report::Comparison;
use super::samples::{Clients, Connections, Figure, Job};
use crate::number::number;

/// The criterion for a result.
#[derive(Clone, Copy)]
enum Aim {
    /// Our value must be at least this multiple of etcd's.
    AtLeast(f64),
    /// Our value must be at most this fraction of etcd's.
    AtMost(f64),
    /// Our value must be below this limit, whatever etcd's value is.
    Under(f64),
}

struct Goal {
    what: &'static str,
    figure: Figure,
    decimals: usize,
    aim: Aim,
}

const fn goal(what: &'static str, figure: Figure, decimals: usize, aim: Aim) -> Goal {
    Goal { what, figure, decimals, aim }
}

/// The rate for clients that are spread over all nodes, with one connection each.
const fn spread_rate(what: &'static str, job: Job) -> Goal {
    goal(what, Figure::SpreadRate(job, Connections::Own), 0, Aim::AtLeast(4.0))
}

/// The processor time that the servers need for these clients, in seconds per 1,000 operations.
const fn spread_cpu(what: &'static str, job: Job) -> Goal {
    goal(what, Figure::SpreadServerCpu(job, Connections::Own), 3, Aim::AtMost(0.2))
}

const GOALS: [Goal; 24] = [
    goal("writes/s, 1 client", Figure::Rate(Job::Put, Clients::One), 0, Aim::AtLeast(2.0)),
    goal("writes/s, 64 clients", Figure::Rate(Job::Put, Clients::Many), 0, Aim::AtLeast(4.0)),
    goal("writes/s, 256 clients", Figure::Rate(Job::Put, Clients::Most), 0, Aim::AtLeast(4.0)),
    goal("p99 of writes, 64 clients, ms", Figure::P99(Job::Put, Clients::Many), 2, Aim::AtMost(0.5)),
    goal(
        "servers' processor time per 1,000 writes, 64 clients, s",
        Figure::ServerCpu(Job::Put, Clients::Many),
        3,
        Aim::AtMost(0.25),
    ),
    goal("linearizable reads/s, 64 clients", Figure::Rate(Job::Get, Clients::Many), 0, Aim::AtLeast(4.0)),
    goal("local reads/s, 64 clients", Figure::Rate(Job::LocalGet, Clients::Many), 0, Aim::AtLeast(4.0)),
    goal("compare-and-swaps/s, 64 clients", Figure::Rate(Job::Swap, Clients::Many), 0, Aim::AtLeast(5.0)),
    spread_rate("writes/s, 64 clients on all nodes, a connection each", Job::Put),
    spread_cpu("servers' processor time per 1,000 of these, s", Job::Put),
    spread_rate("compare-and-swaps/s, 64 clients on all nodes, a connection each", Job::Swap),
    spread_cpu("servers' processor time per 1,000 of these, s", Job::Swap),
    spread_rate("linearizable reads/s, 64 clients on all nodes, a connection each", Job::Get),
    spread_cpu("servers' processor time per 1,000 of these, s", Job::Get),
    spread_rate("local reads/s, 64 clients on all nodes, a connection each", Job::LocalGet),
    spread_cpu("servers' processor time per 1,000 of these, s", Job::LocalGet),
    spread_rate("ranges of 1,000 rows/s, 16 clients on all nodes, a connection each", Job::Range),
    spread_cpu("servers' processor time per 1,000 of these, s", Job::Range),
    goal("events/s to 100 watchers", Figure::Rate(Job::Watch, Clients::Many), 0, Aim::AtLeast(3.0)),
    goal("memory of a filled node, MiB", Figure::MemoryFilled, 1, Aim::AtMost(1.0 / 3.0)),
    goal("kill -9 of the leader: no write accepted for, s", Figure::KilledGap, 2, Aim::AtMost(0.5)),
    goal("SIGTERM of the leader: no write accepted for, s", Figure::TerminatedGap, 3, Aim::Under(0.05)),
    goal("a node catches up with the writes it missed, s", Figure::CatchUp, 2, Aim::AtMost(0.5)),
    goal("start of a node with the most keys, s", Figure::StartFull, 2, Aim::AtMost(0.5)),
];

pub fn table(results: &Comparison) -> String {
    let row = |goal: &Goal| {
        let (ours, theirs) = (results.bellwether.median(goal.figure), results.etcd.median(goal.figure));
        let ratio = ours.zip(theirs).map(|(ours, theirs)| ours / theirs);
        let verdict = if goal.aim.is_met(ours, ratio) { "met" } else { "missed" };
        let mut cells = vec![goal.what.to_owned()];
        cells.extend(page::compared(ours, theirs, goal.decimals));
        cells.extend([goal.aim.text(), verdict.to_owned()]);
        cells
    };
    page::table(
        "## Goals\n\nIn etcd's protocol, by the same client.\n\n\
        | | Bellwether | etcd | ratio | goal | |\n|---|---:|---:|---:|---:|---|",
        GOALS.iter().map(row),
    )
}

impl Aim {
    /// Whether the goal is reached. A value that was not measured does not reach its goal.
    fn is_met(self, ours: Option<f64>, ratio: Option<f64>) -> bool {
        match self {
            Self::AtLeast(goal) => ratio.is_some_and(|ratio| ratio >= goal),
            Self::AtMost(goal) => ratio.is_some_and(|ratio| ratio <= goal),
            Self::Under(goal) => ours.is_some_and(|ours| ours < goal),
        }
    }

    fn text(self) -> String {
        match self {
            Self::AtLeast(goal) => format!("ratio ≥ {goal}"),
            Self::AtMost(goal) => format!("ratio ≤ {}", number(Some(goal), 2)),
            Self::Under(goal) => format!("< {goal} s"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::compare::report::tests::results;

    #[test]
    fn goals_are_met_or_missed_and_what_was_not_measured_is_missed() {
        let mut results = results();
        results.bellwether.add(Figure::TerminatedGap, 0.02);
        results.bellwether.add(Figure::MemoryFilled, 20.0);
        results.etcd.add(Figure::MemoryFilled, 50.0);
        let text = table(&results);
        for line in [
            "| writes/s, 64 clients | 21,000 | 5,000 | 4.20 | ratio ≥ 4 | met |",
            "| writes/s, 1 client | – | – | – | ratio ≥ 2 | missed |",
            "no write accepted for, s | 0.020 | – | – | < 0.05 s | met |",
            "| memory of a filled node, MiB | 20.0 | 50.0 | 0.40 | ratio ≤ 0.33 | missed |",
        ] {
            assert!(text.contains(line), "{line} is missing in\n{text}");
        }
    }
}
