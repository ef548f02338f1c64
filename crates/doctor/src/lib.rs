//! Evaluates the health of a cluster, and explains why it is slow or at risk.
//!
//! Each node reports its own [`Facts`] at `GET /v1/facts`. A node or a client collects them in a [`Survey`], and
//! [`diagnose`] turns that into a [`Report`]. It is a pure function, so `bellwether doctor`, `bellwether status`, the
//! web console and the metrics all reach the same [`Verdict`] from the same facts.
//!
//! The symptoms decide whether something is wrong: a failed probe, failed requests or slow ones are always a
//! finding. The other rules look for the cause, and are listed first. One fault has many effects, so a rule stays
//! silent about an effect whose cause another rule reports. For example, if the disk of node-2 hangs, the leader
//! also gets no answers from node-2 and sees it fall behind, but the report has only the disk.
//!
//! - `cluster` joins the facts of all members into one view;
//! - `rules` has one function for each symptom and each cause, with its thresholds, and explains the order in which
//!   they run;
//! - `words` formats numbers and names.

mod cluster;
mod conflict;
mod facts;
mod report;
mod rules;
mod stale;
#[cfg(test)]
mod tests;
mod words;

use std::cmp::Reverse;

use cluster::Cluster;
pub use conflict::{Conflict, Neighbour, Side, SideNode};
pub use facts::{
    Attempt, Certificate, Client, ClientError, ConnectionHolder, Episodes, Facts, FailingWork, Latency,
    Member, Probe, Refusal, Responses, StatefulSet, Survey, Unanswered,
};
pub use report::{Cause, Finding, Report, Severity, Verdict};
pub use stale::StaleSettings;

/// The summary mentions an RTT of at least this length, because it explains the latency of writes.
const HIGH_RTT_MS: f64 = 20.0;

/// `flags` are those that a suggested `bellwether` command needs to reach the cluster, such as `--endpoint` and its
/// value.
pub fn diagnose(survey: &Survey, flags: &[String]) -> Report {
    let cluster = Cluster::of(survey, flags);
    let mut findings = rules::apply(&cluster);

    // A certificate that is about to expire causes nothing yet, but a rejected one may cause everything else.
    let is_rejected = rules::has_rejected_certificate(&cluster);
    findings.sort_by_key(|finding| {
        let comes_first = is_rejected && finding.cause == Cause::Certificate;
        (Reverse(finding.severity), !comes_first, finding.cause)
    });

    // The findings are sorted, so the first one is the most severe.
    let worst = findings.first().filter(|finding| finding.severity > Severity::Note);
    let verdict = match worst {
        _ if refuses_writes(&cluster, &findings) => Verdict::Unavailable,
        Some(_) => Verdict::Degraded,
        None => Verdict::Healthy,
    };
    let headline = match (worst, verdict) {
        (Some(finding), _) => finding.title.clone(),
        (None, Verdict::Healthy) => "The cluster is healthy.".to_owned(),
        (None, _) => "No member has reported.".to_owned(),
    };

    let summary = summary(&cluster);
    let failures_tolerated = cluster.failures_tolerated();
    Report { verdict, headline, summary, failures_tolerated, findings }
}

/// The findings that one node can make without asking the others. It cannot know whether they have sent a backup.
pub fn local_findings(facts: Facts) -> Vec<Finding> {
    let mut findings = diagnose(&Survey { facts: vec![facts], ..Survey::default() }, &[]).findings;
    findings.retain(|finding| !matches!(finding.cause, Cause::NotExamined | Cause::Backup));
    findings
}

fn refuses_writes(cluster: &Cluster<'_>, findings: &[Finding]) -> bool {
    !cluster.has_quorum()
        || rules::conflict::reported(cluster).is_some_and(|it| it.sides.iter().all(|side| !side.is_serving))
        || cluster.leader.is_some_and(|leader| leader.lacks_room)
        || findings.iter().any(|finding| matches!(finding.cause, Cause::Alarm | Cause::WritesFail))
}

fn summary(cluster: &Cluster<'_>) -> String {
    if let Some(conflict) = rules::conflict::reported(cluster) {
        let serving: Vec<String> =
            conflict.sides.iter().filter(|side| side.is_serving).map(Side::names).collect();
        return match serving.is_empty() {
            true => "No node serves clients until one history is chosen.".to_owned(),
            false => format!("Clients are served by {}.", serving.join(", and separately by ")),
        };
    }
    let Some(tolerated) = cluster.failures_tolerated() else {
        return "No member has reported facts about its cluster.".to_owned();
    };

    let working = format!("{} of {} voters work", cluster.working_voters(), cluster.voters());
    let survival = match tolerated {
        _ if !cluster.has_quorum() => format!("{working}, and the cluster has no quorum."),
        0 => format!("{working}, so the cluster survives no further failure."),
        more => format!("{working}, so the cluster survives {}.", words::count(more as u64, "more failure")),
    };

    let reads = cluster.slowest(|facts| facts.reads).map(|ms| format!("Reads take {}.", words::time(ms)));
    let backup = match cluster.backup_age_seconds() {
        Some(age) => format!("The last backup is {} old.", words::span(age)),
        None => "No backup is known.".to_owned(),
    };
    let committed = cluster.probed_commit().filter(|attempt| attempt.error.is_none());
    let committed = committed.map(|attempt| format!("A test commit took {}.", words::time(attempt.ms)));
    let rtt = Some(cluster.max_rtt_ms()).filter(|ms| *ms >= HIGH_RTT_MS);
    let rtt = rtt.map(|ms| format!("Members are up to {} apart.", words::time(ms)));
    words::sentences([Some(survival), committed, cluster.describe_symptoms(), reads, rtt, Some(backup)])
}
