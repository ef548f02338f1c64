//! Takes over the data of a stopped etcd.
//!
//! etcd's members and ours cannot form one cluster, because they speak different protocols. So all members of
//! etcd are stopped, and started again as nodes of ours. Each finds etcd's files beside its own empty directory.
//!
//! One of them, the *source*, bootstraps the cluster from its data. The others join it, and receive all data from it.
//! Ids, names, addresses and revisions are preserved. etcd's files are never changed.
//!
//! The source must have every write that etcd has acknowledged. As in Raft, that holds for the newest log of any
//! majority. Example: after the stop, the logs of A and B end at entry 90, and C's ends at 80, because it was
//! down:
//!
//! 1. A and C start first. They are a majority, and A has the newer log, so both agree on A.
//! 2. A converts its data. C joins the new cluster.
//! 3. B starts later. It finds a cluster with the id of its etcd, and joins as well.
//!
//! The agreement and the bootstrap are in [`bellwether_node::takeover`]. Here, `stopped` reads etcd's `files`,
//! `members` finds its voters, and `commands` translates the entries that only etcd's log has. `v2` finds keys that are
//! not taken over.

mod commands;
mod files;
mod members;
mod stopped;
mod v2;

use std::io;
use std::sync::Arc;

use bellwether_base::advice::{ETCD_DATA_IGNORED, ETCD_RAN_AGAIN};
use bellwether_base::env::{Disk, World};
use bellwether_base::error::invalid;
use bellwether_base::proto::log::EtcdData;
use bellwether_node::config::Config;
use bellwether_node::takeover::{Stage, Takeover};

pub use self::commands::password_hash_for_etcd;

use files::last_entry;
pub use members::EtcdMember;
pub use stopped::StoppedEtcd;

/// Prepares the directory of a node that is about to start, if there is an etcd beside it.
pub async fn take_over(config: &Config, world: &World) -> io::Result<()> {
    let Some(etcd) = &world.etcd else { return Ok(()) };
    let etcd_dir = config.data_dir.parent().unwrap_or(&config.data_dir).display().to_string();
    match Stage::of(world.disk.as_ref()) {
        Stage::Open(noted) => begin(config, world, etcd, noted, &etcd_dir).await,
        _ => {
            let warning = check_ignored(world.disk.as_ref(), etcd.as_ref(), &etcd_dir)?;
            warning.inspect(|warning| tracing::warn!("{warning}"));
            Ok(())
        }
    }
}

async fn begin(
    config: &Config,
    world: &World,
    etcd: &Arc<dyn Disk>,
    known: Option<EtcdData>,
    etcd_dir: &str,
) -> io::Result<()> {
    let takeover = Takeover::begin(config, world)?;
    let etcd = etcd.clone();
    let stopped = world.workers.run("etcd", move || StoppedEtcd::read(etcd.as_ref())).await??;
    let data = reconcile(known, stopped.data()?, etcd_dir)?;
    tracing::info!("{etcd_dir} has the data of {stopped}");
    if let Some(warning) = stopped.left_behind() {
        tracing::warn!("{warning}");
    }

    // A sole voter has every committed entry, so it needs no agreement.
    if !data.founds && !stopped.voters().eq([data.member]) {
        return takeover.wait_for_others(data);
    }
    let commands = commands::later(&stopped)?;
    takeover.found(data, stopped.backup()?, commands).await
}

/// Reconciles etcd's data with the record of an earlier boot, on which the nodes may already have agreed.
fn reconcile(known: Option<EtcdData>, now: EtcdData, etcd_dir: &str) -> io::Result<EtcdData> {
    let position = |data: &EtcdData| (data.cluster, data.member, data.term, data.index);
    match known {
        Some(known) if position(&known) == position(&now) => Ok(known),
        // etcd's log has changed since this node chose a source, so that choice may be wrong.
        Some(known) if known.source != 0 => Err(has_run_since(etcd_dir)),
        _ => Ok(now),
    }
}

/// For a node that has a cluster already. Fails if etcd's log has changed since the takeover, because there are two
/// histories then. Returns a warning unless etcd's files are provably those that were taken over.
pub fn check_ignored(disk: &dyn Disk, etcd: &dyn Disk, etcd_dir: &str) -> io::Result<Option<String>> {
    /// All restores have the same log, with this term, until etcd holds an election.
    const RESTORE_TERM: u64 = 1;

    let mut warning = format!("This node has data of its own, and ignores that of etcd in {etcd_dir}/member");
    if let Stage::Done(taken) = Stage::of(disk) {
        match last_entry(etcd, taken.index) {
            Ok(last) if (last.term, last.index) != (taken.term, taken.index) => {
                return Err(has_run_since(etcd_dir));
            }
            Ok(last) if last.term > RESTORE_TERM => return Ok(None),
            Ok(_) => warning += ". It has already taken over one restore from there",
            Err(error) => {
                warning += &format!(". It cannot see whether etcd has run since the takeover: {error}")
            }
        }
    }
    Ok(Some(format!("{warning}. {ETCD_DATA_IGNORED}")))
}

fn has_run_since(etcd_dir: &str) -> io::Error {
    invalid(format!(
        "etcd has run in {etcd_dir} since this node took over its data, or a backup was restored there. {ETCD_RAN_AGAIN}"
    ))
}
