//! One running server: its sockets, and the path from a socket to a protocol.
//!
//! Clients and members share one port, so a cluster needs one address for each node. A request takes three steps here:
//!
//! 1. [`transport`] accepts the connection, and learns from its first bytes whether it has TLS, which HTTP it speaks,
//!    and whether it comes from a member. It also enforces the deadlines of slow clients.
//! 2. `application` classifies the request: `/key/a` goes to `bellwether_http`, `/etcdserverpb.KV/Put` to
//!    `bellwether_etcd`, and a member's message to the node. [`routes`] joins their tables.
//! 3. [`protocols`] holds what both client protocols share on this node, and refuses foreign web pages.
//!
//! [`serve`] opens the ports, runs the node, and drains it before a stop.
#![cfg_attr(test, allow(clippy::disallowed_methods, clippy::disallowed_types, reason = "tests are real"))]

mod application;
mod console_login;
pub mod protocols;
pub mod routes;
pub mod serve;
pub mod transport;
