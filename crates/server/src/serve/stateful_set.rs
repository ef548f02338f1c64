//! Keeps the members equal to the pods of a StatefulSet (`FOLLOW_STATEFUL_SET`), so that the set can be scaled.
//!
//! A pod cannot tell a restart from a scale-down, nor a new cluster from a lost volume, but the size of its set can:
//!
//! - A pod without data asks all other pods of the set. It joins a cluster that any of them has, and founds one only
//!   when all of them have answered that they have none, and no pod beyond the size has left a volume behind. This
//!   module only turns the set into settings: the node's arbiter decides, as it does with `PEERS`.
//! - A pod that is stopped while its ordinal is beyond the size removes itself first. It votes until that is
//!   committed, so even three nodes can become one.
//! - The leader removes such pods if they do not answer, because a pod that was down has not removed itself.
//!
//! A pod with data starts and serves without the Kubernetes API.
#![allow(clippy::disallowed_methods, reason = "only the real process has a service account")]

use std::path::Path;
use std::time::Duration;

use anyhow::{Context, bail};
use http::Method;
use serde_json::Value;
use tokio::time::{Instant, sleep, timeout};

use bellwether_base::env::Disk;
use bellwether_client::{Client, Login, Tls, encode_key};
use bellwether_node::Node;
use bellwether_node::config::{Config, Pod};

const ACCOUNT: &str = "/var/run/secrets/kubernetes.io/serviceaccount";
/// The time for one answer of the API.
const API_TIMEOUT: Duration = Duration::from_secs(2);
/// The time for which a start or a stop waits for an API that fails. A new role takes a moment to have effect.
const START_PATIENCE: Duration = Duration::from_secs(20);
const STOP_PATIENCE: Duration = Duration::from_secs(3);
/// The time for leaving, which fits into a grace period of 45 s with all other steps of a stop.
const LEAVE_PATIENCE: Duration = Duration::from_secs(25);
const RETRY_PAUSE: Duration = Duration::from_millis(250);
/// A pod that stops leaves by itself within this time, so the leader waits that long.
const SILENCE: Duration = Duration::from_secs(5);
/// The largest set whose pods are all asked. Clusters have three to seven members.
const MAX_SIZE: u32 = 64;

/// Asks the API once. The kubelet replaces the token every hour, so the files are read each time.
async fn ask(group: &str, resource: &str, kind: &str) -> anyhow::Result<Value> {
    let variable =
        |name: &str| std::env::var(name).with_context(|| format!("{name} is not set, so this is no pod"));
    let (host, port) = (variable("KUBERNETES_SERVICE_HOST")?, variable("KUBERNETES_SERVICE_PORT")?);
    let url = if host.contains(':') {
        format!("https://[{host}]:{port}")
    } else {
        format!("https://{host}:{port}")
    };
    let read = |file: &str| {
        let text = std::fs::read_to_string(Path::new(ACCOUNT).join(file));
        text.map(|text| text.trim().to_owned()).with_context(|| format!("cannot read {ACCOUNT}/{file}"))
    };
    let tls = Tls { ca: Some(Path::new(ACCOUNT).join("ca.crt")), ..Tls::default() };
    let client = Client::with([&url], Some(&Login::Token(read("token")?)), &tls)?;

    let path = format!("/{group}/namespaces/{}/{resource}", read("namespace")?);
    let answer = timeout(API_TIMEOUT, client.exchange(&url, Method::GET, &path, String::new())).await;
    let (status, text) = answer.with_context(|| format!("{url} did not answer"))??;
    let answer: Value = serde_json::from_str(&text).unwrap_or_default();
    if status != 200 || answer["kind"] != kind {
        bail!("{url} answered with status {status}: {}", answer["message"].as_str().unwrap_or("no reason"));
    }
    Ok(answer)
}

async fn ask_scale(pod: &Pod) -> anyhow::Result<Value> {
    ask("apis/apps/v1", &format!("statefulsets/{}/scale", pod.set), "Scale").await
}

async fn ask_size(pod: &Pod) -> anyhow::Result<u32> {
    // The API leaves out a size of 0.
    Ok(ask_scale(pod).await?["spec"]["replicas"].as_u64().unwrap_or(0).try_into()?)
}

/// The volume claims of pods beyond the size. They have the labels that the set selects.
async fn ask_surplus_claims(pod: &Pod, size: u32) -> anyhow::Result<Vec<String>> {
    let scale = ask_scale(pod).await?;
    let selector = scale["status"]["selector"].as_str().context("the StatefulSet has no selector")?;
    let selector = encode_key(selector).map_err(anyhow::Error::msg)?;
    let resource = format!("persistentvolumeclaims?labelSelector={selector}");
    let claims = ask("api/v1", &resource, "PersistentVolumeClaimList").await?;

    // A claim is named TEMPLATE-SET-ORDINAL.
    let is_surplus =
        |name: &&str| name.match_indices('-').any(|(at, _)| pod.is_surplus(&name[at + 1..], size));
    let names =
        claims["items"].as_array().into_iter().flatten().filter_map(|it| it["metadata"]["name"].as_str());
    Ok(names.filter(is_surplus).map(str::to_owned).collect())
}

async fn retry<T, F: Future<Output = anyhow::Result<T>>>(
    patience: Duration,
    attempt: impl Fn() -> F,
) -> anyhow::Result<T> {
    let deadline = Instant::now() + patience;
    loop {
        match attempt().await {
            Err(_) if Instant::now() < deadline => sleep(RETRY_PAUSE).await,
            result => return result,
        }
    }
}

async fn size(pod: &Pod, patience: Duration) -> anyhow::Result<u32> {
    let size = retry(patience, || ask_size(pod)).await;
    size.with_context(|| format!("cannot get the size of the StatefulSet {}", pod.set))
}

/// Fills in the peers for a start, and makes room in the directory of a removed member.
pub async fn prepare(config: &mut Config, disk: &dyn Disk) -> anyhow::Result<()> {
    const NEEDS_API: &str = "a pod without data needs the Kubernetes API (BELLWETHER_FOLLOW_STATEFUL_SET)";
    let Some(pod) = &config.pod else { return Ok(()) };
    Node::set_aside_if_removed(disk)?;
    let has_member = Node::has_member(disk);
    let size = match has_member {
        true => size(pod, Duration::ZERO).await.unwrap_or(0),
        false => size(pod, START_PATIENCE).await.context(NEEDS_API)?,
    };
    config.peers = pod.peers(size.min(MAX_SIZE));
    // The other founders would not ask a pod that is about to be deleted.
    config.joins = pod.ordinal >= size;
    if has_member || config.joins {
        return Ok(());
    }

    // A pod beyond the size cannot answer, but its volume may hold a member of a stopped cluster.
    let claims = retry(START_PATIENCE, || ask_surplus_claims(pod, size)).await.context(NEEDS_API)?;
    if !claims.is_empty() {
        tracing::info!(
            "This pod can only join a cluster, because {} may hold one. If no other pod has data, scale the StatefulSet back to its old size. To found a new cluster instead, delete those claims and then the pods",
            claims.join(" and ")
        );
        // The peers include the pods of these claims, because a scale-up does not restart this pod.
        let ordinals = claims.iter().filter_map(|claim| claim.rsplit('-').next()?.parse::<u32>().ok());
        let old_size = ordinals.max().map_or(size, |last| last.saturating_add(1));
        config.peers = pod.peers(old_size.min(MAX_SIZE));
        config.joins = true;
    }
    Ok(())
}

/// Removes surplus members that do not answer, while this node leads. Never returns.
pub async fn remove_silent_surplus(node: Node) {
    let Some(pod) = &node.config().pod else { return std::future::pending().await };
    loop {
        sleep(SILENCE).await;
        let silent = node.members_silent_for(SILENCE);
        if silent.is_empty() {
            continue;
        }
        let Ok(size) = ask_size(pod).await else { continue };
        for (id, name) in silent.into_iter().filter(|(_, name)| pod.is_surplus(name.as_str(), size)) {
            match node.remove_member(id).await {
                Ok(()) => tracing::info!("Removed {name}, because the StatefulSet has {size} pods now"),
                Err(error) => {
                    tracing::warn!(%error, "cannot remove {name}, although the StatefulSet has {size} pods now")
                }
            }
        }
    }
}

/// Whether this node is being stopped because its set was scaled down.
pub async fn is_surplus(config: &Config) -> bool {
    let Some(pod) = &config.pod else { return false };
    match size(pod, STOP_PATIENCE).await {
        Ok(size) => pod.is_surplus(config.name.as_str(), size),
        Err(error) => {
            tracing::warn!("{error:#}. This node stays a member");
            false
        }
    }
}

/// Leaves the cluster. That is refused while it would cost the quorum, or until other changes are complete.
pub async fn leave(node: &Node) {
    let deadline = Instant::now() + LEAVE_PATIENCE;
    loop {
        match node.leave().await {
            Ok(()) => return tracing::info!("Left the cluster, because the StatefulSet was scaled down"),
            Err(_) if Instant::now() < deadline => sleep(RETRY_PAUSE).await,
            Err(error) => {
                return tracing::error!(%error, "cannot leave the cluster. If it loses its quorum now, scale the StatefulSet up again");
            }
        }
    }
}
