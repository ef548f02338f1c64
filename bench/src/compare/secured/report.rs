//! The page about the cost of security.

use super::guesses::{Guessed, WRITES};
use super::{Found, GUARDS, Security};
use crate::compare::page::{self, Page, compared, ratio};
use crate::compare::samples::Figure;
use crate::compare::spread::{LOADS, SpreadLoad};
use crate::number::{count, number};

impl Page for Security {
    fn markdown(&self, _: Option<&str>) -> String {
        let about = format!(
            "Three clusters of Bellwether and three of etcd {}: one without authentication, one with \
            [users](../../docs/guides/security.md), and one with TLS. [The other benchmarks](throughput.md).",
            self.etcd_version,
        );
        let head = page::head("The cost of security", " --secured", &about, self.quick, &self.machine);
        [head + "\n\n", costs(self), rates(self), guesses(self), method(self)].concat()
    }
}

/// One median of a system, for each guard.
fn medians(found: &Found, figure: Figure) -> [Option<f64>; GUARDS.len()] {
    found.loads.each_ref().map(|samples| samples.median(figure))
}

fn costs(results: &Security) -> String {
    let rows = LOADS.iter().flat_map(|load| {
        let systems =
            [(load.title(), "Bellwether", &results.bellwether), (String::new(), "etcd", &results.etcd)];
        systems.map(|(title, name, system)| {
            let [none, users, tls] = medians(system, Figure::SpreadServerCpu(load.job, load.connections));
            let values =
                [number(none, 3), number(users, 3), ratio(users, none), number(tls, 3), ratio(tls, none)];
            [title, name.to_owned()].into_iter().chain(values).collect::<Vec<_>>()
        })
    });
    page::table(
        "## Processor seconds per 1,000 operations, summed over the three servers\n\n\
        | | | without authentication | with users | ratio | with TLS | ratio |\n\
        |---|---|---:|---:|---:|---:|---:|",
        rows,
    )
}

fn rates(results: &Security) -> String {
    let row = |load: &SpreadLoad| {
        let figure = Figure::SpreadRate(load.job, load.connections);
        let pairs = medians(&results.bellwether, figure).into_iter().zip(medians(&results.etcd, figure));
        let cells = pairs.flat_map(|(ours, theirs)| compared(ours, theirs, 0));
        [load.title()].into_iter().chain(cells).collect()
    };
    page::table(
        "## Operations a second\n\n\
        | | Bellwether | etcd | ratio | both with users | | ratio | both with TLS | | ratio |\n\
        |---|---:|---:|---:|---:|---:|---:|---:|---:|---:|",
        LOADS.iter().map(row),
    )
}

fn guesses(results: &Security) -> String {
    let systems = [("Bellwether", &results.bellwether), ("etcd", &results.etcd)];
    let rows = systems.into_iter().filter_map(|(name, system)| {
        let Guessed { calm_p99_ms, p99_ms, unanswered, elections, .. } = system.guessed.as_ref()?;
        let [now, before, ratio] = compared(Some(*p99_ms), Some(*calm_p99_ms), 2);
        Some(vec![name.to_owned(), before, now, ratio, count(*elections), count(*unanswered)])
    });
    let header = format!(
        "## Guessed passwords\n\n\
        A user writes {WRITES} times a second. Meanwhile an attacker tries 10,000 wrong passwords a minute for this \
        user, on all nodes:\n\n\
        | | p99 of the writes, ms | with the attacker | ratio | elections | writes failed |\n\
        |---|---:|---:|---:|---:|---:|"
    );
    page::table(&header, rows)
}

fn method(results: &Security) -> String {
    let plan = &results.plan;
    format!(
        "## How it is measured\n\n\
        - All six clusters run at the same time on this machine, and each has {keys} keys. Each load runs on one \
        cluster after the other, {rounds} times: {window} s after {warmup} s of warm-up. The tables show medians.\n\
        - The clients are spread over all nodes, use etcd's protocol, and log in first. The user has a role that \
        allows reading and writing all keys.\n\
        - `bellwether certs` makes the certificates (ECDSA, P-256). Members use TLS, too. etcd requires certificates \
        from members, as Bellwether always does.\n",
        keys = count(plan.keys),
        window = plan.window.as_secs_f64(),
        warmup = plan.warmup.as_secs_f64(),
        rounds = plan.rounds,
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::compare::Plan;
    use crate::compare::samples::{Connections, Job};
    use crate::probe::machine::Machine;

    #[test]
    fn each_guard_is_compared_with_none() {
        let mut results = Security {
            quick: false,
            plan: Plan::full(),
            machine: Machine { cores: 2, memory_gib: 1, kernel: "6".into() },
            etcd_version: "3.7.3".into(),
            bellwether: Found::default(),
            etcd: Found::default(),
        };
        for (samples, factor) in results.bellwether.loads.iter_mut().zip([1.0, 1.02, 1.25]) {
            samples.add(Figure::SpreadServerCpu(Job::Put, Connections::Own), 0.1 * factor);
        }
        let guessed =
            Guessed { calm_p99_ms: 10.0, p99_ms: 35.0, unanswered: 7, elections: 1, guesses: 10_000 };
        results.etcd.guessed = Some(guessed);
        let text = results.markdown(None);
        for line in [
            "| Writes, 64 clients, a connection each | Bellwether | 0.100 | 0.102 | 1.02 | 0.125 | 1.25 |\n",
            "| etcd | 10.00 | 35.00 | 3.50 | 1 | 7 |\n",
        ] {
            assert!(text.contains(line), "{line} is missing in\n{text}");
        }
    }
}
