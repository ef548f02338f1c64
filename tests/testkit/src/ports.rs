//! Ports for the nodes of tests and benchmarks. Each port is used only once.

use std::net::Ipv4Addr;
use std::ops::Range;
use std::sync::LazyLock;
use std::sync::atomic::{AtomicU32, Ordering};

use tokio::net::TcpSocket;

/// These ports are below those of outgoing connections (from 32768 on Linux, from 49152 on macOS), because a
/// client could be using such a port when a node starts. `bellwether lab run` uses other ports.
const PORTS: Range<u32> = 10_000..22_000;

/// Each process begins at another port, so that tests of several checkouts can run at the same time.
static NEXT_PORT: LazyLock<AtomicU32> =
    LazyLock::new(|| AtomicU32::new(std::process::id().wrapping_mul(1_000) % PORTS.end));

/// Returns free ports in a row. No other test of this process gets them.
pub fn free_ports(count: u16) -> Vec<u16> {
    loop {
        let first =
            NEXT_PORT.fetch_add(count.into(), Ordering::Relaxed) % (PORTS.end - PORTS.start) + PORTS.start;
        let ports = first..first + u32::from(count);
        let ports: Vec<u16> = ports.map(|port| port.try_into().expect("a port")).collect();
        if ports.iter().copied().all(is_free) {
            return ports;
        }
    }
}

/// Binds without listening. A closed listener would live on in a child that another test is starting, and keep the
/// port.
fn is_free(port: u16) -> bool {
    let socket = TcpSocket::new_v4().expect("a socket");
    socket.set_reuseaddr(true).expect("an option of every socket");
    socket.bind((Ipv4Addr::LOCALHOST, port).into()).is_ok()
}
