//! Decides which of two clusters may serve, if their nodes are configured as one.
//!
//! Both sides compute the same [`rank`] from each other's reports, so they need no negotiation. The loser stops at
//! once, and the winner starts only after that. A cluster that does not name the other one never yields to it, so
//! the cluster that names it decides alone ([`rank_unrelated`]).

use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};

use bellwether_base::proto::data::{self as pb, Departure, Yield};
use bellwether_base::types::{ClusterId, MemberId};

use super::planted::{PlantedBug, is_planted};
use super::report::count_voters;
use super::{Link, Report, Round, State};

/// The properties of a cluster that count in its rank.
#[derive(Clone, Debug)]
pub struct Strength {
    cluster: ClusterId,
    /// The voters that respond.
    size: usize,
    pub has_quorum: bool,
    pub is_serving: bool,
    has_data: bool,
    has_writes: bool,
    backup: Option<u64>,
    yields_to: BTreeSet<ClusterId>,
}

impl Strength {
    /// `nodes` belong to one cluster.
    fn of(nodes: &[&Report]) -> Self {
        let (size, has_quorum) = count_voters(nodes);
        let has_quorum = has_quorum || nodes.iter().any(|it| it.stance.side_has_quorum && !it.is_fenced());
        let is_serving = has_quorum && nodes.iter().any(|it| it.stance.state == State::Serving);
        // A cluster that serves has not yielded, whatever a member that returns may remember.
        let yielding = nodes.iter().filter(|it| it.is_voter() && !is_serving);
        Self {
            cluster: nodes[0].cluster,
            size: nodes.iter().map(|it| it.stance.side_size).fold(size, usize::max),
            has_quorum,
            is_serving,
            has_data: nodes.iter().any(|it| it.contents.has_data) || is_planted(PlantedBug::EmptinessIgnored),
            has_writes: nodes.iter().any(|it| it.contents.has_writes),
            backup: nodes.iter().find_map(|it| it.contents.backup),
            yields_to: yielding.filter_map(|it| it.stance.yields_to).collect(),
        }
    }

    /// Whether this cluster has nothing that `other` lacks: it is empty, or an unchanged copy of the same backup.
    fn is_contained_in(&self, other: &Self) -> bool {
        !self.has_data || (!self.has_writes && self.backup.is_some() && self.backup == other.backup)
    }
}

/// `Greater` if `a` may serve, `Less` if `b` may, and `Equal` if the evidence does not decide.
fn rank(a: &Strength, b: &Strength) -> Ordering {
    match (a.is_contained_in(b), b.is_contained_in(a)) {
        // Either will do, so the choice that disturbs fewer nodes and clients wins.
        (true, true) => return (a.size, a.is_serving, a.cluster).cmp(&(b.size, b.is_serving, b.cluster)),
        (true, false) => return Ordering::Less,
        (false, true) => return Ordering::Greater,
        (false, false) => {}
    }

    // An earlier decision stands while its winner restarts.
    let earlier = b.yields_to.contains(&a.cluster).cmp(&a.yields_to.contains(&b.cluster));
    earlier.then(a.has_quorum.cmp(&b.has_quorum)).then_with(|| match a.size.cmp(&b.size) {
        Ordering::Equal => a.is_serving.cmp(&b.is_serving).then(a.has_writes.cmp(&b.has_writes)),
        Ordering::Greater => rank_unequal(a, b),
        Ordering::Less => rank_unequal(b, a).reverse(),
    })
}

/// The larger cluster wins, unless an operator has restored the smaller one while the larger one was down.
fn rank_unequal(larger: &Strength, smaller: &Strength) -> Ordering {
    match smaller.backup.is_some() && !larger.is_serving {
        true if smaller.is_serving => Ordering::Less,
        true if smaller.has_writes => Ordering::Equal,
        _ => Ordering::Greater,
    }
}

/// Like [`rank`], against a cluster that ignores `own`. Its size counts only the nodes that `own` names.
/// One that has just started may yet turn out to name `own`.
fn rank_unrelated(own: &Strength, other: &Strength, has_just_started: bool) -> Ordering {
    let stays = match (own.is_contained_in(other), other.is_contained_in(own)) {
        (true, false) => false,
        (false, true) => true,
        _ => has_just_started || !other.has_quorum || own.size > other.size,
    };
    if stays { Ordering::Greater } else { Ordering::Less }
}

/// The nodes of another cluster that share this node's configuration.
pub struct Rival<'a> {
    pub nodes: Vec<&'a Report>,
    links: Vec<Link>,
    pub strength: Strength,
    /// It has said that it counts this node's cluster as its rival.
    is_aware: bool,
    /// It is aware, or will be, because it calls this node by its own name.
    pub is_related: bool,
}

impl<'a> Rival<'a> {
    fn new(own: &[&Report], found: Vec<(&'a Report, Link)>) -> Self {
        let (nodes, links): (Vec<&Report>, Vec<Link>) = found.into_iter().unzip();
        let is_aware = nodes.iter().any(|node| own.iter().any(|it| node.stance.rivals.contains(&it.member)));
        let is_caller = nodes.iter().zip(&links).any(|(node, link)| calls_by_name(node, link, own[0]));

        let is_related = is_aware || (is_caller && !nodes[0].is_older_version());
        let mut strength = Strength::of(&nodes);
        if !is_related {
            strength.size = nodes.len();
        }
        Self { nodes, links, strength, is_aware, is_related }
    }

    fn rank_of(&self, own: &Strength) -> Ordering {
        let has_just_started = self.nodes.iter().all(|node| node.stance.state == State::Checking);
        let rank = match self.is_related {
            true => rank(own, &self.strength),
            false => rank_unrelated(own, &self.strength, has_just_started),
        };
        if rank.is_eq() && is_planted(PlantedBug::TieIgnored) { Ordering::Greater } else { rank }
    }

    fn to_yield(&self) -> Yield {
        let newest = self.nodes.iter().map(|node| &node.contents).max_by_key(|it| it.revision);
        let newest = newest.expect("a rival has a node");
        let node = |(node, link): (&&Report, &Link)| pb::Rival {
            name: node.name.to_string(),
            url: node.url.clone(),
            called_as: link.called_as.map_or(0, |id| id.0),
        };
        Yield {
            cluster: self.strength.cluster.0,
            nodes: self.nodes.iter().zip(&self.links).map(node).collect(),
            keys: newest.keys,
            revision: newest.revision,
            newest_write_ms: newest.newest_write_ms.unwrap_or_default(),
        }
    }
}

/// Whether `node` has a member with this node's name at this node's address.
fn calls_by_name(node: &Report, link: &Link, me: &Report) -> bool {
    link.called_as.is_some_and(|id| node.members.get(&id) == Some(&me.name))
}

/// Whether two clusters have members of the same names at other addresses. Then they are separate installations, in
/// which a shared address and name are an accident. A restore may have moved to other machines, though.
fn are_separate(me: &Report, node: &Report) -> bool {
    let same_name = me.urls.iter().filter(|(name, _)| **name != me.name && node.urls.contains_key(*name));
    let are_equal: Vec<bool> = same_name.map(|(name, url)| node.urls[name] == *url).collect();
    me.contents.backup.is_none() && !are_equal.is_empty() && !are_equal.contains(&true)
}

/// Whether this node stands in for a part of the cluster of `node`, which has its address but not its name.
///
/// That address may be outdated, so it stops no node that has been there on its own. `is_new` if this node has only
/// just bootstrapped, and so could not have been called in time.
fn is_stand_in(me: &Report, node: &Report, link: &Link, is_new: bool) -> bool {
    let is_contained = Strength::of(&[me]).is_contained_in(&Strength::of(&[node]));
    let is_known = me.stance.rivals.contains(&node.member) || me.stance.yields_to == Some(node.cluster);
    me.members.len() == 1
        && node.contents.has_data
        && link.is_configured_by(node)
        && (is_contained || is_new || is_known)
}

pub enum Contest {
    /// This cluster outranks all rivals that respond, of which there may be none.
    Win,
    /// This rival wins for now, or the evidence does not decide.
    Hold(Yield),
    /// This rival has a quorum, and would win even if all members of this node's cluster responded.
    Yield(Yield),
    /// A rival serves all that this node has.
    Depart(Departure),
}

pub struct Rivals<'a> {
    /// This node, and then the other members that respond.
    own: Vec<&'a Report>,
    strength: Strength,
    /// The strongest comes first.
    pub all: Vec<Rival<'a>>,
}

impl<'a> Rivals<'a> {
    pub fn find(me: &'a Report, members: &[&'a Report], round: &'a Round, is_new: bool) -> Self {
        let own: Vec<&Report> = [me].into_iter().chain(members.iter().copied()).collect();
        let mut clusters: BTreeMap<ClusterId, Vec<(&Report, Link)>> = BTreeMap::new();
        for (peer, link) in round.peers.iter().filter(|(peer, _)| peer.cluster != me.cluster) {
            let is_caller = calls_by_name(peer, link, me) && !are_separate(me, peer);
            let is_called = is_caller || is_stand_in(me, peer, link, is_new);
            if link.is_configured() || (is_called && !is_planted(PlantedBug::CallersIgnored)) {
                let link = Link { called_as: link.called_as.filter(|_| is_caller), ..*link };
                clusters.entry(peer.cluster).or_default().push((peer, link));
            }
        }

        let mut all: Vec<Rival<'_>> = clusters.into_values().map(|found| Rival::new(&own, found)).collect();
        all.sort_by_key(|Rival { strength: it, .. }| {
            std::cmp::Reverse((it.is_serving, it.has_data, it.size))
        });
        Self { strength: Strength::of(&own), own, all }
    }

    pub fn members(&self) -> BTreeSet<MemberId> {
        self.all.iter().flat_map(|rival| &rival.nodes).map(|node| node.member).collect()
    }

    /// The voters that this node itself has found, and whether they are a quorum.
    pub fn own_count(&self) -> (usize, bool) {
        count_voters(&self.own)
    }

    pub fn contest(&self, may_be_new: bool) -> Contest {
        let me = self.own[0];
        let Some(rival) = self.all.iter().find(|rival| rival.rank_of(&self.strength).is_le()) else {
            return Contest::Win;
        };

        if self.strength.is_contained_in(&rival.strength) {
            // This node was held before it read these reports, so it has acknowledged nothing since. And the rival
            // cannot be departing for this node at the same time, because it was serving then.
            let is_settled = me.stance.state == State::Held
                && me.contents.applied >= me.contents.last.map_or(0, |last| last.index)
                && rival.nodes.iter().any(|node| node.stance.state == State::Serving);
            let is_name_free = rival.nodes.iter().all(|node| node.name != me.name);
            // An address in the rival's settings alone does not prove that this node is meant to be its member.
            let is_meant = self.strength.backup.is_some()
                || rival.links.iter().any(|link| link.is_configured() || link.called_as.is_some());
            let is_invited = (rival.is_related || may_be_new) && is_meant && is_name_free;
            return match is_settled && is_invited {
                true => Contest::Depart(Departure {
                    urls: rival.nodes.iter().map(|node| node.url.clone()).collect(),
                    avoids: me.cluster.0,
                    keeps_data: me.contents.has_data,
                    ..Departure::default()
                }),
                false => Contest::Hold(rival.to_yield()),
            };
        }

        // The order in which the members start must not decide. The rival may serve as soon as it sees this node
        // held, so the record must not wait until it does.
        let complete =
            Strength { size: me.voters.len(), has_quorum: true, is_serving: false, ..self.strength.clone() };
        match rival.is_related && rival.strength.has_quorum && rank(&complete, &rival.strength).is_lt() {
            true => Contest::Yield(rival.to_yield()),
            false => Contest::Hold(rival.to_yield()),
        }
    }

    /// Whether an earlier rival has left all its addresses, or this node no longer names them.
    pub fn is_gone(&self, earlier: &Yield, round: &Round) -> bool {
        let is_silent = |node: &pb::Rival| {
            round.silent.get(&node.url).is_some_and(|link| link.is_configured() || node.called_as != 0)
        };
        !self.responds(ClusterId(earlier.cluster)) && !earlier.nodes.iter().any(is_silent)
    }

    pub fn responds(&self, cluster: ClusterId) -> bool {
        self.all.iter().any(|rival| rival.strength.cluster == cluster)
    }

    /// A cluster that does not respond to this node, and to which another voter has yielded.
    pub fn absent_winner(&self) -> Option<ClusterId> {
        let voters = self.own[1..].iter().filter(|it| it.is_voter());
        voters.filter_map(|it| it.stance.yields_to).find(|cluster| !self.responds(*cluster))
    }

    /// Whether a rival could acknowledge a write now. One that has not noticed this node may never do so, and
    /// counts only while this node `is_within_timeout`.
    pub fn may_acknowledge(&self, is_within_timeout: bool) -> bool {
        self.all.iter().any(|rival| {
            let is_open =
                rival.nodes.iter().any(|it| matches!(it.stance.state, State::Serving | State::Checking));
            is_open && rival.strength.has_quorum && (rival.is_aware || is_within_timeout)
        })
    }
}
