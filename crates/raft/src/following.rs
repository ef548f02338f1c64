//! Waits for changes of this node: an applied entry, a later term, a known leader.

use std::future::{Future, pending};
use std::pin::pin;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::FutureExt;
use openraft::async_runtime::WatchReceiver;
use openraft::raft::AppendEntriesRequest;
use tokio::sync::watch;

use bellwether_base::types::{LogId, LogIndex, MemberId, Term};

use super::Consensus;
use super::types::{RaftVote, to_raft_id};

/// The time between two checks for a new leader. An election takes at least ten times as long.
const LEADER_CHECK_INTERVAL: Duration = Duration::from_millis(5);
/// A leader transfer usually takes a few milliseconds, but may take this long on a busy machine.
const TRANSFER_DURATION: Duration = Duration::from_secs(1);

impl Consensus {
    /// The last entry that this node has applied.
    pub fn watch_applied(&self) -> watch::Receiver<Option<LogId>> {
        self.inner.machine.watch_applied()
    }

    /// The last entry that a leader has called committed, even if this node has not received it.
    pub fn announced_commit(&self) -> LogIndex {
        self.inner.announced_commit.load(Ordering::Relaxed)
    }

    /// Whether the leader of this term or a later one has begun a leader transfer, so that the next election was
    /// intentional.
    pub fn was_transferred(&self, term: Term) -> bool {
        self.inner.transfer_started.lock().is_some_and(|(transfer_started, _)| transfer_started >= term)
    }

    /// Whether a leader has begun a leader transfer a moment ago, so that there will be a leader again very soon.
    pub fn is_transferring(&self) -> bool {
        let since = self.inner.transfer_started.lock().map(|(_, at)| at.elapsed());
        since.is_some_and(|since| since < self.timing().plus_rtts(TRANSFER_DURATION, 4))
    }

    /// Notes that the leader is stopping. It transfers leadership before it exits.
    pub fn expect_transfer(&self) {
        self.note_transfer_started(self.term());
    }

    pub(crate) fn note_transfer_started(&self, term: Term) {
        *self.inner.transfer_started.lock() = Some((term, tokio::time::Instant::now()));
    }

    /// Returns when this node has applied the entry `at`. `leader` has confirmed that the entry is committed,
    /// so the engine need not wait for the leader's next message.
    pub async fn apply_committed(&self, leader: MemberId, at: LogId) {
        let mut applied = self.watch_applied();
        if applied.borrow_and_update().is_some_and(|last| last.index >= at.index) {
            return;
        }
        let vote = RaftVote::new_committed(at.term, leader.0);
        let commit = AppendEntriesRequest {
            vote,
            prev_log_id: None,
            entries: Vec::new(),
            leader_commit: Some(to_raft_id(at)),
        };
        let reached = applied.wait_for(|applied| applied.is_some_and(|last| last.index >= at.index));
        let committing = self.inner.raft.append_entries(commit).then(|_| pending::<()>());
        // An error means that the node is stopping, which is handled elsewhere.
        drop(futures::future::select(pin!(reached), pin!(committing)).await);
    }

    /// Returns when this node knows a later term than now. The current leader then no longer leads.
    pub fn next_term(&self) -> impl Future<Output = ()> + Send + use<> {
        let term = self.inner.raft.server_metrics().borrow_watched().vote.leader_id.term;
        let mut standing = self.inner.standing.clone();
        async move {
            if standing.wait_for(|standing| standing.vote.leader_id.term > term).await.is_err() {
                // The engine has stopped, so this node learns of no later term.
                pending().await
            }
        }
    }

    /// Returns when this node knows a leader.
    pub async fn leader_known(&self) {
        while self.leader().is_none() {
            tokio::time::sleep(LEADER_CHECK_INTERVAL).await;
        }
    }

    /// Returns when this node has applied everything that it may have applied before its last start. Until
    /// then, local reads could go back in time.
    pub async fn recovered(&self) {
        if self.inner.raft.wait_for_recovery(None).await.is_err() {
            // The engine has stopped, so the node never recovers. If this function returned, a member that
            // was removed before it received its data would show an empty store for a moment.
            pending().await
        }
    }
}
