//! The tools that the integration tests, the simulation, the comparison with etcd and the benchmarks share.
//!
//! A fault test starts a [`Cluster`] of real processes, runs a [`Workload`] on it, breaks something, and lets the
//! checker verify what the clients saw:
//!
//! ```no_run
//! # use std::sync::Arc;
//! # use bellwether_testkit::{Cluster, Settings, Workload};
//! # async fn test() {
//! let cluster = Arc::new(Cluster::started(3, &[]).await);
//! let workload = Workload::start(&cluster, Settings { seed: 1, clients: 4 });
//! cluster.kill9(cluster.wait_leader().await);
//! workload.wait_progress(50).await; // The other two nodes acknowledge writes.
//! workload.finish().await; // Panics unless the history is linearizable.
//! # }
//! ```
//!
//! - A [`Cluster`] owns the processes, ports and directories of Bellwether or of etcd, and leaves nothing
//!   behind when it is dropped. With [`Certs`], it uses TLS, and each node can have a [`Volume`].
//! - A [`Request`] travels over TCP, TLS or the simulated network. Its [`Failure`] says whether the node may
//!   have received it, because the checker must know whether a write may have taken effect.
//! - The [`workload`] module has the clients for real processes, and the parts that the simulation's clients
//!   have in common with them. [`Coordinators`] use leases, locks, elections, repeated writes and transactions.
//! - [`states`] holds a node in each state in which a promise must hold, such as joining or out of space.
//!
//! Tests run on busy machines, so they never wait for a fixed time: [`eventually`] repeats a check until a
//! generous deadline.

mod certs;
mod cluster;
pub mod coordination;
mod coordinators;
pub mod faults;
mod http;
mod mount;
mod ports;
mod process;
mod proxy;
mod rng;
mod skip;
mod small_disk;
mod sse;
pub mod states;
mod volume;
pub mod workload;

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use tempfile::TempDir;

pub use self::http::{Failure, Reply, Request, Session, Stream, connected};
pub use certs::Certs;
pub use cluster::{Cluster, NO_SECRET, NODES, SECRET, etcd_version};
pub use coordinators::Coordinators;
pub use ports::free_ports;
pub use process::Process;
pub use proxy::{ProxiedCluster, Proxy, Route};
pub use rng::Rng;
pub use skip::skip;
pub use small_disk::SmallDisk;
pub use sse::Events;
pub use volume::{Volume, block_device};
pub use workload::{Settings, Workload};

/// The time after which a test gives up, even on a loaded machine. It is long, but only a failing test waits
/// for its end.
pub const WAIT_TIMEOUT: Duration = Duration::from_secs(60);
/// The time between two checks of a condition.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Repeats `attempt` until it succeeds. At the deadline, panics with its last error.
#[track_caller]
pub fn eventually<T, F, Fut>(deadline: Duration, mut attempt: F) -> impl Future<Output = T>
where
    F: FnMut() -> Fut,
    Fut: Future<Output = Result<T, String>>,
{
    let caller = std::panic::Location::caller();
    let end = Instant::now() + deadline;
    async move {
        loop {
            match attempt().await {
                Ok(value) => return value,
                Err(why) if Instant::now() > end => {
                    panic!("not within {deadline:?}, at {caller}: {why}")
                }
                Err(_) => tokio::time::sleep(POLL_INTERVAL).await,
            }
        }
    }
}

/// Waits until a growing count, such as that of acknowledged writes, has reached `goal`.
#[track_caller]
pub fn wait_count<T>(deadline: Duration, goal: T, count: impl Fn() -> T) -> impl Future<Output = ()>
where
    T: PartialOrd + std::fmt::Display,
{
    eventually(deadline, move || {
        let now = count();
        std::future::ready(if now >= goal { Ok(()) } else { Err(format!("the count is {now} of {goal}")) })
    })
}

/// The other two nodes of a cluster of three.
pub fn others(one: usize) -> [usize; 2] {
    [(one + 1) % 3, (one + 2) % 3]
}

/// A path in the directory of the programs that cargo built. Tests and examples run from a directory below it.
pub fn built(path: &str) -> Result<PathBuf> {
    let own = std::env::current_exe().context("where this program is")?;
    Ok(own.ancestors().nth(2).unwrap_or(Path::new(".")).join(path))
}

/// The `bellwether` program under test. Cargo names it when it runs an integration test.
fn program() -> PathBuf {
    let named = std::env::var_os("CARGO_BIN_EXE_bellwether");
    named.map_or_else(|| built("bellwether").expect("the path of this test"), PathBuf::from)
}

fn temporary_dir() -> TempDir {
    tempfile::tempdir().expect("a temporary directory")
}

/// Creates exactly this directory, in place of whatever an interrupted run has left there.
fn empty_dir(dir: &Path) -> Result<TempDir> {
    let (parent, name) = dir.parent().zip(dir.file_name()).context("a directory without a name")?;
    if dir.exists() {
        std::fs::remove_dir_all(dir).with_context(|| format!("removing {}", dir.display()))?;
    }
    std::fs::create_dir_all(parent).with_context(|| format!("making {}", parent.display()))?;
    Ok(tempfile::Builder::new().prefix(name).rand_bytes(0).tempdir_in(parent)?)
}
