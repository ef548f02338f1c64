//! Links between members that are cut or slow.

use super::{grade, process};
use crate::cluster::{Cluster, measured};
use crate::facts::{Facts, Member};
use crate::report::{Cause, Finding, Severity};
use crate::words;

/// A link of this latency gets a note, because it explains slow writes, although the distance may be intended.
const DISTANT_MS: f64 = 100.0;
/// The longest round trip between two data centres is about 300 ms, so more than that is congestion or loss.
const LINK_MS: [f64; 2] = [350.0, 500.0];

/// A command that measures the way to the member.
fn ping(member: &Member) -> String {
    let authority = member.peer_url.rsplit('/').next().unwrap_or_default();
    let host = authority.rsplit_once(':').map_or(authority, |(host, _)| host);
    format!("ping -c 5 {}", words::quoted(host.trim_matches(['[', ']'])))
}

/// The pairs of running members of which one gets no answer from the other.
fn cut_links<'a>(cluster: &Cluster<'a>) -> Vec<[&'a Member; 2]> {
    let misses = |from: &Member, to: &Member| {
        cluster.facts_of(from).and_then(|facts| facts.view_of(to)).is_some_and(|seen| seen.silent)
    };
    let running: Vec<&Member> = cluster.members.iter().filter(|member| !cluster.is_stuck(member)).collect();
    let pairs = running.iter().enumerate().flat_map(|(i, a)| running[..i].iter().map(move |b| [*b, *a]));
    pairs.filter(|[a, b]| misses(a, b) || misses(b, a)).collect()
}

/// Blames the member with the most cut links, so that an isolated member gets one finding. Of the two ends of a
/// single link, that is the follower, because it is the one that is left out.
pub fn cut(cluster: &Cluster<'_>) -> Vec<Finding> {
    let leads = |member: &Member| cluster.leader.is_some_and(|leader| leader.is(member));
    let (mut links, mut findings) = (cut_links(cluster), Vec::new());
    while !links.is_empty() {
        let others_of = |member: &Member| -> Vec<&Member> {
            let is_it = |end: &&Member| end.member_id == member.member_id;
            let own = links.iter().filter(|link| link.iter().any(is_it));
            own.flatten().copied().filter(|end| !is_it(end)).collect()
        };
        let worst = cluster.members.iter().max_by_key(|member| (others_of(member).len(), !leads(member)));
        let Some(member) = worst else { break };
        let others = others_of(member);
        let Some(other) = others.first() else { break };

        let node = &member.node_id;
        let names = words::list(&others.iter().map(|other| other.node_id.clone()).collect::<Vec<_>>());
        let is_needed = cluster.leader.is_none() || leads(member) || others.iter().any(|other| leads(other));
        findings.push(Finding {
            severity: if member.voter && is_needed { Severity::Serious } else { Severity::Warning },
            cause: Cause::CutLink,
            nodes: vec![node.clone()],
            title: format!("{node} is cut off from {names}."),
            evidence: "These nodes are running, but messages between them get no answer.".to_owned(),
            advice: format!(
                "On the machine of {node}, check the route and the firewall to {}.",
                other.peer_url
            ),
            command: ping(other),
        });
        links.retain(|link| link.iter().all(|end| end.member_id != member.member_id));
    }
    findings
}

/// The time that the link to a follower takes. Small pings may pass a link on which entries are stuck in a queue,
/// so replication counts too, less the time that both ends need themselves.
fn link_ms(cluster: &Cluster<'_>, leader: &Facts, member: &Member) -> f64 {
    let follower = cluster.facts_of(member);
    // A message waits for the CPU once in each direction.
    let cpu = 2.0 * (leader.core_delay_ms + follower.map_or(0.0, process::delay_ms));
    // An entry may wait for the fsync that has begun, and then for its own.
    let disk = follower.map(|facts| 2.0 * facts.fsync.map_or(0.0, |fsync| fsync.ms));
    let replication = measured(member.replication).zip(disk).map_or(0.0, |(whole, disk)| whole - disk);
    replication.max(member.round_trip_ms.unwrap_or(0.0)) - cpu
}

pub fn slow(cluster: &Cluster<'_>) -> Option<Finding> {
    let leader = cluster.leader?;
    let followers = cluster.members.iter().filter(|member| !leader.is(member));
    let links = followers.filter(|member| !member.silent && !cluster.is_stuck(member));
    let links = links.map(|member| (member, link_ms(cluster, leader, member)));
    let mut slow: Vec<(&Member, f64)> = links.filter(|(_, ms)| *ms >= DISTANT_MS).collect();
    let severity_of = |ms: f64| grade(ms, LINK_MS).unwrap_or(Severity::Note);
    let severity = slow.iter().map(|(_, ms)| severity_of(*ms)).max()?;
    slow.retain(|(_, ms)| severity_of(*ms) == severity);

    let describe = |(member, _): &(&Member, f64)| {
        let (node, ping) = (&member.node_id, words::time(member.round_trip_ms.unwrap_or(0.0)));
        Some(match measured(member.replication).map(words::time) {
            Some(replication) => format!("Replication to {node} takes {replication}, and a ping {ping}."),
            None => format!("A ping to {node} takes {ping}."),
        })
    };
    let followers: Vec<String> = slow.iter().map(|(member, _)| member.node_id.clone()).collect();
    let (from, to) = (&leader.node_id, words::list(&followers));
    // If all of several links are slow, their common end is the suspect.
    let is_at_leader = slow.len() > 1 && slow.len() + 1 == cluster.members.len();
    Some(Finding {
        severity,
        cause: Cause::SlowLink,
        nodes: if is_at_leader { vec![from.clone()] } else { followers },
        title: format!("The network from {from} to {to} is slow."),
        evidence: words::sentences([cluster.symptoms()].into_iter().chain(slow.iter().map(describe))),
        advice: format!(
            "Unless the members are that far apart, check for congestion and loss from the machine of {from}."
        ),
        command: ping(slow.first()?.0),
    })
}
