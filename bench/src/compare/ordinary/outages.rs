//! Measures for how long a cluster accepts no write after its leader is killed, stopped or frozen.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use rustix::process::Signal;
use serde::Deserialize;
use tokio::time::sleep;

use super::Side;
use crate::compare::accepted;

/// The time for which writes go on after a new leader has taken over, and for which a node is back before the next
/// outage. It is longer than the election timeouts of Bellwether and etcd.
const STABILIZE_TIME: Duration = Duration::from_secs(2);
/// The time after which the search for a new leader fails.
const FAILOVER_TIMEOUT: Duration = Duration::from_secs(60);

/// The name of the row, and the signal that the leader gets.
pub const OUTAGES: [(&str, Signal); 3] = [
    ("leader killed (SIGKILL)", Signal::KILL),
    ("leader stopped (SIGTERM)", Signal::TERM),
    ("leader frozen (SIGSTOP)", Signal::STOP),
];

/// The last line of the client.
#[derive(Deserialize)]
struct Gap {
    gap_seconds: f64,
    recovered: bool,
}

/// Returns the longest time between two accepted writes in seconds, and leaves all nodes running.
pub async fn measure(Side { system, cluster, client, .. }: &Side<'_>, signal: Signal) -> Result<f64> {
    sleep(STABILIZE_TIME).await;
    let mut others = cluster.urls();
    let leader = system.leader(&others).await?;
    others.remove(leader);

    let mut writes = client.start(&others, "outage", &[])?;
    cluster.signal(leader, signal)?;
    if signal != Signal::STOP {
        cluster.wait_end(leader).await;
    }
    let led =
        accepted::retry(FAILOVER_TIMEOUT, Duration::from_millis(100), async || system.leader(&others).await);
    led.await.context("nobody took over")?;
    sleep(STABILIZE_TIME).await;
    let Gap { gap_seconds, recovered } = writes.result()?;
    ensure!(recovered, "the new leader accepts no writes");

    match signal {
        Signal::STOP => cluster.signal(leader, Signal::CONT)?,
        _ => cluster.launch(leader)?,
    }
    system.until_healthy(cluster).await?;
    Ok(gap_seconds)
}
