//! Finds a way to every member, for the commands that show them all.
//!
//! Through a tunnel or a load balancer, the advertised address of a member leads nowhere, or to a stranger. So a member
//! that is no endpoint is first asked through a node that has answered, and only then at its own address.

use std::collections::BTreeMap;

use futures::future::join_all;

use bellwether_client::{Client, Error, NodeStatus};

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
    let asked = |(url, status): (String, _)| Some(Asked { client: client.of([&url]).ok()?, url, status });
    let mut answers: Vec<Asked> = client.status().await.into_iter().filter_map(asked).collect();

    let heard = || answers.iter().filter_map(|asked| Some((asked.endpoint(), asked.status.as_ref().ok()?)));
    let mut others = BTreeMap::new();
    for (endpoint, status) in heard() {
        for member in &status.members {
            let has_answered = heard().any(|(_, status)| status.node_id == member.node_id);
            if !has_answered && answers.iter().all(|asked| asked.url != member.url) {
                others.entry(&member.node_id).or_insert((&member.url, endpoint));
            }
        }
    }

    let others = others.into_iter().map(|(name, (url, endpoint))| ask_member(client, name, url, endpoint));
    let others = join_all(others).await;
    answers.extend(others.into_iter().flatten());
    answers
}

/// `endpoint` is a node that knows the member.
async fn ask_member(client: &Client, name: &str, url: &str, endpoint: &str) -> Option<Asked> {
    let relayed = client.through(endpoint, name).ok()?;
    match relayed.status_of(endpoint).await {
        // An older version ignores the name, and answers itself.
        Ok(status) if status.node_id == name => {
            Some(Asked { url: url.to_owned(), client: relayed, status: Ok(status) })
        }
        _ => {
            let direct = client.of([url]).ok()?;
            Some(Asked { url: url.to_owned(), status: direct.status_of(url).await, client: direct })
        }
    }
}
