//! Receives messages for openraft. The caller has checked the header of each message.

use std::pin::pin;
use std::sync::atomic::Ordering;
use std::time::Duration;

use openraft::async_runtime::WatchReceiver;
use openraft::raft::{
    AppendEntriesRequest, AppendError, AppendResult, TransferLeaderRequest, VoteRequest, VoteResponse,
};
use tonic::Status;

use bellwether_base::proto::peer as pb;

use super::super::Consensus;
use super::super::committed::MissingEntries;
use super::super::election::Fitness;
use super::super::types::{
    RaftVote, TypeConfig, entry_from_pb, from_raft_id, log_id_from_pb, log_id_to_pb, to_raft_vote,
    vote_from_pb, vote_to_pb,
};
use super::{RefusalKind, refusal};

/// After this time, a heartbeat is answered without the disk. It is short enough for the shortest leases.
const BUSY_DISK_TIMEOUT: Duration = Duration::from_millis(20);

/// The side of a running engine that answers other members.
#[derive(Clone)]
pub struct RaftServer {
    pub(crate) consensus: Consensus,
}

pub(super) fn malformed(error: impl ToString) -> Status {
    Status::invalid_argument(error.to_string())
}

/// The error when the engine has stopped, because the node is stopping.
pub(super) fn stopped(error: impl ToString) -> Status {
    Status::unavailable(error.to_string())
}

pub(super) fn request_from_pb(
    message: pb::AppendRequest,
) -> Result<AppendEntriesRequest<TypeConfig>, Status> {
    let entries = message.entries.into_iter().map(entry_from_pb).collect::<Result<_, _>>();
    Ok(AppendEntriesRequest {
        vote: vote_from_pb(message.vote).map_err(malformed)?,
        prev_log_id: message.prev.map(log_id_from_pb),
        entries: entries.map_err(malformed)?,
        leader_commit: message.commit.map(log_id_from_pb),
    })
}

pub(super) fn reply_to_pb(result: AppendResult<TypeConfig>, draining: bool) -> pb::AppendReply {
    let result = match result {
        Ok(last) => pb::append_reply::Result::Matched(pb::Matched { last: last.map(log_id_to_pb) }),
        Err(AppendError::Conflict { log_id: at, hint: _ }) => {
            pb::append_reply::Result::Conflict(log_id_to_pb(at))
        }
        Err(AppendError::HigherVote(vote)) => pb::append_reply::Result::HigherVote(vote_to_pb(&vote)),
    };
    pb::AppendReply { result: Some(result), draining }
}

pub(super) fn vote_request_from_pb(message: pb::VoteRequest) -> Result<VoteRequest<TypeConfig>, Status> {
    Ok(VoteRequest::new(vote_from_pb(message.vote).map_err(malformed)?, message.last.map(log_id_from_pb)))
}

impl RaftServer {
    /// Whether this node declines the leadership.
    pub(super) fn declines(&self) -> bool {
        self.consensus.inner.election.published().fitness() != Fitness::Fit
    }

    /// Refuses the entries of a leader that lacks committed entries of this node. The engine would not
    /// notice, because it expects every leader to have them.
    pub(super) fn check_committed(&self, request: &AppendEntriesRequest<TypeConfig>) -> Result<(), Status> {
        let committed = self.consensus.inner.raft.metrics().borrow_watched().local_committed;
        let entries = request.entries.iter().map(|entry| from_raft_id(entry.log_id));
        let ids = request.prev_log_id.map(from_raft_id).into_iter().chain(entries);
        match committed.and_then(|committed| MissingEntries::among(ids, from_raft_id(committed))) {
            None => Ok(()),
            Some(missing) => {
                self.consensus.inner.missing.send_replace(Some(missing));
                let why = format!(
                    "this node has committed log entries up to {} that the leader lacks, so it accepts no other entries in their place",
                    missing.committed
                );
                Err(refusal(RefusalKind::CommittedIsMissing, why))
            }
        }
    }

    pub async fn heartbeat(&self, message: pb::AppendRequest) -> Result<pb::AppendReply, Status> {
        let request = request_from_pb(message)?;
        self.check_committed(&request)?;
        let announced = request.leader_commit.map_or(0, |id| id.index);
        self.consensus.inner.announced_commit.fetch_max(announced, Ordering::Relaxed);
        let vote = request.vote;
        let mut answering = pin!(self.consensus.inner.raft.append_entries(request));
        let response = match tokio::time::timeout(BUSY_DISK_TIMEOUT, &mut answering).await {
            Ok(response) => response,
            Err(_) if self.follows_while_writing(&vote) => Ok(Ok(None)),
            Err(_) if self.consensus.is_disk_broken() => return Err(self.refuse_for_disk(&vote)),
            Err(_) => answering.await,
        };
        let matched = match response.map_err(stopped)? {
            Ok(matched) => matched,
            refusal => return Ok(reply_to_pb(refusal, self.declines())),
        };
        self.consensus.inner.election.note_message(&vote);

        // The engine confirms an entry that is on disk at once, whatever has become of later ones.
        if self.consensus.is_disk_broken() {
            return Err(self.refuse_for_disk(&vote));
        }
        // Confirming nothing tells the leader that its entries wait for the disk, and are not lost.
        let is_writing = self.consensus.inner.log.stalled_for() >= BUSY_DISK_TIMEOUT
            || self.consensus.inner.machine.is_over_budget();
        Ok(reply_to_pb(Ok(matched.filter(|_| !is_writing)), self.declines()))
    }

    /// Whether this node follows the leader with this vote, although its disk is busy. The engine may be
    /// waiting for that for longer than a lease, but the leader only needs to know that this node has not voted
    /// for another one.
    pub(crate) fn follows_while_writing(&self, vote: &RaftVote) -> bool {
        let last_vote = self.consensus.inner.log.vote().map(to_raft_vote);
        last_vote == Some(*vote)
    }

    /// The leader is alive, but must not count on this node.
    fn refuse_for_disk(&self, vote: &RaftVote) -> Status {
        self.consensus.inner.election.note_message(vote);
        Status::unavailable("its disk does not finish its writes")
    }

    pub async fn vote(&self, message: pb::VoteRequest) -> Result<pb::VoteReply, Status> {
        let is_transfer = message.leadership_transfer;
        let response = self.consensus.handle_vote(vote_request_from_pb(message)?, is_transfer).await;
        Ok(self.vote_reply(response.map_err(stopped)?))
    }

    pub async fn pre_vote(&self, message: pb::VoteRequest) -> Result<pb::VoteReply, Status> {
        let response = self.consensus.handle_pre_vote(vote_request_from_pb(message)?).await;
        Ok(self.vote_reply(response.map_err(stopped)?))
    }

    /// `None` refuses the candidate because a leader is alive, which the missing log shows.
    fn vote_reply(&self, response: Option<VoteResponse<TypeConfig>>) -> pb::VoteReply {
        let refusal =
            || VoteResponse::new(self.consensus.inner.raft.metrics().borrow_watched().vote, None, false);
        let VoteResponse { vote, vote_granted, last_log_id } = response.unwrap_or_else(refusal);
        pb::VoteReply {
            vote: Some(vote_to_pb(&vote)),
            granted: vote_granted,
            last: last_log_id.map(log_id_to_pb),
        }
    }

    pub async fn transfer_leader(&self, message: pb::TransferRequest) -> Result<pb::TransferReply, Status> {
        if message.to == self.consensus.inner.options.me.0 && self.declines() {
            let refused =
                "this node is stopping, its data differs from the other nodes, its disk is nearly full or hangs, or its network loses large packets"
                    .to_owned();
            return Ok(pb::TransferReply { refused });
        }
        let from = vote_from_pb(message.from_leader).map_err(malformed)?;
        let last = message.last.map(log_id_from_pb);
        self.consensus.note_transfer_started(from.leader_id.term);
        if message.to == self.consensus.inner.options.me.0 {
            self.consensus.note_transfer(from.leader_id.term, self.consensus.me(), message.by_operator);
            // The last entries may be on their way, and the engine would wait for them only as long as on a LAN.
            let mut flushed = self.consensus.inner.raft.watch_log_progress();
            let arrived = flushed.wait_until(|at| at.as_ref().is_some_and(|at| at.last_log_id >= last));
            let _ =
                tokio::time::timeout(self.consensus.inner.pool.rtts().timing().catch_up_timeout(), arrived)
                    .await;
        }
        let request = TransferLeaderRequest::new(from, message.to, last);
        let response = self.consensus.inner.raft.handle_transfer_leader(request).await.map_err(stopped)?;
        Ok(pb::TransferReply { refused: response.err().map(|error| error.to_string()).unwrap_or_default() })
    }
}
