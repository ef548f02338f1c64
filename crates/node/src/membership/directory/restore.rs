//! A new cluster with what a backup holds: one node, which others join.
//!
//! If the same backup is restored on several nodes that name each other, the arbiter keeps one of these clusters,
//! and the other nodes join it.
//!
//! Until the restore is complete, the directory holds the file `restoring`. No node starts on such a directory:
//! it would find no cluster there and found an empty one. Another restore begins again.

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

use crate::membership::bootstrap::founding::{Founder, FoundingSet, member_id};
use crate::membership::directory::Directory;
use crate::membership::directory::identity::{Membership, Origin};

/// Clients have seen revisions that came after the backup, but hardly so many: etcd's advice.
pub const REVISIONS_AHEAD: Revision = 1_000_000_000;

/// Fills the empty directory of a node that has not started. Its history begins `ahead` revisions after
/// the backup's end.
pub async fn found_with<R: ReadAt + Sync>(
    config: &Config,
    world: &World,
    backup: &BackupFile<R>,
    ahead: Revision,
) -> io::Result<Restored> {
    let disk = &world.disk;
    let mut directory = Directory::inspect(disk.as_ref(), &config.name, &world.workers);
    // The backup takes the place of an etcd whose takeover was not complete.
    directory.identity.etcd = None;
    let mut filling = directory.fill(disk.as_ref())?;
    // The first start adds the rest, because that has the store.
    filling.identity.restore = Some(Restore { digest: backup.digest()?, ..Restore::default() });

    let url = config.advertise_url.clone().unwrap_or_else(|| config.url("127.0.0.1", config.port));
    let (name, incarnation) = (filling.identity.name.clone(), filling.identity.incarnation);
    let set = FoundingSet::new(vec![Founder { name: name.clone(), incarnation, url }]);
    let membership = bellwether_raft::founding_membership(&set.members())?;
    let restored = backup.restore_at(Some(world.clock.now_ms()), disk, &world.workers, membership, ahead)?;
    let log = Log::open(disk.clone(), &world.workers, config.into(), Arc::new(Metrics::default()))?;
    bellwether_raft::seed(&log, &set.members()).await?;
    // A new member must receive a snapshot instead of replaying this entry.
    log.purge(LogId { term: 0, index: 0 }).await?;
    log.flush().await?;
    let cluster = set.cluster();
    let member = member_id(cluster, &name, incarnation);
    filling.finish(disk.as_ref(), Membership::Begun { cluster, member, origin: Origin::Founder(set) })?;
    Ok(restored)
}
