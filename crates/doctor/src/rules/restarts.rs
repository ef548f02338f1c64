//! Crash loops and frequent elections. Nodes record both on disk, because a crash loop clears their memory.

use std::collections::BTreeSet;

use super::grade;
use crate::cluster::Cluster;
use crate::facts::Member;
use crate::report::{Cause, Finding, Severity};
use crate::words;

/// Elections in ten minutes. Leader transfers do not count, so a rolling restart causes none.
const ELECTIONS: [f64; 2] = [4.0, 10.0];
/// Crashes in ten minutes, of all members together.
const CRASHES: usize = 3;
/// A member that has restarted less often does not keep restarting, whatever the others do.
const REPEATED: usize = 2;
/// A crash loop with a longer pause no longer hurts clients now.
const LOOP_SECONDS: u64 = 60;

pub(crate) fn crashes(cluster: &Cluster<'_>) -> Option<Finding> {
    // A member that is down at this moment cannot report, but the others have seen it boot.
    let seen =
        |member: &Member| cluster.views_of(member).map(|seen| seen.restarts as usize).max().unwrap_or(0);
    let count = |member: &Member| match cluster.facts_of(member) {
        // A supervisor that keeps stopping a node leaves no crashes. Repairs have a finding of their own.
        Some(facts) if seen(member) >= CRASHES && !facts.has_repaired_table => seen(member),
        Some(facts) => facts.crashes.len(),
        None if cluster.is_down(member) && seen(member) >= REPEATED => seen(member) + 1,
        None => 0,
    };
    let counts: Vec<(&Member, usize)> = cluster
        .members
        .iter()
        .map(|member| (member, count(member)))
        .filter(|(_, count)| *count > 0)
        .collect();

    // After a power failure, every member has crashed once.
    let total = counts.iter().map(|(_, count)| *count).fold(0, usize::saturating_add);
    let most = counts.iter().map(|(_, count)| *count).max()?;
    if total < CRASHES || most < REPEATED {
        return None;
    }
    let is_named = |count: usize| count >= REPEATED && count.saturating_mul(CRASHES) >= most;
    let counts: Vec<_> = counts.into_iter().filter(|(_, count)| is_named(*count)).collect();

    // Clean restarts may be an operator's, so they are only a warning.
    let is_recent = |(member, _): &(&Member, usize)| {
        cluster.facts_of(member).is_none_or(|facts| facts.crashes.iter().any(|age| *age <= LOOP_SECONDS))
    };
    let nodes: Vec<String> = counts.iter().map(|(member, _)| member.node_id.clone()).collect();
    let times = counts
        .iter()
        .map(|(member, count)| format!("{} {}", member.node_id, words::count(*count as u64, "time")));
    Some(Finding {
        severity: if counts.iter().any(is_recent) { Severity::Serious } else { Severity::Warning },
        cause: Cause::Restarts,
        title: format!(
            "{} {} restarting.",
            words::list(&nodes),
            if nodes.len() == 1 { "keeps" } else { "keep" }
        ),
        nodes,
        evidence: format!(
            "In the last ten minutes, processes crashed or were restarted: {}.",
            words::list(&times.collect::<Vec<_>>())
        ),
        advice:
            "Read the last lines that the node logged before a restart. If they show no error, look for the \
                 OOM killer or a failing liveness probe on its machine."
                .to_owned(),
        command: "sudo dmesg | tail -n 30".to_owned(),
    })
}

pub(crate) fn elections(cluster: &Cluster<'_>) -> Option<Finding> {
    // A node misses the elections that take place while it is down.
    let terms: BTreeSet<u64> =
        cluster.nodes.iter().flat_map(|facts| facts.election_terms.iter().copied()).collect();
    let elections = terms.len();
    Some(Finding {
        severity: grade(elections as f64, ELECTIONS)?,
        cause: Cause::Elections,
        nodes: Vec::new(),
        title: "The leader keeps changing.".to_owned(),
        evidence: format!("There were {elections} elections in the last ten minutes, and writes wait during each."),
        advice: "Unless leaders crashed, look for stalls of the CPU or the network. If you cannot remove them, raise \
                 BELLWETHER_ELECTION_TIMEOUT_MS on every node."
            .to_owned(),
        command: cluster.command("status --watch"),
    })
}
