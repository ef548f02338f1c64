//! Sorts the nodes that have answered into the sides of a conflict, for the operator who must choose.

use bellwether_base::proto::data::{Fence, Yield};
use bellwether_base::types::ClusterId;
use bellwether_doctor::{Conflict, Neighbour, Side, SideNode};

use super::forks::objection;
use super::report::count_voters;
use super::rivals::{OtherCluster, Rivals, Strength};
use super::{Report, State};

/// `fence` and `earlier` name the other side if it does not respond now.
pub(crate) fn describe(
    me: &Report,
    rivals: &Rivals<'_>,
    fence: Option<&Fence>,
    earlier: Option<&Yield>,
) -> Option<Conflict> {
    let own = [&[me], &rivals.own[1..]].concat();
    let (rolled_back, rest) = branches(&own);
    let mut sides = Vec::new();
    sides.extend(side(&rest));
    sides.extend(side(&rolled_back).map(|side| Side { is_rolled_back: true, ..side }));

    sides.extend(rivals.all.iter().filter_map(other_side));

    if let Some(earlier) = earlier.filter(|earlier| !rivals.responds(ClusterId(earlier.cluster))) {
        let absent = earlier.nodes.iter().filter(|node| !sides.iter().any(|side| side.has(&node.name)));
        sides.push(Side {
            keys: earlier.keys,
            revision: earlier.revision,
            newest_write_ms: Some(earlier.newest_write_ms).filter(|ms| *ms > 0),
            ..silent(ClusterId(earlier.cluster), absent.map(|node| &node.name))
        });
    } else if let Some(fence) = fence.filter(|_| sides.len() == 1) {
        let side = silent(me.cluster, fence.witnesses.iter().map(|it| &it.name));
        sides.push(Side { is_rolled_back: fence.is_left_behind, ..side });
    } else if let Some(winner) = rivals.absent_winner().filter(|_| me.stance.state != State::Serving) {
        sides.push(silent(winner, [].into_iter()));
    }

    // A neighbour is no party to a choice.
    if sides.len() == 1 {
        sides.extend(rivals.neighbours.iter().filter_map(|other| {
            let neighbour = Some(if other.is_named { Neighbour::Named } else { Neighbour::Caller });
            Some(Side { neighbour, is_unrelated: true, ..other_side(other)? })
        }));
    }
    (sides.len() > 1).then_some(Conflict { sides })
}

fn other_side(other: &OtherCluster<'_>) -> Option<Side> {
    let Strength { has_quorum, is_serving, .. } = other.strength;
    Some(Side { has_quorum, is_serving, is_unrelated: !other.names_us, ..side(&other.nodes)? })
}

/// Divides the nodes of one cluster into those that continue an earlier state, and the rest.
fn branches<'a>(nodes: &[&'a Report]) -> (Vec<&'a Report>, Vec<&'a Report>) {
    let is_left_behind = |node: &Report| {
        let mut overruling = nodes.iter().filter(|it| it.stance.overrules.contains(&node.member));
        node.stance.state == State::LeftBehind || overruling.any(|it| objection(node, it).is_some())
    };
    // After a quorum has continued, members that were not rolled back themselves have followed it.
    let has_continued = nodes.iter().any(|node| is_left_behind(node));
    nodes.iter().partition(|node| match has_continued {
        true => !is_left_behind(node),
        false => node.stance.state == State::RolledBack,
    })
}

fn side(nodes: &[&Report]) -> Option<Side> {
    // These logs have one history, so they can be compared. A database may lag behind its log after a crash.
    let mut nodes = nodes.to_vec();
    nodes.sort_by_key(|node| (std::cmp::Reverse(node.contents.last), &node.name));
    let newest = nodes.iter().max_by_key(|node| node.contents.revision)?;

    let (_, has_quorum) = count_voters(&nodes);
    let node = |node: &&Report| SideNode {
        node_id: node.name.to_string(),
        url: node.client_url.clone(),
        peer_url: node.url.clone(),
        is_replica: node.is_replica,
    };
    Some(Side {
        nodes: nodes.iter().map(node).collect(),
        cluster_id: newest.cluster.to_string(),
        keys: newest.contents.keys,
        revision: newest.contents.revision,
        newest_write_ms: newest.contents.newest_write_ms,
        has_quorum,
        is_serving: has_quorum && nodes.iter().any(|node| node.stance.state == State::Serving),
        is_restored: nodes.iter().any(|node| node.contents.backup.is_some()),
        ..Side::default()
    })
}

fn silent<'a>(cluster: ClusterId, names: impl Iterator<Item = &'a String>) -> Side {
    let nodes = names.map(|name| SideNode { node_id: name.clone(), ..SideNode::default() }).collect();
    Side { nodes, cluster_id: cluster.to_string(), is_silent: true, ..Side::default() }
}
