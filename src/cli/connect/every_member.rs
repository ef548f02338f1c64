//! Finds a way to every member, for the commands that show them all.
//!
//! Through a tunnel or a load balancer, the advertised address of a member leads nowhere, or to a stranger. So a member
//! that is no endpoint is first asked through a node that has answered, and only then at its own address, if the
//! user's login may go there.

use std::collections::BTreeMap;

use futures::future::join_all;

use bellwether_client::{Client, Error, MemberStatus, NodeStatus};

pub struct Asked {
    /// The endpoint, or the member's advertised address.
    pub url: String,
    /// A client whose only endpoint leads to this node.
    pub client: Client,
    pub status: Result<NodeStatus, Error>,
}

impl Asked {
    pub fn endpoint(&self) -> &str {
        &self.client.endpoints()[0]
    }
}

/// Asks the endpoints for their status, and then the other members that they name.
pub async fn ask(client: &Client) -> Vec<Asked> {
    let asked = |(url, status): (String, Result<NodeStatus, Error>)| {
        // A load balancer may lead to another node next time. Only a user who sees the members may name one.
        let node = match status.as_ref().ok().filter(|status| !status.members.is_empty()) {
            Some(status) => client.through(&url, &status.node_id),
            None => client.of([&url]),
        };
        Some(Asked { client: node.ok()?, url, status })
    };
    let mut answers: Vec<Asked> = client.status().await.into_iter().filter_map(asked).collect();

    let heard = || answers.iter().filter_map(|asked| Some((asked.endpoint(), asked.status.as_ref().ok()?)));
    let mut others = BTreeMap::new();
    for (endpoint, status) in heard() {
        for member in &status.members {
            let has_answered = heard().any(|(_, status)| status.node_id == member.node_id);
            if !has_answered && answers.iter().all(|asked| asked.url != member.url) {
                others.entry(&member.node_id).or_insert((&member.url, endpoint, status));
            }
        }
    }

    let others = others
        .into_iter()
        .map(|(name, (url, endpoint, known))| ask_member(client, name, url, endpoint, known));
    let others = join_all(others).await;
    answers.extend(others.into_iter().flatten());
    answers
}

/// Whether a node lists the one that has named it, or lists nobody yet.
fn is_of_same_cluster(status: &NodeStatus, known: &NodeStatus) -> bool {
    let witness = known.members.iter().find(|member| member.node_id == known.node_id);
    let is_witness = |member: &MemberStatus| {
        witness.is_none_or(|it| (&it.node_id, &it.url) == (&member.node_id, &member.url))
    };
    status.members.is_empty() || status.members.iter().any(is_witness)
}

/// `endpoint` is a node that knows the member, and `known` is its status.
async fn ask_member(
    client: &Client,
    name: &str,
    url: &str,
    endpoint: &str,
    known: &NodeStatus,
) -> Option<Asked> {
    let relayed = client.through(endpoint, name).ok()?;
    match relayed.status_of(endpoint).await {
        // An older version ignores the name, and answers itself.
        Ok(status) if status.node_id == name => {
            Some(Asked { url: url.to_owned(), client: relayed, status: Ok(status) })
        }
        _ if !client.trusts(url) => {
            let why = format!(
                "{name} does not answer through {endpoint}; to ask it at {url}, add that to --endpoint"
            );
            Some(Asked { url: url.to_owned(), client: relayed, status: Err(Error::Unreachable { why }) })
        }
        _ => {
            let direct = client.of([url]).ok()?;
            let stranger = || Error::Unreachable { why: format!("{url} belongs to another cluster") };
            let status = direct.status_of(url).await;
            let status = status
                .and_then(|status| is_of_same_cluster(&status, known).then_some(status).ok_or_else(stranger));
            Some(Asked { url: url.to_owned(), status, client: direct })
        }
    }
}
