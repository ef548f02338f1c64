//! The systems of a run: this version, etcd, ZooKeeper, and others that the command line adds.

use std::path::{Path, PathBuf};

use anyhow::Result;
use bellwether_load::target::Target;
use bellwether_load::target::etcd::EtcdTarget;
use bellwether_testkit::{Cluster, NODES};

use super::{Compare, accepted, zookeeper};

/// etcd's default of 2 GiB has room for some seven million revisions of small values. After that, etcd
/// accepts no more writes.
pub const ETCD_QUOTA: &str = "--quota-backend-bytes=17179869184";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    Bellwether,
    Etcd,
    ZooKeeper,
}

pub struct System {
    pub name: String,
    pub kind: Kind,
    /// For ZooKeeper, the directory with its jars.
    pub program: PathBuf,
    setting: Option<(String, String)>,
    has_volumes: bool,
}

impl System {
    /// Prepares three nodes in `dir`.
    pub fn cluster(&self, dir: &Path) -> Result<Cluster> {
        let cluster = self.cluster_on_plain_disk(dir)?;
        if self.has_volumes { cluster.on_volumes(None) } else { Ok(cluster) }
    }

    pub fn cluster_on_plain_disk(&self, dir: &Path) -> Result<Cluster> {
        let setting = self.setting.as_ref().map(|(name, value)| (name.as_str(), value.as_str()));
        match self.kind {
            Kind::Bellwether => Cluster::bellwether(&self.program, dir, setting.as_slice()),
            Kind::Etcd => Cluster::etcd(&self.program, dir, NODES, &[ETCD_QUOTA]),
            Kind::ZooKeeper => zookeeper::cluster(&self.program, dir),
        }
    }

    /// The position of the leader among these nodes. Fails if none of them leads.
    pub async fn leader(&self, urls: &[String]) -> Result<usize> {
        match self.kind {
            Kind::ZooKeeper => zookeeper::leader(urls),
            Kind::Bellwether | Kind::Etcd => EtcdTarget::new(urls, None)?.leader().await,
        }
    }

    /// Returns when all nodes work.
    pub async fn until_healthy(&self, cluster: &Cluster) -> Result<()> {
        if self.kind == Kind::ZooKeeper {
            return zookeeper::until_healthy(&cluster.urls()).await;
        }
        accepted::until_healthy(&EtcdTarget::new(&cluster.urls(), None)?).await
    }
}

impl Compare {
    /// This version comes first.
    pub fn systems(&self) -> Vec<System> {
        let plain = |name: &str, kind, program: &Path| System {
            name: name.to_owned(),
            kind,
            program: program.to_owned(),
            setting: None,
            has_volumes: self.volumes,
        };
        let with_setting = self.with.iter().map(|(name, value)| System {
            setting: Some((name.clone(), value.clone())),
            ..plain(&format!("with `{name}`"), Kind::Bellwether, &self.bellwether)
        });
        let earlier =
            self.before.iter().map(|(name, program)| plain(name, Kind::Bellwether, Path::new(program)));
        let zookeeper = self.zookeeper.iter().map(|jars| plain("ZooKeeper", Kind::ZooKeeper, jars));
        let (ours, etcd) =
            (plain("Bellwether", Kind::Bellwether, &self.bellwether), plain("etcd", Kind::Etcd, &self.etcd));
        [ours].into_iter().chain(with_setting).chain(earlier).chain([etcd]).chain(zookeeper).collect()
    }
}

/// Parses `NAME=VALUE`.
pub fn named(text: &str) -> Result<(String, String), String> {
    let (name, value) = text.split_once('=').ok_or("it has no =")?;
    Ok((name.to_owned(), value.to_owned()))
}
