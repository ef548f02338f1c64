//! Measures clients that are spread over all nodes, as in most applications. In the other loads, writes go
//! directly to the leader. Here two of three writes go to a follower, which forwards them.

use anyhow::{Context, Result};
use bellwether_load::Load;
use bellwether_load::target::etcd::EtcdTarget;

use super::loads::{Party, ensure_few_errors};
use super::report::Comparison;
use super::samples::{Clients, Connections, Figure, Job};
use super::{FEW_CONNECTIONS, Plan, page};

/// A load in which each client uses only the node that it is connected to.
pub struct SpreadLoad {
    name: &'static str,
    pub job: Job,
    clients: Clients,
    pub connections: Connections,
}

const fn load(name: &'static str, job: Job, clients: Clients, connections: Connections) -> SpreadLoad {
    SpreadLoad { name, job, clients, connections }
}

pub const LOADS: [SpreadLoad; 9] = [
    load("Writes", Job::Put, Clients::Many, Connections::Shared),
    load("Writes", Job::Put, Clients::Many, Connections::Own),
    load("Compare-and-swaps", Job::Swap, Clients::Many, Connections::Shared),
    load("Compare-and-swaps", Job::Swap, Clients::Many, Connections::Own),
    load("Linearizable reads", Job::Get, Clients::Many, Connections::Shared),
    load("Linearizable reads", Job::Get, Clients::Many, Connections::Own),
    load("Local reads", Job::LocalGet, Clients::Many, Connections::Shared),
    load("Local reads", Job::LocalGet, Clients::Many, Connections::Own),
    load("Ranges of 1,000 rows", Job::Range, Clients::Few, Connections::Own),
];

pub async fn run(parties: &mut [Party<'_, EtcdTarget>], plan: &Plan) -> Result<()> {
    for load in &LOADS {
        for party in &mut *parties {
            load.measure(party, plan).await?;
        }
    }
    Ok(())
}

/// The table of rates and costs, with both systems side by side.
pub fn table(results: &Comparison) -> String {
    let row = |load: &SpreadLoad| {
        let rate = results.compared(Figure::SpreadRate(load.job, load.connections), 0);
        let cpu = results.compared(Figure::SpreadServerCpu(load.job, load.connections), 3);
        [load.title()].into_iter().chain(rate).chain(cpu).collect()
    };
    page::table(
        "## Clients spread over all nodes\n\n\
        | | Bellwether, operations/s | etcd | ratio | Bellwether, processor s per 1,000 | etcd | ratio |\n\
        |---|---:|---:|---:|---:|---:|---:|",
        LOADS.iter().map(row),
    )
}

impl SpreadLoad {
    pub fn title(&self) -> String {
        let connections = match self.connections {
            Connections::Own => "a connection each".to_owned(),
            Connections::Shared => format!("{FEW_CONNECTIONS} shared connections"),
        };
        format!("{}, {} clients, {connections}", self.name, self.clients.count())
    }

    async fn measure(&self, party: &mut Party<'_, EtcdTarget>, plan: &Plan) -> Result<()> {
        let target = party.targets.iter().find(|(connections, _)| *connections == self.connections);
        let (_, target) = target.context("no client has such connections")?;
        let load = Load { spread_writes: true, ..self.job.load(self.clients, plan) };
        let title = format!("{}: {}, all nodes", party.name, self.title());
        let outcome = bellwether_load::run(target, &load, &party.cluster.pids(), &title).await?;
        ensure_few_errors(&outcome, &title)?;
        party.to.add(Figure::SpreadRate(self.job, self.connections), outcome.per_second);
        if let Some(cpu) = outcome.server_cpu_per_1000 {
            party.to.add(Figure::SpreadServerCpu(self.job, self.connections), cpu);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::compare::report::tests::results;

    #[test]
    fn a_row_has_its_rate_and_its_cost() {
        let mut results = results();
        for (samples, factor) in [(&mut results.bellwether, 5.0), (&mut results.etcd, 1.0)] {
            samples.add(Figure::SpreadRate(Job::Put, Connections::Own), 2_000.0 * factor);
            samples.add(Figure::SpreadServerCpu(Job::Put, Connections::Own), 0.5 / factor);
        }
        let text = table(&results);
        for line in [
            "| Writes, 64 clients, a connection each | 10,000 | 2,000 | 5.00 | 0.100 | 0.500 | 0.20 |",
            "| Writes, 64 clients, 3 shared connections | – | – | – | – | – | – |",
            "| Ranges of 1,000 rows, 16 clients, a connection each |",
        ] {
            assert!(text.contains(line), "{line} is missing in\n{text}");
        }
    }
}
