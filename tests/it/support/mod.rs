//! The tools that all integration tests share: those of `bellwether_testkit`, and those that only these tests
//! need.

pub mod advice;
mod baseline;
pub mod child;
mod etcd;
mod files;
mod lab;
mod measure;
pub mod metrics;
mod observer;
mod program;
mod raw;
pub mod repository;
mod up;
mod watch;

use base64::prelude::{BASE64_STANDARD, Engine};
use serde_json::Value;

pub use baseline::Baseline;
pub use bellwether_testkit::faults::{cut, slow};
pub use bellwether_testkit::{
    Certs, Cluster, Events, Failure, NO_SECRET, Process, ProxiedCluster, Proxy, Reply, Request, Rng, Route,
    Session, Settings, SmallDisk, WAIT_TIMEOUT, Workload, eventually, free_ports, others, skip, wait_count,
};
pub use etcd::Etcd;
pub use files::{FileFault, Files, Loss, copy_dir, unpack, unpack_into};
pub use lab::{Lab, SHORT_LOGS, wait_disk_fault_hit};
pub use measure::{Peak, open_files, raise_open_files_limit, resident_bytes};
pub use observer::{Observer, expect_one_logged_leader_per_term};
pub use program::{
    bare_command, bellwether, client, output_text, run_ok, search_path, write_start_with_mounts,
};
pub use raw::Raw;
pub use up::Up;
pub use watch::Watch;

/// Lets only one test run at a time among those that keep the machine busy. Otherwise they would disturb each
/// other's elections.
pub async fn exclusive() -> tokio::sync::MutexGuard<'static, ()> {
    static ALONE: tokio::sync::Mutex<()> = tokio::sync::Mutex::const_new(());
    ALONE.lock().await
}

/// A longer election timeout for these tests. On a machine that is busy on purpose, a node that gets no CPU time for a
/// second is not a lost leader.
pub const LONGER_ELECTION_TIMEOUT: (&str, &str) = ("ELECTION_TIMEOUT_MS", "3000");

/// A temporary directory for a Unix socket, whose path may have only about 100 bytes. `TMPDIR` can be longer.
pub fn socket_dir() -> tempfile::TempDir {
    tempfile::tempdir_in("/tmp").expect("a temporary directory")
}

/// A number from the environment, for tests whose length the caller chooses.
pub fn env_number(name: &str, default: u64) -> u64 {
    match std::env::var(name) {
        Ok(text) => text.parse().unwrap_or_else(|_| panic!("{name}={text:?} is no number")),
        Err(_) => default,
    }
}

/// The seed of random choices. `.ci/full` varies it.
pub fn seed() -> u64 {
    env_number("TEST_SEED", 1)
}

/// The id of a member or of the cluster, from a node's status.
pub fn id(status: &Value, field: &str) -> u64 {
    let text = status[field].as_str().expect("a started node has it");
    u64::from_str_radix(text, 16).expect("a hexadecimal number")
}

/// Sends the request as this user, whose password is the name.
pub fn as_user(request: Request, name: &str) -> Request {
    request.header("authorization", basic_login(name, name))
}

/// The value of the header `Authorization` for a user and a password.
pub fn basic_login(name: &str, password: &str) -> String {
    format!("Basic {}", BASE64_STANDARD.encode(format!("{name}:{password}")))
}
