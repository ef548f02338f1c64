//! Everything on disk: the small files that say who this node is, the replicated log, and the
//! multi-version store with its snapshots. This module knows neither consensus nor HTTP.
//!
//! `docs/format.md` defines every file, byte by byte.

pub mod data_dir;
pub mod etcd;
