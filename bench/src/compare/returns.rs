//! Measures how a node returns: after it missed writes, and with many keys.
//!
//! These measurements use a separate cluster. The data that a node reads at its start depends on all earlier
//! writes, and under the same time of load the faster system writes more.

use std::time::Duration;

use anyhow::{Context, Result};
use bellwether_load::target::etcd::EtcdTarget;
use bellwether_load::target::{Freshness, Route, Session, Target};
use bellwether_testkit::Cluster;
use bytes::Bytes;
use rustix::process::Signal;
use tokio::time::{Instant, timeout};

use super::samples::{Figure, Samples};
use super::{FILL_CLIENTS, Plan, accepted};

/// The time in which the node must return.
const GIVE_UP: Duration = Duration::from_secs(120);

/// Fills an empty cluster, and measures the returns of its nodes.
pub async fn run(cluster: Cluster, plan: &Plan, is_last: bool, to: &mut Samples) -> Result<()> {
    let target = EtcdTarget::new(&cluster.urls(), None)?;
    accepted::start(&cluster, &target).await?;
    bellwether_load::fill(&target, plan.keys, plan.value_bytes, FILL_CLIENTS).await?;
    after_missing_writes(&cluster, plan, to).await?;
    if is_last {
        with_many_keys(&cluster, plan, to).await?;
    }
    cluster.check()
}

/// Kills a follower, lets it miss writes, and starts it again.
async fn after_missing_writes(cluster: &Cluster, plan: &Plan, to: &mut Samples) -> Result<()> {
    let target = EtcdTarget::new(&cluster.urls(), None)?;
    let follower = follower(&target).await?;
    cluster.signal(follower, Signal::KILL)?;
    cluster.wait_end(follower).await;
    bellwether_load::fill(&target, plan.missed, plan.value_bytes, FILL_CLIENTS).await?;
    let took = until_it_shows(cluster, &target, follower, "caught-up").await.context("catching up")?;
    to.add(Figure::CatchUp, took.as_secs_f64());
    accepted::everywhere(&target).await
}

/// Measures the start of a node with many keys.
async fn with_many_keys(cluster: &Cluster, plan: &Plan, to: &mut Samples) -> Result<()> {
    let target = EtcdTarget::new(&cluster.urls(), None)?;
    bellwether_load::fill(&target, plan.most_keys, plan.value_bytes, FILL_CLIENTS).await?;
    let took = restart(cluster, &target, "started").await?;
    to.add(Figure::StartFull, took.as_secs_f64());
    Ok(())
}

async fn follower(target: &EtcdTarget) -> Result<usize> {
    Ok((target.leader().await? + 1) % target.nodes())
}

/// Stops a follower gracefully, and starts it again. Returns the time until it shows this new key.
pub async fn restart(cluster: &Cluster, target: &EtcdTarget, key: &str) -> Result<Duration> {
    let follower = follower(target).await?;
    cluster.signal(follower, Signal::TERM)?;
    cluster.wait_end(follower).await;
    until_it_shows(cluster, target, follower, key).await.context("starting")
}

/// Writes a new key, starts this node, and waits until the node itself returns the key.
pub async fn until_it_shows(
    cluster: &Cluster,
    target: &EtcdTarget,
    node: usize,
    key: &str,
) -> Result<Duration> {
    let mut leader = target.session(Route::Leader).await?;
    leader.put(key, &Bytes::from_static(b"1")).await?;
    let began = Instant::now();
    cluster.launch(node)?;
    let shows = accepted::until_done(async || {
        let mut session = target.session(Route::Node(node)).await?;
        anyhow::ensure!(session.get(key, Freshness::Local).await?, "it doesn't have it yet");
        Ok(())
    });
    timeout(GIVE_UP, shows).await.context("the node did not return")?;
    Ok(began.elapsed())
}
