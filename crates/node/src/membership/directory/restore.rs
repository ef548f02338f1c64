//! Bootstraps a single-node cluster from a backup. Other nodes then join it.
//!
//! If the same backup is restored on several nodes that name each other, the arbiter keeps one of these clusters,
//! and the other nodes join it.
//!
//! Until the restore is complete, the directory holds the file `restoring`. No node starts on such a directory, because
//! it would find no cluster there and bootstrap an empty one. Another restore starts over.

use std::io;
use std::sync::Arc;

use bellwether_bolt::ReadAt;

use crate::config::Config;
use bellwether_base::env::World;
use bellwether_base::metrics::Metrics;
use bellwether_base::proto::data::Restore;
use bellwether_base::types::{LogId, Revision};
use bellwether_store::{BackupFile, Restored};
use bellwether_wal::Log;

use crate::membership::bootstrap::initial_cluster::{InitialCluster, InitialMember, member_id};
use crate::membership::directory::Directory;
use crate::membership::directory::identity::{Membership, Origin};

/// Clients may have seen revisions after the backup, but hardly this many. The number is etcd's recommendation.
pub const REVISIONS_AHEAD: Revision = 1_000_000_000;

/// Restores a backup into the empty directory of a node that has not started. Its history begins `ahead` revisions
/// after the end of the backup.
pub async fn bootstrap_from<R: ReadAt + Sync>(
    config: &Config,
    world: &World,
    backup: &BackupFile<R>,
    ahead: Revision,
) -> io::Result<Restored> {
    let disk = &world.disk;
    let mut directory = Directory::inspect(disk.as_ref(), &config.name, &world.workers);
    // The backup takes the place of an etcd whose takeover was not complete.
    directory.identity.etcd = None;
    let mut import = directory.begin_import(disk.as_ref())?;
    // The first boot adds the other fields, because they come from the open store.
    import.identity.restore = Some(Restore { digest: backup.digest()?, ..Restore::default() });

    let url = config.advertise_url.clone().unwrap_or_else(|| config.url("127.0.0.1", config.port));
    let name = import.identity.name.clone();
    let incarnation = import.identity.incarnation;
    let set = InitialCluster::new(vec![InitialMember { name: name.clone(), incarnation, url }]);
    let membership = bellwether_raft::initial_membership(&set.members())?;
    let restored = backup.restore(Some(world.clock.now_ms()), disk, &world.workers, membership, ahead)?;

    let log = Log::open(
        disk.clone(),
        &world.workers,
        crate::config::log_options(config),
        Arc::new(Metrics::default()),
    )?;
    bellwether_raft::seed(&log, &set.members()).await?;
    // A new member must receive a snapshot instead of replaying this entry.
    log.purge(LogId { term: 0, index: 0 }).await?;
    log.flush().await?;

    let cluster = set.cluster();
    let member = member_id(cluster, &name, incarnation);
    import.finish(
        disk.as_ref(),
        Membership::Bootstrapped { cluster, member, origin: Origin::InitialMember(set) },
    )?;
    Ok(restored)
}
