//! Nodes with different histories, and the choices that lead back to one cluster.

use std::collections::BTreeMap;

use crate::cluster::Cluster;
use crate::conflict::{Conflict, Side};
use crate::report::{Cause, Finding, Severity};
use crate::words;

/// To the other rules, the nodes of a conflict look like members that are down, empty, cut off or slow.
const EFFECTS: [Cause; 12] = [
    Cause::NoQuorum,
    Cause::MemberDown,
    Cause::Refilling,
    Cause::Restarts,
    Cause::WrongSecret,
    Cause::CutLink,
    Cause::Lag,
    Cause::Elections,
    Cause::NotReady,
    Cause::WritesFail,
    Cause::RequestsFail,
    Cause::NotExamined,
];

/// The conflict as the node that sees most of it reports it.
pub fn reported<'a>(cluster: &Cluster<'a>) -> Option<&'a Conflict> {
    let conflicts = cluster.survey.facts.iter().filter_map(|facts| facts.conflict.as_ref());
    conflicts.max_by_key(|conflict| conflict.answering())
}

pub fn add(cluster: &Cluster<'_>, findings: &mut Vec<Finding>) {
    let Some(conflict) = reported(cluster) else { return findings.extend(mixed_endpoints(cluster)) };

    let is_involved = |node: &String| conflict.sides.iter().any(|side| side.has(node) && !side.is_silent);
    let is_effect = |finding: &Finding| {
        let is_about_all = finding.cause == Cause::NoQuorum || finding.nodes.is_empty();
        EFFECTS.contains(&finding.cause) && (is_about_all || finding.nodes.iter().any(is_involved))
    };
    findings.retain(|finding| !is_effect(finding));

    findings.push(overview(cluster, conflict));
    findings.extend(conflict.choices().filter_map(|side| choice(cluster, conflict, side)));
}

fn overview(cluster: &Cluster<'_>, conflict: &Conflict) -> Finding {
    let idle = conflict.sides.iter().filter(|side| !side.is_serving);
    let nodes: Vec<String> = idle.flat_map(|side| &side.nodes).map(|node| node.node_id.clone()).collect();
    let unrelated = conflict.sides.iter().find(|side| side.is_unrelated);
    let is_stale_setting =
        unrelated.is_some() && conflict.sides.iter().all(|it| it.is_serving || it.is_unrelated);

    let advice = match unrelated {
        Some(side) => format!(
            "If {} is not meant to be a member, remove its URL from PEERS or BELLWETHER_JOIN, or remove the member that had this address.",
            side.names()
        ),
        None if conflict.is_fork() => "Start any member that is down, because it may have the newest data. If the conflict remains, choose one history below. The data of the other nodes is set aside, not deleted.".to_owned(),
        None => "Choose one cluster below. The data of the other nodes is set aside, not deleted. If the clusters are meant to be separate, correct their PEERS instead.".to_owned(),
    };
    let (initial, rest) = conflict.cause().split_at(1);
    Finding {
        severity: if is_stale_setting { Severity::Warning } else { Severity::Serious },
        cause: Cause::Conflict,
        nodes,
        title: format!("{}{rest}.", initial.to_uppercase()),
        evidence: format!("{conflict}."),
        advice,
        command: cluster.command("status"),
    }
}

fn choice(cluster: &Cluster<'_>, conflict: &Conflict, kept: &Side) -> Option<Finding> {
    let newest = &kept.nodes.first()?.node_id;
    let others = conflict.sides.iter().filter(|side| *side != kept && !side.is_silent);
    let others: Vec<String> = others.map(Side::names).collect();

    let start = match kept.has_quorum {
        true => "They continue with their data.".to_owned(),
        false => format!(
            "They have no quorum, so {newest} starts a new cluster with its data, which the others join."
        ),
    };
    let rest = (!others.is_empty())
        .then(|| format!("The writes that only {} had are no longer served.", words::list(&others)));
    let answering = conflict.sides.iter().filter(|side| !side.is_silent).flat_map(|side| &side.nodes);
    let urls = answering.map(|node| client_url(cluster, &node.node_id).unwrap_or(&node.url));
    let urls: Vec<&str> = urls.map(String::as_str).collect();
    Some(Finding {
        severity: Severity::Serious,
        cause: Cause::Conflict,
        nodes: Vec::new(),
        title: format!("Choice: keep the data of {}.", kept.names()),
        evidence: format!("It has {}.", kept.summary()),
        advice: words::sentences([Some(start), rest]),
        command: cluster.command_at(&format!("resolve --keep {}", words::quoted(newest)), &urls),
    })
}

/// A node's URL as another node has reached it. Without `ADVERTISE_URL`, its own is only a guess.
fn client_url<'a>(cluster: &Cluster<'a>, name: &str) -> Option<&'a String> {
    let others = cluster.survey.facts.iter().filter(|facts| facts.node_id != name);
    let sides = others.filter_map(|facts| facts.conflict.as_ref()?.side_of(name).ok());
    let mut nodes = sides.filter(|side| !side.is_silent).flat_map(|side| &side.nodes);
    nodes.find(|node| node.node_id == name).map(|node| &node.url)
}

/// Clusters that know nothing of each other, but are among the endpoints of one client.
fn mixed_endpoints(cluster: &Cluster<'_>) -> Option<Finding> {
    if cluster.strangers.is_empty() {
        return None;
    }
    let mut clusters: BTreeMap<&String, Vec<String>> = BTreeMap::new();
    for facts in cluster.nodes.iter().chain(&cluster.strangers) {
        let Some(id) = &facts.cluster_id else { continue };
        let names = clusters.entry(id).or_default();
        if !names.contains(&facts.node_id) {
            names.push(facts.node_id.clone());
        }
    }
    let clusters = clusters.iter().map(|(id, names)| format!("Cluster {id} has {}.", words::list(names)));
    Some(Finding {
        severity: Severity::Serious,
        cause: Cause::Conflict,
        nodes: cluster.strangers.iter().map(|facts| facts.node_id.clone()).collect(),
        title: "The endpoints belong to different clusters.".to_owned(),
        evidence: words::sentences(clusters.map(Some)),
        advice: "Name only the nodes of one cluster with --endpoint. If they are meant to be one cluster, list them in each other's PEERS and restart them.".to_owned(),
        command: cluster.command("status"),
    })
}
