//! Polls the nodes for the leader, and notifies the supervisor when it changes.

use std::time::Duration;

use bellwether_client::Client;
use bellwether_client::internal::NodeStatus;
use tokio::sync::mpsc;

/// The pause between two requests while there is no leader, because users wait for one.
const LEADERLESS_POLL_INTERVAL: Duration = Duration::from_millis(50);
/// The pause while there is a leader. Each change prints only one line.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// A node that reports itself as the leader.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct LeaderInfo {
    pub name: String,
    pub term: u64,
}

/// Runs until the supervisor is gone.
pub(crate) async fn run(client: Client, leader_changes: mpsc::UnboundedSender<LeaderInfo>) {
    let mut known: Option<LeaderInfo> = None;
    while !leader_changes.is_closed() {
        let now = leader(client.status().await.into_iter().filter_map(|(_, response)| response.ok()));
        let pause = if now.is_some() { POLL_INTERVAL } else { LEADERLESS_POLL_INTERVAL };
        if let Some(now) = now.filter(|now| known.as_ref() != Some(now)) {
            known = Some(now.clone());
            let _ = leader_changes.send(now);
        }
        tokio::time::sleep(pause).await;
    }
}

/// If several nodes claim to lead, the one with the newest term is right.
fn leader(statuses: impl Iterator<Item = NodeStatus>) -> Option<LeaderInfo> {
    let leads = statuses.filter(NodeStatus::leads).max_by_key(|status| status.term)?;
    Some(LeaderInfo { name: leads.node_id, term: leads.term })
}
