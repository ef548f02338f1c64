//! One of the two clusters, as a client of all its nodes.
//!
//! Requests are sent with this side's numbers, and replies return with symbols. Before a node answers from
//! its own data, it must catch up, because the test compares answers and not the lag of a follower.

use std::collections::BTreeMap;
use std::future::Future;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use prost::Message;
use tonic::service::interceptor::InterceptedService;
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Response, Status};

use super::gateway::{self, Call, Gateway};
use super::op::{EtcdRequest, Op, Outcome, Refusal, Reply};
use super::proto::*;
use super::speaker::{ROOT, Speaker};
use super::symbols::Symbols;
use super::users::{UsersReply, UsersRequest};
use super::watches::{Marks, WatchStream};

/// The time after which a request counts as unanswered.
const TIMEOUT: Duration = Duration::from_secs(10);
/// The start and the end of the range of all keys.
const ALL: &[u8] = b"\0";
/// The number of puts before the first sequence, so that there is a history to compact.
const PAST: usize = 5;

/// A connection on which each request carries the token of the current user.
pub type UserChannel = InterceptedService<Channel, Speaker>;

#[derive(Clone)]
struct Node {
    kv: KvClient<UserChannel>,
    lease: LeaseClient<UserChannel>,
    watch: WatchClient<UserChannel>,
    auth: AuthClient<UserChannel>,
    gateway: Gateway,
}

/// Sends requests with one reply, over gRPC or through the JSON gateway.
pub struct Transport<'a> {
    gateway: Option<&'a Gateway>,
}

impl Transport<'_> {
    pub async fn call<Q: Message, T: Message + Default>(
        &self,
        call: &Call,
        request: Q,
        over_grpc: impl AsyncFnOnce(Q) -> Result<Response<T>, Status>,
    ) -> Result<T, Status> {
        match self.gateway {
            Some(gateway) => gateway.call(call, &request).await,
            None => in_time(over_grpc(request)).await,
        }
    }
}

pub struct Side {
    nodes: Vec<Node>,
    pub symbols: Symbols,
    watches: Option<WatchStream>,
    speaker: Speaker,
    /// True if users were created, which must be removed before the next sequence.
    has_users: bool,
    asks_who: bool,
}

impl Side {
    pub async fn connect(urls: &[String]) -> Result<Self> {
        let (mut nodes, speaker) = (Vec::new(), Speaker::default());
        for url in urls {
            let line = UserChannel::new(Endpoint::from_shared(url.clone())?.connect_lazy(), speaker.clone());
            nodes.push(Node {
                kv: KvClient::new(line.clone()),
                lease: LeaseClient::new(line.clone()),
                watch: WatchClient::new(line.clone()),
                auth: AuthClient::new(line),
                gateway: Gateway::at(url, speaker.clone())?,
            });
        }
        ensure!(!nodes.is_empty(), "a cluster has nodes");
        let symbols = Symbols::default();
        let mut side = Self { nodes, symbols, watches: None, speaker, has_users: false, asks_who: false };
        for _ in 0..PAST {
            side.nodes[0].kv.put(put(b"past".as_slice())).await.context("the first puts")?;
        }
        Ok(side)
    }

    /// Removes everything that the previous sequence left: keys, leases, history and watches.
    pub async fn begin(&mut self) -> Result<()> {
        self.watches = None;
        self.symbols = Symbols { auth_base: self.symbols.auth_base, ..Symbols::default() };
        if std::mem::take(&mut self.has_users) {
            self.remove_users().await.context("removing users")?;
            for node in 0..self.nodes.len() {
                self.catch_up(node).await?;
            }
        }
        self.catch_up(0).await?;
        self.revoke_all().await.context("revoking leases")?;
        let kv = &mut self.nodes[0].kv;
        let all = DeleteRangeRequest { key: ALL.into(), range_end: ALL.into(), prev_kv: false };
        let deleted = in_time(kv.delete_range(all)).await?;
        self.symbols.base = deleted.header.context("a reply without a header")?.revision;
        let compaction = CompactionRequest { revision: self.symbols.base, physical: false };
        match in_time(kv.compact(compaction)).await {
            // The store was already compacted at this revision, and nothing has changed since.
            Err(refusal) if refusal.code() != Code::OutOfRange => Err(refusal).context("compacting"),
            _ => Ok(()),
        }
    }

    async fn revoke_all(&mut self) -> Result<(), Status> {
        let lease = &mut self.nodes[0].lease;
        let all = in_time(lease.lease_leases(LeaseLeasesRequest {})).await?.leases;
        for LeaseStatus { id } in all {
            match in_time(lease.lease_revoke(LeaseRevokeRequest { id })).await {
                Err(refusal) if refusal.code() != Code::NotFound => return Err(refusal),
                _ => {}
            }
        }
        Ok(())
    }

    /// Makes this many new revisions.
    pub async fn advance(&mut self, revisions: i64) -> Result<()> {
        for _ in 0..revisions {
            in_time(self.nodes[0].kv.put(put(b"advance".as_slice()))).await?;
        }
        Ok(())
    }

    pub async fn play(&mut self, op: &Op) -> Outcome {
        let node = op.node % self.nodes.len();
        if self.has_users {
            // The node may not know the last change of the users yet.
            self.catch_up(node).await?;
        }
        self.speaker.speak_as(op.who);
        let reply = self.ask(node, op.over_json, &op.action).await.map_err(Refusal::from)?;
        Ok(self.in_symbols(reply))
    }

    pub fn watches(&self) -> bool {
        self.watches.is_some()
    }

    async fn ask(&mut self, node: usize, over_json: bool, action: &EtcdRequest) -> Result<Reply, Status> {
        let symbols = &self.symbols;
        let Node { mut kv, gateway, .. } = self.nodes[node].clone();
        let transport = Transport { gateway: over_json.then_some(&gateway) };
        Ok(match action {
            EtcdRequest::Range(request) => {
                if request.serializable {
                    self.catch_up(node).await?;
                }
                let request = self.symbols.range(request.clone());
                Reply::Range(transport.call(&gateway::RANGE, request, async |it| kv.range(it).await).await?)
            }
            EtcdRequest::Put(request) => {
                let request = symbols.put(request.clone());
                Reply::Put(transport.call(&gateway::PUT, request, async |it| kv.put(it).await).await?)
            }
            EtcdRequest::DeleteRange(request) => {
                let request = request.clone();
                let deleted =
                    transport.call(&gateway::DELETE_RANGE, request, async |it| kv.delete_range(it).await);
                Reply::DeleteRange(deleted.await?)
            }
            EtcdRequest::Txn(request) => {
                if !changes(request) {
                    self.catch_up(node).await?;
                }
                let request = self.symbols.txn(request.clone());
                Reply::Txn(transport.call(&gateway::TXN, request, async |it| kv.txn(it).await).await?)
            }
            EtcdRequest::Compact(request) => {
                let request = CompactionRequest { revision: symbols.number(request.revision), ..*request };
                Reply::Compact(
                    transport.call(&gateway::COMPACT, request, async |it| kv.compact(it).await).await?,
                )
            }
            EtcdRequest::Watch(request) => Reply::Control(self.watch(node, request).await?),
            EtcdRequest::Settle => Reply::Settled(self.settle().await?),
            EtcdRequest::Agree => Reply::Held(self.held().await?),
            EtcdRequest::Users(request) => Reply::Users(self.ask_of_users(node, &transport, request).await?),
            EtcdRequest::Login(who) => Reply::LoggedIn(self.log_in(node, who).await?),
            lease => self.ask_lease(node, &transport, lease).await?,
        })
    }

    async fn ask_of_users(
        &mut self,
        node: usize,
        transport: &Transport<'_>,
        request: &UsersRequest,
    ) -> Result<UsersReply, Status> {
        self.has_users = true;
        let reply = request.ask(transport, &mut self.nodes[node].auth).await?;
        if matches!(reply, UsersReply::AuthEnable(_)) {
            self.asks_who = true;
            self.log_in(node, ROOT).await?;
        }
        Ok(reply)
    }

    async fn log_in(&mut self, node: usize, who: &'static str) -> Result<AuthenticateResponse, Status> {
        let login = AuthenticateRequest { name: who.to_owned(), password: who.to_owned() };
        let mut reply = in_time(self.nodes[node].auth.authenticate(login)).await?;
        self.speaker.keep(who, &std::mem::take(&mut reply.token));
        Ok(reply)
    }

    /// Turns authentication off, and removes all users and roles.
    async fn remove_users(&mut self) -> Result<(), Status> {
        self.speaker.speak_as(Some(ROOT));
        self.asks_who = false;
        let auth = &mut self.nodes[0].auth;
        if in_time(auth.auth_status(AuthStatusRequest {})).await?.enabled {
            in_time(auth.auth_disable(AuthDisableRequest {})).await?;
        }
        self.speaker.forget_all();
        for name in in_time(auth.user_list(AuthUserListRequest {})).await?.users {
            in_time(auth.user_delete(AuthUserDeleteRequest { name })).await?;
        }
        for role in in_time(auth.role_list(AuthRoleListRequest {})).await?.roles {
            in_time(auth.role_delete(AuthRoleDeleteRequest { role })).await?;
        }
        self.symbols.auth_base = in_time(auth.auth_status(AuthStatusRequest {})).await?.auth_revision;
        Ok(())
    }

    async fn ask_lease(
        &mut self,
        node: usize,
        transport: &Transport<'_>,
        action: &EtcdRequest,
    ) -> Result<Reply, Status> {
        let number = |id: i64| self.symbols.lease_number(id);
        let lease = &mut self.nodes[node].lease.clone();
        Ok(match action {
            EtcdRequest::Grant(request) => {
                let granted: LeaseGrantResponse =
                    transport.call(&gateway::GRANT, *request, async |it| lease.lease_grant(it).await).await?;
                if request.id == 0 {
                    self.symbols.chosen.push(granted.id);
                }
                Reply::Grant(granted)
            }
            EtcdRequest::Revoke(request) => {
                let request = LeaseRevokeRequest { id: number(request.id) };
                Reply::Revoke(
                    transport
                        .call(&gateway::REVOKE, request, async |it| lease.lease_revoke(it).await)
                        .await?,
                )
            }
            EtcdRequest::TimeToLive(request) => {
                let request = LeaseTimeToLiveRequest { id: number(request.id), ..*request };
                self.catch_up(node).await?;
                let left = async |it| lease.lease_time_to_live(it).await;
                Reply::TimeToLive(transport.call(&gateway::TIME_TO_LIVE, request, left).await?)
            }
            EtcdRequest::KeepAlive(request) => {
                let request = LeaseKeepAliveRequest { id: number(request.id) };
                self.catch_up(node).await?;
                let replies = lease.lease_keep_alive(tokio_stream::iter([request]));
                Reply::KeepAlive(in_time(replies).await?.message().await?)
            }
            _ => {
                self.catch_up(node).await?;
                let all = async |it| lease.lease_leases(it).await;
                Reply::Leases(transport.call(&gateway::LEASES, LeaseLeasesRequest {}, all).await?)
            }
        })
    }

    async fn watch(&mut self, node: usize, request: &WatchRequest) -> Result<Vec<WatchResponse>, Status> {
        // The refusals for clients without a login are known to differ.
        if self.asks_who && self.speaker.token().is_none() {
            return Ok(vec![]);
        }
        let mut request = request.clone();
        if let Some(WatchUnion::CreateRequest(create)) = &mut request.request_union {
            create.start_revision = self.symbols.number(create.start_revision);
        }
        if let Some(stream) = &self.watches {
            let node = stream.node;
            self.catch_up(node).await?;
        }
        if let Some(stream) = &mut self.watches {
            return stream.control(request).await;
        }
        self.catch_up(node).await?;
        let (stream, control) = WatchStream::open(node, &mut self.nodes[node].watch, request).await?;
        self.watches = Some(stream);
        Ok(control)
    }

    /// Makes a last change for every watch, and waits until each watch has reported it.
    async fn settle(&mut self) -> Result<Vec<super::watches::Watched>, Status> {
        let Some(stream) = &mut self.watches else { return Ok(vec![]) };
        let kv = &mut self.nodes[stream.node].kv;
        let mut marks = BTreeMap::new();
        for key in stream.keys() {
            let put = in_time(kv.put(put(key.clone()))).await?;
            let delete = DeleteRangeRequest { key: key.clone(), ..DeleteRangeRequest::default() };
            let deleted = in_time(kv.delete_range(delete)).await?;
            let at = |header: Option<ResponseHeader>| header.map_or(0, |header| header.revision);
            marks.insert(key, Marks { put: at(put.header), deleted: at(deleted.header) });
        }
        stream.settle(&marks).await.map_err(|error| Status::unavailable(format!("{error:#}")))
    }

    /// The data in each node's own store, after the node has applied everything.
    async fn held(&mut self) -> Result<Vec<RangeResponse>, Status> {
        let mut held = Vec::new();
        self.speaker.speak_as(Some(ROOT));
        for node in 0..self.nodes.len() {
            self.catch_up(node).await?;
            let all = RangeRequest {
                key: ALL.into(),
                range_end: ALL.into(),
                serializable: true,
                ..RangeRequest::default()
            };
            held.push(in_time(self.nodes[node].kv.range(all)).await?);
        }
        Ok(held)
    }

    /// Whether all nodes have the same data.
    pub async fn agrees(&mut self) -> Result<bool> {
        let held = self.held().await?;
        match self.in_symbols(Reply::Held(held)) {
            Reply::Held(held) => Ok(held.len() == 1),
            _ => Ok(false),
        }
    }

    /// Makes a node apply everything that was acknowledged before.
    async fn catch_up(&mut self, node: usize) -> Result<(), Status> {
        let read = RangeRequest { key: b"?".as_slice().into(), ..RangeRequest::default() };
        let spoke = self.speaker.speak_as(Some(ROOT));
        let caught_up = in_time(self.nodes[node].kv.range(read)).await;
        self.speaker.speak_as(spoke);
        caught_up.map(drop)
    }

    fn in_symbols(&self, mut reply: Reply) -> Reply {
        let symbols = &self.symbols;
        match &mut reply {
            Reply::Range(reply) => symbols.hide_range(reply),
            Reply::Held(replies) => {
                replies.iter_mut().for_each(|reply| symbols.hide_range(reply));
                replies.dedup();
            }
            Reply::Put(reply) => symbols.hide_put(reply),
            Reply::DeleteRange(reply) => symbols.hide_delete(reply),
            Reply::Txn(reply) => symbols.hide_txn(reply),
            Reply::Compact(reply) => symbols.hide_header(&mut reply.header),
            Reply::Revoke(reply) => symbols.hide_header(&mut reply.header),
            Reply::Grant(LeaseGrantResponse { header, id, .. })
            | Reply::TimeToLive(LeaseTimeToLiveResponse { header, id, .. })
            | Reply::KeepAlive(Some(LeaseKeepAliveResponse { header, id, .. })) => {
                symbols.hide_header(header);
                symbols.hide_lease(id);
            }
            Reply::Leases(reply) => {
                symbols.hide_header(&mut reply.header);
                reply.leases.iter_mut().for_each(|lease| symbols.hide_lease(&mut lease.id));
            }
            Reply::Control(replies) => replies.iter_mut().for_each(|reply| symbols.hide_watch(reply)),
            Reply::Settled(watched) => watched.iter_mut().for_each(|watched| {
                let mut told =
                    WatchResponse { events: std::mem::take(&mut watched.events), ..WatchResponse::default() };
                symbols.hide_watch(&mut told);
                watched.events = told.events;
                watched.ended.iter_mut().for_each(|ended| symbols.hide_watch(ended));
            }),
            Reply::LoggedIn(reply) => symbols.hide_header(&mut reply.header),
            Reply::Users(reply) => {
                symbols.hide_header(reply.header());
                if let UsersReply::AuthStatus(status) = reply {
                    status.auth_revision -= symbols.auth_base;
                }
            }
            Reply::KeepAlive(None) => {}
        }
        reply
    }
}

/// Whether a transaction must go to the leader. A node may answer any other transaction from its own data.
/// etcd does that if every range in the transaction allows it, and therefore also if there is no range.
fn changes(request: &TxnRequest) -> bool {
    request.success.iter().chain(&request.failure).any(|op| match &op.request {
        Some(RequestKind::RequestPut(_) | RequestKind::RequestDeleteRange(_)) => true,
        Some(RequestKind::RequestTxn(nested)) => changes(nested),
        Some(RequestKind::RequestRange(_)) | None => false,
    })
}

fn put(key: impl Into<bytes::Bytes>) -> PutRequest {
    PutRequest { key: key.into(), value: b"mark".as_slice().into(), ..PutRequest::default() }
}

async fn in_time<T>(call: impl Future<Output = Result<Response<T>, Status>>) -> Result<T, Status> {
    match tokio::time::timeout(TIMEOUT, call).await {
        Ok(reply) => reply.map(Response::into_inner),
        Err(_) => Err(Status::deadline_exceeded("no answer")),
    }
}
