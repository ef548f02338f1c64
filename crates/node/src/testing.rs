//! A node for tests of the client protocols.

use std::sync::Arc;
use std::time::Duration;

use clap::Parser;

use crate::config::Settings;
use crate::{Caller, Node};
use bellwether_base::env::fake_disk::FakeDisk;
use bellwether_base::env::{Security, Threads, Workers, World, clock::SystemClock, net::RealNet};
use bellwether_base::types::Role;

#[derive(clap::Parser)]
struct Cli {
    #[command(flatten)]
    settings: Settings,
}

/// Starts a cluster of one node and waits until the node leads. Everything runs in the caller's runtime.
pub async fn leading_node() -> Node {
    // The disk is in memory, and the node preallocates a whole segment of its log there.
    let flags = ["--listen=127.0.0.1", "--port=1", "--lab", "--log-segment-bytes=1MiB"];
    let settings = Cli::parse_from(["x"].into_iter().chain(flags)).settings;
    let world = World {
        net: Arc::new(RealNet),
        disk: Arc::new(FakeDisk::new()),
        etcd: None,
        clock: Arc::new(SystemClock),
        workers: Workers::Tasks { delay: || Duration::ZERO },
        threads: Threads::default(),
        security: Security::default(),
    };
    let node = Node::open(settings.validate().expect("valid"), world, Arc::default()).expect("opens");
    let running = node.clone();
    tokio::spawn(async move { running.run().await });
    while node.session(Caller::Anybody).leadership().role != Role::Leader {
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    node
}
