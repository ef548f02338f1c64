//! The settings of one measurement.

use std::time::Duration;

use serde::Serialize;

use crate::keys::Distribution;
use crate::target::{Freshness, Route};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, clap::ValueEnum)]
#[serde(rename_all = "kebab-case")]
pub enum Workload {
    /// Writes, to the leader
    Put,
    /// Reads, clients spread over all nodes
    Get,
    /// Nine reads for every write, at the leader
    Mixed,
    /// Compare-and-swap at the leader: a write if the key is as it was last seen
    Txn,
    /// Reads of many keys in a row, clients spread over all nodes
    Range,
    /// Writes, with watchers on all nodes that receive each of them (with --etcd)
    Watch,
    /// Lease renewals, with one lease per client (with --etcd)
    Lease,
}

impl Workload {
    fn route(self) -> Route {
        match self {
            Self::Put | Self::Mixed | Self::Txn | Self::Watch | Self::Lease => Route::Leader,
            Self::Get | Self::Range => Route::Spread,
        }
    }
}

/// The pace at which a client sends requests.
#[derive(Clone, Copy, Debug, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Pace {
    /// Closed loop: the client sends a request as soon as it has the previous response.
    Closed,
    /// Open loop: all clients together send this many requests per second, however slow the responses are.
    Open(f64),
}

/// The length of a measurement.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Extent {
    Time(Duration),
    /// This many requests, which begin after the warm-up.
    Requests(u64),
}

/// The settings of one measurement.
#[derive(Clone, Debug)]
pub struct Load {
    pub workload: Workload,
    /// Sends the requests for the leader to all nodes, which forward them.
    pub spread_writes: bool,
    pub clients: usize,
    /// The number of keys to choose from.
    pub keys: u64,
    pub distribution: Distribution,
    pub freshness: Freshness,
    pub value_bytes: usize,
    /// Keys in one range.
    pub range_size: u32,
    pub watchers: usize,
    pub pace: Pace,
    pub warmup: Duration,
    pub extent: Extent,
    /// The request timeout. A request that times out counts as an error, although it may have been executed or may
    /// still be.
    pub timeout: Duration,
    pub seed: u64,
}

impl Load {
    /// The nodes to which the clients connect.
    pub fn route(&self) -> Route {
        if self.spread_writes { Route::Spread } else { self.workload.route() }
    }
}

/// Longer than a server's request timeout, so that the server's own response arrives first.
pub const RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);

impl Default for Load {
    fn default() -> Self {
        Self {
            workload: Workload::Put,
            spread_writes: false,
            clients: 64,
            keys: 100_000,
            distribution: Distribution::Uniform,
            freshness: Freshness::Linearizable,
            value_bytes: 256,
            range_size: 1000,
            watchers: 100,
            pace: Pace::Closed,
            warmup: Duration::from_secs(1),
            extent: Extent::Time(Duration::from_secs(10)),
            timeout: RESPONSE_TIMEOUT,
            seed: 1,
        }
    }
}
