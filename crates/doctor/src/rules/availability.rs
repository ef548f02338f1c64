//! Members that are missing or refuse requests.

use bellwether_base::advice::RECOVER;
use bellwether_base::env::secret::{NO_SECRET, OTHER_SECRET};

use super::{is_explained, stateful_set};
use crate::cluster::Cluster;
use crate::facts::{Facts, Member};
use crate::report::{Cause, Finding, Severity};
use crate::stale::join_flags;
use crate::words;

/// An empty node whose settings lead to its cluster has joined it by then.
const JOIN_SECONDS: u64 = 5;

pub(crate) fn no_quorum(cluster: &Cluster<'_>) -> Option<Finding> {
    if cluster.members.is_empty() || cluster.has_quorum() {
        return None;
    }

    let failed = cluster.members.iter().filter(|member| member.voter && !cluster.is_working(member));
    let nodes: Vec<String> = failed.map(|member| member.node_id.clone()).collect();
    let majority = cluster.majority();
    let voters = cluster.voters();
    let wiped = cluster.members.iter().filter(|member| member.voter && cluster.is_wiped(member));
    let wiped: Vec<String> = wiped.map(|member| member.node_id.clone()).collect();
    let recover = format!("{RECOVER}.");

    // A node whose connections all time out cannot tell whether the others are down, or it is cut off itself.
    let may_be_isolated =
        cluster.nodes.len() == 1 && !cluster.members.iter().any(|member| member.refuses_connections);
    let (state, advice) = match cluster.working_voters() < majority {
        // The remaining voters have no quorum to readmit these nodes, even when all of them run.
        true if voters - wiped.len() < majority => {
            (format!("{} came back without data", words::list(&wiped)), recover.as_str())
        }
        true if may_be_isolated => (
            format!("{} gets no answer from {}", cluster.nodes[0].node_id, words::list(&nodes)),
            "Only that node has reported, so it may be the one that is cut off. Ask another with --endpoint.",
        ),
        true => (
            format!("{} cannot take part", words::list(&nodes)),
            "Start these nodes. If they have ended with an error, follow its advice: a node whose data is refused or \
             lost cannot return without a quorum, and then the cluster needs `bellwether recover`.",
        ),
        false => (
            "no member knows a leader".to_owned(),
            "An election takes about a second. If this lasts, check that the members can reach each other.",
        ),
    };
    let (advice, command) =
        stateful_set::scale_up(cluster).unwrap_or_else(|| (advice, cluster.command("status --watch")));
    Some(Finding {
        severity: Severity::Serious,
        cause: Cause::NoQuorum,
        nodes,
        title: "The cluster has no quorum, so writes fail.".to_owned(),
        evidence: format!("A write needs {majority} of {voters} voters, but {state}."),
        advice: advice.to_owned(),
        command,
    })
}

/// The reason why the client has no facts of this member.
fn why_unanswered(cluster: &Cluster<'_>, member: &Member) -> String {
    match cluster.survey.unanswered.iter().find(|unanswered| unanswered.url == member.url) {
        Some(unanswered) => format!("Asking it failed: {}.", unanswered.why),
        None => format!("It has not reported from {}.", member.url),
    }
}

fn describe_silence(cluster: &Cluster<'_>, member: &Member) -> String {
    match cluster.views_of(member).filter_map(|seen| seen.silent_seconds).max() {
        Some(seconds) => format!("It has not answered the other members for {}.", words::span(seconds)),
        None => "It does not answer the other members.".to_owned(),
    }
}

/// Members that answer nobody. A member in a crash loop is left to [`super::restarts::crashes`].
pub(crate) fn members_down(cluster: &Cluster<'_>, findings: &[Finding]) -> Vec<Finding> {
    let finding = |member: &Member| {
        let node = &member.node_id;
        let (advice, command) = stateful_set::pod_down(cluster, node).unwrap_or_else(|| {
            let advice = format!(
                "Start {node}. If it is running, check its log, its network, and whether it gets CPU time."
            );
            (advice, cluster.command("status --watch"))
        });
        Finding {
            severity: if member.voter { Severity::Serious } else { Severity::Warning },
            cause: Cause::MemberDown,
            nodes: vec![node.clone()],
            title: format!("{node} is down."),
            evidence: format!("{} {}", describe_silence(cluster, member), why_unanswered(cluster, member)),
            advice,
            command,
        }
    };

    let is_restarting = |member: &Member| {
        cluster.views_of(member).any(|seen| seen.restarts > 0)
            && is_explained(findings, &member.node_id, &[Cause::Restarts])
    };
    // A wiped node that stops while it catches up is listed twice, as the old voter and as the new learner. Only the
    // voter is reported.
    let has_old_incarnation = |member: &Member| {
        !member.voter && cluster.members.iter().any(|it| it.voter && it.node_id == member.node_id)
    };
    let down = cluster.members.iter().filter(|member| cluster.is_down(member));
    down.filter(|member| !is_restarting(member) && !has_old_incarnation(member)).map(finding).collect()
}

/// Wiped nodes. Without a quorum they cannot rejoin, and [`no_quorum`] says what to do.
pub(crate) fn refilling(cluster: &Cluster<'_>) -> Vec<Finding> {
    let finding = |member: &Member| {
        let node = &member.node_id;
        let state = cluster.nodes.iter().find(|facts| facts.node_id == *node);
        // A node that finds its cluster is listed a second time within a moment.
        let is_accepted =
            cluster.members.iter().any(|it| it.node_id == *node && it.member_id != member.member_id);
        let is_starting =
            state.is_some_and(|facts| facts.member_id.is_some() || facts.uptime_seconds < JOIN_SECONDS);
        let (title, advice) = if let Some(advice) = state.copied().and_then(advice_on_secret) {
            ("has not rejoined", advice)
        } else if is_accepted || is_starting || cluster.nodes.iter().any(|it| it.stateful_set.is_some()) {
            ("is catching up", "Leave it running, and stop no other node until it is ready.".to_owned())
        } else {
            let others = cluster.members.iter().filter(|it| it.voter && it.node_id != *node);
            let flags = join_flags(node, &Vec::from_iter(others.map(|it| it.peer_url.clone())));
            ("has not rejoined", format!("Unless it has only just started, start it again with {flags}."))
        };

        let state = state.and_then(|facts| Some(format!("It reports: {}.", facts.not_ready.as_ref()?)));
        let lost = "It has started on an empty directory, and does not vote until it has all data.";
        Finding {
            severity: if member.voter { Severity::Serious } else { Severity::Warning },
            cause: Cause::Refilling,
            nodes: vec![node.clone()],
            title: format!("{node} has lost its data, and {title}."),
            evidence: words::sentences([Some(lost.to_owned()), state]),
            advice,
            command: cluster.command("status --watch"),
        }
    };
    let wiped = cluster.members.iter().filter(|member| cluster.has_quorum() && cluster.is_wiped(member));
    wiped.map(finding).collect()
}

/// A node that finds no secret generates one, which its peers then refuse.
fn advice_on_secret(facts: &Facts) -> Option<String> {
    let (node, why) = (&facts.node_id, facts.not_ready.as_ref()?);
    (why.contains(OTHER_SECRET) || why.contains(NO_SECRET)).then(|| {
        format!("Give {node} the same cluster secret as the other nodes, in its BELLWETHER_CLUSTER_SECRET_FILE, and restart it.")
    })
}

/// The alarms of etcd's API, which last until an operator clears them.
pub(crate) fn raised_alarms(cluster: &Cluster<'_>) -> Vec<Finding> {
    // A follower that lags may still have an alarm that was cleared.
    let newest = cluster.leader.or(cluster.nodes.first().copied());
    let finding = |alarm: &String| Finding {
        severity: Severity::Serious,
        cause: Cause::Alarm,
        nodes: Vec::new(),
        title: format!("The alarm {alarm} is active, so writes are refused."),
        evidence: "A client has raised it through etcd's API, or it came with etcd's data.".to_owned(),
        advice: match alarm.as_str() {
            "NOSPACE" => "If no other finding reports a lack of space, clear it.",
            _ => "Find out who raised it and why. If no other finding reports differing data, clear it.",
        }
        .to_owned(),
        command: cluster.command("alarm disarm"),
    };
    newest.into_iter().flat_map(|facts| &facts.alarms).map(finding).collect()
}

pub(crate) fn state_differs(cluster: &Cluster<'_>) -> Vec<Finding> {
    let finding = |facts: &&Facts| Finding {
        severity: Severity::Serious,
        cause: Cause::StateDiffers,
        nodes: vec![facts.node_id.clone()],
        title: format!("The data of {} differs from the other members.", facts.node_id),
        evidence: facts.not_ready.clone().unwrap_or_default(),
        advice: "Follow \"When a node raises an alarm\" in the recovery guide.".to_owned(),
        command: cluster.command("status"),
    };
    cluster.nodes.iter().filter(|facts| facts.in_alarm).map(finding).collect()
}

/// Nodes that are running, but about which the other rules know nothing.
pub(crate) fn not_examined(cluster: &Cluster<'_>, findings: &[Finding]) -> Vec<Finding> {
    let is_out_of_reach = |member: &&Member| {
        cluster.facts_of(member).is_none()
            && !cluster.is_down(member)
            && !findings.iter().any(|finding| finding.nodes.contains(&member.node_id))
    };
    let finding = |member: &Member| Finding {
        severity: Severity::Warning,
        cause: Cause::NotExamined,
        nodes: vec![member.node_id.clone()],
        title: format!("{} was not examined.", member.node_id),
        evidence: format!("It answers the other members. {}", why_unanswered(cluster, member)),
        advice: "Check that clients can reach its URL, or name another with --endpoint.".to_owned(),
        command: cluster.command("member list"),
    };
    cluster.members.iter().filter(is_out_of_reach).map(finding).collect()
}

/// Reports a node's own reason for not being ready, unless an earlier finding explains it.
pub(crate) fn not_ready(cluster: &Cluster<'_>, findings: &[Finding]) -> Vec<Finding> {
    let has_no_quorum = findings.iter().any(|finding| finding.cause == Cause::NoQuorum);
    let causes = [
        Cause::HungDisk,
        Cause::Alarm,
        Cause::WrongSecret,
        Cause::LargePackets,
        Cause::StateDiffers,
        Cause::Refilling,
        Cause::CutLink,
        Cause::CpuStarved,
        Cause::Lag,
        Cause::Connections,
    ];
    let finding = |facts: &&Facts| {
        let why = facts.not_ready.as_ref()?;
        let is_learner = cluster.members.iter().any(|member| facts.is(member) && !member.voter);
        let (advice, command) = stateful_set::pod_waits(facts).unwrap_or_else(|| {
            let advice = match facts.member_id.is_none() && why.contains("--join") {
                true => "It belongs to no cluster. Do what it reports.",
                false => "If this lasts, look the message up on the troubleshooting page.",
            };
            (advice_on_secret(facts).unwrap_or_else(|| advice.to_owned()), cluster.command("status --watch"))
        });
        (!has_no_quorum && !is_explained(findings, &facts.node_id, &causes)).then(|| Finding {
            severity: match is_learner {
                true => Severity::Note,
                false if cluster.members.is_empty() => Severity::Serious,
                false => Severity::Warning,
            },
            cause: Cause::NotReady,
            nodes: vec![facts.node_id.clone()],
            title: format!("{} is not ready.", facts.node_id),
            evidence: format!("It reports: {why}."),
            advice,
            command,
        })
    };
    cluster.nodes.iter().filter_map(finding).collect()
}
