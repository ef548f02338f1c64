//! Links between members that are cut or slow.

use super::{disk, grade, is_explained, process};
use crate::cluster::{Cluster, measured};
use crate::facts::{Facts, Member, Refusal};
use crate::report::{Cause, Finding, Severity};
use crate::words;

/// The longest round trip between two data centres is about 300 ms, so more than that is congestion or loss.
const LINK_MS: [f64; 2] = [350.0, 500.0];
/// The facts of two nodes may be this far apart, because a node that was silent is asked again after the others.
const SURVEY_SPREAD_MS: u64 = 8000;

pub(crate) type Link<'a> = [&'a Member; 2];

pub(crate) fn host_of(member: &Member) -> &str {
    let authority = member.peer_url.rsplit('/').next().unwrap_or_default();
    authority.rsplit_once(':').map_or(authority, |(host, _)| host).trim_matches(['[', ']'])
}

/// A command that measures the network path to the member.
pub(crate) fn ping(member: &Member, flags: &str) -> String {
    format!("ping {flags} {}", words::shell_quote(host_of(member)))
}

/// Each pair of members that could answer each other.
pub(crate) fn all_links<'a>(cluster: &Cluster<'a>) -> Vec<Link<'a>> {
    let running: Vec<&Member> = cluster.members.iter().filter(|member| !cluster.is_stuck(member)).collect();
    running.iter().enumerate().flat_map(|(i, a)| running[..i].iter().map(move |b| [*b, *a])).collect()
}

/// Blames the member with the most cut links, so that an isolated member gets one finding. Of the two ends of a
/// single link, that is the follower, because it is the one that is left out.
pub(crate) fn cut(cluster: &Cluster<'_>, findings: &[Finding]) -> Vec<Finding> {
    // These faults make a member miss some answers.
    let causes = [Cause::SlowDisk, Cause::CpuStarved, Cause::Restarts, Cause::PacketLoss];
    let is_known = |end: &&Member| {
        let has_expired = |facts: &Facts| facts.certificates.iter().any(|it| it.expires_in_seconds < 0);
        let is_intermittent = is_explained(findings, &end.node_id, &causes) && cluster.is_working(end);
        is_intermittent
            || cluster
                .facts_of(end)
                .is_some_and(|facts| has_expired(facts) || disk::is_members_file_stalled(facts))
    };
    let mut links = all_links(cluster);
    links.retain(|link @ [a, b]| {
        (cluster.cannot_reach(a, b) || cluster.cannot_reach(b, a)) && !link.iter().any(is_known)
    });

    let leads = |member: &Member| cluster.leader.is_some_and(|leader| leader.is(member));

    // Blame one member per round and remove its links, until every cut link belongs to a finding.
    let mut cuts = Vec::new();
    while !links.is_empty() {
        let others_of = |member: &Member| -> Vec<&Member> {
            let is_it = |end: &&Member| end.member_id == member.member_id;
            let own = links.iter().filter(|link| link.iter().any(is_it));
            own.flatten().copied().filter(|end| !is_it(end)).collect()
        };
        let worst = cluster.members.iter().max_by_key(|member| (others_of(member).len(), !leads(member)));
        // Posted facts may list one member twice, so that a link has no other end.
        let Some((member, others)) =
            worst.map(|it| (it, others_of(it))).filter(|(_, others)| !others.is_empty())
        else {
            break;
        };

        let is_needed = cluster.leader.is_none() || leads(member) || others.iter().any(|other| leads(other));
        let severity = if member.voter && is_needed { Severity::Serious } else { Severity::Warning };
        cuts.push(explain_cut(cluster, member, &others, severity));
        links.retain(|link| link.iter().all(|end| end.member_id != member.member_id));
    }
    cuts
}

/// If each link from `member` to `others` has an end that satisfies the predicate, returns the names of those ends.
fn matching_ends(member: &Member, others: &[&Member], has_it: impl Fn(&Member) -> bool) -> Option<String> {
    if has_it(member) {
        return Some(member.node_id.clone());
    }
    let names: Option<Vec<_>> = others.iter().map(|end| has_it(end).then(|| end.node_id.clone())).collect();
    names.map(|names| words::list(&names))
}

/// `others` are the members that `member` cannot talk to, at least one.
fn explain_cut(cluster: &Cluster<'_>, member: &Member, others: &[&Member], severity: Severity) -> Finding {
    let node = &member.node_id;
    let other = others[0];
    let names = words::list(&others.iter().map(|other| other.node_id.clone()).collect::<Vec<_>>());
    let views = others.iter().flat_map(|other| [cluster.link(other, member), cluster.link(member, other)]);
    let views: Vec<&Member> = views.flatten().collect();
    let refused = views.iter().find(|seen| seen.refusal.is_some_and(|it| it != Refusal::NoData));
    let failure = refused.or(views.first()).and_then(|seen| seen.failure.as_ref());
    let failure = failure.map(|why| format!("The last attempt ended with: {why}."));

    // A node answers nobody while it is down or registers, and one slow member prolongs that. The severity stays,
    // because a real cut looks the same.
    let just_restarted = matching_ends(member, others, |end| {
        cluster.facts_of(end).and_then(|facts| facts.back_for_ms).is_some_and(|ms| ms < SURVEY_SPREAD_MS)
    });
    let unexamined = matching_ends(member, others, |end| cluster.facts_of(end).is_none());
    let check_network =
        format!("the machine of {node}, check the route, the firewall and the MTU to {}.", other.peer_url);

    let (cause, title, evidence, advice, command) = match refused.and_then(|seen| seen.refusal) {
        Some(Refusal::OtherSecret | Refusal::NoSecret) => (
            Cause::WrongSecret,
            format!("{node} does not have the cluster secret of {names}."),
            None,
            format!(
                "Copy the BELLWETHER_CLUSTER_SECRET_FILE of {} to {node}, and restart {node}.",
                other.node_id
            ),
            cluster.command("status --watch"),
        ),
        Some(Refusal::Certificate) => (
            Cause::Certificate,
            format!("{node} and the other members reject each other's certificates."),
            None,
            format!("Give {node} a valid certificate of the CA that {names} trust, and check its clock."),
            cluster.command("status --watch"),
        ),
        Some(Refusal::OtherMember) => (
            Cause::CutLink,
            format!("An address between {node} and {names} leads to the wrong member."),
            None,
            "Correct the DNS record, the proxy, PEERS or ADVERTISE_URL. The member that answers there is not at fault."
                .to_owned(),
            cluster.command("member list"),
        ),
        _ if just_restarted.is_some() => (
            Cause::CutLink,
            format!("{node} has no contact with {names} yet."),
            just_restarted.map(|ends| {
                format!("Either the recent restart of {ends} is the reason, or the link is cut.")
            }),
            "Ask again in ten seconds.".to_owned(),
            cluster.command("doctor"),
        ),
        _ if unexamined.is_some() => (
            Cause::CutLink,
            format!("{node} has no contact with {names}."),
            unexamined
                .map(|ends| format!("No facts came from {ends}, so a stop or a start may be the reason.")),
            format!("Ask again in ten seconds. If this remains: on {check_network}"),
            ping(other, "-c 5"),
        ),
        _ => (
            Cause::CutLink,
            format!("{node} is cut off from {names}."),
            Some("These nodes are running, but messages between them get no answer.".to_owned()),
            format!("On {check_network}"),
            ping(other, "-c 5"),
        ),
    };
    let evidence = words::sentences([evidence, failure]);
    Finding { severity, cause, nodes: vec![node.clone()], title, evidence, advice, command }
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
    // On a long link, TCP needs a second round trip for entries that exceed its window.
    let ping = member.round_trip_ms.unwrap_or(0.0);
    (replication - ping).max(ping) - cpu
}

pub(crate) fn slow(cluster: &Cluster<'_>, findings: &[Finding]) -> Option<Finding> {
    let leader = cluster.leader?;
    if findings.iter().any(|finding| matches!(finding.cause, Cause::PacketLoss | Cause::LargePackets)) {
        return None;
    }

    let followers = cluster.members.iter().filter(|member| !leader.is(member));
    let links = followers.filter(|member| !member.silent && !cluster.is_stuck(member));
    let links = links.map(|member| (member, link_ms(cluster, leader, member)));
    let mut slow: Vec<(&Member, f64)> = links.collect();
    let severity = slow.iter().filter_map(|(_, ms)| grade(*ms, LINK_MS)).max()?;
    slow.retain(|(_, ms)| grade(*ms, LINK_MS) == Some(severity));

    let describe = |(member, _): &(&Member, f64)| {
        let node = &member.node_id;
        let ping = words::time(member.round_trip_ms.unwrap_or(0.0));
        Some(match measured(member.replication).map(words::time) {
            Some(replication) => format!("Replication to {node} takes {replication}, and a ping {ping}."),
            None => format!("A ping to {node} takes {ping}."),
        })
    };
    let followers: Vec<String> = slow.iter().map(|(member, _)| member.node_id.clone()).collect();
    let from = &leader.node_id;
    let to = words::list(&followers);
    // If all of several links are slow, their common end is the suspect.
    let is_at_leader = slow.len() > 1 && slow.len() + 1 == cluster.members.len();
    Some(Finding {
        severity,
        cause: Cause::SlowLink,
        nodes: if is_at_leader { vec![from.clone()] } else { followers },
        title: format!("The network from {from} to {to} is slow."),
        evidence: words::sentences(
            [cluster.describe_symptoms()].into_iter().chain(slow.iter().map(describe)),
        ),
        advice: format!(
            "Unless the members are that far apart, check for congestion and loss from the machine of {from}."
        ),
        command: ping(slow.first()?.0, "-c 5"),
    })
}
