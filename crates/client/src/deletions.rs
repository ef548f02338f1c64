//! Finds the keys below a prefix that were deleted after a revision, which no condition of a transaction can.
//!
//! It uses etcd's watch, which can leave out the puts, and says on request that it has sent everything.

use std::collections::BTreeSet;
use std::time::Duration;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use http::Method;
use serde_json::{Value as Json, json};
use tokio::time::timeout;

use crate::admin::unreadable;
use crate::internal::Download;
use crate::transport::RawRequest;
use crate::{Client, Error};

/// The time for which a node may search its history without sending anything.
const IDLE_TIMEOUT: Duration = Duration::from_secs(30);

pub struct Deletions {
    /// The first key and the end, in Base64.
    range: [String; 2],
    /// `keys` is complete up to this revision.
    revision: u64,
    keys: BTreeSet<Vec<u8>>,
}

impl Deletions {
    pub fn after(revision: u64, prefix: &str) -> Self {
        let range = match prefix.as_bytes().split_last() {
            // UTF-8 never has the byte 255.
            Some((last, head)) => [prefix.into(), [head, &[last + 1]].concat()],
            None => [vec![0], vec![0]],
        };
        Self { range: range.map(|key| BASE64_STANDARD.encode(key)), revision, keys: BTreeSet::new() }
    }

    pub fn contains(&self, key: &[u8]) -> bool {
        self.keys.contains(key)
    }

    /// Adds every deletion that was acknowledged before this call, and forgets the keys before `first`.
    pub async fn catch_up(&mut self, client: &Client, first: &[u8]) -> Result<(), Error> {
        let mut result = Ok(());
        for endpoint in client.responsive_first() {
            result = self.read_from(client, endpoint).await;
            if !result.as_ref().is_err_and(Error::is_temporary) {
                break;
            }
            client.ask_last(endpoint);
        }
        self.keys = self.keys.split_off(first);
        result
    }

    async fn read_from(&mut self, client: &Client, endpoint: &str) -> Result<(), Error> {
        let [key, end] = &self.range;
        let silent =
            |_| Error::Timeout { why: format!("{endpoint} has sent nothing for {IDLE_TIMEOUT:?}").into() };
        // A watch ends at the node's own revision, which a linearizable read brings up to date.
        let read = json!({"key": key, "count_only": true}).to_string();
        client.of([endpoint])?.call("/v3/kv/range", read).await.map_err(|error| match error {
            Error::Unknown { why } => Error::Timeout { why: why.into() },
            error => error,
        })?;

        let start = (self.revision + 1).to_string();
        let create = json!({"create_request": {"key": key, "range_end": end, "start_revision": start, "filters": ["NOPUT"]}});
        let request = RawRequest::json(
            Method::POST,
            "/v3/watch",
            format!("{create}\n{}", json!({"progress_request": {}})),
        );
        let response = timeout(IDLE_TIMEOUT, client.begin(endpoint, &request)).await.map_err(silent)?;
        let response = response.map_err(|error| Error::Unreachable { why: error.why(endpoint) })?;
        let mut stream = Download::new(&client.inner.transport, endpoint, "/v3/watch", Vec::new(), response);

        let mut line = Vec::new();
        while let Some(part) = timeout(IDLE_TIMEOUT, stream.next()).await.map_err(silent)?? {
            for piece in part.split_inclusive(|byte| *byte == b'\n') {
                line.extend(piece);
                if line.ends_with(b"\n") && self.add(&std::mem::take(&mut line))? {
                    return Ok(());
                }
            }
        }
        Err(Error::Unreachable {
            why: format!("{endpoint} has ended a watch: {}", String::from_utf8_lossy(&line)).into(),
        })
    }

    /// Takes one message of the watch. Returns whether it is the last.
    fn add(&mut self, line: &[u8]) -> Result<bool, Error> {
        let message: Json = serde_json::from_slice(line).map_err(unreadable)?;
        let (result, number) = (&message["result"], |field: &Json| field.as_str()?.parse::<u64>().ok());
        if let oldest @ Some(_) = number(&result["compact_revision"]) {
            let message = format!("the history after revision {} was compacted", self.revision);
            return Err(Error::Compacted { message, oldest });
        }
        let revision = number(&result["header"]["revision"]).filter(|_| result["canceled"] != true);
        let revision = revision.ok_or_else(|| Error::Server { status: 200, message: message.to_string() })?;

        for event in result["events"].as_array().into_iter().flatten() {
            self.keys.insert(
                BASE64_STANDARD
                    .decode(event["kv"]["key"].as_str().unwrap_or_default())
                    .map_err(unreadable)?,
            );
        }
        let is_progress = result["watch_id"] == "-1";
        if is_progress {
            self.revision = self.revision.max(revision);
        }
        Ok(is_progress)
    }
}
