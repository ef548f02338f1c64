//! The loads of one round: each job with different numbers of clients, over one protocol.

use anyhow::{Context, Result, ensure};
use bellwether_load::target::Target;
use bellwether_load::target::etcd::EtcdTarget;
use bellwether_load::{self as load, Outcome, watch};
use bellwether_testkit::Cluster;

use super::Plan;
use super::samples::{Clients, Connections, Figure, Job, Samples};
use super::spent::Spent;

/// The limit of errors, as a fraction of all operations in a window. With more errors, the result would not
/// show the speed.
const MOST_ERRORS: f64 = 0.01;

/// One system, and the samples that get its results.
pub struct Party<'a, T> {
    pub name: &'a str,
    pub cluster: &'a Cluster,
    /// The possible connections of the clients. Writes by many clients are measured with both, and the faster
    /// result counts. The first one serves all other loads.
    pub targets: [(Connections, T); 2],
    pub to: &'a mut Samples,
}

/// Runs each load on all systems before the next load. If the speed of the machine changes within minutes, it
/// then changes for all systems.
pub async fn run<T: Target>(parties: &mut [Party<'_, T>], plan: &Plan) -> Result<()> {
    for clients in Clients::ALL {
        for party in &mut *parties {
            party.writes(clients, plan).await?;
        }
    }
    let jobs = [
        (Job::LocalGet, Clients::One),
        (Job::LocalGet, Clients::Many),
        (Job::Get, Clients::Many),
        (Job::Mixed, Clients::Many),
        (Job::Swap, Clients::Many),
    ];
    for (job, clients) in jobs {
        for party in &mut *parties {
            let [(_, target), _] = &party.targets;
            let (load, title) = (job.load(clients, plan), party.title(job, clients));
            let outcome = load::run(target, &load, &party.cluster.pids(), &title).await?;
            party.record(job, clients, &outcome)?;
        }
    }
    Ok(())
}

impl<T: Target> Party<'_, T> {
    async fn writes(&mut self, clients: Clients, plan: &Plan) -> Result<()> {
        // A single client has one connection in any case.
        let targets = if clients == Clients::One { &self.targets[..1] } else { &self.targets };
        let mut best: Option<(Outcome, Spent, Spent)> = None;
        for (connections, target) in targets {
            let before = Spent::now(self.cluster).await?;
            let (load, title) = (Job::Put.load(clients, plan), self.title(Job::Put, clients));
            let outcome = load::run(target, &load, &self.cluster.pids(), &title).await?;
            let after = Spent::now(self.cluster).await?;
            self.to.add(Figure::PutsBy(clients, *connections), outcome.per_second);
            if best.as_ref().is_none_or(|(best, ..)| outcome.per_second > best.per_second) {
                best = Some((outcome, before, after));
            }
        }
        let (outcome, before, after) = best.context("nothing measured")?;
        after.record(&before, clients, plan.value_bytes, self.to);
        self.record(Job::Put, clients, &outcome)
    }

    fn title(&self, job: Job, clients: Clients) -> String {
        format!("{}: {job:?}, clients: {}", self.name, clients.count())
    }

    fn record(&mut self, job: Job, clients: Clients, outcome: &Outcome) -> Result<()> {
        ensure_few_errors(outcome, &self.title(job, clients))?;
        let to = &mut *self.to;
        to.add(Figure::Rate(job, clients), outcome.per_second);
        to.add(Figure::P50(job, clients), outcome.p50_us as f64 / 1000.0);
        to.add(Figure::P99(job, clients), outcome.p99_us as f64 / 1000.0);
        to.add(Figure::ClientCpu(job, clients), outcome.client_cpu_per_1000);
        if let Some(cpu) = outcome.server_cpu_per_1000 {
            to.add(Figure::ServerCpu(job, clients), cpu);
        }
        Ok(())
    }
}

/// Fails if there were too many errors, and shows the first error of a client.
pub fn ensure_few_errors(outcome: &Outcome, title: &str) -> Result<()> {
    let errors = outcome.errors as f64;
    let first = outcome.first_error.as_deref().unwrap_or_default();
    ensure!(errors <= MOST_ERRORS * outcome.operations as f64, "{title}: {errors} errors, such as: {first}");
    Ok(())
}

/// Measures the events of watchers, which only etcd's protocol has.
pub async fn events(parties: &mut [Party<'_, EtcdTarget>], plan: &Plan) -> Result<()> {
    let (job, clients) = (Job::Watch, Clients::Many);
    for party in parties {
        let [(_, target), _] = &party.targets;
        let (load, title) = (job.load(clients, plan), party.title(job, clients));
        let outcome = watch::run(target, &load, &party.cluster.pids(), &title).await?;
        party.record(job, clients, &outcome)?;
    }
    Ok(())
}
