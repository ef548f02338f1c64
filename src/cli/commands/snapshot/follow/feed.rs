//! Asks the cluster for pages of changes, through any outage.

use std::path::Path;
use std::time::{Duration, Instant};

use bellwether_base::types::Revision;
use bellwether_client::{Client, Error};
use bellwether_node::ChangePage;
use prost::Message;
use tokio::time::{sleep, timeout};

use super::Failing;
use crate::cli::Failure;
use crate::cli::ui::output;

/// How long a node may be silent. It is short, so that a paused node costs little. It doubles while all nodes fail,
/// so that a slow link or a huge revision gets through in the end.
const FIRST_PATIENCE: Duration = Duration::from_millis(1500);
const LONGEST_PATIENCE: Duration = Duration::from_mins(2);
/// The pause after all nodes have failed.
const PAUSE: Duration = Duration::from_millis(500);

pub struct Feed<'a> {
    client: &'a Client,
    /// For messages.
    dir: &'a Path,
    /// The endpoint that has answered last. It keeps the next changes from compaction.
    node: usize,
}

pub struct Fed {
    pub cluster: String,
    pub page: ChangePage,
    pub asked_at: Instant,
}

impl<'a> Feed<'a> {
    pub fn new(client: &'a Client, dir: &'a Path) -> Self {
        Self { client, dir, node: 0 }
    }

    /// The changes after `since`. If the cluster does not have them, the page stands at another revision.
    pub async fn next(&mut self, since: Option<Revision>) -> Result<Fed, Failure> {
        let (mut failing, mut patience, mut told) = (Failing::default(), FIRST_PATIENCE, false);
        loop {
            let failure = match self.ask_each(since, patience).await {
                Ok(fed) if told => {
                    output::note(format_args!("{}: the cluster answers again", self.dir.display()));
                    return Ok(fed);
                }
                Ok(fed) => return Ok(fed),
                Err(Error::Invalid { message, hint }) if since.is_none() => {
                    let failure = Failure::from(Error::Invalid { message, hint });
                    return Err(failure
                        .hint("--follow needs the nodes of one cluster, in this version or a later one"));
                }
                Err(error) => {
                    if matches!(error, Error::Timeout { .. }) {
                        patience = (2 * patience).min(LONGEST_PATIENCE);
                    }
                    failing.bear(error.into())?
                }
            };
            if !std::mem::replace(&mut told, true) {
                output::note(format_args!(
                    "{}: no changes arrive, and this command keeps asking: {failure}",
                    self.dir.display()
                ));
            }
            sleep(PAUSE).await;
        }
    }

    async fn ask_each(&mut self, since: Option<Revision>, patience: Duration) -> Result<Fed, Error> {
        self.client.check_endpoints().await?;
        let (endpoints, mut errors) = (self.client.endpoints(), Vec::new());
        for _ in endpoints {
            match self.ask(&endpoints[self.node], since, patience).await {
                Ok(fed) => return Ok(fed),
                Err(error) => errors.push(error),
            }
            self.node = (self.node + 1) % endpoints.len();
        }
        // An error that may pass comes first, because the node that gave it may yet answer.
        let rank = |error: &Error| match error {
            Error::Timeout { .. } => 0,
            Error::Unreachable { .. } => 3,
            Error::Unauthenticated { .. } | Error::Invalid { .. } => 2,
            _ => 1,
        };
        Err(errors.into_iter().min_by_key(rank).expect("a client has an endpoint"))
    }

    async fn ask(&self, endpoint: &str, since: Option<Revision>, patience: Duration) -> Result<Fed, Error> {
        let silent = |_| Error::Timeout { why: format!("{endpoint} has sent nothing for {patience:?}") };
        let odd = |what: &str| Error::Server { status: 200, message: format!("{endpoint} has sent {what}") };
        // The node gives up first, so that a missing leader is named as such.
        let mut path = format!("/v1/snapshot/changes?timeout={}ms", (FIRST_PATIENCE * 2 / 3).as_millis());
        path.extend(since.map(|since| format!("&since={since}")));

        let asked_at = Instant::now();
        let mut download =
            timeout(patience, self.client.of([endpoint])?.download(&path)).await.map_err(silent)??;
        let mut body = Vec::new();
        while let Some(part) = timeout(patience, download.next()).await.map_err(silent)?? {
            body.extend_from_slice(&part);
        }

        // The id becomes a part of a path.
        let is_id = |id: &&str| !id.is_empty() && id.bytes().all(|digit| digit.is_ascii_hexdigit());
        let cluster = download.cluster().filter(is_id).ok_or_else(|| odd("no id of its cluster"))?.to_owned();
        let page =
            ChangePage::decode(bytes::Bytes::from(body)).ok().filter(|page| page.last >= page.after.max(1));
        Ok(Fed { cluster, page: page.ok_or_else(|| odd("no page of changes"))?, asked_at })
    }
}
