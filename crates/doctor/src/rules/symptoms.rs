//! The symptoms that clients see: a failed probe, failed requests and slow ones.
//!
//! A symptom is a finding whether or not a rule knows its cause, so a fault that nobody has foreseen cannot end in
//! *No findings*. It also shows how severe a known cause is. For example, an fsync of 100 ms is only a warning, but
//! it becomes serious if requests time out meanwhile.

use super::client_path;
use crate::cluster::Cluster;
use crate::facts::{Episodes, Facts};
use crate::report::{Cause, Finding, Severity};
use crate::words;

/// The usual latency that is too high, in addition to the round trips that a request may need.
const SLOW_MS: f64 = 500.0;
/// A forwarded write needs two round trips, and may wait for two more behind the batch before it.
const ROUND_TRIPS: f64 = 4.0;
/// A leader commits within milliseconds, and clients give up after five seconds.
const COMMIT_LAG_MS: f64 = 3000.0;
/// Failures that are spread over this many seconds are more than one failover.
const SUSTAINED_SECONDS: u64 = 3;
/// Fewer failed or slow requests may be noise.
const MIN_REQUESTS: u64 = 3;
/// A request that has waited for a leader ends within this time after the election.
const FAILOVER_SECONDS: u64 = 2;

const UNKNOWN_CAUSE: &str =
    "No rule knows the cause. Read the nodes' logs, and look for large requests or too many.";
const IS_OVER: &str = "It is over. The nodes' logs of that time have the details.";
const WAS_LEADERLESS: &str = "It is over: it ended when the current leader was elected. The web console's events and the \
    nodes' logs show why there was none.";

/// The causes of failed and slow requests, among those that may be a mere warning.
const DELAY_CAUSES: [Cause; 7] = [
    Cause::HeavyClient,
    Cause::CpuStarved,
    Cause::PacketLoss,
    Cause::SlowDisk,
    Cause::SlowLink,
    Cause::Lag,
    Cause::Elections,
];

/// Adds the symptoms, and makes their possible causes as severe as they are, so that a cause stays in front.
pub(crate) fn add(cluster: &Cluster<'_>, findings: &mut Vec<Finding>) {
    // These findings already say that writes fail.
    if findings.iter().any(|finding| matches!(finding.cause, Cause::NoQuorum | Cause::Alarm)) {
        return;
    }

    // Evaluated before any symptom is added, so that one symptom never counts as the cause of another.
    let has_cause = findings.iter().any(|finding| match finding.severity {
        Severity::Serious => true,
        Severity::Warning => DELAY_CAUSES.contains(&finding.cause),
        Severity::Note => false,
    });

    // One finding about failed requests is enough. If the cause is known, naming nodes would blame its victims.
    let mut by_node = client_path::failing_nodes(cluster, UNKNOWN_CAUSE);
    if has_cause && let Some(finding) = &mut by_node {
        finding.nodes.clear();
    }
    let failures =
        [requests_fail(cluster), by_node].into_iter().flatten().max_by_key(|finding| finding.severity);
    let symptoms = [writes_fail(cluster), reads_fail(cluster, findings), failures, slow(cluster)];

    for mut symptom in symptoms.into_iter().flatten() {
        let causes =
            findings.iter_mut().filter(|it| DELAY_CAUSES.contains(&it.cause) && it.severity > Severity::Note);
        causes.for_each(|cause| cause.severity = cause.severity.max(symptom.severity));
        if has_cause {
            symptom.advice = "Begin with the findings above, which are the likely cause.".to_owned();
        }
        findings.push(symptom);
    }
}

fn finding(
    cluster: &Cluster<'_>,
    severity: Severity,
    cause: Cause,
    title: &str,
    evidence: String,
) -> Finding {
    let advice = match severity {
        Severity::Note => IS_OVER,
        _ => UNKNOWN_CAUSE,
    };
    let title = title.to_owned();
    let advice = advice.to_owned();
    Finding { severity, cause, nodes: Vec::new(), title, evidence, advice, command: cluster.command("top") }
}

fn writes_fail(cluster: &Cluster<'_>) -> Option<Finding> {
    let leader = cluster.leader?;
    let evidence = match cluster.probed_commit().and_then(|attempt| attempt.error.as_ref()) {
        Some(error) => format!("A test commit on {} failed: {error}.", leader.node_id),
        None if leader.commit_lag_ms as f64 >= COMMIT_LAG_MS + ROUND_TRIPS * cluster.max_rtt_ms() => {
            let age = words::time(leader.commit_lag_ms as f64);
            format!("{} has not committed an entry that it appended {age} ago.", leader.node_id)
        }
        None => return None,
    };
    Some(finding(
        cluster,
        Severity::Serious,
        Cause::WritesFail,
        "The cluster does not commit writes.",
        evidence,
    ))
}

/// A node that is not ready, or has a serious fault, has a finding already.
fn reads_fail(cluster: &Cluster<'_>, findings: &[Finding]) -> Option<Finding> {
    let is_named = |facts: &Facts| {
        findings.iter().any(|it| it.severity == Severity::Serious && it.nodes.contains(&facts.node_id))
    };
    let suspects = cluster.nodes.iter().filter(|facts| facts.not_ready.is_none() && !is_named(facts));
    let failed = suspects.filter_map(|facts| {
        let error = facts.probe.as_ref()?.read.as_ref()?.error.as_ref()?;
        Some(Some(format!("A test read on {} failed: {error}.", facts.node_id)))
    });
    let evidence = Some(words::sentences(failed)).filter(|text| !text.is_empty())?;
    Some(finding(cluster, Severity::Serious, Cause::RequestsFail, "Linearizable reads fail.", evidence))
}

/// Merges the episodes of all nodes.
fn merge_episodes(cluster: &Cluster<'_>, of: impl Fn(&Facts) -> Option<Episodes>) -> Option<Episodes> {
    cluster.nodes.iter().filter_map(|facts| of(facts)).reduce(|a, b| Episodes {
        count: a.count.saturating_add(b.count),
        recent: a.recent.saturating_add(b.recent),
        recent_seconds: a.recent_seconds.max(b.recent_seconds),
        worst_ms: a.worst_ms.max(b.worst_ms),
        ago_seconds: a.ago_seconds.min(b.ago_seconds),
    })
}

/// Whether all these episodes were over as soon as each node knew its present leader.
fn ended_with_election(cluster: &Cluster<'_>, of: impl Fn(&Facts) -> Option<Episodes>) -> bool {
    cluster.nodes.iter().all(|facts| {
        let Some(episodes) = of(facts).filter(|episodes| episodes.recent > 0) else { return true };
        facts
            .leader_known_seconds
            .is_some_and(|known| known <= episodes.ago_seconds.saturating_add(FAILOVER_SECONDS))
    })
}

/// Replaces the advice of a warning about episodes that have ended.
fn advise_if_over(mut finding: Finding, episodes: Episodes, ended_with_election: bool) -> Finding {
    if finding.severity == Severity::Warning && ended_with_election {
        WAS_LEADERLESS.clone_into(&mut finding.advice);
    } else if !episodes.is_ongoing() {
        IS_OVER.clone_into(&mut finding.advice);
    }
    finding
}

fn requests_fail(cluster: &Cluster<'_>) -> Option<Finding> {
    let failures = merge_episodes(cluster, |facts| facts.failures)?;
    // A client that waits five seconds for each timeout has few failures, but no success either.
    let is_total = cluster.nodes.iter().all(|facts| facts.writes.is_none()) && failures.recent_seconds > 1;
    let is_over = ended_with_election(cluster, |facts| facts.failures);
    let (severity, title) = match failures.recent_seconds >= SUSTAINED_SECONDS || is_total {
        true if failures.is_ongoing() && !is_over => (Severity::Serious, "Requests fail."),
        _ if failures.recent > 0 => (Severity::Warning, "Requests have failed."),
        _ => (Severity::Note, "Requests failed in the last minutes."),
    };

    let with_age = |facts: &&'_ Facts| {
        Some((facts.failures?.ago_seconds, facts.node_id.clone(), facts.last_failure.clone()?))
    };
    let last = cluster.nodes.iter().filter_map(with_age).min();
    let last =
        last.map(|(ago, node, why)| format!("The last one, {} ago on {node}: {why}.", words::span(ago)));
    let count = format!("{} failed in five minutes.", words::count(failures.count, "request"));
    let finding =
        finding(cluster, severity, Cause::RequestsFail, title, words::sentences([Some(count), last]));
    Some(advise_if_over(finding, failures, is_over))
}

fn slow(cluster: &Cluster<'_>) -> Option<Finding> {
    let limit_ms = SLOW_MS + ROUND_TRIPS * cluster.max_rtt_ms();
    let writes = cluster.slowest(|facts| facts.writes);
    let reads = cluster.slowest(|facts| facts.reads);
    let probed = cluster.probed_commit().filter(|attempt| attempt.error.is_none() && attempt.ms >= limit_ms);
    // Versions without `failures` report only their timeouts.
    let timeouts = cluster.timeouts().filter(|_| cluster.nodes.iter().all(|facts| facts.failures.is_none()));
    let is_usual = writes.into_iter().chain(reads).any(|ms| ms >= limit_ms) || timeouts.is_some();

    let outliers = merge_episodes(cluster, |facts| facts.slow_requests);
    let outliers = outliers.filter(|it| it.count >= MIN_REQUESTS && it.worst_ms >= limit_ms + SLOW_MS);
    let (severity, title) = match outliers {
        _ if is_usual || probed.is_some() => (Severity::Warning, "Requests are slow."),
        Some(outliers) if outliers.recent > 0 => (Severity::Warning, "Some requests are slow."),
        Some(_) => (Severity::Note, "Some requests were slow in the last minutes."),
        None => return None,
    };

    let only_outliers = outliers.filter(|_| !is_usual && probed.is_none());

    let reads = reads.map(|ms| format!("Reads take {}.", words::time(ms)));
    let probed = probed.map(|attempt| format!("A test commit took {}.", words::time(attempt.ms)));
    let outliers = outliers.map(|Episodes { count, worst_ms, ago_seconds, .. }| {
        let worst = words::time(worst_ms);
        let ago = words::span(ago_seconds);
        format!("{count} requests in five minutes took between 1 s and {worst}, most recently {ago} ago.")
    });
    let evidence = words::sentences([cluster.describe_symptoms(), reads, probed, outliers]);
    let finding = finding(cluster, severity, Cause::SlowRequests, title, evidence);
    Some(match only_outliers {
        Some(outliers) => {
            advise_if_over(finding, outliers, ended_with_election(cluster, |facts| facts.slow_requests))
        }
        None => finding,
    })
}
