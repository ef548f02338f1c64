//! The identity of this node: the name, incarnation, boot and cluster that its directory records. Every change is
//! durable before the node acts on it.

use std::collections::BTreeSet;
use std::io;

use crate::data_dir;
use bellwether_base::env::Disk;
use bellwether_base::env::planted::{Bug, is_planted};
use bellwether_base::env::random::rng;
use bellwether_base::proto::data as pb;
use bellwether_base::proto::log::EtcdData;
use bellwether_base::proto::peer::Run;
use bellwether_base::types::{ClusterId, Incarnation, LogIndex, MemberId, MemberName, Term};
use bellwether_raft::types::encode_member;

use crate::health::Alarm;
use crate::membership::arbiter::Record;
use crate::membership::boots::BootRecord;
use crate::membership::bootstrap::initial_cluster::{InitialCluster, InitialMember, member_id};
use crate::membership::invalid;

/// The number of boots that a directory remembers once a member has accepted the newest. A member that was down for
/// more boots than these can only compare the counts.
const ACCEPTED_BOOTS_KEPT: usize = 32;
/// The number of boots that it remembers until then. They expose a copy, however often it restarts before it meets a
/// member: at one boot every two seconds, they last for five hours.
pub(crate) const MAX_BOOTS_KEPT: usize = 10_000;

/// Stored as the refusal during a conflict, because older versions know no other way to keep a member from starting.
const NEEDS_NEWER_VERSION: &str =
    "its history differs from that of other nodes, which only a newer version can resolve";

#[derive(Clone, Debug)]
pub(crate) struct Identity {
    pub name: MemberName,
    pub incarnation: Incarnation,
    /// This boot of the directory.
    pub run: Run,
    /// The nonces of the latest boots, oldest first, up to the last one that was counted.
    nonces: Vec<u64>,
    /// Why a member has refused this directory as a copy. No node starts on it any more.
    pub refusal: Option<String>,
    /// The term up to which the last repair has brought the database. The node may never have taken part in it.
    pub repaired_term: Term,
    pub membership: Membership,
    /// The initial clusters that this node has permanently rejected.
    pub refused: BTreeSet<ClusterId>,
    /// Why this node must not serve.
    pub alarm: Option<Alarm>,
    /// The data of an etcd that this node takes over, or has taken over.
    pub etcd: Option<EtcdData>,
    /// The database on disk has reached this entry. `None` if an older version has run here last.
    pub table_index: Option<LogIndex>,
    /// The newest log format of the version with which this node came to its cluster. 0 if it is not known.
    pub first_format: u32,
    /// The backup from which the cluster was restored.
    pub restore: Option<pb::Restore>,
    /// The arbiter's durable decisions.
    pub record: Record,
    /// For a member, how it leaves its cluster at the next boot. For a node without a cluster, how it has left.
    pub departure: Option<pb::Departure>,
    /// The subdirectories with the data of this directory's former members.
    pub kept: Vec<String>,
}

/// The membership state of this directory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Membership {
    None,
    /// An initial cluster is persisted, but this node has not bootstrapped it yet.
    Agreed(InitialCluster),
    /// The log of that cluster is in this directory.
    Bootstrapped {
        cluster: ClusterId,
        member: MemberId,
        origin: Origin,
    },
    /// An operator has permanently removed the member from that cluster.
    Removed {
        cluster: ClusterId,
        member: MemberId,
    },
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Origin {
    InitialMember(InitialCluster),
    /// The node joined later, and received its data from the leader.
    Joined,
}

impl Identity {
    /// The identity of a directory that has none yet.
    pub(crate) fn new(name: &MemberName) -> Self {
        Self {
            name: name.clone(),
            run: Run { starts: 0, nonce: rand::Rng::next_u64(&mut rng()) },
            nonces: Vec::new(),
            refusal: None,
            repaired_term: 0,
            incarnation: new_incarnation(name),
            membership: Membership::None,
            refused: BTreeSet::new(),
            alarm: None,
            etcd: None,
            table_index: Some(0),
            first_format: 0,
            restore: None,
            record: Record::default(),
            departure: None,
            kept: Vec::new(),
        }
    }

    /// Returns `None` if the directory has no identity.
    pub(crate) fn read(disk: &dyn Disk) -> io::Result<Option<Self>> {
        data_dir::load_identity(disk)?.map(Self::decode).transpose()
    }

    /// Counts this boot, durably.
    pub(crate) fn count_boot(&mut self, disk: &dyn Disk) -> io::Result<()> {
        self.run.starts += 1;
        self.nonces.push(self.run.nonce);
        self.keep_boots(MAX_BOOTS_KEPT);
        self.save(disk)
    }

    /// The nonces of the boots before this one, oldest first.
    pub(crate) fn ancestors(&self) -> &[u64] {
        let (own, ancestors) = self.nonces.split_last().expect("this start is counted");
        assert_eq!(*own, self.run.nonce, "this start is counted");
        ancestors
    }

    /// The last boot of a directory that was only read. `None` if an older version has run there.
    pub(crate) fn last_boot(&self) -> Option<BootRecord> {
        let (nonce, ancestors) = self.nonces.split_last()?;
        let run = Run { starts: self.run.starts, nonce: *nonce };
        Some(BootRecord { run, ancestors: ancestors.to_vec(), ..BootRecord::default() })
    }

    /// Whether to prune old boots. Pruning waits for twice as many as are kept, so that few boots pay for the fsync.
    pub(crate) fn has_old_boots(&self) -> bool {
        self.nonces.len() > 2 * ACCEPTED_BOOTS_KEPT
    }

    /// Forgets old boots, because a member has accepted this one.
    pub(crate) fn note_accepted(&mut self) {
        self.keep_boots(ACCEPTED_BOOTS_KEPT);
    }

    fn keep_boots(&mut self, count: usize) {
        self.nonces.drain(..self.nonces.len().saturating_sub(count));
    }

    fn decode(stored: pb::Identity) -> io::Result<Self> {
        let nonce = rand::Rng::next_u64(&mut rng());
        let name = MemberName::parse(&stored.name).map_err(invalid)?;
        let incarnation = Incarnation::from_slice(&stored.incarnation)
            .ok_or_else(|| invalid("identity: bad incarnation"))?;
        Ok(Self {
            name,
            incarnation,
            run: Run { starts: stored.starts, nonce },
            nonces: stored.nonces,
            repaired_term: stored.repaired_term,
            refusal: Some(stored.refusal).filter(|why| !why.is_empty() && why != NEEDS_NEWER_VERSION),
            membership: stored.cluster.map_or(Ok(Membership::None), decode_membership)?,
            refused: stored.refused_clusters.into_iter().map(ClusterId).collect(),
            alarm: stored.alarm.map(Alarm::decode),
            etcd: stored.etcd,
            table_index: stored.table_index,
            first_format: stored.first_format,
            restore: stored.restore,
            record: Record { yields: stored.yields, fence: stored.fence },
            departure: stored.departure,
            kept: stored.kept,
        })
    }

    pub(crate) fn save(&self, disk: &dyn Disk) -> io::Result<()> {
        data_dir::store_identity(disk, &self.encode())
    }

    pub(crate) fn encode(&self) -> pb::Identity {
        let is_in_conflict = self.record != Record::default() || self.is_departing();
        let refusal = self.refusal.as_deref().or(is_in_conflict.then_some(NEEDS_NEWER_VERSION));
        pb::Identity {
            format: data_dir::FORMAT,
            name: self.name.to_string(),
            incarnation: self.incarnation.to_bytes(),
            starts: self.run.starts,
            nonces: self.nonces.clone(),
            refusal: refusal.unwrap_or_default().to_owned(),
            repaired_term: self.repaired_term,
            cluster: encode_membership(&self.membership, self),
            refused_clusters: self.refused.iter().map(|cluster| cluster.0).collect(),
            alarm: self.alarm.as_ref().map(Alarm::encode),
            etcd: self.etcd.clone(),
            table_index: self.table_index,
            first_format: self.first_format,
            restore: self.restore,
            yields: self.record.yields.clone(),
            fence: self.record.fence.clone(),
            departure: self.departure.clone(),
            kept: self.kept.clone(),
        }
    }

    /// Whether this is a member whose data the next boot sets aside.
    pub(crate) fn is_departing(&self) -> bool {
        self.departure.is_some() && self.member_ids().is_some()
    }

    /// Whether a member has proven that this directory is an older copy.
    pub(crate) fn is_copy(&self) -> bool {
        self.refusal.is_some() || self.record.fence.as_ref().is_some_and(|fence| !fence.is_left_behind)
    }

    /// Permanently rejects an initial cluster.
    pub(crate) fn refuse(&mut self, cluster: ClusterId) {
        self.refused.insert(cluster);
    }

    pub(crate) fn initial_cluster(&self) -> Option<&InitialCluster> {
        match &self.membership {
            Membership::Agreed(set) | Membership::Bootstrapped { origin: Origin::InitialMember(set), .. } => {
                Some(set)
            }
            _ => None,
        }
    }

    /// The log format with which this node has bootstrapped its cluster, or 0.
    pub(crate) fn bootstrap_format(&self) -> u32 {
        if self.initial_cluster().is_some() { self.first_format } else { 0 }
    }

    pub(crate) fn member_ids(&self) -> Option<(ClusterId, MemberId)> {
        match self.membership {
            Membership::Bootstrapped { cluster, member, .. } => Some((cluster, member)),
            _ => None,
        }
    }
}

fn new_incarnation(name: &MemberName) -> Incarnation {
    let mut bytes = [0; 16];
    match is_planted(Bug::WipedComesBackAsItself) {
        true => bytes.iter_mut().zip(name.as_str().bytes()).for_each(|(to, from)| *to = from),
        false => rand::Rng::fill_bytes(&mut rng(), &mut bytes),
    }
    Incarnation(uuid::Builder::from_random_bytes(bytes).into_uuid())
}

fn decode_membership(stored: pb::Cluster) -> io::Result<Membership> {
    let cluster = ClusterId(stored.id);
    let member = MemberId(stored.member);
    if stored.removed {
        return Ok(Membership::Removed { cluster, member });
    }
    let founders = stored.founders.iter().map(InitialMember::decode).collect::<io::Result<_>>()?;
    let set = InitialCluster::new(founders);
    if !stored.begun {
        return Ok(Membership::Agreed(set));
    }
    let origin = if stored.joined { Origin::Joined } else { Origin::InitialMember(set) };
    Ok(Membership::Bootstrapped { cluster, member, origin })
}

fn encode_membership(membership: &Membership, identity: &Identity) -> Option<pb::Cluster> {
    let founders =
        |set: &InitialCluster| set.members().iter().map(|(id, member)| encode_member(id.0, member)).collect();
    match membership {
        Membership::None => None,
        Membership::Agreed(set) => Some(pb::Cluster {
            id: set.cluster().0,
            member: member_id(set.cluster(), &identity.name, identity.incarnation).0,
            founders: founders(set),
            ..pb::Cluster::default()
        }),
        Membership::Removed { cluster, member } => {
            Some(pb::Cluster { id: cluster.0, member: member.0, removed: true, ..pb::Cluster::default() })
        }
        Membership::Bootstrapped { cluster, member, origin } => Some(pb::Cluster {
            id: cluster.0,
            member: member.0,
            founders: match origin {
                Origin::InitialMember(set) => founders(set),
                Origin::Joined => Vec::new(),
            },
            begun: true,
            joined: *origin == Origin::Joined,
            removed: false,
        }),
    }
}

#[cfg(test)]
mod tests {
    use rand::SeedableRng;
    use rand::rngs::SmallRng;

    use super::*;
    use bellwether_base::env::fake_disk::FakeDisk;

    fn name() -> MemberName {
        MemberName::parse("node-1").expect("a name")
    }

    fn start(disk: &FakeDisk) -> io::Result<Identity> {
        let mut identity = Identity::read(disk)?.unwrap_or_else(|| Identity::new(&name()));
        identity.count_boot(disk).map(|()| identity)
    }

    /// Takes an identity through all its states. Each one is durable before the next.
    fn lifecycle(disk: &FakeDisk, reached: &mut Vec<Identity>) -> io::Result<()> {
        let mut identity = start(disk)?;
        reached.push(identity.clone());
        let initial_member = InitialMember {
            name: name(),
            incarnation: identity.incarnation,
            url: "http://127.0.0.1:4000".to_owned(),
        };
        let set = InitialCluster::new(vec![initial_member]);
        let cluster = set.cluster();
        let member = member_id(cluster, &name(), identity.incarnation);
        let bootstrapped =
            Membership::Bootstrapped { cluster, member, origin: Origin::InitialMember(set.clone()) };
        let joined = Membership::Bootstrapped { cluster, member, origin: Origin::Joined };
        for membership in [Membership::Agreed(set), bootstrapped, Membership::None, joined] {
            if membership == Membership::None {
                identity.refuse(cluster);
            }
            identity.membership = membership;
            identity.save(disk)?;
            reached.push(identity.clone());
        }
        Ok(())
    }

    fn same(one: &Identity, other: &Identity) -> bool {
        (one.incarnation, &one.membership, &one.refused)
            == (other.incarnation, &other.membership, &other.refused)
    }

    #[test]
    fn boots_are_pruned_only_after_a_later_one_was_accepted() {
        let disk = FakeDisk::new();
        let nonces: Vec<u64> = (0..100).map(|_| start(&disk).expect("starts").run.nonce).collect();
        let mut accepted = start(&disk).expect("starts");
        assert_eq!(accepted.ancestors(), nonces);

        assert!(accepted.has_old_boots());
        accepted.note_accepted();
        accepted.save(&disk).expect("saved");
        let kept = [&nonces[101 - ACCEPTED_BOOTS_KEPT..], &[accepted.run.nonce]].concat();
        assert_eq!(start(&disk).expect("starts").ancestors(), kept);
    }

    /// A state that a peer may have seen must survive a crash. The boot count must never repeat, because it detects
    /// copies.
    #[test]
    fn a_power_cut_never_reverts_the_identity_or_repeats_a_boot_count() {
        let mut all = Vec::new();
        lifecycle(&FakeDisk::new(), &mut all).expect("nothing fails");
        for operations in 0.. {
            let mut cut = false;
            for seed in 0..8 {
                let disk = FakeDisk::new();
                let mut reached = Vec::new();
                disk.stop_after(operations);
                cut |= lifecycle(&disk, &mut reached).is_err();
                disk.crash(&mut SmallRng::seed_from_u64(seed));
                let Some(last) = reached.last() else { continue };
                let found = start(&disk).expect("loads");
                assert!(found.run.starts > last.run.starts, "{operations} {seed}");
                let next = &all[reached.len().min(all.len() - 1)];
                let may_be_next = found.incarnation == last.incarnation
                    && std::mem::discriminant(&found.membership) == std::mem::discriminant(&next.membership);
                assert!(same(&found, last) || may_be_next, "{operations} {seed}: {found:?} after {last:?}");
            }
            if !cut {
                assert!(operations > 20, "a life takes {operations} operations");
                return;
            }
        }
    }
}
