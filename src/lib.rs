//! Bellwether: a replicated key-value store with leader election.
//!
//! This crate is the program and its commands. `crates/server` answers requests, and `crates/core` is the node.
//! See ARCHITECTURE.md.

pub mod cli;

pub use bellwether_base::{env, error, metrics, proto, types};
pub use bellwether_lab as lab;
pub use bellwether_node::{self as node, config};
pub use bellwether_server::{api, serve, web};
