//! A node for tests of the client protocols.

use std::sync::Arc;
use std::time::Duration;

use clap::Parser;

use crate::config::{Config, Settings};
use crate::{Caller, Node};
use bellwether_base::env::fake_disk::FakeDisk;
use bellwether_base::env::{Security, Threads, Workers, World, clock::SystemClock, net::RealNet};
use bellwether_base::types::Role;

#[derive(clap::Parser)]
struct Cli {
    #[command(flatten)]
    settings: Settings,
}

pub(crate) fn config() -> Config {
    // The disk is in memory, and the node preallocates a whole segment of its log there.
    let flags = ["--listen=127.0.0.1", "--port=1", "--lab", "--log-segment-bytes=1MiB"];
    Cli::parse_from(["x"].into_iter().chain(flags)).settings.validate().expect("valid")
}

pub(crate) fn world(disk: &FakeDisk) -> World {
    World {
        net: Arc::new(RealNet),
        disk: Arc::new(disk.boot()),
        etcd: None,
        clock: Arc::new(SystemClock),
        usable_memory: || None,
        workers: Workers::Tasks { delay: || Duration::ZERO },
        threads: Threads::default(),
        security: Security::default(),
    }
}

/// Starts a cluster of one node and waits until the node leads. Everything runs in the caller's runtime.
pub async fn leading_node() -> Node {
    leading_node_on(&FakeDisk::new()).await
}

pub(crate) async fn leading_node_on(disk: &FakeDisk) -> Node {
    leading_node_in(world(disk)).await
}

pub(crate) async fn leading_node_in(world: World) -> Node {
    let node = Node::open(config(), world, Arc::default()).expect("opens");
    let running = node.clone();
    tokio::spawn(async move { running.run().await });
    let session = node.session(Caller::Anybody);
    while session.leadership().role != Role::Leader || !session.knows_users() {
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    node
}
