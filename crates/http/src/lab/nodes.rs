//! `/v1/lab/nodes`: the processes of a cluster that `bellwether up --lab` runs. Any running node passes a
//! request on to `bellwether up`, also a request that concerns another node.

use http::StatusCode;
use http::request::Parts;
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::{lab, named, read};
use crate::error::{ApiError, ApiResult};
use crate::memory::Budget;
use crate::reply;
use crate::routes::Route;
use bellwether_api::RequestBody;
use bellwether_base::env::supervisor::{Done, NodeAction, NodeProcess, Request};
use bellwether_node::Session;

#[derive(Serialize)]
struct Nodes {
    nodes: Vec<NodeProcess>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Wanted {
    action: NodeAction,
}

/// Passes a request on to the `bellwether up` that runs this node.
pub async fn ask(session: &Session, parts: &Parts, action: NodeAction, node: &str) -> Result<Done, ApiError> {
    let request = Request::new(action, node.to_owned());
    let answer = lab(session, parts)?.ask_supervisor(&request).await;
    let answer = answer
        .ok_or_else(|| ApiError::not_found().with_hint("start the cluster with `bellwether up --lab`"))?;
    let answer =
        answer.map_err(|error| ApiError::invalid(format!("`bellwether up` does not answer: {error}")))?;
    answer.map_err(ApiError::invalid)
}

pub async fn get(session: &Session, parts: &Parts) -> ApiResult {
    let Done { nodes, .. } = ask(session, parts, NodeAction::List, "").await?;
    Ok(reply::json(StatusCode::OK, &Nodes { nodes }))
}

pub async fn put(session: &Session, parts: &Parts, body: impl RequestBody, bodies: &Budget) -> ApiResult {
    let example = r#"such as {"action":"kill"}; also stop, start, restart, pause, resume, wipe"#;
    let Wanted { action } = read(parts, body, bodies, example).await?;
    let Done { text, .. } = ask(session, parts, action, &named(parts, Route::LabNode)?).await?;
    Ok(reply::json(StatusCode::OK, &json!({"done": text})))
}
