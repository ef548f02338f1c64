//! The systems of a run: this version, etcd, and others that the command line adds.

use std::path::{Path, PathBuf};

use anyhow::Result;
use bellwether_testkit::{Cluster, NODES};

use super::Compare;

pub const BELLWETHER: &str = "Bellwether";
pub const ETCD: &str = "etcd";
/// etcd's default of 2 GiB has room for some seven million revisions of small values. After that, etcd
/// accepts no more writes.
pub const ETCD_QUOTA: &str = "--quota-backend-bytes=17179869184";

pub struct System {
    pub name: String,
    program: PathBuf,
    setting: Option<(String, String)>,
}

impl System {
    pub fn is_etcd(&self) -> bool {
        self.name == ETCD
    }

    /// Prepares three nodes in `dir`.
    pub fn cluster(&self, dir: &Path) -> Result<Cluster> {
        if self.is_etcd() {
            return Cluster::etcd(&self.program, dir, NODES, &[ETCD_QUOTA]);
        }
        let setting = self.setting.as_ref().map(|(name, value)| (name.as_str(), value.as_str()));
        Cluster::bellwether(&self.program, dir, setting.as_slice())
    }
}

impl Compare {
    /// This version comes first, and etcd last.
    pub fn systems(&self) -> Vec<System> {
        let plain = |name: &str, program: &Path| System {
            name: name.to_owned(),
            program: program.to_owned(),
            setting: None,
        };
        let with_setting = self.with.iter().map(|(name, value)| System {
            setting: Some((name.clone(), value.clone())),
            ..plain(&format!("with `{name}`"), &self.bellwether)
        });
        let earlier = self.before.iter().map(|(name, program)| plain(name, Path::new(program)));
        let (ours, theirs) = (plain(BELLWETHER, &self.bellwether), plain(ETCD, &self.etcd));
        [ours].into_iter().chain(with_setting).chain(earlier).chain([theirs]).collect()
    }
}

/// Parses `NAME=VALUE`.
pub fn named(text: &str) -> Result<(String, String), String> {
    let (name, value) = text.split_once('=').ok_or("it has no =")?;
    Ok((name.to_owned(), value.to_owned()))
}
