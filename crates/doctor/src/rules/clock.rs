//! Wall clocks that disagree. Consensus and leases ignore them, but logins, certificates and history do not.

use crate::cluster::Cluster;
use crate::facts::Member;
use crate::report::{Cause, Finding, Severity};
use crate::words;

/// NTP keeps clocks within milliseconds, and a measurement includes up to half a round trip.
const MAX_SKEW_MS: u64 = 2000;

/// Blames the members whose clocks are far from the median.
pub(crate) fn skew(cluster: &Cluster<'_>) -> Vec<Finding> {
    let clocks_seen_by = |from: &Member| -> Vec<(&Member, i64)> {
        let ahead_ms = |to: &Member| match to.member_id == from.member_id {
            true => Some(0),
            false => cluster.link(from, to).filter(|seen| !seen.silent)?.clock_ahead_ms,
        };
        cluster.members.iter().filter_map(|to| Some((to, ahead_ms(to)?))).collect()
    };
    let Some(mut clocks) = cluster.members.iter().map(clocks_seen_by).max_by_key(Vec::len) else {
        return Vec::new();
    };
    clocks.sort_by_key(|(_, ms)| *ms);

    let finding = |nodes: Vec<String>, title: String, evidence: String| Finding {
        severity: Severity::Warning,
        cause: Cause::Clock,
        advice: format!(
            "Tokens, certificates and the times of history depend on it. Synchronize it with NTP on {}.",
            words::list(&nodes)
        ),
        nodes,
        title,
        evidence,
        command: "timedatectl status".to_owned(),
    };
    let span = |ms: u64| words::span(ms.saturating_add(MAX_SKEW_MS / 2) / 1000);
    match clocks[..] {
        // Neither of two clocks has a majority.
        [(a, a_ms), (b, b_ms)] if a_ms.abs_diff(b_ms) >= MAX_SKEW_MS => {
            let a = &a.node_id;
            let b = &b.node_id;
            let evidence = format!("That of {b} is {} ahead of that of {a}.", span(a_ms.abs_diff(b_ms)));
            vec![finding(
                vec![a.clone(), b.clone()],
                format!("The clocks of {a} and {b} disagree."),
                evidence,
            )]
        }
        _ => {
            let (_, median) = clocks[clocks.len() / 2];
            let outliers = clocks.iter().filter(|(_, ms)| ms.abs_diff(median) >= MAX_SKEW_MS);
            let of_outlier = |(member, ms): &(&Member, i64)| {
                let node = &member.node_id;
                let side = if *ms > median { "ahead of" } else { "behind" };
                let evidence = format!("It is {} {side} the other members.", span(ms.abs_diff(median)));
                finding(vec![node.clone()], format!("The clock of {node} is wrong."), evidence)
            };
            outliers.map(of_outlier).collect()
        }
    }
}
