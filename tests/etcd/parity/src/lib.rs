//! Sends the same requests to Bellwether and to a real etcd, and shows where the answers differ.

pub mod cluster;
pub mod diff;
pub mod known;
pub mod tours;
pub mod with_cluster;
