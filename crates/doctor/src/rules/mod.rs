//! One function for each symptom and each cause. Each reads the [`Cluster`] and returns its findings.

mod availability;
mod client_path;
mod clients;
mod clock;
pub mod conflict;
pub mod disk;
pub mod lag;
mod loss;
mod maintenance;
mod network;
pub mod process;
mod restarts;
mod stateful_set;
mod symptoms;
mod transfer;

use crate::cluster::Cluster;
use crate::facts::Episodes;
use crate::report::{Cause, Finding, Severity};
use crate::words;

pub use maintenance::has_rejected_certificate;

pub fn apply(cluster: &Cluster<'_>) -> Vec<Finding> {
    let mut findings = Vec::new();
    findings.extend(restarts::crashes(cluster));
    findings.extend(restarts::elections(cluster));
    findings.extend(availability::no_quorum(cluster));
    findings.extend(availability::members_down(cluster, &findings));
    findings.extend(availability::refilling(cluster));
    findings.extend(availability::raised_alarms(cluster));
    findings.extend(availability::state_differs(cluster));
    findings.extend(clients::heavy(cluster));
    findings.extend(client_path::connections(cluster));
    findings.extend(disk::hung(cluster));
    findings.extend(disk::slow(cluster));
    findings.extend(disk::stalling(cluster, &findings));
    findings.extend(disk::space(cluster));
    findings.extend(disk::inodes(cluster));
    findings.extend(disk::audit_log(cluster));
    findings.extend(disk::repaired(cluster));
    findings.extend(process::starved(cluster));
    findings.extend(process::memory(cluster));
    findings.extend(loss::packets(cluster));
    findings.extend(loss::large_packets(cluster));
    findings.extend(maintenance::certificates(cluster));
    findings.extend(maintenance::expired_at_endpoints(cluster, &findings));
    findings.extend(network::cut(cluster, &findings));
    findings.extend(network::slow(cluster, &findings));
    findings.extend(clock::skew(cluster));
    findings.extend(maintenance::settings(cluster));
    findings.extend(maintenance::ignored_variables(cluster));
    findings.extend(stateful_set::api_fails(cluster));
    findings.extend(stateful_set::delayed_stops(cluster));
    findings.extend(stateful_set::ignored_restore(cluster));
    findings.extend(maintenance::versions(cluster));
    findings.extend(maintenance::backup(cluster));
    findings.extend(maintenance::continuous_backup(cluster));

    // These are effects on one node, which are worth a finding only if their cause is unknown.
    findings.extend(lag::lagging(cluster, &findings));
    findings.extend(availability::not_ready(cluster, &findings));
    findings.extend(availability::not_examined(cluster, &findings));
    findings.extend(client_path::rejected_logins(cluster, &findings));
    findings.extend(client_path::client_errors(cluster));
    findings.extend(client_path::endpoints(cluster, &findings));

    symptoms::add(cluster, &mut findings);
    conflict::add(cluster, &mut findings);
    findings
}

/// The severity of a value, given the values at which a warning and a serious finding begin.
fn grade(value: f64, [warning, serious]: [f64; 2]) -> Option<Severity> {
    let levels = [(serious, Severity::Serious), (warning, Severity::Warning)];
    levels.into_iter().find(|(from, _)| value >= *from).map(|(_, severity)| severity)
}

/// The severity of a node's stalls. A single stall may be noise, and stalls that ended minutes ago are only a note.
fn grade_stalls(stalls: Option<Episodes>) -> Option<Severity> {
    /// A stall of this length makes a leader step down.
    const SERIOUS_MS: f64 = 1000.0;

    let stalls = stalls.filter(|stalls| stalls.count >= 2)?;
    Some(match stalls.recent {
        0 | 1 => Severity::Note,
        _ if stalls.is_ongoing() && stalls.worst_ms >= SERIOUS_MS => Severity::Serious,
        _ => Severity::Warning,
    })
}

/// `3 times in five minutes, for up to 1.5 s, most recently 2 seconds ago`.
fn describe_stalls(stalls: Episodes) -> String {
    let (worst, ago) = (words::time(stalls.worst_ms), words::span(stalls.ago_seconds));
    format!("{} times in five minutes, for up to {worst}, most recently {ago} ago", stalls.count)
}

/// Whether a warning or a serious finding of one of these causes names the node, or the whole cluster.
fn is_explained(findings: &[Finding], node: &String, causes: &[Cause]) -> bool {
    findings.iter().any(|finding| {
        let names_it = finding.nodes.is_empty() || finding.nodes.contains(node);
        causes.contains(&finding.cause) && finding.severity > Severity::Note && names_it
    })
}
