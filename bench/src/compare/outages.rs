//! Measures for how long a cluster accepts no write after its leader is killed, stopped or frozen.
//!
//! Meanwhile each of the other nodes gets its own writes, and the result is the longest of their [`gaps`].

use std::iter;
use std::rc::Rc;
use std::time::Duration;

use anyhow::{Context, Result};
use bellwether_load::target::etcd::{EtcdSession, EtcdTarget};
use bellwether_load::target::{Route, Session, Target};
use bellwether_testkit::Cluster;
use bytes::Bytes;
use rustix::process::Signal;
use tokio::task::LocalSet;
use tokio::time::{sleep, timeout};

use super::gaps::{self, Accepted, STEP};
use super::samples::{Figure, Samples};
use super::{Plan, accepted};

/// The pause between two outages, which is longer than the election timeouts of both systems.
const BETWEEN: Duration = Duration::from_secs(2);
/// The time after which a write is given up. Otherwise the measurement would show a node's limit of requests
/// per connection.
const TRY: Duration = Duration::from_millis(500);
/// The time for which writes go on before an outage, and after a new leader has taken over.
const AROUND: Duration = Duration::from_secs(1);
/// The time after which the search for a new leader fails.
const GIVE_UP: Duration = Duration::from_secs(60);
const KEY: &str = "outage";

/// The signal that the leader gets, and the name of the result.
const OUTAGES: [(Signal, Figure); 3] = [
    (Signal::KILL, Figure::KilledGap),
    (Signal::TERM, Figure::TerminatedGap),
    (Signal::STOP, Figure::PausedGap),
];

pub async fn run(cluster: &Cluster, plan: &Plan, to: &mut Samples) -> Result<()> {
    let all = EtcdTarget::new(&cluster.urls(), None)?;
    for (signal, figure) in OUTAGES {
        for _ in 0..plan.outages {
            sleep(BETWEEN).await;
            let leader = all.leader().await?;
            let gap = gap(cluster, leader, signal).await.with_context(|| format!("{figure:?}"))?;
            to.add(figure, gap.as_secs_f64());
            match signal {
                Signal::STOP => cluster.signal(leader, Signal::CONT)?,
                _ => cluster.launch(leader)?,
            }
            accepted::everywhere(&all).await?;
        }
    }
    Ok(())
}

async fn gap(cluster: &Cluster, leader: usize, signal: Signal) -> Result<Duration> {
    let mut urls = cluster.urls();
    urls.remove(leader);
    let others = EtcdTarget::new(&urls, None)?;
    let accepted = Rc::new(Accepted::default());
    let tasks = LocalSet::new();
    for node in 0..others.nodes() {
        let session = others.session(Route::Node(node)).await?;
        let writes = iter::repeat_with(move || write(session.another()));
        tasks.spawn_local(gaps::keep_writing(writes, TRY, accepted.clone()));
    }
    let outage = async {
        sleep(AROUND).await;
        cluster.signal(leader, signal)?;
        if signal != Signal::STOP {
            cluster.wait_end(leader).await;
        }
        timeout(GIVE_UP, until_led(&others)).await.context("nobody took over")?;
        sleep(AROUND).await;
        anyhow::Ok(())
    };
    tasks.run_until(outage).await?;
    accepted.longest_gap().context("no write was accepted")
}

async fn write(mut session: EtcdSession) -> Result<()> {
    session.put(KEY, &Bytes::from_static(b"1")).await
}

async fn until_led(others: &EtcdTarget) {
    while others.leader().await.is_err() {
        sleep(STEP).await;
    }
}
