//! Runs several real nodes, unchanged, in one thread. Time, network and disk depend only on one seed.
//!
//! - A [`scenario`] is a script that acts on a cluster step by step, and checks each response.
//! - A [`plan`] says which faults happen to the cluster, and when. A [`history`] runs the plan on a
//!   [`cluster`] of machines.
//! - [`disk_fault`] injects faults into data directories.
//! - The [`environment`] is its network and its disks, and [`liveness`] bounds the time until a majority commits.
//! - [`placement`] checks where the leadership ends up.
//! - The clients of the [`workload`] read and write, [`watcher`]s follow every change, and the [`observer`]
//!   observes the nodes.
//! - The permissions of [`guests`] come and go, and the [`operator`] adds and removes members.
//! - [`facts`] checks reads that are not linearizable, and the [`lab`] causes faults of single messages.
//! - The [`tally`] counts what happens, so that a test can notice what never does.
//! - The [`drills`] are plans that provoke planted bugs.
//! - Every event goes into a [`trace`]. A seed always gives the same hash.
//! - [`world`] simulates everything that a node needs from the outside.
//!
//! `docs/internals/simulation.md` says which parts are real.

#[cfg(not(tokio_unstable))]
compile_error!(
    "the simulation needs --cfg tokio_unstable: .cargo/config.toml sets it, unless RUSTFLAGS replaces it"
);

pub mod cluster;
mod coordinators;
pub mod disk_fault;
pub mod drills;
pub mod environment;
pub mod facts;
pub mod guests;
pub mod history;
pub mod http;
pub mod lab;
mod leaks;
pub mod liveness;
mod machine;
pub mod observer;
mod operator;
mod panics;
pub mod placement;
pub mod plan;
mod runner;
pub mod scenario;
pub mod tally;
pub mod trace;
pub mod watcher;
pub mod workload;
pub mod world;
