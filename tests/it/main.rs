//! The integration tests: one binary, with real `bellwether serve` processes.
//!
//! `support` starts and stops clusters, speaks HTTP, observes the leaders, and records the results of
//! clients. Each test has its own cluster, directory and ports, so tests can run in parallel.
//! `docs/internals/testing.md` explains how to run and reproduce them.

#![allow(unreachable_pub, reason = "no other crate can use a test binary")]

mod api;
mod backups;
mod cli;
mod clients;
mod cluster;
mod course;
mod etcd;
mod operations;
mod released;
mod repository;
mod security;
mod storage;
mod support;
