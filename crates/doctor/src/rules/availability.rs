//! Members that are missing or refuse requests, and leaders that do not last.

use bellwether_base::advice::RECOVER;

use super::{grade, is_explained};
use crate::cluster::Cluster;
use crate::facts::{Facts, Member};
use crate::report::{Cause, Finding, Severity};
use crate::words;

/// Elections in ten minutes. A rolling restart of three nodes causes up to three.
const ELECTIONS: [f64; 2] = [4.0, 10.0];

pub fn no_quorum(cluster: &Cluster<'_>) -> Option<Finding> {
    if cluster.members.is_empty() || cluster.has_quorum() {
        return None;
    }
    let failed = cluster.members.iter().filter(|member| member.voter && !cluster.works(member));
    let nodes: Vec<String> = failed.map(|member| member.node_id.clone()).collect();
    let (majority, voters) = (cluster.majority(), cluster.voters());
    let emptied = cluster.members.iter().filter(|member| member.voter && cluster.is_emptied(member));
    let emptied: Vec<String> = emptied.map(|member| member.node_id.clone()).collect();
    let recover = format!("{RECOVER}.");
    let (state, advice) = match cluster.working_voters() < majority {
        // The others cannot let these nodes in again, even when all of them run.
        true if voters - emptied.len() < majority => {
            (format!("{} came back without data", words::list(&emptied)), recover.as_str())
        }
        true => (
            format!("{} cannot take part", words::list(&nodes)),
            "Bring these nodes back, and the cluster recovers by itself.",
        ),
        false => (
            "no member knows a leader".to_owned(),
            "An election takes about a second. If this lasts, check that the members can reach each other.",
        ),
    };
    Some(Finding {
        severity: Severity::Serious,
        cause: Cause::NoQuorum,
        nodes,
        title: "The cluster has no quorum, so writes fail.".to_owned(),
        evidence: format!("A write needs {majority} of {voters} voters, but {state}."),
        advice: advice.to_owned(),
        command: cluster.command("status --watch"),
    })
}

/// The reason why the client has no facts of this member.
fn why_unanswered(cluster: &Cluster<'_>, member: &Member) -> String {
    match cluster.survey.unanswered.iter().find(|unanswered| unanswered.url == member.url) {
        Some(unanswered) => format!("Asking it failed: {}.", unanswered.why),
        None => format!("It has not reported from {}.", member.url),
    }
}

pub fn members_down(cluster: &Cluster<'_>) -> Vec<Finding> {
    let finding = |member: &Member| Finding {
        severity: if member.voter { Severity::Serious } else { Severity::Warning },
        cause: Cause::MemberDown,
        nodes: vec![member.node_id.clone()],
        title: format!("{} is down.", member.node_id),
        evidence: format!("It does not answer the other members. {}", why_unanswered(cluster, member)),
        advice: format!("Start {}. If it is running, check its log and its network.", member.node_id),
        command: cluster.command("status --watch"),
    };
    cluster.members.iter().filter(|member| cluster.is_down(member)).map(finding).collect()
}

pub fn alarms(cluster: &Cluster<'_>) -> Vec<Finding> {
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

pub fn elections(cluster: &Cluster<'_>) -> Option<Finding> {
    let elections = cluster.nodes.iter().map(|facts| facts.elections).max()?;
    Some(Finding {
        severity: grade(elections as f64, ELECTIONS)?,
        cause: Cause::Elections,
        nodes: Vec::new(),
        title: "The leader keeps changing.".to_owned(),
        evidence: format!("There were {elections} elections in the last ten minutes, and writes wait during each."),
        advice: "Unless you restarted nodes or moved the leader, look for stalls of the CPU or the network. If you \
                 cannot remove them, raise ELECTION_TIMEOUT_MS on every node."
            .to_owned(),
        command: cluster.command("status --watch"),
    })
}

/// Nodes that are running, but about which the other rules know nothing.
pub fn not_examined(cluster: &Cluster<'_>) -> Vec<Finding> {
    let finding = |node: &String, evidence: String, advice: &str| Finding {
        severity: Severity::Warning,
        cause: Cause::NotExamined,
        nodes: vec![node.clone()],
        title: format!("{node} was not examined."),
        evidence,
        advice: advice.to_owned(),
        command: cluster.command("member list"),
    };
    let outdated = cluster.survey.outdated.iter().map(|node| {
        finding(node, "It runs an older version, which reports no facts.".to_owned(), "Upgrade it.")
    });
    let strangers = cluster.strangers.iter().map(|facts| {
        let evidence = "It belongs to another cluster than the first node that answered.".to_owned();
        finding(&facts.node_id, evidence, "Name only the nodes of one cluster with --endpoint.")
    });
    let is_out_of_reach = |member: &&Member| {
        cluster.facts_of(member).is_none()
            && !cluster.is_down(member)
            && !cluster.is_emptied(member)
            && !cluster.survey.outdated.contains(&member.node_id)
    };
    let out_of_reach = cluster.members.iter().filter(is_out_of_reach).map(|member| {
        let evidence = format!("It answers the other members. {}", why_unanswered(cluster, member));
        finding(
            &member.node_id,
            evidence,
            "Check that clients can reach its URL, or name another with --endpoint.",
        )
    });
    outdated.chain(strangers).chain(out_of_reach).collect()
}

/// Passes on a node's own explanation.
pub fn not_ready(cluster: &Cluster<'_>, findings: &[Finding]) -> Vec<Finding> {
    let has_no_quorum = findings.iter().any(|finding| finding.cause == Cause::NoQuorum);
    let causes = [Cause::HungDisk, Cause::StateDiffers, Cause::CutLink, Cause::CpuStarved, Cause::Lag];
    let finding = |facts: &&Facts| {
        let why = facts.not_ready.as_ref()?;
        let is_learner = cluster.members.iter().any(|member| facts.is(member) && !member.voter);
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
            advice: "If this lasts, look the message up on the troubleshooting page.".to_owned(),
            command: cluster.command("status --watch"),
        })
    };
    cluster.nodes.iter().filter_map(finding).collect()
}
