//! Detects that the leader's process has ended, without waiting for a timeout.
//!
//! When a process ends, its operating system closes its connections and refuses new ones. So when the
//! leader's stream of entries ends, a follower connects to the leader's port. *Connection refused* proves
//! that no process listens there (compare Falcon: Leners et al., SOSP 2011). Silence and any other answer
//! prove nothing, so the follower then waits until the lease is over.
//!
//! After such a proof, an ordinary election follows, with pre-votes and votes. This node only stops
//! protecting the leader's lease, as it does when a leader hands over.

use std::sync::Arc;
use std::time::Duration;

use openraft::async_runtime::WatchReceiver;
use openraft::raft::TransferLeaderRequest;
use tokio::sync::Notify;

use super::Options;
use super::leader_contact::{LastContact, LeaderContact};
use super::network::pool::PeerPool;
use super::types::{Member, Raft, RaftVote};

/// The pause between two attempts to connect. A system may close the port of an ended process slightly later
/// than its connections.
const PAUSE: Duration = Duration::from_millis(10);

pub struct Detector {
    raft: Raft,
    leader_contact: LeaderContact,
    pool: PeerPool,
    options: Options,
    stream_ended: Notify,
}

/// Exists as long as a leader's stream of entries.
pub struct StreamGuard(Arc<Detector>);

impl Drop for StreamGuard {
    fn drop(&mut self) {
        self.0.stream_ended.notify_one();
    }
}

impl Detector {
    pub fn new(raft: Raft, leader_contact: LeaderContact, pool: PeerPool, options: Options) -> Arc<Self> {
        Arc::new(Self { raft, leader_contact, pool, options, stream_ended: Notify::new() })
    }

    pub fn guard_stream(self: &Arc<Self>) -> StreamGuard {
        StreamGuard(self.clone())
    }

    /// Returns when a stream has ended and the leader's process has ended, too.
    pub async fn leader_ended(&self) {
        loop {
            self.stream_ended.notified().await;
            let last_at = || self.leader().map(|(contact, ..)| contact.at);
            let last = last_at();
            // A leader that is alive sends a message soon, or its lease runs out.
            while last.is_some() && last_at() == last {
                if self.is_leader_gone().await {
                    return;
                }
                tokio::time::sleep(PAUSE).await;
            }
        }
    }

    /// Whether the process of the leader that this node follows has ended. If so, this node gives up the
    /// leader's lease.
    pub async fn is_leader_gone(&self) -> bool {
        let Some((contact, vote, member)) = self.leader().filter(|_| self.options.early_election) else {
            return false;
        };
        if !contact.gone {
            // A candidate may wait for this node's vote, and it does not wait for long.
            let timing = self.pool.distances().timing();
            let timeout = timing.allow(timing.shortest_wait() / 2, 2);
            if !self.pool.peer(contact.leader, &member).refuses(timeout).await {
                return false;
            }
            if self.leader_contact.note_gone(contact) {
                tracing::info!(
                    term = contact.term,
                    "Leader lost! {} has ended: its port is closed",
                    member.name
                );
            }
            if !self.leader_contact.last().is_some_and(|last| last.gone) {
                return false;
            }
        }
        // A transfer to the ended leader itself starts no campaign, but lets this node vote at once. An error
        // means that the engine has stopped, which is handled elsewhere.
        let release = TransferLeaderRequest::new(vote, contact.leader.0, None);
        let _ = self.raft.handle_transfer_leader(release).await;
        true
    }

    /// Whether this node refuses votes because its leader is alive. The engine's own lease is not enough: it
    /// does not grow with the round trip, and is not renewed in a term in which it was given up.
    pub fn protects_leader(&self) -> bool {
        self.leader().is_some_and(|(contact, ..)| !contact.gone)
    }

    /// The leader that this node follows, and its last message, until the lease is over.
    fn leader(&self) -> Option<(LastContact, RaftVote, Member)> {
        let lease = self.pool.distances().timing().lease();
        let contact = self.leader_contact.last().filter(|contact| contact.at.elapsed() <= lease)?;
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let RaftVote { leader_id, committed } = metrics.vote;
        let follows = committed && leader_id.term == contact.term && leader_id.voted_for == contact.leader.0;
        let is_other = contact.leader != self.options.me;
        let member =
            metrics.membership_config.membership().get_node(&contact.leader.0).filter(|_| is_other)?;
        follows.then(|| (contact, metrics.vote, member.clone()))
    }
}

#[cfg(test)]
#[path = "detector_tests.rs"]
mod tests;
