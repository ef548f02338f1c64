//! Keeps the members equal to the pods of a StatefulSet (`FOLLOW_STATEFUL_SET`), so that the set can be scaled.
//!
//! A pod cannot tell a restart from a scale-down, nor a new cluster from a lost volume, but the size of its set can:
//!
//! - A pod without data asks all other pods of the set. It joins a cluster that any of them has, and bootstraps one
//!   only when all of them have answered that they have none, and no pod beyond the size has left a volume behind. This
//!   module only turns the set into settings: the node's arbiter decides, as it does with `PEERS`.
//! - A pod that is stopped while its ordinal is beyond the size removes itself first. It votes until that is
//!   committed, so even three nodes can become one. Any pod delays its stop while the quorum needs it (`stop`).
//! - The leader removes such pods if they do not answer, because a pod that was down has not removed itself.
//!
//! A pod with data starts and serves without the Kubernetes API.
#![allow(
    clippy::disallowed_methods,
    clippy::disallowed_types,
    reason = "only the real process runs in a pod"
)]

mod api;
mod restore;
mod stop;

use std::time::Duration;

use anyhow::Context;
use tokio::time::sleep;

use bellwether_base::env::Disk;
use bellwether_node::config::{Config, Pod};
use bellwether_node::{Node, VoterState};

pub use self::restore::{RestorePlan, RestoreRecord, plan_restore};
pub(crate) use self::stop::until_safe_to_stop;

const NEEDS_API: &str = "a pod without data needs the Kubernetes API (BELLWETHER_FOLLOW_STATEFUL_SET)";
/// A pod that stops leaves by itself within this time, so the leader waits that long.
const SILENCE_TIMEOUT: Duration = Duration::from_secs(5);
/// This many consecutive failed requests are more than a restart of the API server.
const FAILURE_THRESHOLD: u32 = 3;
/// The largest set whose pods are all asked. Clusters have three to seven members.
const MAX_SIZE: u32 = 64;

/// Fills in the peers before a boot, and sets aside the data of a removed member.
pub(crate) async fn prepare(config: &mut Config, disk: &dyn Disk) -> anyhow::Result<()> {
    let Some(pod) = &config.pod else { return Ok(()) };
    Node::set_aside_if_removed(disk)?;
    let has_member = Node::has_member(disk);
    let scale = match has_member {
        true => api::scale(pod).await.unwrap_or_default(),
        false => api::retry(|| api::scale(pod)).await.context(NEEDS_API)?,
    };
    config.peers = pod.peers(scale.size.min(MAX_SIZE));
    // The other initial members would not contact a pod that is about to be deleted.
    config.joins = pod.ordinal >= scale.size;
    if has_member || config.joins {
        return Ok(());
    }

    // A pod beyond the size cannot answer, but its volume may hold a member of a stopped cluster.
    let (_, mut claims) = api::retry(|| api::scale_and_claims(pod)).await.context(NEEDS_API)?;
    claims.retain(|claim| claim.ordinal >= scale.size);
    if let Some(last) = claims.iter().map(|claim| claim.ordinal).max() {
        tracing::info!(
            "This pod can only join a cluster, because {} may hold one. If no other pod has data, scale the StatefulSet back to its old size. To bootstrap a new cluster instead, delete those claims and then the pods",
            claims.iter().map(|claim| claim.name.as_str()).collect::<Vec<_>>().join(" and ")
        );
        // The peers include the pods of these claims, because a scale-up does not restart this pod.
        config.peers = pod.peers(last.saturating_add(1).min(MAX_SIZE));
        config.joins = true;
    }

    // An empty cluster must not take the place of a restore that was skipped.
    if !config.joins && restore::is_requested() {
        tracing::info!(
            "This pod can only join a cluster, because the release is being restored. If no other pod has data, delete the first pod"
        );
        config.joins = true;
    }
    Ok(())
}

/// Periodically reconciles the members with the size of the set. Never returns.
pub(crate) async fn follow(node: Node) {
    let Some(pod) = &node.config().pod else { return std::future::pending().await };
    node.update_stateful_set(|set| {
        set.name.clone_from(&pod.set);
        set.has_ignored_restore = restore::is_ignored(node.config());
        set.namespace = api::namespace().unwrap_or_default();
    });

    // The API is also asked while nothing needs it, so that a missing permission shows before a scale-down does.
    let mut failures = 0_u32;
    loop {
        match api::scale(pod).await {
            Ok(scale) => {
                failures = 0;
                node.update_stateful_set(|set| set.api_error = None);
                note_missing_pods(&node, pod, Some(scale.size));
                remove_silent_surplus(&node, pod, scale.size).await;
            }
            Err(error) => {
                failures = failures.saturating_add(1);
                if failures == FAILURE_THRESHOLD {
                    tracing::warn!("{error:#}. A scale-down could now cost the quorum");
                }
                if failures >= FAILURE_THRESHOLD {
                    node.update_stateful_set(|set| set.api_error = Some(format!("{error:#}")));
                    note_missing_pods(&node, pod, None);
                }
            }
        }
        sleep(SILENCE_TIMEOUT).await;
    }
}

/// Without a quorum, nobody can remove the voters whose pods a scale-down has ended, so these must return. If the size
/// is unknown, any pod after this one may be such a voter.
fn note_missing_pods(node: &Node, pod: &Pod, size: Option<u32>) {
    let voters = node.voter_states();
    let is_missing = |voter: &VoterState| {
        !voter.is_up && pod.is_surplus(&voter.name, size.unwrap_or(pod.ordinal.saturating_add(1)))
    };
    let last = voters.iter().filter_map(|voter| pod.ordinal_of(&voter.name)).max();
    let needed = last
        .filter(|_| !has_quorum(&voters) && voters.iter().any(is_missing))
        .map(|last| last.saturating_add(1));

    node.update_stateful_set(|set| {
        let is_news = std::mem::replace(&mut set.needed_size, needed) != needed;
        if let Some(command) = set.scale_up_command().filter(|_| is_news) {
            tracing::error!(
                "There is no quorum without the last pods. If a scale-down has ended them, run `{command}`"
            );
        }
    });
}

fn has_quorum(voters: &[VoterState]) -> bool {
    is_majority(voters.iter().filter(|voter| voter.is_up).count(), voters.len())
}

fn is_majority(count: usize, of: usize) -> bool {
    count > of / 2
}

/// Has an effect only on the leader.
async fn remove_silent_surplus(node: &Node, pod: &Pod, size: u32) {
    let silent = node.members_silent_for(SILENCE_TIMEOUT);
    for (id, name) in silent.into_iter().filter(|(_, name)| pod.is_surplus(name.as_str(), size)) {
        match node.remove_member(id).await {
            Ok(()) => tracing::info!("Removed {name}, because the StatefulSet has {size} pods now"),
            Err(error) => {
                tracing::warn!(%error, "cannot remove {name}, although the StatefulSet has {size} pods now")
            }
        }
    }
}
