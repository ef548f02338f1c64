//! The services of a cluster's member, around the node in `crates/core`.
//!
//! A request moves in one direction, `server → api → node`. See ARCHITECTURE.md.

pub mod api;
pub mod serve;
pub mod server;
pub mod web;

use bellwether_lab as lab;
