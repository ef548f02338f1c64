//! The part of the benchmark that other crates of the workspace use: clusters of real processes, of
//! Bellwether and of etcd.

pub mod cluster;
