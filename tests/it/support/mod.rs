//! The tools that all integration tests share.

#[path = "../../../testing/testkit/src/certs.rs"]
mod certs;
#[path = "../../../testing/testkit/src/cluster/mod.rs"]
mod cluster;
mod detour;
mod etcd;
mod files;
#[path = "../../../testing/testkit/src/http.rs"]
mod http;
mod lab;
mod measure;
mod observer;
mod peace;
#[path = "../../../testing/testkit/src/ports.rs"]
mod ports;
#[path = "../../../testing/testkit/src/process.rs"]
mod process;
mod raw;
#[path = "../../../testing/testkit/src/rng.rs"]
mod rng;
#[path = "../../../testing/testkit/src/sse.rs"]
mod sse;
mod up;
mod watch;
#[path = "../../../testing/testkit/src/workload.rs"]
mod workload;

use std::future::Future;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

pub use certs::Certs;
pub use cluster::Cluster;
pub use detour::{Detour, Detoured, Route};
pub use etcd::Etcd;
pub use files::{Files, Loss, Mishap};
pub use http::{Failure, Reply, Request, Session};
pub use lab::{Lab, cut, slow};
pub use measure::{Peak, may_open, open_files, resident_bytes};
pub use observer::Observer;
pub use peace::Peace;
pub use ports::free_ports;
pub use process::Process;
pub use raw::Raw;
pub use rng::Rng;
pub use sse::Events;
pub use up::Up;
pub use watch::Watch;
pub use workload::{Settings, Workload};

/// The time after which a test gives up, even on a loaded machine. It is long, but only a failing test waits
/// for its end.
pub const PATIENCE: Duration = Duration::from_secs(60);
/// The time between two checks of a condition.
const POLL: Duration = Duration::from_millis(20);

/// Lets only one test run at a time among those that keep the machine busy. Otherwise they would disturb each
/// other's elections.
pub async fn alone() -> tokio::sync::MutexGuard<'static, ()> {
    static ALONE: tokio::sync::Mutex<()> = tokio::sync::Mutex::const_new(());
    ALONE.lock().await
}

/// A setting for these tests. On a machine that is busy on purpose, a node that gets no processor time for a
/// second is not a lost leader.
pub const PATIENT: (&str, &str) = ("ELECTION_TIMEOUT_MS", "3000");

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
                Err(_) => tokio::time::sleep(POLL).await,
            }
        }
    }
}

/// A number from the environment, for tests whose length the caller chooses.
pub fn env_number(name: &str, default: u64) -> u64 {
    match std::env::var(name) {
        Ok(text) => text.parse().unwrap_or_else(|_| panic!("{name}={text:?} is no number")),
        Err(_) => default,
    }
}

/// The seed of random choices: `TEST_SEED`, or a different one for each run.
pub fn seed() -> u64 {
    let clock = SystemTime::now().duration_since(UNIX_EPOCH).expect("after 1970");
    env_number("TEST_SEED", clock.as_secs())
}
