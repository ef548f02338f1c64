//! One function for each symptom and each cause. Each reads the [`Cluster`] and returns its findings.
//!
//! One fault has many effects, and the report should name the fault. A rule that takes `findings` therefore stays
//! silent if an earlier finding explains what it sees, which makes the order of the rules part of the result.
//! [`apply`] runs them in five stages:
//!
//! 1. [`independent_causes`] read only the facts.
//! 2. [`add_dependent_causes`] adds the causes that another fault can imitate.
//! 3. [`add_unexplained_effects`] adds the effects on one node that no cause explains.
//! 4. [`symptoms::add`] adds what clients experience, and raises the likely causes to the same severity.
//! 5. [`conflict::add`] adds a conflict between histories, and removes the findings that it explains.
//!
//! For example, if the disk of node-2 hangs, stage 1 reports the disk. Stage 3 then finds that node-2 lags and is
//! not ready, but reports neither, because the disk explains both.
//!
//! This is not the order of the report, which [`crate::diagnose`] sorts by severity and [`Cause`]. That sort is stable,
//! so the order here only breaks ties, for example between `disk::space` and `disk::inodes`.

mod availability;
mod client_path;
mod clients;
mod clock;
pub(crate) mod conflict;
pub(crate) mod disk;
pub(crate) mod lag;
mod loss;
mod maintenance;
mod network;
pub(crate) mod process;
mod restarts;
mod stateful_set;
mod symptoms;
mod transfer;

use crate::cluster::Cluster;
use crate::facts::Episodes;
use crate::report::{Cause, Finding, Severity};
use crate::words;

pub(crate) use maintenance::has_rejected_certificate;

/// Runs all rules, in the stages that the module's documentation describes.
pub(crate) fn apply(cluster: &Cluster<'_>) -> Vec<Finding> {
    let findings = independent_causes(cluster);
    let findings = add_dependent_causes(cluster, findings);
    let mut findings = add_unexplained_effects(cluster, findings);

    // Symptoms raise the severity of their causes, so they follow every rule that reads a severity.
    symptoms::add(cluster, &mut findings);
    // A conflict removes the findings that are its effects, including symptoms, so it comes last.
    conflict::add(cluster, &mut findings);
    findings
}

/// Stage 1: rules that read only the facts.
fn independent_causes(cluster: &Cluster<'_>) -> Vec<Finding> {
    let mut findings = Vec::new();

    findings.extend(restarts::crashes(cluster));
    findings.extend(restarts::elections(cluster));
    findings.extend(availability::no_quorum(cluster));
    findings.extend(availability::refilling(cluster));
    findings.extend(availability::raised_alarms(cluster));
    findings.extend(availability::state_differs(cluster));

    findings.extend(clients::heavy(cluster));
    findings.extend(client_path::connections(cluster));

    findings.extend(disk::hung(cluster));
    findings.extend(disk::slow(cluster));
    findings.extend(disk::space(cluster));
    findings.extend(disk::inodes(cluster));
    findings.extend(disk::audit_log(cluster));
    findings.extend(disk::repaired(cluster));

    findings.extend(process::starved(cluster));
    findings.extend(process::memory(cluster));
    findings.extend(loss::packets(cluster));
    findings.extend(loss::large_packets(cluster));
    findings.extend(clock::skew(cluster));

    findings.extend(maintenance::certificates(cluster));
    findings.extend(maintenance::background_work(cluster));
    findings.extend(maintenance::settings(cluster));
    findings.extend(maintenance::stale_settings(cluster));
    findings.extend(maintenance::ignored_variables(cluster));
    findings.extend(maintenance::versions(cluster));
    findings.extend(maintenance::backup(cluster));
    findings.extend(maintenance::continuous_backup(cluster));

    findings.extend(stateful_set::api_fails(cluster));
    findings.extend(stateful_set::delayed_stops(cluster));
    findings.extend(stateful_set::ignored_restore(cluster));
    findings
}

/// Stage 2: causes that another fault can imitate, or that an earlier rule may have reported already.
fn add_dependent_causes(cluster: &Cluster<'_>, mut findings: Vec<Finding>) -> Vec<Finding> {
    // Suppressed by `restarts::crashes`: a member in a crash loop is down between its boots.
    findings.extend(availability::members_down(cluster, &findings));

    // Suppressed by `disk::hung` and `disk::slow`, which already blame that disk.
    findings.extend(disk::stalling(cluster, &findings));

    // Suppressed by `maintenance::certificates`, if the node has reported its certificate itself. This must precede
    // `network::cut`, whose findings about rejected certificates would suppress it, too.
    findings.extend(maintenance::expired_at_endpoints(cluster, &findings));

    // Suppressed by `disk::slow`, `disk::stalling`, `process::starved`, `restarts::crashes` and `loss::packets`: with
    // these faults, a working member fails to answer some pings although its links are not cut.
    findings.extend(network::cut(cluster, &findings));

    // Suppressed by `loss::packets` and `loss::large_packets`, because lost packets also make a link slow.
    findings.extend(network::slow(cluster, &findings));
    findings
}

/// Stage 3: effects on one node, which are worth a finding only if their cause is unknown.
fn add_unexplained_effects(cluster: &Cluster<'_>, mut findings: Vec<Finding>) -> Vec<Finding> {
    // Suppressed by the faults that stop replication: `availability::members_down`, `availability::refilling`,
    // `disk::hung`, `loss::large_packets` and `network::cut`.
    findings.extend(lag::lagging(cluster, &findings));

    // Suppressed by `availability::no_quorum`, and by the causes that the rule lists. Lag is one of them, so this
    // follows `lag::lagging`.
    findings.extend(availability::not_ready(cluster, &findings));

    // A member without facts is not reported if any finding so far names it, whatever the cause and the severity.
    findings.extend(availability::not_examined(cluster, &findings));

    // Suppressed by any serious finding about a certificate, because rejected members also fail their handshakes.
    findings.extend(client_path::rejected_logins(cluster, &findings));

    // These read no findings. But they name nodes, so in stage 1 they could suppress `availability::not_examined`.
    findings.extend(client_path::client_errors(cluster));
    findings.extend(client_path::follower_writes(cluster));

    // Suppressed by any serious finding that names the endpoint's node.
    findings.extend(client_path::endpoints(cluster, &findings));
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
    let worst = words::time(stalls.worst_ms);
    let ago = words::span(stalls.ago_seconds);
    format!("{} times in five minutes, for up to {worst}, most recently {ago} ago", stalls.count)
}

/// Whether a warning or a serious finding of one of these causes names the node, or the whole cluster.
fn is_explained(findings: &[Finding], node: &String, causes: &[Cause]) -> bool {
    findings.iter().any(|finding| {
        let names_it = finding.nodes.is_empty() || finding.nodes.contains(node);
        causes.contains(&finding.cause) && finding.severity > Severity::Note && names_it
    })
}
