//! The format of a cluster's log, which decides whether an upgrade can still be rolled back.

use serde::Deserialize;

use crate::{Client, Error};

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

#[doc(hidden)]
impl Client {
    /// The log formats as the leader sees them.
    pub async fn log_format(&self) -> Result<Option<LogFormat>, Error> {
        let leader = self.at_leader().await?;
        Ok(leader.status_of(&leader.endpoints()[0]).await?.log_format)
    }

    /// Makes an upgraded cluster use the newest format, which ends the possibility of a rollback. All members must
    /// read that format.
    pub async fn finish_upgrade(&self) -> Result<(), Error> {
        self.call_leader("/v1/upgrade/finish", String::new()).await?;
        // The next write asks for the status again, and finds that it may have a key.
        self.remember(None);
        Ok(())
    }
}
