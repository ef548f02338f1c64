//! The types and seams that every part of Bellwether shares.
//!
//! The most important thing here is the *seam* to the outside world ([`env`](mod@env)). A node never opens a file or a
//! socket, reads the wall clock, or draws a random number by itself: it asks its [`env::World`]. The program passes in
//! the real world. The simulation passes in one whose disk can lose power and whose network can lose packets, and so
//! runs the unchanged node through thousands of seeded failures in one thread.
//!
//! - [`types`]: ids, terms, revisions and other small values.
//! - [`error`]: the reasons for which a request fails. Each tells the caller whether anything may have changed.
//! - [`advice`]: instructions for operators about a data directory.
//! - [`proto`]: the messages of the log, of the data directory, and between members.
//! - `free_space`: the thresholds of free disk space, in their order.
//! - [`clients`]: each client's share of a node's limits.
//! - [`at`], [`text`], [`shell`], [`limits`], [`problem`]: what nodes, commands and the crates for files share.
//! - [`document`], [`json`]: a folder as one nested document, and JSON as it is written.
//! - [`metrics`]: the counters and histograms to which every crate adds.
#![cfg_attr(test, allow(clippy::disallowed_methods, clippy::disallowed_types, reason = "tests are real"))]

pub mod advice;
pub mod at;
pub mod clients;
pub mod diff;
pub mod document;
pub mod duration;
#[allow(clippy::disallowed_methods, clippy::disallowed_types, reason = "the seams end in the real world")]
pub mod env;
pub mod error;
pub mod free_space;
pub mod history;
pub mod json;
pub mod limits;
pub mod metrics;
pub mod problem;
pub mod proto;
pub mod shell;
pub mod size;
pub mod text;
pub mod types;
