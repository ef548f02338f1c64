//! Bootstraps exactly one cluster, in any start order and whichever node dies meanwhile.
//!
//! A node whose directory names no cluster sends a hello to every peer URL. When all have responded, each node persists
//! the same sorted *initial cluster* of (name, incarnation, address). The cluster id is the hash of that list, so no
//! node has to propose it, and two different lists make two clusters that refuse each other. When all peers report the
//! same list, or one has already bootstrapped it, each node seeds its log with it and starts consensus.
//!
//! A node that has persisted an initial cluster but not bootstrapped it may replace it only when, in two consecutive
//! rounds, all peers respond, none has bootstrapped, and an initial member has a new incarnation because its directory
//! was wiped. From then on the node durably rejects the old list. A node that had already bootstrapped the old list
//! learns from these rejections that it can never have a majority, and starts over (`must_abandon`). A node that a
//! running cluster lists under another incarnation rejoins it (`join`).
//!
//! `decide` is pure, and `explore` tests it exhaustively. `run` sends the hellos, carries out the decisions and logs
//! what the node is waiting for.

pub(crate) mod decide;
mod explore;
pub(crate) mod initial_cluster;
pub(crate) mod run;
