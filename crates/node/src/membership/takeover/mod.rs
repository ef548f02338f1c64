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
//! 1. A and C start first. They are a majority, and A has the newer log, so both agree on A (`agree`).
//! 2. A converts its data (`found`). C joins the new cluster.
//! 3. B starts later. It finds a cluster with the id of its etcd, and joins as well.
//!
//! `stopped` reads etcd's files, `members` finds its voters, and `commands` turns the entries that only etcd's log
//! has into ours. `v2` finds keys that stay behind.

mod agree;
mod commands;
mod files;
mod found;
mod members;
mod stopped;
mod v2;

use std::io;
use std::sync::Arc;

use crate::config::Config;
use crate::data_dir;
use crate::membership::takeover::files::last_entry;
use bellwether_base::env::{Disk, World};
use bellwether_base::proto::log::EtcdData;

use super::directory::Directory;
use super::identity::{Identity, Membership};
use super::invalid;

pub use members::EtcdMember;
pub use stopped::StoppedEtcd;

/// Prepares the directory of a node that is about to start, if there is an etcd beside it.
pub async fn take_over(config: &Config, world: &World) -> io::Result<()> {
    let Some(etcd) = &world.etcd else { return Ok(()) };
    // The node explains what is wrong with its directory when it opens it.
    let Ok(stored) = data_dir::load_identity(world.disk.as_ref()) else { return Ok(()) };
    let stored = stored.unwrap_or_default();
    let place = config.data_dir.parent().unwrap_or(&config.data_dir).display().to_string();
    match (stored.cluster, stored.etcd) {
        (None, known) => begin(config, world, etcd, known, &place).await,
        (Some(_), Some(taken)) => check_unchanged(etcd.as_ref(), &taken, &place),
        (Some(_), None) => Ok(()),
    }
}

/// Refuses a node that has begun to take over the data of an etcd which is gone. It would found an empty cluster.
pub fn check_present(identity: &Identity, etcd: Option<&Arc<dyn Disk>>) -> io::Result<()> {
    match identity.etcd.is_some() && identity.membership == Membership::None && etcd.is_none() {
        true => Err(invalid(
            "this node has begun to take over the data of an etcd around DATA_DIR, which is not there any more: put it back, or choose another DATA_DIR to start without it",
        )),
        false => Ok(()),
    }
}

async fn begin(
    config: &Config,
    world: &World,
    etcd: &Arc<dyn Disk>,
    known: Option<EtcdData>,
    place: &str,
) -> io::Result<()> {
    let disk = world.disk.as_ref();
    let mut directory = Directory::inspect(disk, &config.name, &world.workers).usable()?;
    let etcd = etcd.clone();
    let stopped = world.workers.run("etcd", move || StoppedEtcd::read(etcd.as_ref())).await??;
    let data = goes_on(known, stopped.data()?, place)?;
    tracing::info!("{place} has the data of {stopped}");
    if let Some(warning) = stopped.left_behind() {
        tracing::warn!("{warning}");
    }
    let founds = data.founds || stopped.voters().eq([data.member]);
    directory.identity.etcd = Some(data);
    match founds {
        true => found::found(config, world, directory, stopped).await,
        false => directory.identity.save(disk),
    }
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
    invalid(format!(
        "etcd has run in {place} since this node took over its data. To continue with this node's data, move {place}/member away. To take over etcd's newer data, stop all nodes, and move DATA_DIR aside on each: it has the writes since the takeover"
    ))
}
