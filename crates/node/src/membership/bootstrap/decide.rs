//! Decides the next step of a node without a cluster, as a pure function of its own state and its peers' responses.

use std::collections::{BTreeMap, BTreeSet};

use bellwether_base::types::{ClusterId, Incarnation, MemberName};

use super::initial_cluster::{InitialCluster, InitialMember};

/// The bootstrap state of this node.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct LocalState {
    pub name: MemberName,
    pub incarnation: Incarnation,
    pub advertise: Option<String>,
    /// The initial cluster that this node has persisted.
    pub recorded: Option<InitialCluster>,
    /// The initial clusters that this node has permanently rejected.
    pub refused: BTreeSet<ClusterId>,
    /// The peers that this node had discovered before the current round.
    pub known_before: BTreeSet<Incarnation>,
    /// The address of a node without peers.
    pub own_url: String,
    /// The node was started to join a cluster, and never bootstraps one.
    pub joins: bool,
    /// The node may join a cluster that does not list its name. `joins` implies this, but it may also hold for an
    /// initial member.
    pub may_be_new: bool,
}

/// The node that responded at a peer URL.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct DiscoveredPeer {
    pub url: String,
    pub name: MemberName,
    pub incarnation: Incarnation,
}

/// A peer's response to a hello.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct PeerResponse {
    pub name: MemberName,
    pub incarnation: Incarnation,
    pub advertise: Option<String>,
    /// The number of URLs in the peer's `PEERS`. `knows` lists the nodes that it has discovered at them so far.
    pub peers: usize,
    pub knows: Vec<DiscoveredPeer>,
    pub recorded: Option<InitialCluster>,
    pub refused: BTreeSet<ClusterId>,
    /// The peer's cluster and its current members, once the peer has bootstrapped or joined it.
    pub bootstrapped: Option<BootstrappedCluster>,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct BootstrappedCluster {
    pub cluster: ClusterId,
    pub members: Vec<(MemberName, Incarnation)>,
}

/// The reason why a hello has failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum NoResponse {
    /// Nothing responds at the URL, or not in time.
    Silent,
    /// A process listens there and refuses this node. The string continues a sentence that starts with the URL, and
    /// gives the cause and the fix.
    Refused(String),
}

/// All peer URLs, in the order of `PEERS`, each with its response.
pub(crate) type PeerResponses = [(String, Result<PeerResponse, NoResponse>)];

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Step {
    /// Run another round. The string says what the node is waiting for.
    Wait(String),
    /// Persist this initial cluster, and permanently reject the one in `refuse`, if any.
    Record { set: InitialCluster, refuse: Option<ClusterId> },
    /// Seed the log with the recorded set and start.
    Bootstrap,
    /// Send a join request to the leader, because the cluster lists this name under another incarnation, or this node
    /// was started to join it. The node rejects nothing until a leader accepts it, because the members that
    /// bootstrapped that cluster may still abandon it.
    Join(ClusterId),
    /// The settings cannot work. The string says how to fix them.
    Fail(String),
}

pub(crate) fn decide(me: &LocalState, responses: &PeerResponses) -> Step {
    let responded: Vec<(&str, &PeerResponse)> = responses
        .iter()
        .filter_map(|(url, response)| Some((url.as_str(), response.as_ref().ok()?)))
        // All nodes may have the same `JOIN`, whether or not they know their own addresses.
        .filter(|(_, response)| !me.joins || response.incarnation != me.incarnation)
        .collect();
    if let Some(mistake) = find_name_conflict(me, &responded) {
        return Step::Fail(mistake);
    }
    if let Some(step) = follow_existing_cluster(me, &responded) {
        return step;
    }

    if me.joins {
        let urls: Vec<&str> = responses.iter().map(|(url, _)| url.as_str()).collect();
        let waits = match urls.is_empty() {
            true => "waiting: the settings name no other member, so there is no cluster to join".to_owned(),
            false => format!("waiting for a cluster to join at {}", urls.join(" or ")),
        };
        return Step::Wait([vec![waits], refusals(responses)].concat().join(". "));
    }

    // Bootstrapping needs every peer, because all nodes must compute the same initial cluster.
    if responded.len() < responses.len() {
        return Step::Wait(describe_missing_peers(responses));
    }
    if let Some(mistake) = find_peer_list_mismatch(me, &responded) {
        return Step::Fail(mistake);
    }
    match initial_cluster(me, &responded) {
        Ok(set) => agree(me, set, &responded),
        Err(unknown) => Step::Wait(unknown),
    }
}

/// Says which peers do not respond, and which ones refuse this node.
pub(crate) fn describe_missing_peers(responses: &PeerResponses) -> String {
    let silent = responses.iter().filter(|(_, response)| matches!(response, Err(NoResponse::Silent)));
    let silent: Vec<&str> = silent.map(|(url, _)| url.as_str()).collect();
    let refusals = refusals(responses).join(". ");
    match (silent.is_empty(), refusals.is_empty()) {
        (true, _) => format!("waiting: {refusals}"),
        (false, true) => format!("waiting for {} to answer", silent.join(" and ")),
        (false, false) => format!("waiting for {} to answer. {refusals}", silent.join(" and ")),
    }
}

/// A sentence about each peer that refuses this node.
fn refusals(responses: &PeerResponses) -> Vec<String> {
    let refusal = |(url, response): &(String, Result<PeerResponse, NoResponse>)| match response {
        Err(NoResponse::Refused(why)) => Some(format!("{url} {why}")),
        _ => None,
    };
    responses.iter().filter_map(refusal).collect()
}

/// Detects two nodes with the same name, or a peer URL that leads to this node itself.
fn find_name_conflict(me: &LocalState, responded: &[(&str, &PeerResponse)]) -> Option<String> {
    let mut seen: BTreeMap<&MemberName, &str> = BTreeMap::new();
    for (url, response) in responded {
        if response.incarnation == me.incarnation {
            return Some(format!(
                "the peer URL {url} belongs to this node itself, or to a copy of its data directory: list only the other nodes in PEERS, and give each node its own DATA_DIR"
            ));
        }
        if response.name == me.name && response.bootstrapped.is_none() {
            return Some(format!(
                "the node at {url} has the name {}, too: give each node its own NODE_ID",
                me.name
            ));
        }
        if let Some(other) = seen.insert(&response.name, url) {
            return Some(format!(
                "{other} and {url} both have the name {}: list each node once in PEERS, and give each its own NODE_ID",
                response.name
            ));
        }
    }
    None
}

/// If a peer already has a cluster, decides whether this node bootstraps the same one, joins it, waits or fails.
fn follow_existing_cluster(me: &LocalState, responded: &[(&str, &PeerResponse)]) -> Option<Step> {
    let bootstrapped =
        responded.iter().filter_map(|(url, response)| Some((*url, response.bootstrapped.as_ref()?)));
    // An initial cluster that this node has rejected can never have a majority, as its other members will find out.
    let bootstrapped: Vec<_> =
        bootstrapped.filter(|(_, bootstrapped)| !me.refused.contains(&bootstrapped.cluster)).collect();
    let recorded = me.recorded.as_ref().map(InitialCluster::cluster);
    if bootstrapped.iter().any(|(_, bootstrapped)| Some(bootstrapped.cluster) == recorded) {
        return Some(Step::Bootstrap);
    }

    let (url, first) = *bootstrapped.first()?;
    if let Some((other, _)) = bootstrapped.iter().find(|(_, other)| other.cluster != first.cluster) {
        // One of the two may be about to be abandoned. If both are live, only an operator can resolve this.
        return Some(Step::Wait(format!(
            "waiting: {url} and {other} belong to different clusters; if this does not change, check PEERS on this node and on the other two"
        )));
    }
    if me.may_be_new || first.members.iter().any(|(name, _)| *name == me.name) {
        return Some(Step::Join(first.cluster));
    }
    let names: Vec<&str> = first.members.iter().map(|(name, _)| name.as_str()).collect();
    Some(Step::Fail(format!(
        "the cluster at {url} has no member {}; its members are {}. To add this node as a new member, start it with --join {url} instead of PEERS",
        me.name,
        names.join(", ")
    )))
}

/// Detects peers whose `PEERS` lists other nodes than this node's.
fn find_peer_list_mismatch(me: &LocalState, responded: &[(&str, &PeerResponse)]) -> Option<String> {
    let ours: BTreeSet<Incarnation> =
        responded.iter().map(|(_, response)| response.incarnation).chain([me.incarnation]).collect();
    for (url, response) in responded {
        let theirs: BTreeSet<Incarnation> =
            response.knows.iter().map(|known| known.incarnation).chain([response.incarnation]).collect();
        // A different number of peers is a misconfiguration. A peer that is not discovered yet, or is known under an
        // old incarnation, is not.
        if response.peers + 1 != ours.len() {
            return Some(format!(
                "{} at {url} lists {} peers, this node {}: PEERS on every node must list all other nodes",
                response.name,
                response.peers,
                responded.len()
            ));
        }
        if response.knows.len() == response.peers && !theirs.contains(&me.incarnation) {
            let knows_my_name = response.knows.iter().any(|known| known.name == me.name);
            if !knows_my_name {
                return Some(format!(
                    "{} at {url} does not list this node in its PEERS: PEERS on every node must list all other nodes",
                    response.name
                ));
            }
        }
    }
    None
}

/// Computes the initial cluster. All nodes get the same result from the same responses.
fn initial_cluster(me: &LocalState, responded: &[(&str, &PeerResponse)]) -> Result<InitialCluster, String> {
    // The incarnation and the advertised address of each node, by name.
    let mut nodes: BTreeMap<&MemberName, (Incarnation, Option<&String>)> = responded
        .iter()
        .map(|(_, response)| (&response.name, (response.incarnation, response.advertise.as_ref())))
        .collect();
    nodes.insert(&me.name, (me.incarnation, me.advertise.as_ref()));
    let names: Vec<&MemberName> = nodes.keys().copied().collect();

    let mut initial_members = Vec::with_capacity(names.len());
    for (name, (incarnation, advertise)) in &nodes {
        let url = match (advertise, names.iter().find(|other| *other != name)) {
            (Some(url), _) => (*url).clone(),
            (None, Some(witness)) => reached_by(me, responded, witness, *incarnation)
                .ok_or_else(|| format!("waiting: {witness} has not reached {name} yet"))?,
            (None, None) => me.own_url.clone(),
        };
        initial_members.push(InitialMember { name: (*name).clone(), incarnation: *incarnation, url });
    }
    let set = InitialCluster::new(initial_members);
    assert!(set.names(me.incarnation), "a node is a member of the initial cluster that it computes");
    Ok(set)
}

/// The URL by which `witness` reaches the node with that incarnation.
fn reached_by(
    me: &LocalState,
    responded: &[(&str, &PeerResponse)],
    witness: &MemberName,
    target: Incarnation,
) -> Option<String> {
    if *witness == me.name {
        let found = responded.iter().find(|(_, response)| response.incarnation == target);
        return found.map(|(url, _)| (*url).to_owned());
    }
    let (_, response) = responded.iter().find(|(_, response)| response.name == *witness)?;
    response.knows.iter().find(|known| known.incarnation == target).map(|known| known.url.clone())
}

/// Decides whether to record the initial cluster, replace it or bootstrap it. All peers have responded, and none has a
/// cluster yet.
fn agree(me: &LocalState, set: InitialCluster, responded: &[(&str, &PeerResponse)]) -> Step {
    match &me.recorded {
        None if me.refused.contains(&set.cluster()) => Step::Wait(
            "waiting for a new initial cluster, because this node has given up the current one".to_owned(),
        ),
        None => Step::Record { set, refuse: None },
        Some(recorded) if *recorded == set => {
            let undecided: Vec<&str> = responded
                .iter()
                .filter(|(_, response)| response.recorded.as_ref() != Some(&set))
                .map(|(_, response)| response.name.as_str())
                .collect();
            match undecided.is_empty() {
                true => Step::Bootstrap,
                false => Step::Wait(format!(
                    "waiting for {} to agree on the initial cluster",
                    undecided.join(" and ")
                )),
            }
        }
        Some(recorded) if me.refused.contains(&set.cluster()) => Step::Wait(format!(
            "waiting: the initial membership of cluster {} was given up",
            recorded.cluster()
        )),
        // A new incarnation appeared during this round. The other responses may predate the death of the old
        // incarnation, with which those peers may have bootstrapped since, so only the next round counts.
        Some(recorded) if has_new_incarnation_this_round(me, recorded, &set) => Step::Wait(
            "an initial member returned with an empty directory; asking all nodes again".to_owned(),
        ),
        Some(recorded) => Step::Record { refuse: Some(recorded.cluster()), set },
    }
}

fn has_new_incarnation_this_round(me: &LocalState, recorded: &InitialCluster, set: &InitialCluster) -> bool {
    let new = set
        .iter()
        .map(|initial_member| initial_member.incarnation)
        .filter(|incarnation| !recorded.names(*incarnation));
    new.into_iter().any(|incarnation| !me.known_before.contains(&incarnation))
}

/// For a bootstrapped node whose log holds only the seed entry: whether its initial cluster never had a majority and
/// never can have one, because initial members have rejected it or were wiped. No write can have been acknowledged in
/// such a cluster, so the node may start over.
pub(crate) fn must_abandon(me: &LocalState, set: &InitialCluster, responses: &PeerResponses) -> bool {
    let cluster = set.cluster();
    let answer_of = |initial_member: &InitialMember| {
        responses
            .iter()
            .filter_map(|(_, response)| response.as_ref().ok())
            .find(|response| response.name == initial_member.name)
    };
    let refuses = |initial_member: &InitialMember| {
        answer_of(initial_member).is_some_and(|response| response.refused.contains(&cluster))
    };
    let gone = |initial_member: &InitialMember| {
        answer_of(initial_member).is_some_and(|response| response.incarnation != initial_member.incarnation)
    };
    let majority = set.len() / 2 + 1;

    // A member that rejected this initial cluster never started it, but a wiped member may have. This node has taken
    // part in nothing, so it does not count.
    let may_have_acted = set
        .iter()
        .filter(|initial_member| initial_member.incarnation != me.incarnation && !refuses(initial_member))
        .count();
    let can_act =
        set.iter().filter(|initial_member| !refuses(initial_member) && !gone(initial_member)).count();
    may_have_acted < majority && can_act < majority
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_peer_that_refuses_is_not_reported_as_silent() {
        let silent = |url: &str| (url.to_owned(), Err(NoResponse::Silent));
        let refused =
            |url: &str| (url.to_owned(), Err(NoResponse::Refused("refuses this node: why".to_owned())));
        for (responses, says) in [
            (vec![silent("http://a"), silent("http://b")], "waiting for http://a and http://b to answer"),
            (vec![refused("http://a")], "waiting: http://a refuses this node: why"),
            (
                vec![silent("http://a"), refused("http://b")],
                "waiting for http://a to answer. http://b refuses this node: why",
            ),
        ] {
            assert_eq!(describe_missing_peers(&responses), says);
        }
    }
}
