//! Makes room for a new member in the directory of one that has left its cluster.
//!
//! A running node only records its departure in its identity, and starts again. The rest happens before the
//! directory is opened, in steps that can each be repeated after a crash:
//!
//! 1. If the node is to bootstrap a new cluster with its own data, it writes a backup.
//! 2. It moves its files into a subdirectory, or deletes them if they hold no data.
//! 3. It replaces its identity with a new one, which remembers the departure and the subdirectory.
//! 4. It restores the backup of step 1, if there is one.

use std::io;
use std::sync::Arc;

use bellwether_base::env::fenced_disk::FencedDisk;
use bellwether_base::env::{Disk, File, World};
use bellwether_bolt::ReadAt;
use bellwether_store::BackupFile;

use super::identity::{Identity, Membership};
use super::restore::{REVISIONS_AHEAD, bootstrap_from};
use super::survivors::Survivor;
use crate::config::Config;
use crate::data_dir;

const BACKUP: &str = "recovery.db";
const UNFINISHED_BACKUP: &str = "recovery.db.next";

/// Completes the departure that the identity records, if there is one.
pub(crate) async fn complete(config: &Config, world: &World) -> io::Result<()> {
    let disk = &*world.disk;
    // If the identity is unreadable or belongs to another node, opening the directory reports that.
    let identity = Identity::read(disk).ok().flatten().filter(|identity| identity.name == config.name);
    let Some(identity) = identity else { return Ok(()) };
    let has_backup = disk.list("")?.iter().any(|name| name == BACKUP);
    let recovers = identity.departure.as_ref().is_some_and(|departure| departure.recovers);

    if identity.is_departing() {
        // Steps 1 to 3. The backup comes first, because `replace_member` moves the data away.
        if recovers && !has_backup {
            write_backup(config, world).await?;
        }
        replace_member(disk, identity)?;
    }
    if recovers {
        let backup = BackupFile::open(FileReader(disk.open(BACKUP, false)?), false)?;
        let restored = bootstrap_from(config, world, &backup, REVISIONS_AHEAD).await?;
        tracing::warn!("Bootstrapped a new cluster with the {} keys of this node", restored.keys);
    }
    if recovers || has_backup {
        disk.remove(BACKUP)?;
        disk.sync_dir("")?;
    }
    Ok(())
}

/// Sets aside the files of a member that has departed or was removed, and gives the directory a new identity.
pub(crate) fn replace_member(disk: &dyn Disk, old: Identity) -> io::Result<()> {
    let (cluster, member, subdirectory) = match old.membership {
        Membership::Removed { cluster, member } => (cluster, member, format!("removed-{member}")),
        // An operator may put the same member's snapshot back more than once.
        Membership::Bootstrapped { cluster, member, .. } => {
            (cluster, member, format!("aside-{member}-{}", old.run.starts))
        }
        Membership::None | Membership::Agreed(_) => unreachable!("only a member departs"),
    };

    let mut new = Identity::new(&old.name);
    new.departure.clone_from(&old.departure);
    new.kept.clone_from(&old.kept);

    if old.departure.as_ref().is_some_and(|departure| !departure.keeps_data) {
        data_dir::delete_member_files(disk)?;
        return new.save(disk);
    }

    // No node may start on the old data, because a new member replaces it, or its database has uncommitted entries.
    let mut kept = old;
    kept.membership = Membership::Removed { cluster, member };
    kept.departure = None;
    kept.record = Default::default();
    data_dir::move_into(disk, &subdirectory, &kept.encode())?;
    tracing::warn!(
        "The data of this directory's former member is now in DATA_DIR/{subdirectory}. `bellwether snapshot save --data-dir` reads it, and you can delete it once this node is ready"
    );
    new.kept.push(subdirectory);
    new.save(disk)
}

async fn write_backup(config: &Config, world: &World) -> io::Result<()> {
    let disk = Arc::new(FencedDisk::new(world.disk.clone()));
    let written = async {
        let survivor = Survivor::open(config, disk.clone(), &world.workers).await?;
        let mut backup = survivor.backup(None).await?;
        disk.remove(UNFINISHED_BACKUP)?;
        let file = disk.open(UNFINISHED_BACKUP, true)?;
        let mut offset = 0;
        while let Some(chunk) = backup.next_chunk()? {
            file.write_at(offset, &chunk)?;
            offset += chunk.len() as u64;
        }
        file.sync()
    };
    let written = written.await;

    // The workers of the old store must not write into the directory once the new member uses it.
    disk.close("the member has departed");
    disk.wait_for_calls();
    written?;

    // The backup gets its final name only after the fsync, so a file with that name is always complete.
    world.disk.rename(UNFINISHED_BACKUP, BACKUP)?;
    world.disk.sync_dir("")
}

struct FileReader(Arc<dyn File>);

impl ReadAt for FileReader {
    fn read_at(&self, offset: u64, out: &mut [u8]) -> io::Result<()> {
        self.0.read_at(offset, out)
    }

    fn bytes(&self) -> io::Result<u64> {
        self.0.len()
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use rand::SeedableRng;
    use rand::rngs::SmallRng;

    use super::*;
    use crate::session::WriteOptions;
    use crate::session::ops::Put;
    use crate::testing::{config, leading_node_on, world};
    use crate::{Caller, Node};
    use bellwether_base::env::fake_disk::FakeDisk;
    use bellwether_base::proto::data::Departure;

    /// The disk of a member with one key, whose identity says that it departs.
    async fn departing(recovers: bool) -> FakeDisk {
        let disk = FakeDisk::new();
        let node = leading_node_on(&disk).await;
        let put = Put { key: "a".into(), ..Put::default() };
        let session = node.session(Caller::Anybody);
        session.put(put, None, WriteOptions::committed(Duration::from_secs(5))).await.expect("written");

        let departure = Departure { keeps_data: true, recovers, ..Departure::default() };
        node.shared.local.change_identity(|identity| identity.departure = Some(departure)).expect("saved");
        disk.kill();
        disk
    }

    #[tokio::test(start_paused = true)]
    async fn a_departure_is_completed_after_a_power_cut_at_any_point() {
        for recovers in [false, true] {
            let original = departing(recovers).await;
            for operations in 0.. {
                let disk = original.copy();
                disk.stop_after(operations);
                let _ = complete(&config(), &world(&disk)).await;
                let was_cut = disk.stopped();
                disk.crash(&mut SmallRng::seed_from_u64(operations));

                let node = Node::open_or_repair(config(), world(&disk), Arc::default()).await;
                let node = node.unwrap_or_else(|error| panic!("cut at {operations}: {error}"));
                let identity = node.shared.local.identity.lock().clone();
                assert_eq!(identity.member_ids().is_some(), recovers, "cut at {operations}");
                assert_eq!(node.shared.store.stats().keys, u64::from(recovers), "cut at {operations}");
                let [subdirectory] = &identity.kept[..] else {
                    panic!("cut at {operations}: {:?}", identity.kept)
                };
                for file in ["identity", "state.redb"] {
                    assert!(
                        disk.contents(&format!("{subdirectory}/{file}")).is_some(),
                        "cut at {operations}: {file}"
                    );
                }
                assert!(disk.contents(BACKUP).is_none(), "cut at {operations}");
                if !was_cut {
                    assert!(operations > 10, "a departure takes {operations} operations");
                    break;
                }
            }
        }
    }
}
