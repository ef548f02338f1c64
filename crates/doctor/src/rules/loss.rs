//! Links that carry some packets, but not all.

use super::network::{Link, all_links, host_of, ping};
use super::process;
use crate::cluster::Cluster;
use crate::facts::{Facts, Member};
use crate::report::{Cause, Finding, Severity};
use crate::words;

/// Late pings on one link, of 30 in each direction. 15% loss makes about 15 of them late.
const LATE_PINGS: [f64; 2] = [4.0, 9.0];
/// A healthy network retransmits less than one segment in a thousand.
const RETRANSMITTED_SHARE: f64 = 0.005;

/// The late pings that a busy CPU does not explain. A ping waits for the CPU in each direction.
fn late_pings(cluster: &Cluster<'_>, [a, b]: Link<'_>) -> u64 {
    let late =
        |from, to| cluster.link(from, to).filter(|seen| !seen.silent).map_or(0, |seen| seen.late_pings);
    let by_cpu = |end| cluster.facts_of(end).map_or(0, |facts| facts.late_timers.saturating_mul(2));
    late(a, b).saturating_add(late(b, a)).saturating_sub(by_cpu(a)).saturating_sub(by_cpu(b))
}

/// A queue or a proxy also delays pings, so a link counts only if TCP retransmits at one of its ends.
fn is_lossy(cluster: &Cluster<'_>, link: Link<'_>) -> bool {
    let shares = link.into_iter().filter_map(|end| cluster.facts_of(end)?.retransmitted_share);
    shares.fold(0.0, f64::max) >= RETRANSMITTED_SHARE
        && late_pings(cluster, link) as f64 >= LATE_PINGS[0]
        && !has_starved_end(cluster, link)
}

fn has_starved_end(cluster: &Cluster<'_>, link: Link<'_>) -> bool {
    // Even a single pause delays the pings and fills the buffers, so that TCP retransmits.
    let has_paused = |facts: &Facts| facts.pauses.is_some_and(|pauses| pauses.recent > 0);
    let mut ends = link.into_iter().filter_map(|end| cluster.facts_of(end));
    ends.any(|facts| process::is_starved_now(facts) || has_paused(facts))
}

/// The one member that all these links have in common, if there are several of them.
fn common_end<'a>(links: &[Link<'a>]) -> Option<&'a Member> {
    let is_common =
        |end: &&Member| links.iter().all(|link| link.iter().any(|it| it.member_id == end.member_id));
    links.first().filter(|_| links.len() > 1)?.iter().copied().find(is_common)
}

/// The nodes to blame, and a phrase that says where packets are lost.
fn locate(links: &[Link<'_>]) -> (Vec<String>, String) {
    match (common_end(links), links) {
        (Some(end), _) => (vec![end.node_id.clone()], format!("to and from {}", end.node_id)),
        (None, [[a, b]]) => (Vec::new(), format!("between {} and {}", a.node_id, b.node_id)),
        (None, _) => (Vec::new(), "between the members".to_owned()),
    }
}

pub(crate) fn packets(cluster: &Cluster<'_>) -> Option<Finding> {
    let lossy: Vec<Link<'_>> =
        all_links(cluster).into_iter().filter(|link| is_lossy(cluster, *link)).collect();
    let late = lossy.iter().map(|link| late_pings(cluster, *link)).max()?;
    let share = cluster.nodes.iter().filter_map(|facts| facts.retransmitted_share).fold(0.0, f64::max);

    // Links reach the threshold at different times, so those halfway there also help to locate the loss.
    let is_suspect = |link: &Link<'_>| late_pings(cluster, *link) as f64 >= LATE_PINGS[0] / 2.0;
    let suspects: Vec<Link<'_>> = all_links(cluster).into_iter().filter(is_suspect).collect();
    let (nodes, place) = locate(&suspects);
    let measured = format!(
        "Up to {late} of the last 60 pings on a link came late, and TCP retransmits {:.1}% of its segments.",
        share * 100.0
    );
    Some(Finding {
        severity: super::grade(late as f64, LATE_PINGS)?,
        cause: Cause::PacketLoss,
        nodes,
        title: format!("The network loses packets {place}."),
        evidence: words::sentences([cluster.describe_symptoms(), Some(measured)]),
        advice: "From another member's machine, measure the loss. Look for a faulty link, a full queue or a rate limit."
            .to_owned(),
        command: ping(common_end(&suspects).unwrap_or(lossy[0][1]), "-c 100 -i 0.2"),
    })
}

pub(crate) fn large_packets(cluster: &Cluster<'_>) -> Option<Finding> {
    let loses = |from, to| cluster.link(from, to).is_some_and(|seen| seen.loses_large_packets);
    // A large ping is also late if it is lost by chance, or if nobody reads it.
    let is_proven = |link: &Link<'_>| !is_lossy(cluster, *link) && !has_starved_end(cluster, *link);
    let links = all_links(cluster).into_iter().filter(|[a, b]| loses(a, b) || loses(b, a));
    let mut links: Vec<Link<'_>> = links.filter(is_proven).collect();

    // Without a probe, only a leader notices the loss, and it cannot tell on which side it happens.
    let reports_loss = |end: &&Member| cluster.facts_of(end).is_some_and(|facts| facts.loses_large_packets);
    let is_probed = !links.is_empty();
    if !is_probed {
        links = all_links(cluster).into_iter().filter(|link| link.iter().any(reports_loss)).collect();
    }
    let target = common_end(&links).unwrap_or(links.first()?[1]);
    let (nodes, place) = if is_probed { locate(&links) } else { locate(&[]) };
    Some(Finding {
        severity: Severity::Serious,
        cause: Cause::LargePackets,
        nodes,
        title: format!("The network loses large packets {place}."),
        evidence:
            "Heartbeats arrive, but messages of 10 kB do not, so replication stops at the first large entry."
                .to_owned(),
        advice: format!(
            "Lower the MTU to that of the path, and let firewalls pass ICMP. From another member's machine, this \
             sends full packets to {}.",
            host_of(target)
        ),
        command: ping(target, "-c 5 -M do -s 1472"),
    })
}
