//! etcd's protocol, gRPC, which etcd and Bellwether both speak.
//!
//! Clients share HTTP/2 connections. With few connections, requests travel together; with many, the clients
//! resemble many applications. Which one is faster depends on the load, so the caller chooses the number.

pub mod grpc;

use std::rc::Rc;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use bellwether_etcd_api::etcdserverpb::*;
use bellwether_etcd_api::mvccpb::Event;
use bytes::Bytes;
use prost::Message;
use tokio::sync::Mutex;
use tokio::task::LocalSet;
use tokio::time::timeout;

use super::group::spread;
use super::{Address, Driver, Freshness, Group, Route, Session, Swap, Target, first_leader, node_for};
use grpc::{Channel, Replies, Requests};

pub const RANGE: &str = "/etcdserverpb.KV/Range";
pub const PUT: &str = "/etcdserverpb.KV/Put";
pub const DELETE_RANGE: &str = "/etcdserverpb.KV/DeleteRange";
pub const TXN: &str = "/etcdserverpb.KV/Txn";
pub const WATCH: &str = "/etcdserverpb.Watch/Watch";
pub const GRANT: &str = "/etcdserverpb.Lease/LeaseGrant";
pub const REVOKE: &str = "/etcdserverpb.Lease/LeaseRevoke";
pub const KEEP_ALIVE: &str = "/etcdserverpb.Lease/LeaseKeepAlive";
const STATUS: &str = "/etcdserverpb.Maintenance/Status";

/// The timeout of a status request, because a node may hang.
const STATUS_TIMEOUT: Duration = Duration::from_secs(1);
/// Longer than any pause between two renewals. A lease that is left behind expires by itself.
const LEASE_SECONDS: i64 = 60;

/// A `RangeResponse` whose rows stay encoded. They are only counted, by a client that shares its cores with the
/// servers.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct EncodedRows {
    #[prost(bytes = "bytes", repeated, tag = "2")]
    pub kvs: Vec<Bytes>,
}

/// A `WatchResponse` whose events stay encoded, for the same reason.
#[derive(Clone, PartialEq, Message)]
pub struct EncodedEvents {
    #[prost(bool, tag = "3")]
    pub created: bool,
    #[prost(bool, tag = "4")]
    pub canceled: bool,
    #[prost(bytes = "bytes", repeated, tag = "11")]
    pub events: Vec<Bytes>,
}

/// The nodes of one cluster.
pub struct EtcdTarget {
    nodes: Rc<[Address]>,
    /// The number of connections that all clients share. `None` gives each client its own.
    connections: Option<usize>,
}

impl EtcdTarget {
    /// Parses URLs such as `http://host:port`, one for each node.
    pub fn new<S: AsRef<str>>(urls: &[S], connections: Option<usize>) -> Result<Self> {
        Ok(Self::of(Address::parse_all(urls)?, connections))
    }

    pub fn of(nodes: Vec<Address>, connections: Option<usize>) -> Self {
        Self { nodes: nodes.into(), connections }
    }

    async fn link(&self, node: usize, driver: Driver) -> Result<Rc<Link>> {
        Link::open(self.nodes.clone(), node, driver).await
    }

    async fn is_leader(&self, node: &Address) -> Result<bool> {
        let status = status(node).await?;
        let own = status.header.map(|header| header.member_id);
        Ok(status.leader != 0 && own == Some(status.leader))
    }

    /// The newest revision that the leader has applied.
    pub async fn revision(&self) -> Result<u64> {
        let leader = &self.nodes[self.leader().await?];
        let header = status(leader).await?.header.context("a reply without a header")?;
        Ok(header.revision.try_into()?)
    }

    /// The newest term that any node reports. A node that does not respond in time is skipped.
    pub async fn term(&self) -> Result<u64> {
        let mut newest = None;
        for node in self.nodes.iter() {
            if let Ok(Ok(status)) = timeout(STATUS_TIMEOUT, status(node)).await {
                newest = newest.max(Some(status.raft_term));
            }
        }
        newest.context("no member tells its term")
    }

    /// Watches all keys that begin with `prefix`, from now on.
    pub async fn watch(&self, prefix: &str, route: Route, watchers: usize) -> Result<Vec<Watcher>> {
        let node = node_for(self, route).await?;
        let mut watching = Vec::with_capacity(watchers);
        for (connection, watchers) in spread(watchers, self.connections.unwrap_or(watchers)) {
            let channel = Channel::open(&self.nodes[node(connection)], Driver::Runtime).await?;
            for _ in 0..watchers {
                watching.push(Watcher::open(channel.clone(), prefix).await?);
            }
        }
        Ok(watching)
    }
}

impl Target for EtcdTarget {
    type Session = EtcdSession;

    fn nodes(&self) -> usize {
        self.nodes.len()
    }

    async fn leader(&self) -> Result<usize> {
        let leader = first_leader(self.nodes.iter().map(|address| self.is_leader(address))).await;
        leader
            .context("no member says that it leads; see whether all endpoints are named and a majority runs")
    }

    async fn session(&self, route: Route) -> Result<EtcdSession> {
        let node = node_for(self, route).await?;
        Ok(EtcdSession::new(self.link(node(0), Driver::Runtime).await?).await)
    }

    async fn sessions(&self, route: Route, clients: usize) -> Result<Vec<Group<EtcdSession>>> {
        let node = node_for(self, route).await?;
        let spread = spread(clients, self.connections.unwrap_or(clients));
        let mut groups = Vec::with_capacity(spread.len());
        for (connection, clients) in spread {
            let tasks = LocalSet::new();
            let link = tasks.run_until(self.link(node(connection), Driver::Group)).await?;
            let mut sessions = Vec::new();
            for _ in 0..clients {
                sessions.push(EtcdSession::new(link.clone()).await);
            }
            groups.push(Group { tasks, sessions });
        }
        Ok(groups)
    }
}

async fn status(node: &Address) -> Result<StatusResponse> {
    Channel::open(node, Driver::Runtime).await?.call(STATUS, &StatusRequest {}).await
}

/// A connection that several sessions share. The first session that finds it broken opens a new one.
struct Link {
    nodes: Rc<[Address]>,
    driver: Driver,
    current: Mutex<Connection>,
}

/// The current connection of a link.
struct Connection {
    node: usize,
    /// Incremented with each new connection of the link.
    number: usize,
    channel: Channel,
}

impl Link {
    async fn open(nodes: Rc<[Address]>, node: usize, driver: Driver) -> Result<Rc<Self>> {
        let channel = Channel::open(nodes.get(node).context("no such node")?, driver).await?;
        Ok(Rc::new(Self { nodes, driver, current: Mutex::new(Connection { node, number: 0, channel }) }))
    }

    /// Returns a channel that works. After a lost connection, tries the next node, because any node forwards writes to
    /// the leader. `hung` is the number of a connection on which a request timed out.
    async fn channel(&self, hung: Option<usize>) -> (usize, Channel) {
        let mut current = self.current.lock().await;
        if hung == Some(current.number) || !current.channel.is_alive().await {
            current.node = (current.node + 1) % self.nodes.len();
            // If this fails, the next request also fails, and tries again here.
            if let Ok(channel) = Channel::open(&self.nodes[current.node], self.driver).await {
                current.number += 1;
                current.channel = channel;
            }
        }
        (current.number, current.channel.clone())
    }
}

pub struct EtcdSession {
    link: Rc<Link>,
    /// The number of the link's connection that this session uses.
    number: usize,
    channel: Channel,
    /// A request on the connection timed out, so the other sessions should stop using it.
    hung: bool,
    /// Granted with the first renewal.
    lease: Option<Lease>,
}

impl EtcdSession {
    async fn new(link: Rc<Link>) -> Self {
        let (number, channel) = link.channel(None).await;
        Self { link, number, channel, hung: false, lease: None }
    }

    /// Creates another client on the same connection.
    pub fn another(&self) -> Self {
        let (number, channel) = (self.number, self.channel.clone());
        Self { link: self.link.clone(), number, channel, hung: false, lease: None }
    }
}

impl Session for EtcdSession {
    async fn put(&mut self, key: &str, value: &Bytes) -> Result<()> {
        self.channel.call(PUT, &put(key, value)).await
    }

    async fn get(&mut self, key: &str, freshness: Freshness) -> Result<bool> {
        let request = RangeRequest { serializable: freshness == Freshness::Local, ..get(key) };
        let reply: EncodedRows = self.channel.call(RANGE, &request).await?;
        Ok(!reply.kvs.is_empty())
    }

    async fn modified(&mut self, key: &str) -> Result<u64> {
        modified_at(self.channel.call(RANGE, &get(key)).await?)
    }

    async fn swap(&mut self, key: &str, value: &Bytes, seen: u64) -> Result<Swap> {
        let request = TxnRequest {
            compare: vec![last_modified_at(key, seen)?],
            success: vec![op(request_op::Request::RequestPut(put(key, value)))],
            failure: vec![op(request_op::Request::RequestRange(get(key)))],
        };
        let reply: TxnResponse = self.channel.call(TXN, &request).await?;
        if reply.succeeded {
            let revision = reply.header.context("a reply without a header")?.revision;
            return Ok(Swap::Done(revision.try_into()?));
        }
        Ok(Swap::Lost(found_revision(reply)?))
    }

    async fn range(&mut self, start: &str, end: &str, limit: u32, freshness: Freshness) -> Result<usize> {
        let serializable = freshness == Freshness::Local;
        let range_end = Bytes::copy_from_slice(end.as_bytes());
        let request = RangeRequest { range_end, limit: limit.into(), serializable, ..get(start) };
        let reply: EncodedRows = self.channel.call(RANGE, &request).await?;
        Ok(reply.kvs.len())
    }

    async fn keep_alive(&mut self) -> Result<()> {
        match &mut self.lease {
            Some(lease) => lease.renew()?,
            None => self.lease = Some(Lease::grant(&mut self.channel).await?),
        }
        match &mut self.lease {
            Some(lease) => lease.renewed().await,
            None => bail!("a lease without a stream"),
        }
    }

    fn give_up(&mut self) {
        self.hung = true;
    }

    async fn recover(&mut self) {
        self.lease = None;
        let hung = self.hung.then_some(self.number);
        (self.number, self.channel) = self.link.channel(hung).await;
        self.hung = false;
    }
}

fn put(key: &str, value: &Bytes) -> PutRequest {
    let key = Bytes::copy_from_slice(key.as_bytes());
    PutRequest { key, value: value.clone(), ..PutRequest::default() }
}

fn get(key: &str) -> RangeRequest {
    RangeRequest { key: Bytes::copy_from_slice(key.as_bytes()), ..RangeRequest::default() }
}

fn op(request: request_op::Request) -> RequestOp {
    RequestOp { request: Some(request) }
}

fn last_modified_at(key: &str, seen: u64) -> Result<Compare> {
    Ok(Compare {
        result: compare::CompareResult::Equal.into(),
        target: compare::CompareTarget::Mod.into(),
        key: Bytes::copy_from_slice(key.as_bytes()),
        target_union: Some(compare::TargetUnion::ModRevision(seen.try_into()?)),
        ..Compare::default()
    })
}

/// The revision that the other branch read after a lost compare-and-swap.
fn found_revision(reply: TxnResponse) -> Result<u64> {
    let read = reply.responses.into_iter().next().and_then(|op| op.response);
    let Some(response_op::Response::ResponseRange(read)) = read else { bail!("a read without a reply") };
    modified_at(read)
}

fn modified_at(read: RangeResponse) -> Result<u64> {
    Ok(read.kvs.first().map_or(0, |row| row.mod_revision).try_into()?)
}

/// A lease and the stream that renews it.
struct Lease {
    id: i64,
    requests: Requests,
    replies: Replies,
}

impl Lease {
    /// Grants a lease and sends its first renewal.
    async fn grant(channel: &mut Channel) -> Result<Self> {
        let request = LeaseGrantRequest { ttl: LEASE_SECONDS, id: 0 };
        let granted: LeaseGrantResponse = channel.call(GRANT, &request).await?;
        ensure!(granted.error.is_empty(), "a lease was refused: {}", granted.error);
        let id = granted.id;
        let (requests, replies) = channel.stream(KEEP_ALIVE, &LeaseKeepAliveRequest { id }).await?;
        Ok(Self { id, requests, replies })
    }

    fn renew(&mut self) -> Result<()> {
        self.requests.send(&LeaseKeepAliveRequest { id: self.id })
    }

    async fn renewed(&mut self) -> Result<()> {
        let reply: LeaseKeepAliveResponse =
            self.replies.next().await?.context("the stream of renewals ended")?;
        ensure!(reply.id == self.id && reply.ttl > 0, "the lease is gone");
        Ok(())
    }
}

/// One watch with its own stream.
pub struct Watcher {
    replies: Replies,
    /// Must stay open, because a server may end a stream when its requests end.
    _requests: Requests,
}

impl Watcher {
    async fn open(mut channel: Channel, prefix: &str) -> Result<Self> {
        let key = Bytes::copy_from_slice(prefix.as_bytes());
        let create =
            WatchCreateRequest { key, range_end: prefix_end(prefix)?, ..WatchCreateRequest::default() };
        let create = watch_request::RequestUnion::CreateRequest(create);
        let request = WatchRequest { request_union: Some(create) };
        let (requests, mut replies) = channel.stream(WATCH, &request).await?;
        let created: EncodedEvents = replies.next().await?.context("the watch ended at once")?;
        ensure!(created.created && !created.canceled, "the watch was refused");
        Ok(Self { replies, _requests: requests })
    }

    /// The events of the next response, each still encoded.
    pub async fn events(&mut self) -> Result<Vec<Bytes>> {
        let reply: EncodedEvents = self.replies.next().await?.context("the watch ended")?;
        ensure!(!reply.canceled, "the watch was canceled");
        Ok(reply.events)
    }
}

/// The value in an event.
pub(crate) fn event_value(event: Bytes) -> Result<Bytes> {
    Ok(Event::decode(event)?.kv.unwrap_or_default().value)
}

/// The first key after all keys that begin with `prefix`.
fn prefix_end(prefix: &str) -> Result<Bytes> {
    let mut end = prefix.as_bytes().to_vec();
    *end.last_mut().context("a prefix of nothing")? += 1;
    Ok(end.into())
}
