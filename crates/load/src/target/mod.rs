//! The targets of a load: one trait, with two protocols.
//!
//! A [`Target`] knows the addresses of a cluster, and creates one [`Session`] for each client. A session sends one
//! request at a time and waits for the response. The caller chooses how many sessions share a connection. Both
//! implementations do only what their protocol requires, so that the measurement shows the server.

mod address;
mod coalesce;
pub mod etcd;
mod group;
pub mod http;

use std::time::Duration;

use anyhow::Result;
use bytes::Bytes;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use tokio::time::timeout;

pub use address::{Access, Address};
pub(crate) use group::spawn_each;
pub use group::{Driver, Group};

/// The destination of a session's requests.
#[derive(Clone, Copy, Debug)]
pub enum Route {
    /// The leader.
    Leader,
    /// All nodes in turn, one for each client.
    Spread,
    /// The node at this position in the list of addresses.
    Node(usize),
}

/// The consistency level of a read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Freshness {
    /// The data that the node has applied.
    Local,
    /// At least as new as every write that was acknowledged before the read.
    Linearizable,
}

/// The result of a compare-and-swap. In both cases, the reply contains the revision at which the key was last
/// modified, or 0 if the key does not exist.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Swap {
    Done(u64),
    /// Another client changed the key first.
    Lost(u64),
}

#[expect(async_fn_in_trait, reason = "sessions stay on the thread that made them")]
pub trait Target {
    type Session: Session + 'static;

    /// The number of nodes.
    fn nodes(&self) -> usize;

    /// The position of the current leader in the list of addresses.
    async fn leader(&self) -> Result<usize>;

    /// A connected session that shares its connection with no other.
    async fn session(&self, route: Route) -> Result<Self::Session>;

    /// Connected sessions for this many clients, grouped by the connection that they share.
    async fn sessions(&self, route: Route, clients: usize) -> Result<Vec<Group<Self::Session>>>;
}

#[expect(async_fn_in_trait, reason = "sessions stay on the thread that made them")]
pub trait Session {
    /// Returns when the write is acknowledged. An error means that the outcome is unknown.
    async fn put(&mut self, key: &str, value: &Bytes) -> Result<()>;

    /// Reads the whole value. Returns whether the key exists.
    async fn get(&mut self, key: &str, freshness: Freshness) -> Result<bool>;

    /// The revision at which the key was last modified, 0 when it does not exist.
    async fn modified(&mut self, key: &str) -> Result<u64>;

    /// Writes if the key was last modified at `seen`, or with 0, if the key does not exist.
    async fn swap(&mut self, key: &str, value: &Bytes, seen: u64) -> Result<Swap>;

    /// Reads at most `limit` keys and their values from `start` up to `end`, without `end`. Returns their
    /// number. With an open end, etcd would count all keys after `start`, which takes longer than reading
    /// some of them.
    async fn range(&mut self, start: &str, end: &str, limit: u32, freshness: Freshness) -> Result<usize>;

    /// Renews the session's own lease.
    async fn keep_alive(&mut self) -> Result<()>;

    /// Abandons the last request, because its node may hang.
    fn give_up(&mut self);

    /// Prepares the session after an error, so that the next request is likely to succeed.
    async fn recover(&mut self);
}

/// Once a node has responded, the others have this much longer. A node that hangs is skipped.
const LEADER_CHECK_GRACE: Duration = Duration::from_secs(1);

/// Asks all nodes at once, and returns the first to report that it leads.
async fn first_leader(answers: impl Iterator<Item = impl Future<Output = Result<bool>>>) -> Option<usize> {
    let mut answers =
        FuturesUnordered::from_iter(answers.enumerate().map(|(node, it)| async move { (node, it.await) }));
    let mut limit = crate::load::RESPONSE_TIMEOUT;
    loop {
        match timeout(limit, answers.next()).await.ok()?? {
            (node, Ok(true)) => return Some(node),
            (_, Ok(false)) => limit = LEADER_CHECK_GRACE,
            (_, Err(_)) => {}
        }
    }
}

/// Chooses the node for a route. Asks for the leader only if the route needs it.
async fn node_for<T: Target>(target: &T, route: Route) -> Result<impl Fn(usize) -> usize + use<T>> {
    let nodes = target.nodes();
    // With a single address, the caller has already chosen the node.
    let leader = if matches!(route, Route::Leader) && nodes > 1 { target.leader().await? } else { 0 };
    Ok(move |client: usize| match route {
        Route::Leader => leader,
        Route::Spread => client % nodes,
        Route::Node(node) => node,
    })
}
