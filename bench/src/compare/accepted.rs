//! Measures when a cluster accepts its next write, on any node.

use std::time::Duration;

use anyhow::{Context, Result, bail};
use bellwether_testkit::Cluster;
use bytes::Bytes;
use futures::future::select_all;
use tokio::time::{Instant, sleep, timeout};

use bellwether_load::target::{Freshness, Route, Session, Target};

/// The time between two attempts at one node, which is the resolution of all times in this module.
const RETRY_INTERVAL: Duration = Duration::from_millis(5);
/// The timeout of an attempt, after which it is retried. A node may lose a request that it holds during an election.
const ATTEMPT_TIMEOUT: Duration = Duration::from_millis(500);
/// The time after which the cluster counts as failed.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(60);
/// This key is not among the keys of the loads.
const KEY: &str = "accepted";

/// Starts a new cluster. Returns when all nodes work.
pub async fn start(cluster: &Cluster, target: &impl Target) -> Result<()> {
    cluster.launch_all()?;
    until_healthy(target).await
}

/// Returns when all nodes work.
pub async fn until_healthy(target: &impl Target) -> Result<()> {
    by_any(target).await?;
    everywhere(target).await
}

/// Returns as soon as any node has accepted a write. All nodes are asked continuously.
pub async fn by_any<T: Target>(target: &T) -> Result<()> {
    let attempts = (0..target.nodes()).map(|node| Box::pin(until_accepted(target, node)));
    timeout(RECOVERY_TIMEOUT, select_all(attempts)).await.map(drop).context("no node accepted a write")
}

async fn until_accepted<T: Target>(target: &T, node: usize) {
    let value = Bytes::from_static(b"1");
    until_done(async || target.session(Route::Node(node)).await?.put(KEY, &value).await).await;
}

/// Returns when every node answers linearizable reads, which only a working member can do.
pub async fn everywhere<T: Target>(target: &T) -> Result<()> {
    for node in 0..target.nodes() {
        let read = async || -> Result<()> {
            let mut session = target.session(Route::Node(node)).await?;
            match session.get(KEY, Freshness::Linearizable).await? {
                true => Ok(()),
                false => bail!("it doesn't know what was accepted before"),
            }
        };
        timeout(RECOVERY_TIMEOUT, until_done(read)).await.context("a node didn't come back")?;
    }
    Ok(())
}

/// Repeats the attempt until it succeeds.
pub async fn until_done(mut attempt: impl AsyncFnMut() -> Result<()>) {
    while !matches!(timeout(ATTEMPT_TIMEOUT, attempt()).await, Ok(Ok(()))) {
        sleep(RETRY_INTERVAL).await;
    }
}

/// Repeats the attempt after each `pause`. Returns its first success, or its error once `limit` has passed.
pub async fn retry<T>(limit: Duration, pause: Duration, attempt: impl AsyncFn() -> Result<T>) -> Result<T> {
    let end = Instant::now() + limit;
    loop {
        match attempt().await {
            Err(_) if Instant::now() < end => sleep(pause).await,
            outcome => return outcome,
        }
    }
}
