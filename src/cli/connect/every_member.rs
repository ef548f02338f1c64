//! Finds a route to every member, for the commands that show them all.
//!
//! Through a tunnel or a load balancer, the advertised address of a member is unreachable, or belongs to an unrelated
//! node. So a member that is not an endpoint is first queried through a node that has responded, and only then at its
//! own address, if the user's credentials may be sent there.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::join_all;

use bellwether_client::internal::{MemberStatus, NodeStatus};
use bellwether_client::{Client, Error, Reason};

/// A member counts as silent if it takes this much longer than the endpoints that responded.
const MEMBER_TIMEOUT: Duration = Duration::from_secs(1);

pub(crate) struct MemberResponse {
    /// The endpoint, or the member's advertised address.
    pub url: String,
    /// A client whose only endpoint leads to this node.
    pub client: Client,
    pub status: Result<NodeStatus, Error>,
}

impl MemberResponse {
    pub(crate) fn endpoint(&self) -> &str {
        &self.client.endpoints()[0]
    }
}

/// Asks the endpoints for their status, and then the other members that they name.
pub(crate) async fn ask(client: &Client) -> Vec<MemberResponse> {
    let asked = |(url, status): (String, Result<NodeStatus, Error>)| {
        // A load balancer may lead to another node next time. Only a user who sees the members may name one.
        let node = match status.as_ref().ok().filter(|status| !status.members.is_empty()) {
            Some(status) => client.through(&url, &status.node_id),
            None => client.of([&url]),
        };
        Some(MemberResponse { client: node.ok()?, url, status })
    };
    let (statuses, latency) = client.status_with_slow_nodes().await;
    let mut responses = Vec::from_iter(statuses.into_iter().filter_map(asked));
    let limit = MEMBER_TIMEOUT + latency;

    let responders =
        || responses.iter().filter_map(|asked| Some((asked.endpoint(), asked.status.as_ref().ok()?)));
    let mut others = BTreeMap::new();
    for (endpoint, status) in responders() {
        for member in &status.members {
            let has_responded = responders().any(|(_, status)| status.node_id == member.node_id);
            if !has_responded && responses.iter().all(|asked| asked.url != member.url) {
                others.entry(&member.node_id).or_insert((&member.url, endpoint, status));
            }
        }
    }

    let others = others
        .into_iter()
        .map(|(name, (url, endpoint, known))| query_member(client, name, url, endpoint, known, limit));
    let others = join_all(others).await;
    responses.extend(others.into_iter().flatten());
    responses
}

/// Whether a node lists the member that referred to it, or has no members yet.
fn is_of_same_cluster(status: &NodeStatus, known: &NodeStatus) -> bool {
    let witness = known.members.iter().find(|member| member.node_id == known.node_id);
    let is_witness = |member: &MemberStatus| {
        witness.is_none_or(|it| (&it.node_id, &it.url) == (&member.node_id, &member.url))
    };
    status.members.is_empty() || status.members.iter().any(is_witness)
}

/// `endpoint` is a node that knows the member, and `known` is its status.
async fn query_member(
    client: &Client,
    name: &str,
    url: &str,
    endpoint: &str,
    known: &NodeStatus,
    limit: Duration,
) -> Option<MemberResponse> {
    let relayed = client.through(endpoint, name).ok()?;
    match status_within(&relayed, endpoint, limit).await {
        // A proxy that drops the name lets the node respond itself.
        Ok(status) if status.node_id == name => {
            Some(MemberResponse { url: url.to_owned(), client: relayed, status: Ok(status) })
        }
        _ if !client.trusts(url) => {
            let why = format!(
                "{name} does not answer through {endpoint}; to ask it at {url}, add that to --endpoint"
            );
            Some(MemberResponse {
                url: url.to_owned(),
                client: relayed,
                status: Err(Error::Unreachable { why: why.into() }),
            })
        }
        _ => {
            let direct = client.of([url]).ok()?;
            let foreign = || Error::Unreachable { why: format!("{url} belongs to another cluster").into() };
            let status = status_within(&direct, url, limit).await;
            let status = status
                .and_then(|status| is_of_same_cluster(&status, known).then_some(status).ok_or_else(foreign));
            Some(MemberResponse { url: url.to_owned(), status, client: direct })
        }
    }
}

async fn status_within(client: &Client, url: &str, limit: Duration) -> Result<NodeStatus, Error> {
    let status = tokio::time::timeout(limit, client.status_of(url)).await;
    status.map_err(|_| Error::Timeout { why: Reason::silence_of(url) })?
}
