//! `/v1/lab/nodes`: the processes of a cluster that `bellwether up --lab` runs. Any running node passes a
//! request on to `bellwether up`, also a request that concerns another node.

use http::StatusCode;
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::{lab, read};
use crate::reply;
use crate::reply::error::{ApiError, ApiResult};
use crate::request::Request;
use bellwether_api::RequestBody;
use bellwether_base::env::supervisor::{self, Done, NodeAction, NodeProcess};

#[derive(Serialize)]
struct Nodes {
    nodes: Vec<NodeProcess>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct NodeActionRequest {
    action: NodeAction,
}

/// Passes a request on to the `bellwether up` that runs this node.
pub(crate) async fn ask(request: &Request<'_>, action: NodeAction, node: &str) -> Result<Done, ApiError> {
    let order = supervisor::Request::new(action, node.to_owned());
    let answer = lab(request)?.ask_supervisor(&order).await;
    let answer = answer
        .ok_or_else(|| ApiError::not_found().with_hint("start the cluster with `bellwether up --lab`"))?;
    let answer =
        answer.map_err(|error| ApiError::invalid(format!("`bellwether up` does not answer: {error}")))?;
    answer.map_err(ApiError::invalid)
}

pub(crate) async fn get(request: &Request<'_>) -> ApiResult {
    let Done { nodes, .. } = ask(request, NodeAction::List, "").await?;
    Ok(reply::json(StatusCode::OK, &Nodes { nodes }))
}

pub(crate) async fn put(request: &Request<'_>, body: impl RequestBody) -> ApiResult {
    let example = r#"such as {"action":"kill"}; also stop, start, restart, pause, resume, wipe"#;
    let NodeActionRequest { action } = read(request, body, example).await?;
    let Done { text, .. } = ask(request, action, &request.name()?).await?;
    Ok(reply::json(StatusCode::OK, &json!({"done": text})))
}
