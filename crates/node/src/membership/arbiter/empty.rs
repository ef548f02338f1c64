//! Decides for a node without a cluster whether it joins one, and which, or may bootstrap one.
//!
//! Its own settings decide, or the choice by which it has left its last cluster. Only a node without `PEERS` and `JOIN`
//! joins a cluster that calls it. `bootstrap::decide` agrees on a new cluster, unless that would hide data.

use std::time::Duration;

use bellwether_base::advice::RESTORE_KEPT_DATA;
use bellwether_base::proto::data::Departure;
use bellwether_base::types::ClusterId;

use super::planted::{PlantedBug, is_planted};
use super::{Arbiter, Link, Report, State};
use crate::membership::bootstrap::decide::{self, LocalState, NoResponse, PeerResponse, Step};
use crate::membership::bootstrap::initial_cluster::InitialCluster;

/// The time in which a running cluster calls an address whose port has just opened. A removed member gets no
/// heartbeats, so this is longer than the pause between two rounds of the guard.
const CALL_TIMEOUT: Duration = Duration::from_millis(750);
/// The time in which a running node asks all addresses in its settings at least twice.
const INVITATION_TIMEOUT: Duration = Duration::from_millis(1500);

pub(crate) struct EmptyNode {
    pub me: LocalState,
    /// The way in which this directory has left its last cluster.
    pub departure: Option<Departure>,
    /// The subdirectories in which it keeps the data of former members.
    pub kept: Vec<String>,
    /// Whether its settings are those of a node that other machines reach.
    pub is_exposed: bool,
    pub uptime: Duration,
}

/// The result of a hello to one address.
#[derive(Clone)]
pub(crate) struct ProbeResult {
    pub url: String,
    pub link: Link,
    pub response: Result<PeerResponse, NoResponse>,
    /// Present if the node there has a cluster.
    pub report: Option<Report>,
    pub kept: Vec<String>,
}

impl Arbiter {
    /// Decides for a node without a cluster.
    pub(crate) fn on_search(empty_node: &EmptyNode, found: &[ProbeResult]) -> Step {
        let EmptyNode { me, departure, .. } = empty_node;
        let is_target =
            |it: &&ProbeResult| departure.as_ref().is_some_and(|departure| departure.urls.contains(&it.url));
        let peers = responses(found.iter().filter(|it| it.link.is_in_settings));

        // The initial members may have begun a moment before this node.
        let recorded = me.recorded.as_ref().map(InitialCluster::cluster);
        if found.iter().any(|it| it.report.as_ref().is_some_and(|report| Some(report.cluster) == recorded)) {
            return decide::decide(me, &peers);
        }

        let listens = peers.is_empty() || is_planted(PlantedBug::CallerBeatsSettings);
        let is_candidate = |it: &&ProbeResult| {
            let Some(report) = &it.report else { return false };
            let knows_me = listens && it.link.expected_by(report) == Some(&me.name);
            let is_avoided = departure.as_ref().is_some_and(|departure| departure.avoids == report.cluster.0);
            let is_linked = it.link.is_in_settings
                || is_target(it)
                || (knows_me && !is_planted(PlantedBug::CallersIgnored));
            is_linked && !is_avoided && !me.refused.contains(&report.cluster)
        };
        let mut candidates: Vec<&ProbeResult> = found.iter().filter(is_candidate).collect();
        if candidates.iter().any(is_target) {
            let chosen: Vec<ClusterId> =
                candidates.iter().copied().filter(is_target).filter_map(cluster_of).collect();
            candidates.retain(|it| cluster_of(it).is_some_and(|cluster| chosen.contains(&cluster)));
        } else if let Some(target) =
            found.iter().filter(is_target).find(|it| it.response.is_err() || it.report.is_some())
        {
            return Step::Wait(format!(
                "waiting for the cluster at {}, which this node is to join. If that is gone for good, start this node with another DATA_DIR",
                target.url
            ));
        }
        if !candidates.is_empty() {
            return join(empty_node, candidates, peers.len());
        }

        match (
            obstacle(empty_node, found),
            decide::decide(me, &peers),
            found.iter().filter(|it| !me.joins || !is_inside(it, found)).find_map(describe_caller),
        ) {
            (Some(why), ..) => Step::Wait(why),
            (None, Step::Wait(why), Some(caller)) => Step::Wait(format!(
                "{why}. If its settings are out of date, this node needs an operator: {caller}"
            )),
            (None, step, _) => step,
        }
    }
}

fn cluster_of(found: &ProbeResult) -> Option<ClusterId> {
    found.report.as_ref().map(|report| report.cluster)
}

fn responses<'a>(
    found: impl Iterator<Item = &'a ProbeResult>,
) -> Vec<(String, Result<PeerResponse, NoResponse>)> {
    found.map(|it| (it.url.clone(), it.response.clone())).collect()
}

fn join(empty_node: &EmptyNode, mut candidates: Vec<&ProbeResult>, peers: usize) -> Step {
    // Clusters that have met have decided among themselves which one serves.
    let is_serving =
        |it: &&ProbeResult| it.report.as_ref().is_some_and(|report| report.stance.state == State::Serving);
    if candidates.iter().any(is_serving) {
        candidates.retain(is_serving);
    }
    // A cluster that does not name this node may only have taken over the address of a peer.
    let calls = |it: &&ProbeResult| it.report.as_ref().is_some_and(|report| it.link.is_configured_by(report));
    let is_called = candidates.iter().any(calls);
    candidates.retain(|it| !is_called || calls(it));
    // Only two entries of `PEERS` for one node are a mistake.
    let member_of = |it: &ProbeResult| it.report.as_ref().map(|report| (report.cluster, report.member));
    candidates.sort_by_key(|it| (member_of(it), !it.link.is_in_settings));
    candidates.dedup_by(|later, first| member_of(later) == member_of(first) && !later.link.is_in_settings);

    // A restore forgets the members, but two nodes that have each other in their settings are meant to be together.
    let mut restored = candidates.iter().filter(|it| it.report.iter().any(|it| it.contents.backup.is_some()));
    let awaits_invitation = restored.clone().count() > 0 && empty_node.uptime < INVITATION_TIMEOUT;
    let is_invited = restored.any(|it| calls(it) && it.link.called_as.is_none());

    let may_be_new = empty_node.me.may_be_new || empty_node.departure.is_some() || is_invited;
    let is_in_doubt = !may_be_new && !is_called && candidates.len() * 2 <= peers;
    let me = LocalState { may_be_new, ..empty_node.me.clone() };
    let step = match decide::decide(&me, &responses(candidates.iter().copied())) {
        Step::Fail(_) if awaits_invitation => Step::Wait("starting".to_owned()),
        // Whether it has a member of this name proves nothing.
        Step::Join(_) | Step::Fail(_) if is_in_doubt => Step::Wait(format!(
            "waiting for more of this node's PEERS: the cluster at {0} does not know this address. To join it anyway, start this node with --join {0}",
            candidates[0].url
        )),
        step => step,
    };
    assert!(!matches!(step, Step::Record { .. } | Step::Bootstrap), "nobody bootstraps beside a cluster");
    step
}

/// The reason why this node must not bootstrap, although it has found no cluster to join.
fn obstacle(empty_node: &EmptyNode, found: &[ProbeResult]) -> Option<String> {
    let own = empty_node.kept.last().map(|place| (&empty_node.me.name, place));
    let peers = found.iter().filter(|it| it.link.is_in_settings);
    let mut others = peers.clone().filter_map(|it| Some((&it.response.as_ref().ok()?.name, it.kept.last()?)));
    if let Some((name, place)) = own.or_else(|| others.next()) {
        return Some(format!(
            "waiting for a cluster to join: a new one would hide the data that {name} keeps in DATA_DIR/{place}. {RESTORE_KEPT_DATA}"
        ));
    }

    let avoided = empty_node.departure.as_ref().map(|departure| ClusterId(departure.avoids));
    if let Some(peer) = peers.clone().find(|it| it.report.is_some() && cluster_of(it) == avoided) {
        return Some(format!("waiting: {} still belongs to the cluster that this node has left", peer.url));
    }

    if empty_node.me.recorded.is_some() || empty_node.me.joins {
        return None;
    }
    let caller = found
        .iter()
        .filter(|it| is_inside(it, found))
        .find_map(describe_caller)
        .filter(|_| !is_planted(PlantedBug::CallersIgnored));
    // A node that only this machine can reach should start at once.
    let may_be_called = peers.count() == 0 && empty_node.is_exposed && empty_node.uptime < CALL_TIMEOUT;
    caller.map(|caller| format!("waiting: {caller}")).or_else(|| may_be_called.then(|| "starting".to_owned()))
}

/// Whether this node and all that it names have addresses of the caller's members, like stand-ins (see `rivals`).
fn is_inside(caller: &ProbeResult, found: &[ProbeResult]) -> bool {
    let urls = caller.report.as_ref().map(|it| &it.member_urls).filter(|_| caller.link.called_as.is_some());
    found.iter().all(|it| !it.link.is_in_settings || urls.is_some_and(|urls| urls.contains(&it.url)))
}

/// Explains why a cluster with data calls this address, if it does.
fn describe_caller(found: &ProbeResult) -> Option<String> {
    let caller =
        found.report.as_ref().filter(|it| it.contents.has_data && found.link.is_configured_by(it))?;
    let (name, url, endpoint) = (&caller.name, &found.url, &caller.client_url);
    Some(match found.link.expected_by(caller) {
        Some(member) => format!(
            "the cluster of {name} at {url} has data, and its member {member} had this address. To take its place, start this node with NODE_ID={member} and --join {url}. For a separate cluster, use another port, or run `bellwether member remove {member} --endpoint {endpoint}`"
        ),
        None => format!(
            "{name} at {url} has data, and has this address in its settings. To join it, start this node with --join {url}. For a separate cluster, use another port, or take this address out of PEERS or BELLWETHER_JOIN of {name}"
        ),
    })
}
