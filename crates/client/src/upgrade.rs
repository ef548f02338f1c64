//! The format of a cluster's log, which decides whether an upgrade can still be rolled back.

use http::Method;
use std::time::Duration;

use serde::Deserialize;

use crate::options::DEFAULT_TIMEOUT;
use crate::reply::{self, NodeStatus};
use crate::requests::{Repeat, Write};
use crate::target::Target;
use crate::{Client, Error, LeaderReason};

/// The first format of the log that has idempotency keys.
const WITH_IDEMPOTENCY: u32 = 5;

/// The formats of log entries, as one node sees them.
#[derive(Clone, Copy, Debug, Deserialize, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct LogFormat {
    /// A version that does not read this format cannot be a member.
    pub in_use: u32,
    /// The newest format that all members are known to read.
    pub read_by_all: u32,
    /// The newest format of the node's version.
    pub newest: u32,
    /// Whether the cluster can still go back to a version without the newest format.
    pub rollback_possible: bool,
}

/// The reply of `/status`. [`NodeStatus`] can't get more fields, because programs construct it.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct FullStatus {
    #[serde(flatten)]
    pub node: NodeStatus,
    #[serde(default)]
    pub log_format: Option<LogFormat>,
    #[serde(default)]
    pub cluster_id: Option<String>,
    #[serde(default)]
    pub silent_members: Vec<String>,
    #[serde(flatten)]
    pub leader_reason: Option<LeaderReason>,
}

impl FullStatus {
    /// Whether a write may have a key that the caller has chosen, even if the client adds none by itself.
    pub fn accepts_keys(&self) -> bool {
        self.node.idempotency_keys
            || self.log_format.is_some_and(|format| format.read_by_all >= WITH_IDEMPOTENCY)
    }
}

impl Client {
    pub(crate) async fn full_status_of(&self, endpoint: &str) -> Result<FullStatus, Error> {
        self.full_status_within(endpoint, DEFAULT_TIMEOUT).await
    }

    pub(crate) async fn full_status_within(
        &self,
        endpoint: &str,
        limit: Duration,
    ) -> Result<FullStatus, Error> {
        reply::parse_status(&self.get_from(endpoint, "/status", limit).await?)
    }

    /// Returns `None` if the node at `endpoint` has no cluster yet, or runs a version that does not report formats.
    pub async fn log_format_of(&self, endpoint: &str) -> Result<Option<LogFormat>, Error> {
        Ok(self.full_status_of(endpoint).await?.log_format)
    }

    /// Returns `None` if the node at `endpoint` does not lead, or runs a version that does not say why.
    pub async fn leader_reason_of(&self, endpoint: &str) -> Result<Option<LeaderReason>, Error> {
        Ok(self.full_status_of(endpoint).await?.leader_reason)
    }

    /// The log formats as the leader sees them.
    pub async fn log_format(&self) -> Result<Option<LogFormat>, Error> {
        let leader = self.at_leader().await?;
        leader.log_format_of(&leader.endpoints()[0]).await
    }

    /// Makes an upgraded cluster use the newest format, which ends the possibility of a rollback. All members must
    /// read that format.
    pub async fn finish_upgrade(&self) -> Result<(), Error> {
        if self.log_format().await?.is_some_and(|format| format.newest > WITH_IDEMPOTENCY) {
            self.call_leader("/v1/upgrade/finish", String::new()).await?;
        } else {
            self.adopt_idempotency().await?;
        }
        // The next write asks for the status again, and finds that it may have a key.
        self.remember(None);
        Ok(())
    }

    /// Finishes the upgrade of a version without a route for that. The first write that needs a format adopts it. This
    /// one changes no key, and its lease ends by itself.
    async fn adopt_idempotency(&self) -> Result<(), Error> {
        let lease = Target::new("/v1/leases").with("ttl", "2s");
        let repeat = Repeat::Keyed(Some(self.inner.idempotency_keys.next()));
        self.write(Write { repeat, ..Write::new(Method::POST, lease, DEFAULT_TIMEOUT) }).await.map(drop)
    }
}
