//! Explains why a cluster is slow or at risk.
//!
//! Each node reports its own [`Facts`] at `GET /v1/facts`, without asking any other node. A client collects them in
//! a [`Survey`], and [`diagnose`] turns that into a [`Report`]. It is a pure function, which `bellwether doctor`
//! calls directly, and the web page through `POST /v1/diagnosis`.
//!
//! One fault has many symptoms, so a rule stays silent about a symptom whose cause another rule reports. For
//! example, if the disk of node-2 hangs, the leader also gets no answers from node-2 and sees it fall behind, but
//! the report has only the disk.
//!
//! - `cluster` joins the facts of all members into one view;
//! - `rules` has one function for each cause, with its thresholds;
//! - `words` formats numbers and names.

mod cluster;
mod facts;
mod report;
mod rules;
#[cfg(test)]
mod tests;
mod words;

use std::cmp::Reverse;

use cluster::Cluster;
pub use facts::{Certificate, Client, Facts, Latency, Member, Survey, Unanswered};
pub use report::{Cause, Finding, Report, Severity};

/// `flags` are those that a suggested `bellwether` command needs to reach the cluster, such as `--endpoint` and its
/// value.
pub fn diagnose(survey: &Survey, flags: &[String]) -> Report {
    let cluster = Cluster::of(survey, flags);
    let mut findings = rules::apply(&cluster);
    findings.sort_by_key(|finding| (Reverse(finding.severity), finding.cause));
    Report { summary: summary(&cluster), failures_tolerated: cluster.failures_tolerated(), findings }
}

fn summary(cluster: &Cluster<'_>) -> String {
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
    words::sentences([Some(survival), cluster.symptoms(), reads, Some(backup)])
}
