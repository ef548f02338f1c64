//! Detects that the leader's process has ended, without waiting for a timeout.
//!
//! When a process ends, its operating system closes its connections and refuses new ones. So when the leader's
//! stream of entries ends, a follower connects to the leader's port. *Connection refused* proves that no process
//! listens there (compare Falcon: Leners et al., SOSP 2011). Silence and any other response prove nothing, so the
//! follower then waits until the lease is over.
//!
//! After such a proof, an ordinary election follows, with pre-votes and votes. This node only stops protecting the
//! leader's lease, as it does during a leader transfer.

use std::sync::Arc;
use std::time::Duration;

use openraft::raft::TransferLeaderRequest;
use tokio::sync::Notify;
use tokio::time::Instant;

use super::published::Contact;
use crate::Consensus;
use crate::types::RaftVote;

/// The interval between connection attempts. A system may close the port of an ended process slightly later than its
/// connections.
const PROBE_INTERVAL: Duration = Duration::from_millis(10);

/// Tells the driver that a leader's stream of entries has ended.
#[derive(Clone, Default)]
pub(crate) struct Detector(Arc<Notify>);

/// Exists as long as a leader's stream of entries.
pub(crate) struct StreamGuard(Detector);

impl Drop for StreamGuard {
    fn drop(&mut self) {
        self.0.0.notify_one();
    }
}

impl Detector {
    pub(crate) fn guard_stream(&self) -> StreamGuard {
        StreamGuard(self.clone())
    }
}

impl Consensus {
    /// Returns when a stream has ended and the leader's process has ended, too.
    pub(super) async fn leader_ended(&self) {
        loop {
            self.inner.detector.0.notified().await;
            let last_at = || self.followed().map(|contact| contact.at);
            let last = last_at();
            // A leader that is alive sends a message soon, or its lease runs out.
            while last.is_some() && last_at() == last {
                if self.probe_leader().await {
                    return;
                }
                tokio::time::sleep(PROBE_INTERVAL).await;
            }
        }
    }

    /// Whether the process of the leader that this node follows has ended. If so, the engine gives up the
    /// leader's lease.
    pub(super) async fn probe_leader(&self) -> bool {
        let Some(contact) = self.followed().filter(|_| self.options().early_election) else { return false };
        if !contact.is_gone && !self.is_port_closed(contact).await {
            return false;
        }

        // A transfer to the ended leader itself starts no campaign, but lets this node vote at once. An error
        // means that the engine has stopped, which is handled elsewhere.
        let vote = RaftVote::new_committed(contact.term, contact.leader.0);
        let release = TransferLeaderRequest::new(vote, contact.leader.0, None);
        let _ = self.inner.raft.handle_transfer_leader(release).await;
        true
    }

    /// Connects to the leader's port, and tells the election if that is refused.
    async fn is_port_closed(&self, contact: Contact) -> bool {
        // A candidate may wait for this node's vote, and it does not wait for long.
        let timing = self.timing();
        let timeout = timing.plus_rtts(timing.shortest_wait() / 2, 2);
        let Some(peer) = self.peer(contact.leader) else { return false };
        if !peer.refuses(timeout).await {
            return false;
        }

        if self.inner.election.update(|election, _| election.on_port_closed(contact)) {
            let view = self.view();
            let name = view.name_of(contact.leader);
            tracing::info!(term = contact.term, "Leader lost! {name} has ended: its port is closed");
        }
        self.inner.election.published().gone_leader().is_some()
    }

    fn followed(&self) -> Option<Contact> {
        self.inner.election.published().followed(Instant::now(), &self.engine())
    }
}

#[cfg(test)]
#[path = "detector_tests.rs"]
mod tests;
