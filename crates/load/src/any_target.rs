//! Runs a load over either protocol.
//!
//! The futures are boxed, so that their code is compiled here, fully optimised, and not with the command that awaits them.

use anyhow::Result;
use futures::future::LocalBoxFuture;

use crate::target::Target;
use crate::target::etcd::EtcdTarget;
use crate::target::http::HttpTarget;
use crate::{Load, Outcome, Workload, fill, run, watch};

pub enum AnyTarget {
    Etcd(EtcdTarget),
    Http(HttpTarget),
}

impl AnyTarget {
    /// See [`Target::leader`].
    pub fn leader(&self) -> LocalBoxFuture<'_, Result<usize>> {
        match self {
            Self::Etcd(target) => Box::pin(target.leader()),
            Self::Http(target) => Box::pin(target.leader()),
        }
    }

    pub fn fill(&self, keys: u64, value_bytes: usize, clients: usize) -> LocalBoxFuture<'_, Result<()>> {
        match self {
            Self::Etcd(target) => Box::pin(fill(target, keys, value_bytes, clients)),
            Self::Http(target) => Box::pin(fill(target, keys, value_bytes, clients)),
        }
    }

    pub fn run<'a>(
        &'a self,
        load: &'a Load,
        servers: &'a [u32],
        title: &'a str,
    ) -> LocalBoxFuture<'a, Result<Outcome>> {
        match (self, load.workload) {
            (Self::Etcd(target), Workload::Watch) => Box::pin(watch::run(target, load, servers, "watch")),
            (Self::Etcd(target), _) => Box::pin(run(target, load, servers, title)),
            (Self::Http(target), _) => Box::pin(run(target, load, servers, title)),
        }
    }
}
