//! A member of a cluster: everything between a parsed request and consensus.
//!
//! A protocol gets a [`Session`] from [`Node::session`], which is the only way in. The session checks the caller's
//! permissions and passes each operation to a service. For example, [`Session::put`] hands a command to `writes`, which
//! batches it with others, proposes the batch as one log entry, and returns the store's reply once that is applied.
//!
//! - [`config`]: the settings, validated once at boot;
//! - [`session`]: the operations of clients, with authentication, locks and elections;
//! - `writes`, `reads`: the paths of a write and of a read through the cluster;
//! - `watch`, `leases`: work that goes on after its request was answered;
//! - `membership`, `data_dir`: bootstrapping a cluster, joining one, changing its members, and the files that
//!   record this;
//! - `peers`: the service that other members call, and `relay`: requests of clients for another member;
//! - `health`: the reasons for which this node refuses requests, and `vitals`: the measurements for a diagnosis;
//! - `leader_transfer`: the change to another leader, before a stop or on request;
//! - `maintenance`: disk space, compaction, and corruption detection;
//! - `requests`: the busiest clients, the slow-request log and the audit log;
//! - `event_log`: the log lines about elections, members and writes.
//!
//! [`Node::open`] reads the directory. [`Node::run`] finds or bootstraps the cluster, starts consensus, and returns
//! only when the node must end. A node that finds its database corrupt restarts in the same process, and
//! [`Node::open_or_repair`] gets a new database. Before a stop, [`Node::drain`] transfers leadership. `lifecycle`
//! builds the services and gives each only what it uses. A node depends only on its configuration and its `World`,
//! and has no process-wide state.
#![cfg_attr(test, allow(clippy::disallowed_methods, clippy::disallowed_types, reason = "tests are real"))]

mod budget;
pub mod config;
mod data_dir;
mod event_log;
mod health;
mod leader_transfer;
mod lease_clock;
mod leases;
mod lifecycle;
mod maintenance;
mod membership;
mod peers;
mod planted;
mod reads;
mod relay;
mod requests;
mod retry;
pub mod session;
#[cfg(any(test, feature = "testing"))]
pub mod testing;
mod vitals;
mod writes;

// For benches and tests outside this crate alone: everybody else goes through a session.
#[cfg(not(feature = "testing"))]
#[allow(unreachable_pub, reason = "the benchmarks use it")]
mod watch;
#[cfg(feature = "testing")]
pub mod watch;

use std::convert::Infallible;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, OnceLock};

use http::{Request, Response};
use tokio::time::Instant;
use tonic::body::Body;
use tower::util::BoxCloneSyncService;

use self::config::Config;
use bellwether_base::env::{Threads, World};
use bellwether_base::metrics::Metrics;

use self::health::Health;
use self::maintenance::directory_check::DirectoryCheck;
use self::maintenance::last_backup::LastBackup;
use self::maintenance::leaderless::Leaderless;
use self::membership::bootstrap::run::Bootstrap;
use self::membership::discovery::hello::LocalNode;
use self::membership::guard::Guard;
use self::peers::{PeerService, Running};
use self::reads::Reads;
use self::relay::Relay;
use self::vitals::Vitals;
use bellwether_base::env::failing_disk::DiskFaults;
use bellwether_base::env::jumping_clock::JumpingClock;
use bellwether_raft::network::faults::Faults;
use bellwether_store::Store;
use bellwether_wal::Log;

pub use self::budget::{Budget, Reservation, SMALL_BYTES};
pub use self::data_dir::{has_node, name_in};
pub use self::event_log::writes::TARGET as WRITES_LOG_TARGET;
pub use self::health::Exit;
pub use self::lifecycle::scaling::VoterState;
pub use self::membership::changes::MemberStatus;
pub use self::membership::directory::restore::{REVISIONS_AHEAD, bootstrap_from};
pub use self::membership::directory::survivors::Survivor;
pub use self::membership::discovery::roster::Roster;
pub use self::membership::takeover;
pub use self::membership::unverified::ACCEPTS_NO_MEMBERS;
pub use self::peers::still_opening;
pub use self::relay::{RelayError, RelayHandler, RelayedBody};
pub use self::requests::SLOW_LOG_TARGET;
pub use self::session::{Caller, RoleStatus, Session, Status};
pub use self::watch::{CreatedWatch, Delivery, RefusedWatch, Subject, WatchEndReason, WatchSpec};
pub use self::writes::formats::LogFormats;
pub use bellwether_bolt::ReadAt;
pub use bellwether_raft::ENGINE_LOG_TARGET;
pub use bellwether_store::{
    BackupFile, ChangePage, HashCheck, IncrementalChanges, Restored, RevisionTime, queue_of,
};

/// A running node; clones share it.
#[derive(Clone)]
pub struct Node {
    shared: Arc<Shared>,
}

struct Shared {
    config: Arc<Config>,
    world: World,
    metrics: Arc<Metrics>,
    local: Arc<LocalNode>,
    directory: Arc<DirectoryCheck>,
    log: Log,
    store: Store,
    health: Arc<Health>,
    reads: Arc<Reads>,
    watch_hub: watch::Hub,
    /// Wakes the contenders for locks and elections. These are not client watches, and do not count as such.
    contenders: watch::Hub,
    leaderless: Arc<Leaderless>,
    vitals: Arc<Vitals>,
    relay: Relay,
    last_backup: LastBackup,
    logins: Arc<session::Logins>,
    /// Whether the store has the cluster's users. Within one boot, this never becomes false again.
    knows_users: AtomicBool,
    backups: session::Backups,
    /// The one permit to hash the whole store, which takes a thread and reads ahead.
    hashing: Arc<tokio::sync::Semaphore>,
    lease_owners: session::LeaseOwners,
    requests: Arc<requests::Requests>,
    bootstrap: Bootstrap,
    guard: Arc<Guard>,
    /// Empty until this node is a member of a cluster.
    running: Arc<OnceLock<Arc<Running>>>,
    started: Instant,
    /// The last boot ended in a clean shutdown, so the database has everything that clients have seen.
    had_clean_shutdown: bool,
    /// Faults of the network between this node and others.
    faults: Faults,
    /// Faults of the disk. Only `--lab` allows them.
    disk_faults: DiskFaults,
    /// Jumps of the wall clock. Only `--lab` allows them.
    jumping_clock: JumpingClock,
}

impl Node {
    pub fn config(&self) -> &Config {
        &self.shared.config
    }

    pub fn metrics(&self) -> &Arc<Metrics> {
        &self.shared.metrics
    }

    /// The threads that serve requests.
    pub fn threads(&self) -> &Threads {
        &self.shared.world.threads
    }

    /// The gRPC service that other members call. Its type is hidden, so that it is compiled with this crate.
    /// `relayed` answers the requests that other members pass on for their clients.
    pub fn peer_service(
        &self,
        relayed: RelayHandler,
    ) -> BoxCloneSyncService<Request<Body>, Response<Body>, Infallible> {
        let Shared { local, guard, running, world, .. } = &*self.shared;
        let relayed = (relayed, world.threads.clone());
        BoxCloneSyncService::new(
            PeerService { local: local.clone(), guard: guard.clone(), running: running.clone(), relayed }
                .server(),
        )
    }
}
