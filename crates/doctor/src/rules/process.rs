//! Processes that are short of CPU time or of memory.

use super::{avoid_or, grade};
use crate::cluster::Cluster;
use crate::facts::Facts;
use crate::report::{Cause, Finding, Severity};
use crate::words;

/// The wait for a thread. It is about a millisecond on an idle machine. The default heartbeat interval is 50 ms,
/// and a wait of 200 ms uses up more than half of the default election timeout.
const DELAY_MS: [f64; 2] = [50.0, 200.0];
/// With this wait for the consensus thread, other members give up on their messages.
const STUCK_MS: f64 = 700.0;
/// The used part of the memory limit. The caches of a node are sized to stay well below it.
const MEMORY_SHARE: [f64; 2] = [0.85, 0.95];

pub fn is_core_stuck(facts: &Facts) -> bool {
    facts.core_delay_ms >= STUCK_MS
}

pub fn delay_ms(facts: &Facts) -> f64 {
    facts.core_delay_ms.max(facts.serving_delay_ms)
}

pub fn starvation(facts: &Facts) -> Option<Severity> {
    grade(delay_ms(facts), DELAY_MS)
}

pub fn starved(cluster: &Cluster<'_>) -> Vec<Finding> {
    let finding = |facts: &&Facts| {
        let severity = starvation(facts)?;
        let nodes = vec![facts.node_id.clone()];
        let (core, serving) = (words::time(facts.core_delay_ms), words::time(facts.serving_delay_ms));
        let waits = format!("Consensus waits {core} for its thread, and requests wait {serving} for theirs.");
        let advice = "Raise its CPU limit, move other programs off its machine, or reduce the load.";
        let (advice, command) = avoid_or(cluster, &nodes, advice, "status --watch");
        Some(Finding {
            severity,
            cause: Cause::CpuStarved,
            nodes,
            title: format!("{} is short of CPU time.", facts.node_id),
            evidence: words::sentences([cluster.symptoms(), Some(waits)]),
            advice,
            command,
        })
    };
    cluster.nodes.iter().filter_map(finding).collect()
}

pub fn memory(cluster: &Cluster<'_>) -> Vec<Finding> {
    let finding = |facts: &&Facts| {
        let (used, limit) = facts.resident_bytes.zip(facts.memory_limit_bytes)?;
        Some(Finding {
            severity: grade(used as f64 / limit as f64, MEMORY_SHARE)?,
            cause: Cause::Memory,
            nodes: vec![facts.node_id.clone()],
            title: format!("{} is running out of memory.", facts.node_id),
            evidence: format!("It uses {}, and is killed at {}.", words::size(used), words::size(limit)),
            advice: "Raise the limit of its container or service, or keep fewer keys and less history."
                .to_owned(),
            command: cluster.command("du"),
        })
    };
    cluster.nodes.iter().filter_map(finding).collect()
}
