//! Fetches pages of changes from the cluster, and retries during an outage.

use std::collections::BTreeSet;
use std::path::Path;
use std::time::{Duration, Instant};

use bellwether_base::types::Revision;
use bellwether_client::internal::{Receipt, jittered};
use bellwether_client::{Cause, Client, Error};
use bellwether_node::ChangePage;
use prost::Message;
use tokio::time::{sleep, timeout};

use super::schedule::FailureStreak;
use crate::cli::Failure;
use crate::cli::ui::output;

/// The idle timeout of a request. It is short, so that a paused node costs little. It doubles while all nodes fail, so
/// that a slow link or a huge revision gets through in the end.
const INITIAL_TIMEOUT: Duration = Duration::from_millis(1500);
const MAX_TIMEOUT: Duration = Duration::from_mins(2);
/// The number of different causes that are reported during one outage.
const MAX_REPORTS: usize = 8;
/// The longest `timeout` that a node accepts.
const MAX_NODE_TIMEOUT: Duration = Duration::from_mins(1);
/// The pause after all nodes have failed.
const RETRY_INTERVAL: Duration = Duration::from_millis(500);

pub(crate) struct Feed<'a> {
    client: &'a Client,
    /// For messages.
    dir: &'a Path,
    /// The endpoint that responded last. It protects the next changes from compaction.
    node: usize,
}

pub(crate) struct FetchedPage {
    pub cluster: String,
    pub page: ChangePage,
    pub requested_at: Instant,
    pub receipt: Option<Receipt>,
}

impl<'a> Feed<'a> {
    pub(crate) fn new(client: &'a Client, dir: &'a Path) -> Self {
        Self { client, dir, node: 0 }
    }

    /// The changes after `since`. If the cluster does not have them, the page starts at another revision.
    pub(crate) async fn next(&mut self, since: Option<Revision>) -> Result<FetchedPage, Failure> {
        let (mut failures, mut idle_timeout, mut reported) =
            (FailureStreak::default(), INITIAL_TIMEOUT, BTreeSet::new());
        loop {
            let failure = match self.fetch_from_any(since, idle_timeout).await {
                Ok(fetched) if !reported.is_empty() => {
                    output::note(format_args!("{}: the cluster answers again", self.dir.display()));
                    return Ok(fetched);
                }
                Ok(fetched) => return Ok(fetched),
                Err(Error::Invalid { message, hint }) if since.is_none() => {
                    let failure = Failure::from(Error::Invalid { message, hint });
                    return Err(failure
                        .hint("--follow needs the nodes of one cluster, in this version or a later one"));
                }
                Err(error) => {
                    if matches!(error, Error::Timeout { .. }) {
                        idle_timeout = (2 * idle_timeout).min(MAX_TIMEOUT);
                    }
                    failures.record(self.client, error.into())?
                }
            };
            if reported.len() < MAX_REPORTS && reported.insert(failure.to_string()) {
                output::note(format_args!(
                    "{}: no changes arrive, and this command keeps asking: {failure}",
                    self.dir.display()
                ));
            }
            sleep(jittered(RETRY_INTERVAL)).await;
        }
    }

    async fn fetch_from_any(
        &mut self,
        since: Option<Revision>,
        idle_timeout: Duration,
    ) -> Result<FetchedPage, Error> {
        self.client.check_endpoints().await?;
        let (endpoints, mut errors) = (self.client.endpoints(), Vec::new());
        for _ in endpoints {
            match self.fetch(&endpoints[self.node], since, idle_timeout).await {
                Ok(fetched) => return Ok(fetched),
                Err(error) => errors.push(error),
            }
            self.node = (self.node + 1) % endpoints.len();
        }
        // A transient error comes first, because the node that returned it may yet respond.
        let rank = |error: &Error| match error {
            Error::Timeout { .. } => 0,
            Error::Unreachable { why } if why.cause() == Some(Cause::AnotherCluster) => 3,
            Error::Unreachable { .. } => 4,
            Error::Unauthenticated { .. } | Error::Invalid { .. } => 2,
            _ => 1,
        };
        Err(errors.into_iter().min_by_key(rank).expect("a client has an endpoint"))
    }

    async fn fetch(
        &self,
        endpoint: &str,
        since: Option<Revision>,
        idle_timeout: Duration,
    ) -> Result<FetchedPage, Error> {
        let silent =
            |_| Error::Timeout { why: format!("{endpoint} has sent nothing for {idle_timeout:?}").into() };
        let odd = |what: &str| Error::Server { status: 200, message: format!("{endpoint} has sent {what}") };
        // The node times out first, so that a missing leader is reported as such.
        let mut path = format!(
            "/v1/snapshot/changes?timeout={}ms",
            (idle_timeout * 2 / 3).min(MAX_NODE_TIMEOUT).as_millis()
        );
        path.extend(since.map(|since| format!("&since={since}")));

        let requested_at = Instant::now();
        let mut download =
            timeout(idle_timeout, self.client.download_at(endpoint, &path)).await.map_err(silent)??;
        let mut body = Vec::new();
        while let Some(part) = timeout(idle_timeout, download.next()).await.map_err(silent)?? {
            body.extend_from_slice(&part);
        }

        // The id becomes a part of a path.
        let is_id = |id: &&str| !id.is_empty() && id.bytes().all(|digit| digit.is_ascii_hexdigit());
        let cluster = download.cluster().filter(is_id).ok_or_else(|| odd("no id of its cluster"))?.to_owned();
        let page =
            ChangePage::decode(bytes::Bytes::from(body)).ok().filter(|page| page.last >= page.after.max(1));
        Ok(FetchedPage {
            cluster,
            page: page.ok_or_else(|| odd("no page of changes"))?,
            requested_at,
            receipt: download.receipt(),
        })
    }
}
