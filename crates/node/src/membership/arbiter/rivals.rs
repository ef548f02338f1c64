//! Decides whether another cluster is a rival, and which of the two may serve.
//!
//! A cluster *names* the nodes at the addresses in its settings and its membership. Two clusters that name each other
//! are *rivals*. Both compute the same [`rank`] from each other's reports, so they need no negotiation: the loser stops
//! at once, and the winner starts only after that. If only one names the other, they are *neighbours*, and both serve.

use std::cmp::{Ordering, Reverse};
use std::collections::BTreeSet;
use std::iter::zip;

use bellwether_base::proto::data::{self as pb, Departure, Yield};
use bellwether_base::types::ClusterId;

use super::planted::{PlantedBug, is_planted};
use super::report::count_voters;
use super::{Link, Report, Round, Stance, State};

/// The properties of a cluster that count in its rank.
#[derive(Clone, Debug)]
pub(crate) struct Strength {
    cluster: ClusterId,
    /// The voters that respond.
    size: usize,
    pub has_quorum: bool,
    pub is_serving: bool,
    is_alone: bool,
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
            is_alone: nodes[0].is_alone(),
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
        Ordering::Equal => a.is_serving.cmp(&b.is_serving).then(b.is_alone.cmp(&a.is_alone)),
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

/// The nodes of another cluster that respond to this node.
pub(crate) struct OtherCluster<'a> {
    pub nodes: Vec<&'a Report>,
    links: Vec<Link>,
    pub strength: Strength,
    /// Whether this node's cluster names it, and the other way round.
    pub is_named: bool,
    pub names_us: bool,
    stood_in: bool,
}

impl OtherCluster<'_> {
    fn has_seen(&self, me: &Report) -> bool {
        self.nodes.iter().all(|node| node.stance.seen.contains(&me.member))
    }

    /// Carries over what has been recorded. A winner that has not found this node yet, or that stood in and has grown
    /// since, is still the winner.
    fn recall(&mut self, me: &Report, earlier: Option<&Yield>) {
        let is_in_place = |(node, link): (&&Report, &Link)| {
            !node.has_peers && link.member.is_some() && link.called_as.is_none()
        };
        let earlier = earlier.filter(|it| it.cluster == self.strength.cluster.0);
        self.stood_in = earlier
            .filter(|it| it.is_mutual)
            .map_or(zip(&self.nodes, &self.links).any(is_in_place), |it| it.stood_in);
        self.names_us |= earlier.is_some_and(|it| self.stood_in || (it.is_mutual && !self.has_seen(me)));
    }

    fn loses_to(&self, own: &Strength) -> bool {
        let rank = rank(own, &self.strength);
        self.names_us && (rank.is_gt() || (rank.is_eq() && is_planted(PlantedBug::TieIgnored)))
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
            is_mutual: self.names_us,
            stood_in: self.stood_in,
        }
    }
}

/// Whether `node` names one of the nodes in `own`, of which this node is the first.
fn names_one_of(own: &[&Report], node: &Report, link: &Link) -> bool {
    let Stance { seen, named, rivals, .. } = &node.stance;
    let has_said_so = named.iter().chain(rivals).any(|id| own.iter().any(|it| it.member == *id));
    has_said_so || (!seen.contains(&own[0].member) && link.is_configured_by(node))
}

/// Whether this node has taken a place in the cluster of `node`, and has no address outside it. That counts as naming
/// it, because the first node of a cluster has no `PEERS`, and a restore forgets the members.
///
/// `is_new` if this node has only just bootstrapped, and so could not have been called while it was empty.
fn stands_in(me: &Report, node: &Report, link: &Link, round: &Round, is_new: bool) -> bool {
    let is_inside = link.expected_by(node) == Some(&me.name) && round.configured.is_subset(&node.member_urls);
    let was_empty = is_new
        || Strength::of(&[me]).is_contained_in(&Strength::of(&[node]))
        || me.stance.named.contains(&node.member)
        || me.stance.yields_to == Some(node.cluster);
    let listens = me.is_alone() && was_empty && node.contents.has_data && link.is_configured_by(node);
    (is_inside || listens) && !is_planted(PlantedBug::CallersIgnored)
}

pub(crate) enum Contest {
    /// This cluster outranks all rivals that respond, of which there may be none.
    Win,
    /// This rival wins for now, or the evidence does not decide.
    Hold(Yield),
    /// This rival has a quorum, and would win even if all members of this node's cluster responded.
    Yield(Yield),
    /// A rival serves all that this node has.
    Depart(Departure),
}

pub(crate) struct Rivals<'a> {
    /// This node, and then the other members that respond.
    pub own: Vec<&'a Report>,
    strength: Strength,
    /// The strongest comes first.
    pub all: Vec<OtherCluster<'a>>,
    pub neighbours: Vec<OtherCluster<'a>>,
}

impl<'a> Rivals<'a> {
    /// Also writes into `stance` what the other nodes need to come to the same result.
    pub(crate) fn find(
        own: Vec<&'a Report>,
        round: &'a Round,
        earlier: Option<&Yield>,
        is_new: bool,
        stance: &mut Stance,
    ) -> Self {
        let (me, strength) = (own[0], Strength::of(&own));
        let strangers = round.peers.iter().filter(|(peer, _)| peer.cluster != me.cluster);
        let named = strangers
            .clone()
            .filter(|(it, link)| link.is_configured() || stands_in(me, it, link, round, is_new));
        stance.named = named.map(|(peer, _)| peer.member).collect();
        stance.seen = strangers.clone().map(|(peer, _)| peer.member).collect();
        (stance.side_size, stance.side_has_quorum) = count_voters(&own);

        let (mut all, mut neighbours) = (Vec::new(), Vec::new());
        for cluster in BTreeSet::from_iter(strangers.clone().map(|(peer, _)| peer.cluster)) {
            let mut found = strangers.clone().filter(|(peer, _)| peer.cluster == cluster);
            let (nodes, links): (Vec<_>, _) = found.clone().map(|(peer, link)| (peer, *link)).unzip();
            let mut named = own[1..].iter().flat_map(|it| &it.stance.named).chain(&stance.named);
            let is_named =
                named.any(|id| nodes.iter().any(|it| it.member == *id || it.members.contains_key(id)));
            let names_us = found.any(|(peer, link)| names_one_of(&own, peer, link));
            let mut other = OtherCluster {
                strength: Strength::of(&nodes),
                nodes,
                links,
                is_named,
                names_us,
                stood_in: false,
            };
            other.recall(me, earlier);
            other.names_us |= is_planted(PlantedBug::OneSideSuffices);

            // A single node with nothing of its own follows its settings, like one with an empty directory.
            let follows = me.members.len() == 1
                && strength.is_contained_in(&other.strength)
                && (other.strength.is_serving || !other.strength.is_contained_in(&strength));
            if is_named && (other.names_us || follows) {
                all.push(other);
            } else if is_named || names_us {
                neighbours.push(other);
            }
        }

        all.sort_by_key(|OtherCluster { strength: it, .. }| Reverse((it.is_serving, it.has_data, it.size)));
        stance.rivals = all.iter().flat_map(|rival| &rival.nodes).map(|node| node.member).collect();
        assert!(stance.rivals.is_subset(&stance.seen), "a rival has been seen");
        Self { own, strength, all, neighbours }
    }

    pub(crate) fn contest(&self, may_be_new: bool) -> Contest {
        let me = self.own[0];
        let Some(rival) = self.all.iter().find(|rival| !rival.loses_to(&self.strength)) else {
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
            let is_expected =
                zip(&rival.nodes, &rival.links).any(|(it, link)| link.expected_by(it) == Some(&me.name));
            let is_one_restore = self.strength.backup.is_some() && rival.nodes[0].members.len() == 1;
            let is_meant = rival.links.iter().any(Link::is_configured)
                || (!me.has_peers && (is_expected || is_one_restore));
            // Data that the rival contains comes from the same backup.
            let is_invited =
                (rival.names_us || may_be_new || self.strength.has_data) && is_meant && is_name_free;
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
        match rival.strength.has_quorum && rank(&complete, &rival.strength).is_lt() {
            true => Contest::Yield(rival.to_yield()),
            false => Contest::Hold(rival.to_yield()),
        }
    }

    /// Whether an earlier rival has left all its addresses, or one of the two no longer names the other.
    pub(crate) fn is_gone(&self, earlier: &Yield, round: &Round) -> bool {
        let cluster = ClusterId(earlier.cluster);
        let mut silent = earlier.nodes.iter().filter(|node| round.silent.contains(&node.url));
        let may_return = silent.any(|node| round.configured.contains(&node.url) || node.called_as != 0);
        self.neighbours.iter().any(|it| it.strength.cluster == cluster)
            || !(self.responds(cluster) || may_return)
    }

    pub(crate) fn responds(&self, cluster: ClusterId) -> bool {
        self.all.iter().any(|rival| rival.strength.cluster == cluster)
    }

    /// A cluster that does not respond to this node, and to which another voter has yielded.
    pub(crate) fn absent_winner(&self) -> Option<ClusterId> {
        let voters = self.own[1..].iter().filter(|it| it.is_voter());
        voters.filter_map(|it| it.stance.yields_to).find(|cluster| !self.responds(*cluster))
    }

    /// Whether a rival could acknowledge a write now, or a neighbour may yet turn out to be a rival. A cluster that
    /// has not seen this node may never do so, and counts only while this node `is_within_timeout`.
    pub(crate) fn may_acknowledge(&self, is_within_timeout: bool) -> bool {
        let me = self.own[0];
        let is_open = |node: &&Report| {
            let is_aware = self.own.iter().any(|it| node.stance.rivals.contains(&it.member));
            matches!(node.stance.state, State::Serving | State::Checking) && (is_aware || is_within_timeout)
        };
        self.all.iter().any(|rival| rival.strength.has_quorum && rival.nodes.iter().any(is_open))
            || (is_within_timeout && self.neighbours.iter().any(|it| it.is_named && !it.has_seen(me)))
    }
}
