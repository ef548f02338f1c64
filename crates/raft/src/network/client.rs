//! Sends openraft's messages. openraft has one [`PeerNetwork`] for each peer and purpose.

use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use futures::{Stream, StreamExt};
use openraft::OptionalSend;
use openraft::base::{BoxFuture, BoxStream};
use openraft::errors::{NetworkError, RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::{RPCOption, RaftNetworkFactory, RaftNetworkV2};
use openraft::raft::{
    AppendEntriesRequest, AppendError, SnapshotResponse, TransferLeaderRequest, TransferLeaderResponse,
    VoteRequest, VoteResponse,
};
use tokio::time::Instant;
use tonic::Response;

use bellwether_base::env::Workers;
use bellwether_base::env::planted::{Bug, is_planted};
use bellwether_base::proto::peer as pb;
use bellwether_base::types::{LogId, LogIndex, MemberId};
use bellwether_wal::Log;

use super::super::election::Grant;
use super::super::events::{self, EventKind, VoteAnswer};
use super::super::state_machine::SnapshotData;
use super::super::types::{
    Member, RaftSnapshot, RaftVote, TypeConfig, entry_to_pb, from_raft_id, log_id_from_pb, log_id_to_pb,
    vote_from_pb, vote_to_pb,
};
use super::ask::{Answer, Question};
use super::connection::Client;
use super::heartbeat::Heartbeats;
use super::pool::{Peer, PeerPool};
use super::replicate::replicate;
use super::sent::MessageKind;
use super::snapshot;

pub(crate) type RpcError = RPCError<TypeConfig>;
pub(super) type AppendRequest = AppendEntriesRequest<TypeConfig>;
pub(super) type AppendResult = Result<openraft::raft::AppendResult<TypeConfig>, RpcError>;

#[derive(Clone)]
pub(crate) struct NetworkFactory {
    pool: PeerPool,
    /// For this node's last vote.
    log: Log,
    /// For snapshots.
    workers: Workers,
}

impl NetworkFactory {
    pub(crate) fn new(pool: PeerPool, log: Log, workers: Workers) -> Self {
        Self { pool, log, workers }
    }

    fn network(&self, target: u64, node: &Member, heartbeats: bool) -> PeerNetwork {
        let (peer, workers) = (self.pool.peer(MemberId(target), node), self.workers.clone());
        let heartbeats = heartbeats.then(|| Heartbeats::new(peer.clone()));
        PeerNetwork { peer, heartbeats, log: self.log.clone(), workers }
    }
}

impl RaftNetworkFactory<TypeConfig> for NetworkFactory {
    type Network = PeerNetwork;

    async fn new_client(&mut self, target: u64, node: &Member) -> PeerNetwork {
        self.network(target, node, false)
    }

    async fn new_heartbeat_client(&mut self, target: u64, node: &Member) -> PeerNetwork {
        self.network(target, node, true)
    }
}

pub struct PeerNetwork {
    peer: Arc<Peer>,
    /// Set if the engine uses this for heartbeats. Each is a stream of one message.
    heartbeats: Option<Heartbeats>,
    log: Log,
    workers: Workers,
}

pub(super) fn unreachable(why: impl ToString) -> RpcError {
    RPCError::Unreachable(Unreachable::from_string(why))
}

pub(super) fn broken(why: impl ToString) -> RpcError {
    RPCError::Network(NetworkError::from_string(why))
}

pub(super) fn append_to_pb(
    request: AppendRequest,
    header: Option<pb::Header>,
    applied: LogIndex,
) -> pb::AppendRequest {
    pb::AppendRequest {
        header,
        vote: Some(vote_to_pb(&request.vote)),
        prev: request.prev_log_id.map(log_id_to_pb),
        entries: request.entries.into_iter().map(entry_to_pb).collect(),
        commit: request.leader_commit.map(log_id_to_pb),
        applied,
    }
}

/// Converts a response for the engine. The engine would believe a peer whose disk has lost acknowledged entries, so
/// the response of such a peer is an error.
pub(super) fn append_from_pb(peer: &Peer, term: u64, sent: Instant, reply: pb::AppendReply) -> AppendResult {
    peer.note_answer();
    peer.note_draining(reply.draining);
    match reply.result.ok_or_else(|| broken("the reply is unknown to this version"))? {
        pb::append_reply::Result::Matched(matched) => {
            let last = matched.last.map(log_id_from_pb);
            peer.note_acknowledged(term, last.map(from_raft_id));
            peer.note_following(term, sent);
            Ok(Ok(last))
        }
        pb::append_reply::Result::Conflict(at) => {
            let at = log_id_from_pb(at);
            if peer.has_acknowledged(term, from_raft_id(at)) {
                tracing::error!(peer = %peer.url(), entry = %at, "the peer lost a log entry that it had acknowledged, so it gets no more entries. Stop that node. {}", bellwether_base::advice::MOVE_ASIDE);
                return Err(unreachable("its log ends before an entry that it acknowledged"));
            }
            peer.note_following(term, sent);
            Ok(Err(AppendError::Conflict { log_id: at, hint: None }))
        }
        pb::append_reply::Result::HigherVote(vote) => {
            Ok(Err(AppendError::HigherVote(vote_from_pb(Some(vote)).map_err(broken)?)))
        }
    }
}

/// Makes one call for the engine, which has no deadline of its own.
async fn unary<M, T, F>(
    peer: &Peer,
    limit: Duration,
    message: M,
    call: impl Fn(Client, M) -> F,
) -> Result<T, RpcError>
where
    M: Clone,
    T: Send + 'static,
    F: Future<Output = Result<Response<T>, tonic::Status>> + Send + 'static,
{
    let request = peer.request(limit, |control| call(control.client(), message.clone()));
    request.await.map(Response::into_inner).map_err(unreachable)
}

/// Asks a leader for the read index. `vote` is this node's last vote.
pub async fn ask_read_index(peer: &Peer, vote: Option<RaftVote>) -> Result<pb::ReadIndexReply, String> {
    let question = Question::ReadIndex(pb::ReadIndexRequest { vote: vote.as_ref().map(vote_to_pb) });
    match peer.request(peer.timing().read_index_timeout(), |control| control.ask(question.clone())).await? {
        Answer::ReadIndex(reply) => Ok(reply),
        _ => Err("the reply belongs to another request".to_owned()),
    }
}

impl RaftNetworkV2<TypeConfig> for PeerNetwork {
    type SnapshotData = SnapshotData;

    async fn append_entries(&mut self, request: AppendRequest, option: RPCOption) -> AppendResult {
        Heartbeats::new(self.peer.clone()).send(request, option.soft_ttl()).await
    }

    fn stream_append<'s, S>(
        &'s mut self,
        mut input: S,
        option: RPCOption,
    ) -> BoxFuture<'s, Result<BoxStream<'s, AppendResult>, RpcError>>
    where
        S: Stream<Item = AppendRequest> + OptionalSend + Unpin + 'static,
    {
        let peer = self.peer.clone();
        let heartbeats = self.heartbeats.clone();
        Box::pin(async move {
            let Some(heartbeats) = heartbeats else {
                return Ok(Box::pin(replicate(peer, input)) as BoxStream<'s, AppendResult>);
            };
            let replies = async_stream::stream! {
                while let Some(request) = input.next().await {
                    yield heartbeats.send(request, option.soft_ttl()).await;
                }
            };
            Ok(Box::pin(replies) as BoxStream<'s, AppendResult>)
        })
    }

    async fn vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RpcError> {
        let message = vote_request_to_pb(&self.peer, &request);
        let ask = |mut client: Client, message| async move { client.vote(message).await };
        let asked = self.note_request(&request, false);
        let limit = if is_planted(Bug::VotesGivenUpEarly) {
            option.soft_ttl()
        } else {
            self.peer.timing().vote_timeout()
        };
        let sent = Instant::now();
        let reply = vote_reply_from_pb(unary(&self.peer, limit, message, ask).await?)?;
        if reply.vote_granted {
            // So the winner accepts writes one round trip before the response to its first heartbeat.
            self.peer.note_following(asked.term, sent);
            if let Some(last) = reply.last_log_id.map(from_raft_id).filter(|last| self.has_entry(*last)) {
                self.peer.note_voted_with(asked.term, last);
            }
        }
        self.note_answer(asked, &request, &reply);
        Ok(reply)
    }

    async fn pre_vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        _option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RpcError> {
        let message = vote_request_to_pb(&self.peer, &request);
        let ask = |mut client: Client, message| async move { client.pre_vote(message).await };
        let (before, began) = (self.log.vote(), Instant::now());
        let asked = self.note_request(&request, true);
        let reply = unary(&self.peer, self.peer.timing().response_timeout(), message, ask).await?;
        if self.log.vote() != before {
            // The engine has dropped that round, but would count the response in a later one for the same term.
            return Err(unreachable("this node has voted since it asked"));
        }
        let reply = vote_reply_from_pb(reply)?;
        self.note_answer(asked, &request, &reply);
        let has_same_log = reply.last_log_id == request.last_log_id;
        let grant = Grant { voter: self.peer.id(), term: asked.term, asked: began, has_same_log };
        if reply.vote_granted && !self.peer.election().counts(grant, self.peer.timing()) {
            return Err(unreachable("another node goes first"));
        }
        Ok(reply)
    }

    async fn full_snapshot(
        &mut self,
        vote: RaftVote,
        snapshot: RaftSnapshot,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        self.peer.sent().note(MessageKind::Snapshot);
        tokio::select! { biased;
            closed = cancel => Err(closed.into()),
            sent = snapshot::send(&self.peer, vote, snapshot, &self.workers) => match sent {
                Ok(vote) => Ok(SnapshotResponse::new(vote)),
                Err(why) => Err(Unreachable::from_string(why).into()),
            },
        }
    }

    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<TypeConfig>,
        _option: RPCOption,
    ) -> Result<TransferLeaderResponse<TypeConfig>, RpcError> {
        let message = pb::TransferRequest {
            header: Some(self.peer.header()),
            from_leader: Some(vote_to_pb(request.from_leader())),
            last: request.last_log_id().copied().map(log_id_to_pb),
            to: *request.to_node_id(),
            by_operator: self.peer.election().is_operators_transfer(),
        };
        self.peer.sent().note(MessageKind::Transfer);
        let ask = |mut client: Client, message| async move { client.transfer_leader(message).await };
        let reply = unary(&self.peer, self.peer.timing().response_timeout(), message, ask).await?;
        match reply.refused.is_empty() {
            true => Ok(Ok(())),
            false => Err(broken(reply.refused)),
        }
    }
}

impl PeerNetwork {
    fn has_entry(&self, id: LogId) -> bool {
        let entries = self.log.read(id.index..id.index + 1, usize::MAX);
        entries.is_ok_and(|entries| entries.first().is_some_and(|entry| entry.id == id))
    }

    /// Notes an event: this node asks for a vote.
    fn note_request(&self, request: &VoteRequest<TypeConfig>, is_pre_vote: bool) -> events::VoteRequest {
        let term = request.vote.leader_id.term;
        let asked = events::VoteRequest { term, is_pre_vote, to: self.peer.id() };
        self.peer.events().note(EventKind::VoteRequest(asked));
        asked
    }

    /// Notes an event: the response to that request.
    fn note_answer(
        &self,
        asked: events::VoteRequest,
        request: &VoteRequest<TypeConfig>,
        reply: &VoteResponse<TypeConfig>,
    ) {
        let refused = if reply.vote_granted { None } else { Some(why_refused(request, reply)) };
        self.peer.events().note(EventKind::VoteAnswer(VoteAnswer { request: asked, refused }));
    }
}

/// The reason why a member refuses its vote (Raft, sections 5.2 and 5.4.1).
fn why_refused(request: &VoteRequest<TypeConfig>, reply: &VoteResponse<TypeConfig>) -> &'static str {
    if reply.last_log_id > request.last_log_id {
        "its log is newer"
    } else if reply.vote.leader_id.term > request.vote.leader_id.term {
        "it has seen a later term"
    } else if reply.vote.leader_id.term == request.vote.leader_id.term {
        "it has voted for another node in this term"
    } else if reply.last_log_id.is_some() && reply.last_log_id == request.last_log_id {
        "its own turn comes first, or it leads"
    } else {
        "it still hears a leader"
    }
}

fn vote_request_to_pb(peer: &Peer, request: &VoteRequest<TypeConfig>) -> pb::VoteRequest {
    pb::VoteRequest {
        header: Some(peer.header()),
        vote: Some(vote_to_pb(&request.vote)),
        last: request.last_log_id.map(log_id_to_pb),
        leadership_transfer: request.leadership_transfer_from.is_some(),
    }
}

fn vote_reply_from_pb(reply: pb::VoteReply) -> Result<VoteResponse<TypeConfig>, RpcError> {
    let vote = vote_from_pb(reply.vote).map_err(broken)?;
    Ok(VoteResponse::new(vote, reply.last.map(log_id_from_pb), reply.granted))
}
