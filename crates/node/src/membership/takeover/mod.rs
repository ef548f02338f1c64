//! Bootstraps a cluster from the data of a stopped cluster of another program. `bellwether_etcd::takeover` reads that
//! data, and explains the whole procedure.
//!
//! Each node records the position of its predecessor's log ([`Takeover::wait_for_others`]). The nodes then `agree` on
//! the one with the newest log, which restarts and bootstraps the cluster from a backup, the later commands and the
//! member list ([`Takeover::found`]).

mod agree;
mod found;

use std::io;
use std::sync::Arc;

use crate::config::Config;
use crate::data_dir;
use crate::membership::changes::placeholder_member;
use crate::membership::directory::Directory;
use crate::membership::directory::identity::{Identity, Membership};
use bellwether_base::env::{Disk, World};
use bellwether_base::error::invalid;
use bellwether_base::proto::log::{self, EtcdData};
use bellwether_base::proto::peer::NewMember;
use bellwether_raft::types::encode_member;

/// The progress of a takeover in a data directory.
pub enum Stage {
    /// The directory has no cluster yet. An earlier boot may have recorded the predecessor's data.
    Open(Option<EtcdData>),
    /// Its cluster continues with this data.
    Done(EtcdData),
    /// The directory has a cluster of its own, or is unreadable, which the node reports when it opens it.
    Unconcerned,
}

impl Stage {
    pub fn of(disk: &dyn Disk) -> Self {
        let Ok(stored) = data_dir::load_identity(disk) else { return Self::Unconcerned };
        let stored = stored.unwrap_or_default();
        match (stored.cluster, stored.etcd) {
            (None, noted) => Self::Open(noted),
            (Some(_), taken) => taken.map_or(Self::Unconcerned, Self::Done),
        }
    }
}

/// A usable data directory without a cluster.
pub struct Takeover<'a> {
    config: &'a Config,
    world: &'a World,
    directory: Directory,
}

impl<'a> Takeover<'a> {
    pub fn begin(config: &'a Config, world: &'a World) -> io::Result<Self> {
        let directory = Directory::inspect(world.disk.as_ref(), &config.name, &world.workers).usable()?;
        Ok(Self { config, world, directory })
    }

    /// Records the predecessor's data, which the node reports to the others once it runs.
    pub fn wait_for_others(mut self, data: EtcdData) -> io::Result<()> {
        self.directory.identity.etcd = Some(data);
        self.directory.identity.save(self.world.disk.as_ref())
    }
}

/// A member of the stopped cluster, as a member that has not started yet.
pub fn awaited_member(id: u64, url: String, is_learner: bool) -> io::Result<log::Member> {
    let new = NewMember { url, stays_learner: is_learner, replaces: 0 };
    Ok(encode_member(id, &placeholder_member(&new).map_err(invalid)?))
}

/// Refuses a node whose takeover is unfinished if etcd's directory is gone, because it would bootstrap an empty
/// cluster.
pub(crate) fn check_present(identity: &Identity, etcd: Option<&Arc<dyn Disk>>) -> io::Result<()> {
    match identity.etcd.is_some() && identity.membership == Membership::None && etcd.is_none() {
        true => Err(invalid(
            "this node has begun to take over the data of an etcd around DATA_DIR, which is not there any more: put it back, or choose another DATA_DIR to start without it",
        )),
        false => Ok(()),
    }
}
