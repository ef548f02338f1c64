//! A pod's requests to the Kubernetes API about its StatefulSet and the set's volume claims.

use std::path::Path;
use std::time::Duration;

use anyhow::Context;
use http::{Method, StatusCode};
use serde_json::Value;
use tokio::time::{Instant, sleep, timeout};

use bellwether_client::internal::encode_key;
use bellwether_client::{Client, Login, Tls};
use bellwether_node::config::Pod;

const ACCOUNT: &str = "/var/run/secrets/kubernetes.io/serviceaccount";
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a booting node retries a failing API. A new role takes a moment to have effect.
const START_TIMEOUT: Duration = Duration::from_secs(20);
const RETRY_INTERVAL: Duration = Duration::from_millis(250);

/// A response without the requested object.
#[derive(Debug, thiserror::Error)]
#[error("{url} answered with status {status}: {message}")]
struct Refusal {
    url: String,
    status: u16,
    message: String,
}

#[derive(Default)]
pub(crate) struct Scale {
    pub size: u32,
    /// Distinguishes two StatefulSets of the same name.
    pub uid: String,
    /// In RFC 3339 and UTC, so that times can be compared as strings.
    pub created: String,
    pub selector: Option<String>,
}

pub(crate) struct Claim {
    pub name: String,
    pub ordinal: u32,
    pub created: String,
}

/// The status with which the API has refused a request, if it has responded at all.
pub(crate) fn refusal_status(error: &anyhow::Error) -> Option<StatusCode> {
    StatusCode::from_u16(error.downcast_ref::<Refusal>()?.status).ok()
}

/// Whether the set or its namespace is being deleted and only waits for the pods to end. The role of an earlier chart
/// does not allow these requests.
pub(crate) async fn is_being_deleted(pod: &Pod) -> bool {
    let set = format!("statefulsets/{}", pod.set);
    let (set, namespace) =
        tokio::join!(get("apis/apps/v1", &set, "StatefulSet"), get("api/v1", "", "Namespace"));
    [set, namespace].iter().flatten().any(|object| !metadata(object, "deletionTimestamp").is_empty())
}

pub(crate) fn namespace() -> anyhow::Result<String> {
    read_account("namespace")
}

pub(crate) async fn scale(pod: &Pod) -> anyhow::Result<Scale> {
    let scale = get("apis/apps/v1", &format!("statefulsets/{}/scale", pod.set), "Scale").await;
    let scale = scale.with_context(|| format!("cannot get the size of the StatefulSet {}", pod.set))?;
    Ok(Scale {
        // The API leaves out a size of 0.
        size: scale["spec"]["replicas"].as_u64().unwrap_or(0).try_into()?,
        uid: metadata(&scale, "uid"),
        created: metadata(&scale, "creationTimestamp"),
        selector: scale["status"]["selector"].as_str().map(str::to_owned),
    })
}

/// The claims are those of all pods that the set has or has had. They have the labels that the set selects.
pub(crate) async fn scale_and_claims(pod: &Pod) -> anyhow::Result<(Scale, Vec<Claim>)> {
    let scale = scale(pod).await?;
    let selector = scale.selector.as_deref().context("the StatefulSet has no selector")?;
    let selector = encode_key(selector).map_err(anyhow::Error::msg)?;
    let resource = format!("persistentvolumeclaims?labelSelector={selector}");
    let list = get("api/v1", &resource, "PersistentVolumeClaimList").await?;

    let claims = list["items"].as_array().into_iter().flatten().filter_map(|item| {
        // A claim is named TEMPLATE-SET-ORDINAL.
        let name = metadata(item, "name");
        let ordinal = name.match_indices('-').find_map(|(at, _)| pod.ordinal_of(&name[at + 1..]))?;
        Some(Claim { name, ordinal, created: metadata(item, "creationTimestamp") })
    });
    Ok((scale, claims.collect()))
}

/// Retries a request until `START_TIMEOUT` has passed.
pub(crate) async fn retry<T, F: Future<Output = anyhow::Result<T>>>(
    attempt: impl Fn() -> F,
) -> anyhow::Result<T> {
    let deadline = Instant::now() + START_TIMEOUT;
    loop {
        match attempt().await {
            Err(_) if Instant::now() < deadline => sleep(RETRY_INTERVAL).await,
            result => return result,
        }
    }
}

fn metadata(object: &Value, field: &str) -> String {
    object["metadata"][field].as_str().unwrap_or_default().to_owned()
}

fn read_account(file: &str) -> anyhow::Result<String> {
    let text = std::fs::read_to_string(Path::new(ACCOUNT).join(file));
    text.map(|text| text.trim().to_owned()).with_context(|| format!("cannot read {ACCOUNT}/{file}"))
}

/// Asks the API once; an empty `resource` is the namespace itself. The kubelet replaces the token every hour, so the
/// files are read each time.
async fn get(group: &str, resource: &str, kind: &str) -> anyhow::Result<Value> {
    let variable =
        |name: &str| std::env::var(name).with_context(|| format!("{name} is not set, so this is no pod"));
    let host = variable("KUBERNETES_SERVICE_HOST")?;
    let port = variable("KUBERNETES_SERVICE_PORT")?;
    let url = if host.contains(':') {
        format!("https://[{host}]:{port}")
    } else {
        format!("https://{host}:{port}")
    };
    let tls = Tls { ca: Some(Path::new(ACCOUNT).join("ca.crt")), ..Tls::default() };
    let client = Client::with([&url], Some(&Login::Token(read_account("token")?)), &tls)?;

    let path = format!("/{group}/namespaces/{}/{resource}", namespace()?);
    let path = path.trim_end_matches('/');
    let answer = timeout(REQUEST_TIMEOUT, client.exchange(&url, Method::GET, path, String::new())).await;
    let (status, text) = answer.with_context(|| format!("{url} did not answer"))??;
    let answer: Value = serde_json::from_str(&text).unwrap_or_default();
    if status != 200 || answer["kind"] != kind {
        let message = answer["message"].as_str().unwrap_or("no reason").to_owned();
        return Err(Refusal { url, status, message }.into());
    }
    Ok(answer)
}
