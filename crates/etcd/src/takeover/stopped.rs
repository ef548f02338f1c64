//! Reads the data of a stopped member of etcd: the members of its cluster, and the end of its log.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::{self, Display, Formatter};
use std::io;

use bytes::Bytes;
use prost::Message;

use crate::takeover::files::{DatabaseFile, EtcdDatabase, EtcdLog, EtcdSnapshot, entries_after};
use bellwether_base::env::{Disk, Workers};
use bellwether_base::error::invalid;
use bellwether_base::proto::log::{EtcdData, Membership, VoterSet};
use bellwether_etcd_api::etcdserverpb::AlarmMember;
use bellwether_node::takeover::awaited_member;
use bellwether_node::{BackupFile, Restored};

use super::members::{self, EtcdMember, MEMBER_CHANGE, MemberList};
use super::{commands, v2};

/// The number of names in the warning about keys of the v2 API.
const V2_EXAMPLES: usize = 3;

/// A stopped member of etcd. Its files are only read.
pub struct StoppedEtcd {
    /// The version of the cluster, such as 3.5.0.
    version: String,
    pub members: BTreeMap<u64, EtcdMember>,
    pub(super) alarms: Vec<AlarmMember>,
    pub(super) log: EtcdLog,
    database: EtcdDatabase,
    /// The names at the top of the v2 store.
    v2_names: BTreeSet<String>,
}

impl StoppedEtcd {
    /// The root of the disk is etcd's data directory.
    pub fn read(disk: &dyn Disk) -> io::Result<Self> {
        let database = EtcdDatabase::open(disk)?;
        let log = EtcdLog::read(disk, database.applied()?)?;
        let version = database.items("cluster")?.remove(b"clusterVersion".as_slice()).unwrap_or_default();
        let version = String::from_utf8(version).map_err(invalid)?;

        let snapshot = EtcdSnapshot::newest(disk, log.last.index)?;
        let later =
            entries_after(disk, snapshot.index, |entry| entry.kind == MEMBER_CHANGE || v2::is_write(entry));
        let v2_names = v2::top_names(&snapshot, later.as_deref().unwrap_or_default());
        let later = later.map_err(|error| {
            io::Error::new(
                error.kind(),
                format!("the members are in member/snap/*.snap, and in the log after it: {error}"),
            )
        });

        let from_raft = later.and_then(|later| MemberList::from_snapshot(&snapshot)?.after(&later));
        let from_database = MemberList::from_database(&database)?.after(&log.ahead)?;
        let MemberList { members, removed } = members::choose(&version, from_database, from_raft)?;

        if removed.contains(&log.member) {
            return Err(invalid(format!(
                "this member was removed from its etcd cluster. {}",
                bellwether_base::advice::JOIN_AGAIN
            )));
        }
        if !members.contains_key(&log.member) {
            return Err(members::ambiguous_voters(format_args!(
                "its member {:x} is not among its members",
                log.member
            )));
        }

        let alarms = database.items("alarm")?.into_keys().map(|alarm| decode(alarm.into()));
        let alarms = alarms.collect::<io::Result<Vec<AlarmMember>>>()?;
        Ok(Self { version, members, alarms, log, database, v2_names })
    }

    /// A warning about data that a node does not take over, if there is any.
    pub fn left_behind(&self) -> Option<String> {
        let examples: Vec<String> =
            self.v2_names.iter().take(V2_EXAMPLES).map(|name| format!("{:?}", format!("/{name}"))).collect();
        (!examples.is_empty()).then(|| {
            format!(
                "etcd has keys of its v2 API, such as {}, which are not taken over. They stay in etcd's directory `member`: keep it, or copy them to the v3 API with etcd first",
                examples.join(", ")
            )
        })
    }

    pub fn voters(&self) -> impl Iterator<Item = u64> {
        self.members.iter().filter(|(_, member)| !member.is_learner).map(|(id, _)| *id)
    }

    /// The number of changes that etcd's database does not have yet. Fails if one of them cannot be applied.
    pub fn later_changes(&self) -> io::Result<usize> {
        Ok(commands::later(self)?.len())
    }

    /// etcd's database, which has the form of a backup.
    pub(super) fn backup(&self) -> io::Result<BackupFile<DatabaseFile>> {
        BackupFile::open(self.database.file().clone(), true)
    }

    /// Counts the keys of etcd's database, and finds its revision.
    pub fn count(&self, workers: &Workers) -> io::Result<Restored> {
        self.backup()?.look(workers)
    }

    /// The description of this member for the other nodes.
    pub(super) fn data(&self) -> io::Result<EtcdData> {
        let encode = |(id, member): (&u64, &EtcdMember)| {
            let url = member.peer_urls.first().cloned().unwrap_or_default();
            awaited_member(*id, url, member.is_learner)
        };
        let members = self.members.iter().map(encode).collect::<io::Result<_>>()?;
        let configs = vec![VoterSet { voters: self.voters().collect() }];
        let EtcdLog { cluster, member, last, committed, .. } = self.log;
        Ok(EtcdData {
            cluster,
            member,
            term: last.term,
            index: last.index,
            committed,
            members: Some(Membership { configs, members, format: 0 }),
            source: 0,
            founds: false,
        })
    }
}

impl Display for StoppedEtcd {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let EtcdLog { cluster, member, last, .. } = &self.log;
        let name = self.members.get(member).map_or("", |member| &member.name);
        let (version, members) = (&self.version, self.members.len());
        write!(
            f,
            "etcd {version}: member {member:x} {name:?} of cluster {cluster:x}, which has {members} members; log up to entry {last}"
        )
    }
}

pub(crate) fn decode<M: Message + Default>(bytes: Bytes) -> io::Result<M> {
    M::decode(bytes).map_err(|error| invalid(format!("etcd's data cannot be read: {error}")))
}
