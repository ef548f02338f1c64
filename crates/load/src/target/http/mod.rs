//! Bellwether's HTTP API: one persistent HTTP/1.1 connection for each client, or a few HTTP/2 connections
//! that all clients share.

mod link;

use std::rc::Rc;

use anyhow::{Context, Result, anyhow, bail, ensure};
use bytes::Bytes;
use http::header::{CONTENT_TYPE, ETAG, HeaderMap, HeaderValue, IF_MATCH, IF_NONE_MATCH};
use http::{Method, Request, Response, StatusCode};
use http_body_util::Full;
use serde::Deserialize;
use serde::de::IgnoredAny;
use tokio::task::LocalSet;

use super::group::spread;
use super::{Address, Freshness, Group, Route, Session, Swap, Target, first_leader, node_for};
pub use link::Link;
use link::SharedLink;

/// The error for leases, which this protocol does not have, and how to fix it.
pub const NO_LEASES: &str =
    "the HTTP API has no leases; name the same nodes with --etcd, they speak etcd's protocol, too";

/// The nodes of one Bellwether cluster.
#[derive(Clone)]
pub struct HttpTarget {
    nodes: Rc<[Address]>,
    body: Body,
    /// The number of connections that all clients share. `None` gives each client its own.
    connections: Option<usize>,
}

/// How values are sent.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, clap::ValueEnum)]
pub enum Body {
    /// As JSON, which the server validates and echoes. This is the usual case
    #[default]
    Json,
    /// As application/octet-stream: neither checked nor echoed
    Bytes,
}

impl HttpTarget {
    /// Parses URLs such as `http://host:port`, one for each node.
    pub fn new<S: AsRef<str>>(urls: &[S], body: Body, connections: Option<usize>) -> Result<Self> {
        Ok(Self::of(Address::parse_all(urls)?, body, connections))
    }

    pub fn of(nodes: Vec<Address>, body: Body, connections: Option<usize>) -> Self {
        Self { nodes: nodes.into(), body, connections }
    }

    fn session(&self, address: Address, link: ClientLink, follows_leader: bool) -> HttpSession {
        HttpSession { target: self.clone(), address, link: Some(link), follows_leader }
    }

    /// Opens a session with its own connection.
    async fn dedicated_session(&self, node: usize, follows_leader: bool) -> Result<HttpSession> {
        let address = self.address(node)?;
        let link = Link::open(&address).await?;
        Ok(self.session(address, ClientLink::Own(Box::new(link)), follows_leader))
    }

    fn address(&self, node: usize) -> Result<Address> {
        self.nodes.get(node).context("no such node").cloned()
    }

    /// Whether this node reports itself as the leader.
    async fn is_leader(&self, node: usize) -> Result<bool> {
        let mut session = self.dedicated_session(node, false).await?;
        let reply = session.get_path("/status?limit=1").await?;
        ensure!(reply.status() == StatusCode::OK, "/status said {}", reply.status());
        let status: serde_json::Value =
            serde_json::from_slice(reply.body()).context("/status is not JSON")?;
        Ok(status["role"] == "leader")
    }
}

impl Target for HttpTarget {
    type Session = HttpSession;

    fn nodes(&self) -> usize {
        self.nodes.len()
    }

    async fn leader(&self) -> Result<usize> {
        let leader = first_leader((0..self.nodes.len()).map(|node| self.is_leader(node))).await;
        leader.context("no node says that it leads; see whether all are named and a majority runs")
    }

    async fn session(&self, route: Route) -> Result<HttpSession> {
        let node = node_for(self, route).await?;
        self.dedicated_session(node(0), matches!(route, Route::Leader)).await
    }

    async fn sessions(&self, route: Route, clients: usize) -> Result<Vec<Group<HttpSession>>> {
        let follows_leader = matches!(route, Route::Leader);
        let node = node_for(self, route).await?;
        let Some(connections) = self.connections else {
            let mut sessions = Vec::with_capacity(clients);
            for client in 0..clients {
                sessions.push(self.dedicated_session(node(client), follows_leader).await?);
            }
            // Each session drives its own connection.
            return Ok(vec![Group { tasks: LocalSet::new(), sessions }]);
        };
        let spread = spread(clients, connections);
        let mut groups = Vec::with_capacity(spread.len());
        for (connection, clients) in spread {
            let tasks = LocalSet::new();
            let address = self.address(node(connection))?;
            let link = tasks.run_until(SharedLink::open(&address)).await?;
            let session = |_| self.session(address.clone(), ClientLink::Shared(link.clone()), follows_leader);
            let sessions = (0..clients).map(session).collect();
            groups.push(Group { tasks, sessions });
        }
        Ok(groups)
    }
}

/// The connection of a client to its node.
enum ClientLink {
    Own(Box<Link>),
    Shared(SharedLink),
}

pub struct HttpSession {
    target: HttpTarget,
    address: Address,
    /// `None` after an error, because the next bytes on the connection would belong to an earlier request.
    link: Option<ClientLink>,
    follows_leader: bool,
}

impl HttpSession {
    async fn send(&mut self, request: Request<Full<Bytes>>) -> Result<Response<Bytes>> {
        let mut link = match self.link.take() {
            Some(link) => link,
            None => ClientLink::Own(Box::new(Link::open(&self.address).await?)),
        };
        let reply = match &mut link {
            ClientLink::Own(link) => link.exchange(request).await?,
            ClientLink::Shared(link) => link.exchange(&self.address, request).await?,
        };
        self.link = Some(link);
        Ok(reply)
    }

    async fn get_path(&mut self, path: &str) -> Result<Response<Bytes>> {
        self.send(self.address.request(Method::GET, path, Bytes::new())?).await
    }

    /// Returns the reply with the key, or the reply that the key does not exist.
    async fn get_key(&mut self, key: &str, freshness: Freshness) -> Result<Response<Bytes>> {
        let reply = self.get_path(&format!("/key/{key}?{}", consistency(freshness))).await?;
        match reply.status() {
            StatusCode::OK | StatusCode::NOT_FOUND => Ok(reply),
            _ => Err(unexpected("GET", &reply)),
        }
    }

    fn put_request(&self, key: &str, value: &Bytes) -> Result<Request<Full<Bytes>>> {
        let mut request = self.address.request(Method::PUT, &format!("/key/{key}"), value.clone())?;
        let kind = match self.target.body {
            Body::Json => "application/json",
            Body::Bytes => "application/octet-stream",
        };
        request.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(kind));
        Ok(request)
    }
}

impl Session for HttpSession {
    async fn put(&mut self, key: &str, value: &Bytes) -> Result<()> {
        let reply = self.send(self.put_request(key, value)?).await?;
        if reply.status() == StatusCode::OK { Ok(()) } else { Err(unexpected("PUT", &reply)) }
    }

    async fn get(&mut self, key: &str, freshness: Freshness) -> Result<bool> {
        Ok(self.get_key(key, freshness).await?.status() == StatusCode::OK)
    }

    async fn modified(&mut self, key: &str) -> Result<u64> {
        revision(self.get_key(key, Freshness::Linearizable).await?.headers())
    }

    async fn swap(&mut self, key: &str, value: &Bytes, seen: u64) -> Result<Swap> {
        let mut request = self.put_request(key, value)?;
        let (name, condition) = match seen {
            0 => (IF_NONE_MATCH, HeaderValue::from_static("*")),
            revision => (IF_MATCH, HeaderValue::try_from(format!("\"{revision}\""))?),
        };
        request.headers_mut().insert(name, condition);
        let reply = self.send(request).await?;
        match reply.status() {
            StatusCode::OK => Ok(Swap::Done(revision(reply.headers())?)),
            StatusCode::PRECONDITION_FAILED => Ok(Swap::Lost(revision(reply.headers())?)),
            _ => Err(unexpected("conditional PUT", &reply)),
        }
    }

    async fn range(&mut self, start: &str, end: &str, limit: u32, freshness: Freshness) -> Result<usize> {
        let path = format!("/v1/keys?start={start}&end={end}&limit={limit}&{}", consistency(freshness));
        let reply = self.get_path(&path).await?;
        if reply.status() != StatusCode::OK {
            return Err(unexpected("range", &reply));
        }
        let page: Page = serde_json::from_slice(reply.body()).context("a range is not JSON")?;
        Ok(page.keys.len())
    }

    async fn keep_alive(&mut self) -> Result<()> {
        bail!(NO_LEASES)
    }

    fn give_up(&mut self) {
        // The unanswered request is lost with its connection.
        self.link = None;
    }

    async fn recover(&mut self) {
        if !self.follows_leader {
            return;
        }
        // Without a leader, the next request also fails, and tries again here.
        if let Ok(leader) = self.target.leader().await {
            self.address = self.target.nodes[leader].clone();
            self.link = None;
        }
    }
}

/// The body of a range's reply. The rows are only counted.
#[derive(Deserialize)]
struct Page {
    keys: Vec<IgnoredAny>,
}

fn consistency(freshness: Freshness) -> &'static str {
    match freshness {
        Freshness::Local => "consistency=local",
        Freshness::Linearizable => "consistency=linearizable",
    }
}

/// The revision at which a key was last modified, or 0 if the header is missing.
fn revision(headers: &HeaderMap) -> Result<u64> {
    let Some(tag) = headers.get(ETAG) else { return Ok(0) };
    tag.to_str()?.trim_matches('"').parse().context("an ETag that is no revision")
}

fn unexpected(what: &str, reply: &Response<Bytes>) -> anyhow::Error {
    anyhow!("{what}: {}: {}", reply.status(), String::from_utf8_lossy(reply.body()))
}
