//! Bellwether: a replicated key-value store with leader election.
//!
//! This crate is the program and its commands ([`cli`]). The parts of a node are the crates in `crates/`, which
//! ARCHITECTURE.md introduces, and the library for applications is `bellwether-client`.

pub mod cli;
