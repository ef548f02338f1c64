//! The members of a stopped etcd agree on the member from whose data the new cluster is bootstrapped.
//!
//! Each node tells the others where its log ends, and which member it *follows*. A node follows a member whose log is
//! at least as new as its own, and persists that choice first. The member that a majority follows, itself included, has
//! the newest log of this majority, and bootstraps the cluster.
//!
//! Only one member can ever bootstrap it. Two majorities share a node, and a node stops following a member only if that
//! member itself follows another one by then. Such a member has withdrawn permanently, because it only ever switches to
//! newer logs. `choose` is the whole rule, and its test explores every order of events.

use std::collections::{BTreeMap, BTreeSet};

use crate::health::Exit;
use crate::membership::bootstrap::decide::describe_missing_peers;
use crate::membership::bootstrap::run::{Bootstrap, Hellos, ask_all, responded, responses};
use crate::membership::changes::join;
use crate::membership::discovery::hello::Hello;
use bellwether_base::advice::{ETCD_HAS_MORE, ETCD_MEMBER_LOST};
use bellwether_base::proto::log::{EtcdData, Membership};
use bellwether_base::types::{ClusterId, Incarnation};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Choice {
    Wait,
    /// Follow this member from now on.
    Follow(u64),
    /// Bootstrap the cluster.
    Bootstrap,
}

fn voters(etcd: &EtcdData) -> BTreeSet<u64> {
    let sets = etcd.members.iter().flat_map(|members| &members.configs);
    sets.flat_map(|set| set.voters.iter().copied()).collect()
}

/// `others` are the responses of other members in one round.
fn choose<'a>(me: &'a EtcdData, others: impl Iterator<Item = &'a EtcdData>) -> Choice {
    let voters = voters(me);

    // Each voter counts once, even if it has responded at several URLs. Learners do not count.
    let responded = others.filter(|other| other.cluster == me.cluster).chain([me]);
    let responded: BTreeMap<u64, &EtcdData> = responded.map(|etcd| (etcd.member, etcd)).collect();
    let responded: Vec<&EtcdData> =
        responded.into_values().filter(|etcd| voters.contains(&etcd.member)).collect();
    let majority = voters.len() / 2 + 1;

    let followers = responded.iter().filter(|etcd| etcd.source == me.member).count();
    if me.source == me.member && followers >= majority {
        return Choice::Bootstrap;
    }

    // A `source` of 0 means that the node follows no member yet. A node may switch if it follows no other member, or
    // if the member that it follows has withdrawn by following a third one.
    let has_withdrawn =
        |etcd: &&EtcdData| etcd.member == me.source && ![0, etcd.member].contains(&etcd.source);
    let is_free = [0, me.member].contains(&me.source) || responded.iter().any(has_withdrawn);

    // Only the newest log of a majority is certain to have every committed entry.
    let newest = responded.iter().max_by_key(|etcd| (etcd.term, etcd.index, etcd.member));
    match newest.filter(|newest| is_free && responded.len() >= majority && newest.member != me.source) {
        Some(newest) => Choice::Follow(newest.member),
        None => Choice::Wait,
    }
}

impl Bootstrap {
    /// Takes the next step towards a cluster with etcd's data. Returns what it has to wait for, if anything.
    pub(crate) async fn continue_etcd(&self, etcd: &EtcdData) -> Result<Option<String>, Exit> {
        let local = &*self.local;
        let hellos = ask_all(local, &urls(etcd, &local.config.peers)).await;
        let me = local.identity.lock().incarnation;

        let is_copy = |hello: &Hello| {
            let theirs = hello.etcd.as_ref().map(|theirs| (theirs.cluster, theirs.member));
            theirs == Some((etcd.cluster, etcd.member)) && hello.response.incarnation != me
        };
        if let Some((url, _)) = responded(&hellos).find(|(_, hello)| is_copy(hello)) {
            return Err(Exit::Failed(format!(
                "the node at {url} has the data of the same member of etcd: give each node the directory of its own member"
            )));
        }

        let bootstrapped = responded(&hellos)
            .find_map(|(url, hello)| Some((url, hello.response.bootstrapped.as_ref()?.cluster)));
        if let Some((url, cluster)) = bootstrapped {
            return self.join_source(etcd, &hellos, url, cluster).await;
        }

        match choose(etcd, responded(&hellos).filter_map(|(_, hello)| hello.etcd.as_ref())) {
            Choice::Wait => Ok(Some(describe_wait(etcd, &hellos))),
            Choice::Follow(source) => self.change(EtcdData { source, ..etcd.clone() }).map(|()| None),
            Choice::Bootstrap => {
                let members = etcd.members.clone().map(|members| with_addresses(members, etcd, &hellos, me));
                self.change(EtcdData { members, founds: true, ..etcd.clone() })?;
                // The next boot finds `founds` in the identity, and converts the data before it opens the directory.
                Err(Exit::StartAfresh)
            }
        }
    }

    fn change(&self, etcd: EtcdData) -> Result<(), Exit> {
        self.local.change_identity(|identity| identity.etcd = Some(etcd)).map_err(Exit::failed)
    }

    async fn join_source(
        &self,
        etcd: &EtcdData,
        hellos: &Hellos,
        url: &str,
        cluster: ClusterId,
    ) -> Result<Option<String>, Exit> {
        if cluster.0 != etcd.cluster {
            return Ok(Some(format!(
                "waiting: the node at {url} belongs to cluster {cluster}, and not to the cluster of the etcd that this node takes over"
            )));
        }

        let mut known = responded(hellos).filter_map(|(_, hello)| hello.etcd.as_ref());
        if known.any(|theirs| theirs.founds && theirs.index < etcd.committed) {
            return Err(Exit::Failed(format!(
                "this node's etcd has committed writes that the new cluster lacks, because etcd has run after the cluster took its data over. {ETCD_HAS_MORE}"
            )));
        }

        match join::ask(&self.local, cluster, hellos).await? {
            join::JoinOutcome::Accepted(member) => {
                self.persist_join(cluster, member, None).await.map(|()| None).map_err(Exit::failed)
            }
            join::JoinOutcome::Wait(why) => Ok(Some(why)),
        }
    }
}

/// The candidate addresses of the other members: their peer URLs in etcd, and those in the settings.
fn urls(etcd: &EtcdData, peers: &[String]) -> Vec<String> {
    let members = etcd.members.iter().flat_map(|members| &members.members);
    let others = members.filter(|member| member.id != etcd.member).map(|member| member.url.clone());
    let urls: BTreeSet<String> = others.chain(peers.iter().cloned()).collect();
    urls.into_iter().collect()
}

fn describe_wait(etcd: &EtcdData, hellos: &Hellos) -> String {
    match etcd.source {
        source if ![0, etcd.member].contains(&source) => {
            format!("waiting for member {source:x} of etcd, which has the newest data. {ETCD_MEMBER_LOST}")
        }
        _ if hellos.iter().all(|(_, hello)| hello.is_ok()) => {
            "waiting for the other nodes to agree".to_owned()
        }
        _ => format!(
            "{}. A node bootstraps the cluster once a majority of etcd's members have started as nodes",
            describe_missing_peers(&responses(hellos))
        ),
    }
}

/// Updates the membership with the URLs at which the nodes have reached each other.
fn with_addresses(
    mut membership: Membership,
    etcd: &EtcdData,
    hellos: &Hellos,
    me: Incarnation,
) -> Membership {
    let mut found = BTreeMap::new();
    for (url, hello) in responded(hellos) {
        found.extend(hello.etcd.as_ref().map(|theirs| (theirs.member, url.clone())));
        let mine = hello.response.knows.iter().find(|known| known.incarnation == me);
        found.extend(mine.map(|known| (etcd.member, known.url.clone())));
    }

    for member in &mut membership.members {
        member.url = found.remove(&member.id).unwrap_or_else(|| std::mem::take(&mut member.url));
    }
    membership
}

#[cfg(test)]
mod tests {
    use super::*;
    use bellwether_base::proto::log::VoterSet;

    const NODES: usize = 3;

    /// The members 1 to 3. Each has a newer log than the one before it.
    #[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
    struct World {
        /// The member that each node follows, or 0. This is on disk.
        follows: [u64; NODES],
        founds: [bool; NODES],
        /// The responses in this round: the member that each other node follows.
        responded: [[Option<u64>; NODES]; NODES],
    }

    fn etcd(node: usize, source: u64) -> EtcdData {
        let member = node as u64 + 1;
        let members =
            Membership { configs: vec![VoterSet { voters: vec![1, 2, 3] }], ..Membership::default() };
        EtcdData { cluster: 9, member, index: member, members: Some(members), source, ..EtcdData::default() }
    }

    /// `node` acts on its responses, and begins a new round.
    fn act(world: &World, node: usize) -> World {
        let others = (0..NODES).filter_map(|other| Some(etcd(other, world.responded[node][other]?)));
        let others: Vec<EtcdData> = others.collect();
        let mut next = world.clone();
        next.responded[node] = Default::default();
        match choose(&etcd(node, world.follows[node]), others.iter()) {
            Choice::Wait => {}
            Choice::Follow(source) => {
                assert!(source > node as u64, "member {source} lacks entries of node {node}");
                next.follows[node] = source;
            }
            Choice::Bootstrap => next.founds[node] = true,
        }
        next
    }

    fn ask(world: &World, node: usize, other: usize) -> World {
        let mut next = world.clone();
        next.responded[node][other] = Some(world.follows[other]);
        next
    }

    /// Everything that can happen next. A crash forgets the responses, and so does an action.
    fn successors(world: &World) -> Vec<World> {
        let running = (0..NODES).filter(|node| !world.founds[*node]);
        let next = running.flat_map(|node| {
            let others = (0..NODES).filter(move |other| *other != node && !world.founds[*other]);
            others.map(move |other| ask(world, node, other)).chain([act(world, node)])
        });
        next.collect()
    }

    /// Whether a member bootstraps the cluster if all nodes continue without a crash.
    fn eventually_bootstraps(mut world: World) -> bool {
        for _ in 0..4 {
            for node in 0..NODES {
                for other in (0..NODES).filter(|other| *other != node) {
                    world = ask(&world, node, other);
                }
                world = act(&world, node);
                if world.founds.contains(&true) {
                    return true;
                }
            }
        }
        false
    }

    #[test]
    fn one_member_bootstraps_the_cluster_in_any_order_of_events() {
        let mut seen = BTreeSet::from([World::default()]);
        let mut frontier: Vec<World> = seen.iter().cloned().collect();
        let mut sources = BTreeSet::new();
        while let Some(world) = frontier.pop() {
            let bootstrapping: Vec<usize> = (0..NODES).filter(|node| world.founds[*node]).collect();
            assert!(bootstrapping.len() <= 1, "two clusters, while the nodes follow {:?}", world.follows);
            sources.extend(bootstrapping.iter().copied());
            assert!(
                !bootstrapping.is_empty() || eventually_bootstraps(world.clone()),
                "stuck at {:?}",
                world.follows
            );
            frontier.extend(successors(&world).into_iter().filter(|next| seen.insert(next.clone())));
        }
        assert_eq!(sources, [1, 2].into(), "the oldest log has no majority");
    }

    #[test]
    fn a_member_alone_and_learners_wait() {
        assert_eq!(choose(&etcd(2, 0), [].into_iter()), Choice::Wait);
        assert_eq!(
            choose(&etcd(2, 3), [&etcd(2, 3), &etcd(2, 3)].into_iter()),
            Choice::Wait,
            "one node, not three"
        );
        let learner = EtcdData { member: 4, index: 9, ..etcd(0, 0) };
        assert_eq!(choose(&etcd(0, 0), [&learner].into_iter()), Choice::Wait);
        assert_eq!(choose(&etcd(0, 0), [&learner, &etcd(1, 0)].into_iter()), Choice::Follow(2));
    }
}
