//! Asks the nodes who leads, and tells the supervisor when the leader changes.

use std::time::Duration;

use bellwether_client::{Client, NodeStatus};
use tokio::sync::mpsc;

/// The pause between two requests while there is no leader, because users wait for one.
const SOON: Duration = Duration::from_millis(50);
/// The pause while there is a leader. Each change prints only one line.
const CALMLY: Duration = Duration::from_millis(500);

/// A node that reports itself as the leader.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Leads {
    pub name: String,
    pub term: u64,
}

/// Runs until the supervisor is gone.
pub async fn run(client: Client, news: mpsc::UnboundedSender<Leads>) {
    let mut known: Option<Leads> = None;
    while !news.is_closed() {
        let now = leader(client.status().await.into_iter().filter_map(|(_, answer)| answer.ok()));
        let pause = if now.is_some() { CALMLY } else { SOON };
        if let Some(now) = now.filter(|now| known.as_ref() != Some(now)) {
            known = Some(now.clone());
            let _ = news.send(now);
        }
        tokio::time::sleep(pause).await;
    }
}

/// If several nodes claim to lead, the one with the newest term is right.
fn leader(statuses: impl Iterator<Item = NodeStatus>) -> Option<Leads> {
    let leads = statuses.filter(NodeStatus::leads).max_by_key(|status| status.term)?;
    Some(Leads { name: leads.node_id, term: leads.term })
}
