//! Lets chosen nodes begin an election at the same moment, for the lesson on elections that fail.
//!
//! Our nodes avoid both a hopeless candidacy and a split vote with their pre-votes, so the lab must skip those.

use std::time::Duration;

use bellwether_client::Client;
use futures::future::try_join_all;
use http::Method;
use serde_json::Value;
use tokio::time::sleep;

use crate::roles::RoleResolver;

/// A message that is out of order waits a moment. On both ends of a link, that is time enough for all candidates
/// to vote for themselves before a request arrives.
const SLOW: &str = r#"{"send":{"reorder":1},"receive":{"reorder":1}}"#;
/// The time for the requests and their responses on such links.
const ROUND_TRIP: Duration = Duration::from_millis(200);

/// Connects all nodes that run, and lets the `candidates` ask for votes. Returns a sentence that describes this.
pub(crate) async fn campaign(
    client: &Client,
    roles: &RoleResolver,
    candidates: &[String],
) -> Result<String, String> {
    let nodes = roles.nodes().await;
    let url_of = |name: &String| {
        let node = nodes.iter().find(|(_, status)| status.node_id == *name);
        node.map(|(url, _)| url).ok_or_else(|| format!("{name} does not answer"))
    };
    let urls: Vec<&String> = candidates.iter().map(url_of).collect::<Result<_, _>>()?;

    // All at once, because an ordinary election begins as soon as two nodes reach each other.
    let links = nodes.iter().flat_map(|from| nodes.iter().map(move |(_, to)| (from, &to.node_id)));
    let links = links.filter(|((_, from), to)| from.node_id != **to);
    let paths: Vec<(&String, String)> =
        links.map(|((url, _), to)| (url, format!("/v1/lab/network/{to}"))).collect();
    try_join_all(paths.iter().map(|(url, path)| send(client, url, Method::PUT, path, SLOW))).await?;
    let responses =
        try_join_all(urls.iter().map(|url| send(client, url, Method::POST, "/v1/lab/election", ""))).await?;

    sleep(ROUND_TRIP).await;
    try_join_all(nodes.iter().map(|(url, _)| send(client, url, Method::DELETE, "/v1/lab/network", "")))
        .await?;
    let describe = |(name, responses): (&String, &Value)| {
        format!("{name} began term {}, and voted for itself.", responses["term"])
    };
    Ok(candidates.iter().zip(&responses).map(describe).collect::<Vec<_>>().join(" "))
}

async fn send(client: &Client, url: &str, method: Method, path: &str, body: &str) -> Result<Value, String> {
    match client.exchange(url, method, path, body.to_owned()).await.map_err(|error| error.to_string())? {
        (200, text) => Ok(serde_json::from_str(&text).unwrap_or_default()),
        (_, text) => Err(text),
    }
}
