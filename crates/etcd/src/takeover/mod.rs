//! Goes on with the data of a stopped etcd.
//!
//! etcd's members and ours cannot form one cluster, because they speak different protocols. So all members of
//! etcd are stopped, and started again as nodes of ours. Each finds etcd's files beside its own empty directory.
//!
//! One of them, the *source*, founds the cluster with its data. The others join it, and receive everything from
//! it. Ids, names, addresses and revisions stay as they were. etcd's files are never changed.
//!
//! The source must have every write that etcd has acknowledged. As in Raft, that holds for the newest log of any
//! majority. Example: after the stop, the logs of A and B end at entry 90, and C's ends at 80, because it was
//! down:
//!
//! 1. A and C start first. They are a majority, and A has the newer log, so both agree on A.
//! 2. A converts its data. C joins the new cluster.
//! 3. B starts later. It finds a cluster with the id of its etcd, and joins as well.
//!
//! The node agrees and founds ([`bellwether_node::takeover`]). Here, `stopped` reads etcd's `files`, `members` finds its voters, and `commands` turns the entries that only etcd's log
//! has into ours. `v2` finds keys that stay behind.

mod commands;
mod files;
mod members;
mod stopped;
mod v2;

use std::io;
use std::sync::Arc;

use bellwether_base::advice::ETCD_RAN_AGAIN;
use bellwether_base::env::{Disk, World};
use bellwether_base::error::invalid;
use bellwether_base::proto::log::EtcdData;
use bellwether_node::config::Config;
use bellwether_node::takeover::{Stage, Takeover};

use files::last_entry;
pub use members::EtcdMember;
pub use stopped::StoppedEtcd;

/// Prepares the directory of a node that is about to start, if there is an etcd beside it.
pub async fn take_over(config: &Config, world: &World) -> io::Result<()> {
    let Some(etcd) = &world.etcd else { return Ok(()) };
    let place = config.data_dir.parent().unwrap_or(&config.data_dir).display().to_string();
    match Stage::of(world.disk.as_ref()) {
        Stage::Open(noted) => begin(config, world, etcd, noted, &place).await,
        Stage::Done(taken) => check_unchanged(etcd.as_ref(), &taken, &place),
        Stage::Unconcerned => Ok(()),
    }
}

async fn begin(
    config: &Config,
    world: &World,
    etcd: &Arc<dyn Disk>,
    known: Option<EtcdData>,
    place: &str,
) -> io::Result<()> {
    let takeover = Takeover::begin(config, world)?;
    let etcd = etcd.clone();
    let stopped = world.workers.run("etcd", move || StoppedEtcd::read(etcd.as_ref())).await??;
    let data = goes_on(known, stopped.data()?, place)?;
    tracing::info!("{place} has the data of {stopped}");
    if let Some(warning) = stopped.left_behind() {
        tracing::warn!("{warning}");
    }

    if !data.founds && !stopped.voters().eq([data.member]) {
        return takeover.wait_for_others(data);
    }
    let commands = commands::later(&stopped)?;
    takeover.found(data, stopped.backup()?, commands).await
}

/// Compares etcd's data with what an earlier start has found. The nodes may already have agreed on that.
fn goes_on(known: Option<EtcdData>, now: EtcdData, place: &str) -> io::Result<EtcdData> {
    let position = |data: &EtcdData| (data.cluster, data.member, data.term, data.index);
    match known {
        Some(known) if position(&known) == position(&now) => Ok(known),
        Some(known) if known.source != 0 => Err(has_run_since(place)),
        _ => Ok(now),
    }
}

/// Fails if etcd has written to its log since its data was taken over: there are two histories then.
fn check_unchanged(etcd: &dyn Disk, taken: &EtcdData, place: &str) -> io::Result<()> {
    match last_entry(etcd, taken.index) {
        Ok(last) if (last.term, last.index) != (taken.term, taken.index) => Err(has_run_since(place)),
        Ok(_) => Ok(()),
        Err(error) => {
            tracing::warn!(
                "cannot see whether etcd has run in {place} since its data was taken over: {error}"
            );
            Ok(())
        }
    }
}

fn has_run_since(place: &str) -> io::Error {
    invalid(format!("etcd has run in {place} since this node took over its data. {ETCD_RAN_AGAIN}"))
}
