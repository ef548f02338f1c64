//! One function for each cause. Each reads the [`Cluster`] and returns its findings.

mod availability;
mod clients;
pub mod disk;
pub mod lag;
mod maintenance;
mod network;
pub mod process;

use crate::cluster::Cluster;
use crate::facts::{Facts, Member};
use crate::report::{Cause, Finding, Severity};
use crate::words;

/// Requests of this latency are reported even if no rule knows the reason.
const SLOW_REQUEST_MS: f64 = 500.0;

pub fn apply(cluster: &Cluster<'_>) -> Vec<Finding> {
    let mut findings = Vec::new();
    findings.extend(availability::no_quorum(cluster));
    findings.extend(availability::members_down(cluster));
    findings.extend(availability::alarms(cluster));
    findings.extend(availability::elections(cluster));
    findings.extend(availability::not_examined(cluster));
    findings.extend(clients::heavy(cluster));
    findings.extend(disk::hung(cluster));
    findings.extend(disk::slow(cluster));
    findings.extend(disk::space(cluster));
    findings.extend(disk::repaired(cluster));
    findings.extend(process::starved(cluster));
    findings.extend(process::memory(cluster));
    findings.extend(network::cut(cluster));
    findings.extend(network::slow(cluster));
    findings.extend(maintenance::certificates(cluster));
    findings.extend(maintenance::settings(cluster));
    findings.extend(maintenance::versions(cluster));
    findings.extend(maintenance::backup(cluster));

    // These are symptoms, which are worth a finding only if their cause is unknown.
    findings.extend(lag::lagging(cluster, &findings));
    findings.extend(availability::not_ready(cluster, &findings));
    findings.extend(slow_requests(cluster, &findings));
    findings
}

/// The severity of a value, given the values at which a warning and a serious finding begin.
fn grade(value: f64, [warning, serious]: [f64; 2]) -> Option<Severity> {
    let levels = [(serious, Severity::Serious), (warning, Severity::Warning)];
    levels.into_iter().find(|(from, _)| value >= *from).map(|(_, severity)| severity)
}

/// Whether a finding of one of these causes names the node.
fn is_explained(findings: &[Finding], node: &String, causes: &[Cause]) -> bool {
    findings.iter().any(|finding| causes.contains(&finding.cause) && finding.nodes.contains(node))
}

/// The advice and the command for slow nodes. If the leader is among them and a voter is not, a transfer helps.
fn avoid_or(cluster: &Cluster<'_>, slow: &[String], advice: &str, command: &str) -> (String, String) {
    // With `highest-id`, the leadership would return.
    let may_move = |leader: &&Facts| leader.settings.get("ELECTION").is_none_or(|it| it != "highest-id");
    let leader = cluster.leader.filter(|leader| slow.contains(&leader.node_id)).filter(may_move);
    let has_time =
        |member: &&Member| cluster.facts_of(member).is_some_and(|facts| process::starvation(facts).is_none());
    let mut others = cluster.members.iter().filter(|member| !slow.contains(&member.node_id)).filter(has_time);
    match leader.and(others.find(|member| member.voter && cluster.works(member))) {
        Some(other) => (
            format!("{advice} Until then, let {} lead.", other.node_id),
            cluster.command(&format!("leader move {}", words::quoted(&other.node_id))),
        ),
        None => (advice.to_owned(), cluster.command(command)),
    }
}

fn slow_requests(cluster: &Cluster<'_>, findings: &[Finding]) -> Option<Finding> {
    let explains = |finding: &Finding| match finding.cause {
        Cause::SlowDisk | Cause::SlowLink | Cause::CpuStarved | Cause::HeavyClient => {
            finding.severity > Severity::Note
        }
        cause => matches!(cause, Cause::HungDisk | Cause::NoQuorum),
    };
    if findings.iter().any(explains) {
        return None;
    }
    let (writes, reads) = (cluster.slowest(|facts| facts.writes), cluster.slowest(|facts| facts.reads));
    let is_slow = writes.into_iter().chain(reads).any(|ms| ms >= SLOW_REQUEST_MS);
    let reads = reads.map(|ms| format!("Reads take {}.", words::time(ms)));
    let unexplained = Some("No disk, link or CPU explains that.".to_owned());
    (is_slow || cluster.timeouts().is_some()).then(|| Finding {
        severity: Severity::Warning,
        cause: Cause::SlowRequests,
        nodes: Vec::new(),
        title: "Requests are slow.".to_owned(),
        evidence: words::sentences([cluster.symptoms(), reads, unexplained]),
        advice: "Look for large requests, short timeouts, or more requests than the cluster can serve."
            .to_owned(),
        command: cluster.command("top"),
    })
}
