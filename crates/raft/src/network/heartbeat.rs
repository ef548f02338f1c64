//! Sends heartbeats without waiting for the responses to earlier ones.
//!
//! The engine sends a heartbeat only after the response to the last one, and accepts writes only while a quorum has
//! answered a message that is younger than the election timeout. That fails on a link whose round trip is much longer
//! than the interval. So each heartbeat runs as a task of its own, and if its response is not there in time, the
//! engine is told whether the follower has answered *anything* lately.
//!
//! Example: at a round trip of 300 ms, six heartbeats are in flight. The response to the first one arrives while the
//! engine waits for the seventh, and counts for it.
//!
//! The engine's lease then means "a quorum has answered recently", as check-quorum does in etcd. That is safe,
//! because no read relies on the lease (`read_index.rs`).

use std::sync::Arc;
use std::time::Duration;

use openraft::raft::AppendError;
use parking_lot::Mutex;
use tokio::time::Instant;

use super::super::types::{RaftLogId, RaftVote};
use super::ask::{Answer, Question};
use super::client::{
    AppendRequest, AppendResult, RpcError, append_from_pb, append_to_pb, broken, unreachable,
};
use super::pool::Peer;
use super::sent::MessageKind;

/// The heartbeats of one leadership to one follower.
#[derive(Clone)]
pub(crate) struct Heartbeats {
    peer: Arc<Peer>,
    /// A higher vote from a response for which the engine no longer waited.
    higher_vote: Arc<Mutex<Option<RaftVote>>>,
}

impl Heartbeats {
    pub(crate) fn new(peer: Arc<Peer>) -> Self {
        Self { peer, higher_vote: Arc::default() }
    }

    /// Sends a heartbeat, and returns after `wait` at the latest.
    pub(crate) async fn send(&self, request: AppendRequest, wait: Duration) -> AppendResult {
        let (term, prev) = (request.vote.leader_id.term, request.prev_log_id);
        let Self { peer, higher_vote } = self.clone();
        let sending = tokio::spawn(async move {
            let result = send_one(&peer, request).await;
            // Only a follower whose disk is busy accepts a heartbeat without confirming that entry.
            if prev.is_some() && matches!(result, Ok(Ok(None))) {
                peer.note_writing();
            }
            if let Ok(Err(AppendError::HigherVote(vote))) = &result {
                *higher_vote.lock() = Some(*vote);
            }
            result
        });
        if let Ok(result) = tokio::time::timeout(wait, sending).await {
            return result.map_err(broken)?;
        }

        if let Some(vote) = self.higher_vote.lock().take() {
            return Ok(Err(AppendError::HigherVote(vote)));
        }
        // A heartbeat may be late, and no response may fall between two.
        let timing = self.peer.timing();
        let lately = timing.heartbeat * 3 / 2 + timing.lease_extension();
        match self.peer.followed_ago(term) {
            Some(ago) if ago <= lately => Ok(Ok(prev)),
            _ => Err(unreachable("no answer yet")),
        }
    }
}

async fn send_one(peer: &Peer, request: AppendRequest) -> AppendResult {
    peer.may_lead().map_err(unreachable)?;
    peer.sent().note(MessageKind::Heartbeat);
    let term = request.vote.leader_id.term;
    let question = Question::Heartbeat(append_to_pb(request, None, peer.own_applied()));
    let sent = Instant::now();
    let answer =
        peer.request(peer.timing().response_timeout(), |control| control.ask(question.clone())).await;
    match answer.map_err(unreachable)? {
        Answer::Heartbeat(reply) => {
            peer.metrics().active.set(1);
            peer.metrics().round_trip_seconds.observe(sent.elapsed().as_secs_f64());
            append_from_pb(peer, term, sent, reply)
        }
        _ => Err(broken("the reply belongs to another request")),
    }
}

/// A member's response to a leader that asks whether it still leads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Confirmation {
    Follows,
    Deposed,
}

/// Asks a member whether it still follows this leader. The question is a heartbeat, which also reports the commit,
/// but only its own response counts.
pub(crate) async fn ask_to_confirm(
    peer: &Peer,
    vote: RaftVote,
    commit: RaftLogId,
) -> Result<Confirmation, RpcError> {
    let _open = peer.confirmations().try_acquire().map_err(|_| unreachable("it has many to answer"))?;
    // Without a previous entry, there can be no conflict.
    let request = AppendRequest { vote, prev_log_id: None, entries: Vec::new(), leader_commit: Some(commit) };
    Ok(match send_one(peer, request).await? {
        Ok(_) | Err(AppendError::Conflict { .. }) => Confirmation::Follows,
        Err(AppendError::HigherVote(_)) => Confirmation::Deposed,
    })
}
