//! Processes that are short of CPU time or of memory.

use super::transfer::transfer_advice_or;
use super::{describe_stalls, grade, grade_stalls};
use crate::cluster::Cluster;
use crate::facts::Facts;
use crate::report::{Cause, Finding, Severity};
use crate::words;

/// The wait for a thread. It is about a millisecond on an idle machine. The default heartbeat interval is 50 ms,
/// and a wait of 200 ms uses up more than half of the default election timeout.
const DELAY_MS: [f64; 2] = [50.0, 200.0];
/// With this wait for the consensus thread, other members give up on their messages.
const STUCK_MS: f64 = 700.0;
/// The share of the time in which the CPU quota ran out. Each time, all threads wait for the rest of the period.
const THROTTLED_SHARE: [f64; 2] = [0.2, 0.5];
/// The used part of the memory that a node can get. Its caches and its history are sized to stay below that. The
/// kernel and the program's code need some of the rest, so the node is killed before it has reached all of it.
const MEMORY_SHARE: [f64; 2] = [0.75, 0.9];

pub(crate) fn is_core_stuck(facts: &Facts) -> bool {
    facts.core_delay_ms >= STUCK_MS
}

pub(crate) fn delay_ms(facts: &Facts) -> f64 {
    facts.core_delay_ms.max(facts.serving_delay_ms)
}

fn throttling(facts: &Facts) -> Option<Severity> {
    grade(facts.cpu_throttled_share, THROTTLED_SHARE)
}

/// A shortage that neither a quota nor pauses of the whole process explain, so the load may.
pub(crate) fn busy_threads(facts: &Facts) -> Option<Severity> {
    let has_other_cause = throttling(facts).max(grade_stalls(facts.pauses)) > Some(Severity::Note);
    grade(delay_ms(facts), DELAY_MS).filter(|_| !has_other_cause)
}

pub(crate) fn starvation(facts: &Facts) -> Option<Severity> {
    grade(delay_ms(facts), DELAY_MS).max(throttling(facts)).max(grade_stalls(facts.pauses))
}

pub(crate) fn is_starved_now(facts: &Facts) -> bool {
    starvation(facts) > Some(Severity::Note)
}

pub(crate) fn starved(cluster: &Cluster<'_>) -> Vec<Finding> {
    let finding = |facts: &&Facts| {
        let severity = starvation(facts)?;
        let node = &facts.node_id;
        let nodes = vec![facts.node_id.clone()];

        let throttled = throttling(facts).and(facts.cpu_limit_cores).map(|cores| {
            let share = facts.cpu_throttled_share * 100.0;
            format!("Its CPU quota of {cores} cores ran out in {share:.0}% of the last ten seconds.")
        });
        let pauses = facts.pauses.filter(|_| grade_stalls(facts.pauses).is_some());
        let pauses = pauses.map(|pauses| format!("It did not run {}.", describe_stalls(pauses)));
        let waits = grade(delay_ms(facts), DELAY_MS).map(|_| {
            let core = words::time(facts.core_delay_ms);
            let serving = words::time(facts.serving_delay_ms);
            format!("Consensus waits {core} for its thread, and requests wait {serving} for theirs.")
        });

        let advice = match (&throttled, &pauses) {
            (Some(_), _) => "Raise or remove the CPU limit of its container or service.",
            (None, Some(_)) => {
                "Look for swapping, pauses of its virtual machine, a CPU limit, or other programs."
            }
            (None, None) => "Raise its CPU limit, move other programs off its machine, or reduce the load.",
        };
        let (title, (advice, command)) = match severity {
            Severity::Note => (
                format!("{node} was paused in the last minutes."),
                transfer_advice_or(cluster, &[], advice, "status"),
            ),
            _ => (
                format!("{node} is short of CPU time."),
                transfer_advice_or(cluster, &nodes, advice, "status --watch"),
            ),
        };
        let evidence = words::sentences([cluster.describe_symptoms(), throttled, pauses, waits]);
        Some(Finding { severity, cause: Cause::CpuStarved, nodes, title, evidence, advice, command })
    };
    cluster.nodes.iter().filter_map(finding).collect()
}

pub(crate) fn memory(cluster: &Cluster<'_>) -> Vec<Finding> {
    let finding = |facts: &&Facts| {
        // macOS reports only a size that includes the page cache of the program.
        let used = facts.anonymous_bytes.or(facts.resident_bytes)?;
        let on_machine = facts.machine_available_bytes.map(|available| used.saturating_add(available));
        let limit = facts.memory_limit_bytes.into_iter().chain(on_machine).min()?;
        let severity = grade(used as f64 / limit as f64, MEMORY_SHARE)?;

        let (bound, remedy) = match facts.memory_limit_bytes == Some(limit) {
            true => (
                format!("is killed at {}", words::size(limit)),
                "Raise the limit of its container or service",
            ),
            false => (
                format!("its machine has only {} left", words::size(limit - used)),
                "Give its machine more memory",
            ),
        };
        Some(Finding {
            severity,
            cause: Cause::Memory,
            nodes: vec![facts.node_id.clone()],
            title: format!("{} is running out of memory.", facts.node_id),
            evidence: format!("It uses {}, and {bound}.", words::size(used)),
            advice: format!("{remedy}, or keep fewer keys and leases, and less history."),
            command: cluster.command("du"),
        })
    };
    cluster.nodes.iter().filter_map(finding).collect()
}
