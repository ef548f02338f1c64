//! Ports for the nodes of tests and benchmarks. A port is used again only after thousands of others.
//!
//! A port that is free now may be meant for a node of another process, which has yet to start or is restarting. So each
//! process claims blocks of ports, by binding the first port of each for UDP, which no node uses.

use std::collections::VecDeque;
use std::net::{Ipv4Addr, UdpSocket};
use std::ops::Range;
use std::sync::Mutex;

use tokio::net::TcpSocket;

/// These ports are below those of outgoing connections (from 32768 on Linux, from 49152 on macOS), because a
/// client could be using such a port when a node starts. `bellwether lab run` uses other ports.
const PORTS: Range<u16> = 10_000..22_000;
const BLOCK_PORTS: u16 = 200;
/// A process gives up older blocks, whose tests have ended. So five long runs fit beside each other.
const MAX_CLAIMS: usize = 12;

static ALLOCATOR: Mutex<Allocator> = Mutex::new(Allocator::new());

/// Returns free ports in a row. No other test gets them, not even in another process.
pub fn free_ports(count: u16) -> Vec<u16> {
    ALLOCATOR.lock().expect("no test has run out of ports").take(count)
}

struct Allocator {
    /// The oldest first.
    claims: VecDeque<UdpSocket>,
    /// The rest of the newest block.
    unused: Range<u16>,
}

impl Allocator {
    const fn new() -> Self {
        Self { claims: VecDeque::new(), unused: PORTS.start..PORTS.start }
    }

    fn take(&mut self, count: u16) -> Vec<u16> {
        assert!(count <= BLOCK_PORTS, "{count} ports do not fit into a block");
        loop {
            if self.unused.len() < count.into() {
                self.claim_next_block();
            }
            let ports: Vec<u16> = self.unused.by_ref().take(count.into()).collect();
            if ports.iter().copied().all(is_free) {
                return ports;
            }
        }
    }

    fn claim_next_block(&mut self) {
        let next = self.unused.end;
        let mut firsts = (next..PORTS.end).chain(PORTS.start..next).step_by(BLOCK_PORTS.into());
        let claimed =
            firsts.find_map(|first| Some((first, UdpSocket::bind((Ipv4Addr::LOCALHOST, first)).ok()?)));
        let (first, claim) = claimed.expect("other runs of the tests have claimed all ports");

        self.unused = first..first + BLOCK_PORTS;
        self.claims.push_back(claim);
        if self.claims.len() > MAX_CLAIMS {
            self.claims.pop_front();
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

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn two_processes_never_get_the_same_port() {
        let mut allocators = [Allocator::new(), Allocator::new()];
        let mut given = BTreeSet::new();
        for turn in 0..300 {
            let ports = allocators[turn % 2].take(3);
            assert_eq!(ports, [ports[0], ports[0] + 1, ports[0] + 2]);
            assert!(ports.into_iter().all(|port| given.insert(port)), "in turn {turn}");
        }
    }
}
