//! A member of a Bellwether cluster: its settings, consensus, storage, and the requests that it understands.
//!
//! `crates/server` adds HTTP, etcd's API and the page, and the program adds the commands.

pub mod config;
pub mod node;
