//! Members that fall behind. Lag is measured in time, because a thousand entries are an hour of one cluster's
//! writes, and a moment of another's.

use super::is_explained;
use crate::cluster::Cluster;
use crate::facts::Member;
use crate::report::{Cause, Finding, Severity};
use crate::words;

/// A write that needed this member would time out, with the default settings.
const BEHIND_MS: u64 = 5000;

/// Whether the leader's older entries have not reached the member.
pub(crate) fn is_behind(member: &Member) -> bool {
    member.lag_ms >= BEHIND_MS
}

pub(crate) fn lagging(cluster: &Cluster<'_>, findings: &[Finding]) -> Vec<Finding> {
    let causes = [
        Cause::MemberDown,
        Cause::HungDisk,
        Cause::CutLink,
        Cause::WrongSecret,
        Cause::LargePackets,
        Cause::Refilling,
    ];
    let finding = |member: &Member| {
        let node = &member.node_id;
        let apply_lag_ms = cluster.facts_of(member).map_or(0, |facts| facts.apply_lag_ms);
        let stopped = cluster.facts_of(member).filter(|facts| facts.has_stopped_applying);
        let evidence = if let Some(why) = stopped.and_then(|facts| facts.not_ready.as_ref()) {
            format!("It reports: {why}.")
        } else if is_behind(member) {
            let age = words::span(member.lag_ms / 1000);
            format!("It lacks {} of the leader's log entries, for at least {age}.", member.lag_entries)
        } else if apply_lag_ms >= BEHIND_MS {
            format!(
                "It has not applied entries that were committed {} ago.",
                words::span(apply_lag_ms / 1000)
            )
        } else {
            return None;
        };
        let advice = match member.receives_snapshot {
            true => "Wait until it has received its snapshot.",
            false => {
                "Its local reads are stale. Unless it catches up, check its disk and its link to the leader."
            }
        };
        let is_serious = member.voter && !member.receives_snapshot;
        let is_silent = cluster.is_stuck(member) || member.silent && stopped.is_none();
        (!is_silent && !is_explained(findings, node, &causes)).then(|| Finding {
            severity: if is_serious { Severity::Serious } else { Severity::Warning },
            cause: Cause::Lag,
            nodes: vec![node.clone()],
            title: format!("{node} lags behind the leader."),
            evidence,
            advice: advice.to_owned(),
            command: cluster.command("status --watch"),
        })
    };
    cluster.members.iter().filter_map(finding).collect()
}
