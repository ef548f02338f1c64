//! Faults between the members and the StatefulSet whose size they follow.

use crate::cluster::Cluster;
use crate::facts::Facts;
use crate::report::{Cause, Finding, Severity};
use crate::words;

/// Kubernetes updates no further pod while the last one that it has updated is not ready.
const DELETE_FOR_UPDATE: &str =
    "If an update is meant to repair it, delete that pod, which then gets the update first.";

/// The advice and the command for a quorum loss that a scale-down has caused.
pub(crate) fn scale_up(cluster: &Cluster<'_>) -> Option<(&'static str, String)> {
    let mut sets = cluster.nodes.iter().filter_map(|facts| facts.stateful_set.as_ref());
    let (set, command) = sets.find_map(|set| Some((set, set.scale_up_command()?)))?;
    let advice = match set.api_error {
        None => {
            "A scale-down has ended pods that are still voters. Scale the StatefulSet up again, also in its values, \
             and scale it down when all pods are ready."
        }
        Some(_) => {
            "If the StatefulSet was scaled down, scale it up again. Otherwise, find out why these pods are down."
        }
    };
    Some((advice, command))
}

/// The advice and the command for a member that is down, if it is a pod.
pub(crate) fn pod_down(cluster: &Cluster<'_>, member: &str) -> Option<(String, String)> {
    let set = cluster.nodes.iter().find_map(|facts| facts.stateful_set.as_ref())?;
    let advice = format!("Find out why the pod {member} does not run. {DELETE_FOR_UPDATE}");
    member.starts_with(&format!("{}-", set.name)).then(|| (advice, set.kubectl(&["describe", "pod", member])))
}

/// The advice and the command for a pod that has no cluster yet.
pub(crate) fn pod_waits(facts: &Facts) -> Option<(String, String)> {
    let set = facts.stateful_set.as_ref().filter(|_| facts.members.is_empty())?;
    Some((format!("Check whether another pod fails. {DELETE_FOR_UPDATE}"), set.kubectl(&["get", "pods"])))
}

pub(crate) fn api_fails(cluster: &Cluster<'_>) -> Option<Finding> {
    let failing = cluster.nodes.iter().filter_map(|facts| {
        let set = facts.stateful_set.as_ref()?;
        Some((facts.node_id.clone(), set, set.api_error.as_ref()?))
    });
    let (_, set, error) = failing.clone().next()?;
    let nodes: Vec<String> = failing.map(|(node, ..)| node).collect();
    Some(Finding {
        severity: Severity::Warning,
        cause: Cause::KubernetesApi,
        title: format!("{} cannot use the Kubernetes API.", words::list(&nodes)),
        evidence: format!("{} reports: {error}.", nodes[0]),
        nodes,
        advice:
            "Check the pods' Role, and any NetworkPolicy for their egress. Until then, no pod can join or \
                 leave the cluster, so a scale-down may cost the quorum."
                .to_owned(),
        command: set.kubectl(&["get", "role,rolebinding,networkpolicy"]),
    })
}

pub(crate) fn delayed_stops(cluster: &Cluster<'_>) -> Vec<Finding> {
    let finding = |facts: &&Facts| {
        let set = facts.stateful_set.as_ref()?;
        let first = set.stop_waits_for.first()?;
        let node = &facts.node_id;
        Some(Finding {
            severity: Severity::Warning,
            cause: Cause::DelayedStop,
            nodes: vec![node.clone()],
            title: format!("{node} delays its stop, because the quorum needs it."),
            evidence: format!(
                "It waits for {}, at most until its grace period is over.",
                words::list(&set.stop_waits_for)
            ),
            advice: format!("Find out why {first} is down. {DELETE_FOR_UPDATE}"),
            command: set.kubectl(&["describe", "pod", first]),
        })
    };
    cluster.nodes.iter().filter_map(finding).collect()
}

pub(crate) fn ignored_restore(cluster: &Cluster<'_>) -> Option<Finding> {
    cluster.nodes.iter().find_map(|facts| {
        let set = facts.stateful_set.as_ref().filter(|set| set.has_ignored_restore)?;
        Some(Finding {
            severity: Severity::Warning,
            cause: Cause::IgnoredRestore,
            nodes: vec![facts.node_id.clone()],
            title: "The release asks for a restore, but nothing was restored.".to_owned(),
            evidence: format!("{} had data already, and still has that.", facts.node_id),
            advice: "Remove the value restore, and set replicas back. Then restore into a new release, or put keys \
                     back with `bellwether revert --from`."
                .to_owned(),
            command: set.kubectl(&["logs", &facts.node_id, "--container", "restore"]),
        })
    })
}
