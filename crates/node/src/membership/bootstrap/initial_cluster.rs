//! The initial cluster, and the cluster and member ids that are derived from it by hashing.

use std::collections::BTreeMap;
use std::io;

use bellwether_base::proto::log;
use bellwether_base::types::{ClusterId, Incarnation, MemberId, MemberName};
use bellwether_raft::types::{Member, PromotionPlan, decode_member};

/// An initial member: its name, the incarnation of its data directory, and its peer URL.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct InitialMember {
    pub name: MemberName,
    pub incarnation: Incarnation,
    pub url: String,
}

impl InitialMember {
    pub(crate) fn decode(member: &log::Member) -> io::Result<Self> {
        let (_, Member { name, incarnation, url, .. }) = decode_member(member)?;
        Ok(Self { name, incarnation, url })
    }
}

/// The members a cluster starts with, in natural order of their names.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct InitialCluster {
    initial_members: Vec<InitialMember>,
    cluster: ClusterId,
}

impl InitialCluster {
    pub(crate) fn new(mut initial_members: Vec<InitialMember>) -> Self {
        initial_members.sort();
        let cluster = hash_initial_members(&initial_members);
        Self { initial_members, cluster }
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &InitialMember> {
        self.initial_members.iter()
    }

    pub(crate) fn len(&self) -> usize {
        self.initial_members.len()
    }

    pub(crate) fn names(&self, incarnation: Incarnation) -> bool {
        self.initial_members.iter().any(|initial_member| initial_member.incarnation == incarnation)
    }

    pub(crate) fn cluster(&self) -> ClusterId {
        self.cluster
    }

    /// The members with their ids, as the first log entry names them.
    pub(crate) fn members(&self) -> BTreeMap<MemberId, Member> {
        let cluster = self.cluster;
        let member = |initial_member: &InitialMember| {
            let InitialMember { name, incarnation, url } = initial_member.clone();
            (
                member_id(cluster, &name, incarnation),
                Member { name, url, incarnation, promotion: PromotionPlan::default() },
            )
        };
        self.initial_members.iter().map(member).collect()
    }
}

fn hash_initial_members(initial_members: &[InitialMember]) -> ClusterId {
    let mut hasher = blake3::Hasher::new_derive_key("bellwether 2026 cluster id");
    for initial_member in initial_members {
        hash_str(&mut hasher, initial_member.name.as_str());
        hasher.update(initial_member.incarnation.0.as_bytes());
        hash_str(&mut hasher, &initial_member.url);
    }
    ClusterId(first_u64(&hasher))
}

/// A node's id in a cluster. Another incarnation of the same name is another member.
pub(crate) fn member_id(cluster: ClusterId, name: &MemberName, incarnation: Incarnation) -> MemberId {
    let mut hasher = blake3::Hasher::new_derive_key("bellwether 2026 member id");
    hasher.update(&cluster.0.to_le_bytes());
    hash_str(&mut hasher, name.as_str());
    hasher.update(incarnation.0.as_bytes());
    MemberId(first_u64(&hasher))
}

/// Hashes the length first, so that the boundary between two strings is unambiguous.
fn hash_str(hasher: &mut blake3::Hasher, text: &str) {
    hasher.update(&(text.len() as u64).to_le_bytes());
    hasher.update(text.as_bytes());
}

/// Never 0, which means "none" in messages.
fn first_u64(hasher: &blake3::Hasher) -> u64 {
    let mut bytes = [0; 8];
    hasher.finalize_xof().fill(&mut bytes);
    u64::from_le_bytes(bytes).max(1)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn initial_member(name: &str, incarnation: u128) -> InitialMember {
        InitialMember {
            name: MemberName::parse(name).expect("name"),
            incarnation: Incarnation(uuid::Uuid::from_u128(incarnation)),
            url: format!("http://{name}:4000"),
        }
    }

    #[test]
    fn the_same_initial_members_in_any_order_make_the_same_cluster() {
        let one = InitialCluster::new(vec![initial_member("node-1", 1), initial_member("node-2", 2)]);
        let two = InitialCluster::new(vec![initial_member("node-2", 2), initial_member("node-1", 1)]);
        assert_eq!(one.cluster(), two.cluster());
        assert_eq!(one.members(), two.members());
    }

    #[test]
    fn another_incarnation_makes_another_cluster_and_another_member() {
        let one = InitialCluster::new(vec![initial_member("node-1", 1)]);
        let two = InitialCluster::new(vec![initial_member("node-1", 9)]);
        assert_ne!(one.cluster(), two.cluster());
        let name = MemberName::parse("node-1").expect("name");
        let id =
            |incarnation| member_id(ClusterId(7), &name, Incarnation(uuid::Uuid::from_u128(incarnation)));
        assert_ne!(id(1), id(9));
    }
}
