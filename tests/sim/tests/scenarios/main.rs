//! Raft's cases, each as a short script on real nodes in simulated time. To learn from them, read in this order:
//!
//! 1. [`replication`]: when a write is safe, and what a follower shows.
//! 2. [`elections`]: how a cluster replaces a leader.
//! 3. [`partitions`]: why only a majority can go on.
//! 4. [`forwarding`], [`leases`], [`locks`], [`releases`] and [`authors`]: what clients build on that.
//!
//! Section numbers refer to the Raft paper (Ongaro and Ousterhout, 2014), or where it says so, to Ongaro's thesis.

mod authors;
mod elections;
mod forwarding;
mod lab;
mod leases;
mod locks;
mod partitions;
mod policies;
mod releases;
mod replication;

mod prelude {
    pub use std::time::Duration;

    pub use bellwether_base::env::planted::Bug;
    pub use bellwether_sim::scenario::{Clients, Cluster, Scenario, expect_caught};
    pub use bellwether_testkit::faults::{cut, slow};
    pub use bellwether_testkit::{Reply, Request, others};
    pub use serde_json::{Value, json};

    pub const SECOND: Duration = Duration::from_secs(1);
    /// Limit of the elections that a fault may cause after the first one, because votes can split.
    pub const FEW_TERMS: u64 = 3;
}
