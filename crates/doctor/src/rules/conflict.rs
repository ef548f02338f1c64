//! Nodes with different histories, and the choices that lead back to one cluster.

use std::collections::BTreeMap;

use crate::cluster::Cluster;
use crate::conflict::{Conflict, Neighbour, Side, SideNode};
use crate::facts::Facts;
use crate::report::{Cause, Finding, Severity};
use crate::words;

const SETTINGS: &str = "PEERS or BELLWETHER_JOIN (--initial-cluster with etcd's flags)";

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

/// The most complete report of a conflict: the one with the most responding nodes.
pub(crate) fn reported<'a>(cluster: &Cluster<'a>) -> Option<&'a Conflict> {
    let conflicts = cluster.survey.facts.iter().filter_map(|facts| facts.conflict.as_ref());
    conflicts.filter(|conflict| !conflict.is_between_neighbours()).max_by_key(|conflict| conflict.answering())
}

/// Adds the conflict and the choices that end it, and removes the [`EFFECTS`] that earlier rules have reported.
pub(crate) fn add(cluster: &Cluster<'_>, findings: &mut Vec<Finding>) {
    let Some(conflict) = reported(cluster) else {
        findings.extend(mixed_endpoints(cluster));
        findings.extend(neighbours(cluster));
        findings.extend(cluster.nodes.iter().filter_map(|facts| restored_alone(cluster, facts)));
        return;
    };

    let is_involved = |node: &String| conflict.sides.iter().any(|side| side.has(node) && !side.is_silent);
    let is_effect = |finding: &Finding| {
        let is_about_all = finding.cause == Cause::NoQuorum || finding.nodes.is_empty();
        EFFECTS.contains(&finding.cause) && (is_about_all || finding.nodes.iter().any(is_involved))
    };
    findings.retain(|finding| !is_effect(finding));

    findings.push(overview(cluster, conflict));
    let mut choices: Vec<&Side> = conflict.choices().collect();
    choices.sort_by_key(|side| side.keys == 0);
    findings.extend(choices.into_iter().filter_map(|side| choice(cluster, conflict, side)));
}

/// An outdated address stops nobody, but clients that use it reach the wrong cluster.
fn neighbours(cluster: &Cluster<'_>) -> Option<Finding> {
    let reports = cluster.nodes.iter().filter_map(|facts| {
        let conflict = facts.conflict.as_ref()?;
        Some((&facts.node_id, conflict, conflict.describe_neighbours(&facts.node_id)?))
    });
    let (_, conflict, evidence) = reports.clone().next()?;

    // The member of the other cluster at that address may have the same name, and must not be removed instead.
    let caller = conflict.sides.iter().find(|side| side.neighbour == Some(Neighbour::Caller));
    // The command line adds its own endpoints to a complete command.
    let (place, remove) = match caller {
        Some(_) => ("Change nothing here. In the other cluster", "member remove"),
        None => ("In this cluster", "bellwether member remove"),
    };
    let urls = client_urls(cluster, caller.or(conflict.sides.first())?);
    Some(Finding {
        severity: Severity::Warning,
        cause: Cause::Conflict,
        nodes: reports.map(|(node, ..)| node.clone()).collect(),
        title: "An address leads from one cluster to another.".to_owned(),
        evidence: format!("{evidence} A client that still uses it may read and write the wrong cluster."),
        advice: format!(
            "{place}, take the address out of the clients' endpoints and out of {SETTINGS}, and use `{remove}` if the list below has it. If one cluster is a restore that replaces the other, stop the old nodes now. To choose between their data instead, let each name the other, and restart them."
        ),
        command: cluster.command_at("member list", &urls),
    })
}

fn overview(cluster: &Cluster<'_>, conflict: &Conflict) -> Finding {
    let idle = conflict.sides.iter().filter(|side| !side.is_serving);
    let nodes: Vec<String> = idle.flat_map(|side| &side.nodes).map(|node| node.node_id.clone()).collect();
    let unrelated = conflict.sides.iter().find(|side| side.is_unrelated);
    let is_stale_setting =
        unrelated.is_some() && conflict.sides.iter().all(|it| it.is_serving || it.is_unrelated);

    // With the endpoints of all sides, `status` would refuse them.
    let mut answering = conflict.sides.iter().filter(|side| !side.is_silent);
    let shown = answering.clone().find(|side| side.is_serving).or_else(|| answering.next());
    let urls = shown.map(|side| client_urls(cluster, side)).unwrap_or_default();
    let (initial, rest) = conflict.cause().split_at(1);
    Finding {
        severity: if is_stale_setting { Severity::Warning } else { Severity::Serious },
        cause: Cause::Conflict,
        nodes,
        title: format!("{}{rest}.", initial.to_uppercase()),
        evidence: format!("{conflict}."),
        advice: advice(conflict),
        command: cluster.command_at("status", &urls),
    }
}

fn advice(conflict: &Conflict) -> String {
    const ASIDE: &str = "The data of the other nodes is set aside, not deleted.";
    let names_of = |has: fn(&Side) -> bool| conflict.sides.iter().find(|side| has(side)).map(Side::names);

    if let Some(names) = names_of(|side| side.is_unrelated) {
        return format!(
            "The other nodes have the address of {names}, but not the other way round. If the clusters are meant to be separate, take that address out of PEERS or BELLWETHER_JOIN, or run `bellwether member remove` for the member that had it. If they are meant to be one, put the other nodes into BELLWETHER_JOIN of {names} and restart, and you can choose."
        );
    }
    if let Some(names) = names_of(|side| side.is_silent) {
        return format!(
            "Start {names} first, which may have the newest data. If it was meant to be a separate cluster, name only this one's nodes in their {SETTINGS}, and use `member remove` for the member whose address it had. Choose below only if it is gone for good."
        );
    }
    match conflict.is_fork() {
        true => format!(
            "Start any member that is down, because it may have the newest data. If the conflict remains, choose one history below. {ASIDE}"
        ),
        false => format!(
            "If the clusters are meant to be separate, name only each node's own cluster in its {SETTINGS} and restart it, and use `member remove` for a member that is down and whose address the other cluster now has. That keeps the data of both in service. If they are meant to be one, choose below. {ASIDE}"
        ),
    }
}

fn choice(cluster: &Cluster<'_>, conflict: &Conflict, kept: &Side) -> Option<Finding> {
    let SideNode { node_id: newest, is_replica, .. } = kept.nodes.first()?;
    let others = conflict.sides.iter().filter(|side| *side != kept);
    let others: Vec<String> = others.map(Side::names).collect();

    let start = match kept.has_quorum {
        true => "They continue with their data.".to_owned(),
        false => format!(
            "They have no quorum, so {newest} starts a new cluster with its data, which the others join."
        ),
    };
    let promotion =
        (*is_replica && !kept.has_quorum).then(|| format!("So the read replica {newest} becomes a voter."));
    let rest = (!others.is_empty())
        .then(|| format!("The writes that only {} had are no longer served.", words::list(&others)));
    let answering = conflict.sides.iter().filter(|side| !side.is_silent);
    let urls: Vec<&str> = answering.flat_map(|side| client_urls(cluster, side)).collect();
    let keep = conflict.selector(kept, newest);
    Some(Finding {
        severity: Severity::Serious,
        cause: Cause::Conflict,
        nodes: Vec::new(),
        title: format!("Choice: keep the data of {}.", kept.names()),
        evidence: format!(
            "Its state: {}. It answers at {}.",
            kept.summary(),
            client_urls(cluster, kept).join(", ")
        ),
        advice: words::sentences([Some(start), promotion, rest]),
        command: cluster.command_at(&format!("resolve --keep {}", words::shell_quote(&keep)), &urls),
    })
}

/// The URLs of a side, as other nodes have reached them. Without `ADVERTISE_URL`, a node's own is only a guess.
fn client_urls<'a>(cluster: &Cluster<'a>, side: &'a Side) -> Vec<&'a str> {
    let seen_by_another = |name: &String| {
        let others = cluster.survey.facts.iter().filter(|facts| facts.node_id != *name);
        let sides = others.filter_map(|facts| facts.conflict.as_ref()).flat_map(|conflict| &conflict.sides);
        let same = sides.filter(|it| it.cluster_id == side.cluster_id && !it.is_silent);
        same.flat_map(|it| &it.nodes).find(|node| node.node_id == *name)
    };
    side.nodes.iter().map(|node| seen_by_another(&node.node_id).unwrap_or(node).url.as_str()).collect()
}

/// A restored node is a whole cluster until its peers join it, so no member is missing.
fn restored_alone(cluster: &Cluster<'_>, facts: &Facts) -> Option<Finding> {
    (!facts.absent_peers.is_empty()).then(|| Finding {
        severity: Severity::Serious,
        cause: Cause::MemberDown,
        nodes: vec![facts.node_id.clone()],
        title: format!("{} serves alone since its restore.", facts.node_id),
        evidence: format!("Its settings name {}, but no node has joined it.", words::list(&facts.absent_peers)),
        advice: "Start the others on empty directories, with --join and this node's URL, or they may form an empty cluster. If it is meant to be alone, unset PEERS and BELLWETHER_JOIN.".to_owned(),
        command: cluster.command("status --ready"),
    })
}

/// Clusters that know nothing of each other, but are among the endpoints of one client.
fn mixed_endpoints(cluster: &Cluster<'_>) -> Option<Finding> {
    if cluster.foreign_nodes.is_empty() {
        return None;
    }
    let mut clusters: BTreeMap<&String, Vec<String>> = BTreeMap::new();
    for facts in cluster.nodes.iter().chain(&cluster.foreign_nodes) {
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
        nodes: cluster.foreign_nodes.iter().map(|facts| facts.node_id.clone()).collect(),
        title: "The endpoints belong to different clusters.".to_owned(),
        evidence: words::sentences(clusters.map(Some)),
        advice: "Name only the nodes of one cluster with --endpoint. If they are meant to be one cluster, list them in each other's PEERS and restart them.".to_owned(),
        command: cluster.command("status"),
    })
}
