//! Overdue maintenance that does no harm yet: certificates, settings, versions and backups.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use bellwether_base::env::tls::Renewal;

use crate::cluster::Cluster;
use crate::facts::{Certificate, Facts, FailingWork, Refusal, Unanswered};
use crate::report::{Cause, Finding, Severity};
use crate::words;

const DAY_SECONDS: u64 = 86_400;
/// A daily backup has been missed.
const BACKUP_NOTE_DAYS: u64 = 2;
const BACKUP_WARNING_DAYS: u64 = 8;
/// A certificate and its key are replaced one after the other, so a shorter failure is normal.
const FAILING_SECONDS: u64 = 3;

pub(crate) fn stale_settings(cluster: &Cluster<'_>) -> Vec<Finding> {
    let finding = |facts: &&Facts| {
        let (node, stale) = (&facts.node_id, facts.stale_settings.as_ref()?);
        Some(Finding {
            severity: if stale.names_a_member { Severity::Note } else { Severity::Warning },
            cause: Cause::Settings,
            nodes: vec![node.clone()],
            title: stale.title(node),
            evidence: stale.evidence(),
            advice: stale.advice(node),
            command: cluster.command("member list"),
        })
    };
    cluster.nodes.iter().filter_map(finding).collect()
}

/// One rule for all work that no client waits for, so that new work needs no new rule.
pub(crate) fn background_work(cluster: &Cluster<'_>) -> Vec<Finding> {
    let mut findings = Vec::new();
    for Facts { node_id: node, failing_work, .. } in &cluster.nodes {
        for FailingWork { work, seconds, error } in
            failing_work.iter().filter(|it| it.seconds >= FAILING_SECONDS)
        {
            let error = match error {
                Some(error) => format!("The last error: {}.", error.trim_end_matches('.')),
                None => "Its log has the error, and a user with the role root sees it here.".to_owned(),
            };
            findings.push(Finding {
                severity: Severity::Warning,
                cause: Cause::BackgroundWork,
                nodes: vec![node.clone()],
                title: format!("{node} cannot {work}."),
                evidence: format!("This has been failing for {}. {error}", words::span(*seconds)),
                advice: format!("Remove the cause of that error before you restart {node}."),
                command: cluster.command("doctor"),
            });
        }
    }
    findings
}

pub(crate) fn certificates(cluster: &Cluster<'_>) -> Vec<Finding> {
    let finding = |facts: &&Facts| {
        let due = facts.certificates.iter().filter_map(|it| Some((severity_of(it)?, it)));
        let (severity, worst) =
            due.max_by_key(|(severity, it)| (*severity, Reverse(it.expires_in_seconds)))?;
        let Certificate { file, expires_in_seconds: left, .. } = worst;
        let node = &facts.node_id;
        let span = words::span(left.unsigned_abs());
        let (state, when) = match *left < 0 {
            true => ("has expired", format!("expired {span} ago")),
            false => ("expires soon", format!("expires in {span}")),
        };
        Some(Finding {
            severity,
            cause: Cause::Certificate,
            nodes: vec![node.clone()],
            title: format!("A certificate of {node} {state}."),
            evidence: format!("{file} {when}."),
            advice: format!(
                "Replace it and its key on the machine of {node}, which reloads them without a restart."
            ),
            command: format!("openssl x509 -noout -subject -enddate -in {}", words::shell_quote(file)),
        })
    };
    cluster.nodes.iter().filter_map(finding).collect()
}

fn severity_of(certificate: &Certificate) -> Option<Severity> {
    match Renewal::of(certificate.expires_in_seconds, certificate.lifetime_seconds) {
        Renewal::NotDue => None,
        Renewal::Due => Some(Severity::Warning),
        Renewal::Urgent => Some(Severity::Serious),
    }
}

/// Whether a certificate already keeps a member or the client from connecting.
pub(crate) fn has_rejected_certificate(cluster: &Cluster<'_>) -> bool {
    let mut certificates = cluster.nodes.iter().flat_map(|facts| &facts.certificates);
    let mut links = cluster.nodes.iter().flat_map(|facts| &facts.members);
    certificates.any(|certificate| certificate.expires_in_seconds < 0)
        || links.any(|member| member.refusal == Some(Refusal::Certificate))
        || cluster.survey.unanswered.iter().any(|it| it.has_expired)
}

/// Nodes that cannot report an expired certificate, because the client rejects it.
pub(crate) fn expired_at_endpoints(cluster: &Cluster<'_>, findings: &[Finding]) -> Vec<Finding> {
    let finding = |Unanswered { url, why, .. }: &Unanswered| {
        let node =
            cluster.members.iter().find(|member| member.url == *url).map(|member| member.node_id.clone());
        if node.as_ref().is_some_and(|node| super::is_explained(findings, node, &[Cause::Certificate])) {
            return None;
        }
        let address = words::shell_quote(url.rsplit('/').next().unwrap_or_default());
        Some(Finding {
            severity: Severity::Serious,
            cause: Cause::Certificate,
            title: format!("A certificate of {} has expired.", node.as_ref().unwrap_or(url)),
            nodes: node.into_iter().collect(),
            evidence: format!("Connecting failed: {why}."),
            advice: "Unless this machine's clock is wrong, replace the node's certificate and key. It reloads them \
                     without a restart."
                .to_owned(),
            command: format!("openssl s_client -connect {address} </dev/null | openssl x509 -noout -subject -enddate"),
        })
    };
    cluster.survey.unanswered.iter().filter(|it| it.has_expired).filter_map(finding).collect()
}

/// If the nodes have different values, returns those that deviate from the most frequent one, and all values in
/// words.
fn differences<'a>(values: impl Iterator<Item = (&'a String, &'a String)>) -> Option<(Vec<String>, String)> {
    let mut by_value = BTreeMap::<&String, Vec<String>>::new();
    values.for_each(|(node, value)| by_value.entry(value).or_default().push(node.clone()));
    let mut groups: Vec<_> = by_value.into_iter().collect();
    groups.sort_by_key(|(_, nodes)| nodes.len());
    let (_, rare) = groups.split_last().filter(|(_, rare)| !rare.is_empty())?;
    let all: Vec<_> =
        groups.iter().map(|(value, nodes)| format!("{value} on {}", words::list(nodes))).collect();
    Some((rare.iter().flat_map(|(_, nodes)| nodes.clone()).collect(), all.join(", but ")))
}

pub(crate) fn settings(cluster: &Cluster<'_>) -> Vec<Finding> {
    let finding = |nodes, title, evidence, advice: &str| Finding {
        severity: Severity::Warning,
        cause: Cause::Settings,
        nodes,
        title,
        evidence,
        advice: advice.to_owned(),
        command: cluster.command("status --ready"),
    };
    let names: BTreeSet<&String> = cluster.nodes.iter().flat_map(|facts| facts.settings.keys()).collect();
    let differing = names.into_iter().filter_map(|name| {
        let values =
            cluster.nodes.iter().filter_map(|facts| Some((&facts.node_id, facts.settings.get(name)?)));
        let (nodes, values) = differences(values)?;
        let advice =
            "Use one value everywhere. Restart one node at a time, and wait until all are ready in between.";
        Some(finding(
            nodes,
            format!("BELLWETHER_{name} differs between members."),
            format!("It is {values}."),
            advice,
        ))
    });
    // Lost packets are a warning, too, but have a rule of their own.
    let unfit = cluster.nodes.iter().filter(|facts| !facts.loses_large_packets).filter_map(|facts| {
        let title = format!("The settings of {} do not fit its network.", facts.node_id);
        let evidence = format!("It reports: {}.", facts.warning.as_ref()?);
        let advice = "Make that change on one node at a time, and wait until all are ready in between.";
        Some(finding(vec![facts.node_id.clone()], title, evidence, advice))
    });
    differing.chain(unfit).collect()
}

pub(crate) fn ignored_variables(cluster: &Cluster<'_>) -> Vec<Finding> {
    let finding = |facts: &&Facts| {
        let renamed: Vec<String> =
            facts.ignored_variables.iter().map(|name| format!("BELLWETHER_{name}")).collect();
        Finding {
            severity: Severity::Warning,
            cause: Cause::Settings,
            nodes: vec![facts.node_id.clone()],
            title: format!("{} ignores {}.", facts.node_id, words::list(&facts.ignored_variables)),
            evidence: "Its environment has the name of a setting without the prefix BELLWETHER_.".to_owned(),
            advice: format!(
                "Write {} instead, and restart the node. Unset a variable that is meant for another program.",
                words::list(&renamed)
            ),
            command: cluster.command("status --ready"),
        }
    };
    cluster.nodes.iter().filter(|facts| !facts.ignored_variables.is_empty()).map(finding).collect()
}

pub(crate) fn versions(cluster: &Cluster<'_>) -> Option<Finding> {
    let versions = cluster.members.iter().filter_map(|member| {
        let version = cluster.facts_of(member).map(|facts| &facts.version).or(member.version.as_ref())?;
        Some((&member.node_id, version))
    });
    let (nodes, versions) = differences(versions)?;
    Some(Finding {
        severity: Severity::Warning,
        cause: Cause::Versions,
        nodes,
        title: "The members run different versions.".to_owned(),
        evidence: format!("The version is {versions}."),
        advice: "Complete the rolling upgrade, or roll it back.".to_owned(),
        command: cluster.command("member list"),
    })
}

/// After a day, the backup is taken to be turned off on purpose. A member that is not examined may be the one that
/// sends the changes.
pub(crate) fn continuous_backup(cluster: &Cluster<'_>) -> Option<Finding> {
    const LATE_SECONDS: u64 = 300;
    let lag = cluster.nodes.iter().filter_map(|facts| facts.backup_lag_seconds).min()?;
    let are_all_examined = cluster.nodes.iter().all(|facts| facts.members.len() <= cluster.nodes.len());
    (are_all_examined && (LATE_SECONDS..DAY_SECONDS).contains(&lag)).then(|| Finding {
        severity: Severity::Warning,
        cause: Cause::Backup,
        nodes: Vec::new(),
        title: "The continuous backup has stopped.".to_owned(),
        evidence: format!("It last had all changes {} ago.", words::span(lag)),
        advice: "Start `snapshot save --follow` again, or read its messages if it still runs. Until it works, save backups by hand.".to_owned(),
        command: cluster.command("snapshot save \"backup-$(date +%Y%m%d-%H%M%S).db\""),
    })
}

/// A cluster without any backup is treated as if it had made one when it booted.
pub(crate) fn backup(cluster: &Cluster<'_>) -> Option<Finding> {
    let uptime =
        cluster.nodes.iter().filter(|facts| facts.keys > 0).map(|facts| facts.uptime_seconds).max()?;
    let age = cluster.backup_age_seconds();
    let severity = match age.unwrap_or(uptime) / DAY_SECONDS {
        ..BACKUP_NOTE_DAYS => return None,
        BACKUP_NOTE_DAYS..BACKUP_WARNING_DAYS => Severity::Note,
        _ => Severity::Warning,
    };
    Some(Finding {
        severity,
        cause: Cause::Backup,
        nodes: Vec::new(),
        title: "There is no recent backup.".to_owned(),
        evidence: match age {
            Some(age) => format!("A member last sent one {} ago.", words::span(age)),
            None => format!("No member has sent one in at least {}.", words::span(uptime)),
        },
        advice: "Save one now, and schedule more with --every.".to_owned(),
        command: cluster.command("snapshot save \"backup-$(date +%Y%m%d-%H%M%S).db\""),
    })
}
