//! An experiment with multi-leader replication: two clusters both accept writes, and exchange them
//! afterwards. The store itself does not support this; the experiment is a client of both clusters.
//!
//! If both sides changed a key, a plain value becomes that of the last writer. The other write is lost,
//! although it was acknowledged. A counter has a number for each side, and the higher number of each side
//! survives (a G-counter: Shapiro et al., "Conflict-free Replicated Data Types", 2011).

use std::collections::{BTreeMap, BTreeSet};
use std::iter::zip;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bellwether_client::internal::NodeStatus;
use bellwether_client::{Client, Condition, Error, WriteOptions};
use http::Method;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use crate::cluster::Cluster;

/// The prefix of the keys that both clusters share.
const PREFIX: &str = "shared/";
const POLL_INTERVAL: Duration = Duration::from_millis(50);

pub(crate) struct TwoLeaders {
    other: Cluster,
    is_connected: Arc<AtomicBool>,
    exchanging: JoinSet<()>,
    shown: watch::Sender<Option<Comparison>>,
}

/// Both clusters, as the web page draws them.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct Comparison {
    /// Whether the other cluster responds.
    reachable: bool,
    /// Whether the clusters exchange their writes.
    connected: bool,
    /// The shared keys of the first cluster.
    here: BTreeMap<String, Value>,
    /// The shared keys of the other cluster.
    there: BTreeMap<String, Value>,
}

impl TwoLeaders {
    /// Returns when the other cluster accepts writes, or fails after `start_timeout`. `shown` gets the state of
    /// both clusters until the experiment ends.
    pub(crate) async fn start(
        here: Client,
        start_timeout: Duration,
        shown: watch::Sender<Option<Comparison>>,
    ) -> Result<Self, String> {
        let other = Cluster::start(1, None, &[]).map_err(|error| error.to_string())?;
        let there = Client::new(&other.urls).map_err(|error| error.to_string())?;
        let is_ready = async {
            while !there.status().await.iter().any(|(_, status)| status.as_ref().is_ok_and(NodeStatus::leads))
            {
                sleep(POLL_INTERVAL).await;
            }
        };
        timeout(start_timeout, is_ready).await.map_err(|_| "the other cluster does not start".to_owned())?;
        let is_connected = Arc::new(AtomicBool::new(true));
        let mut exchanging = JoinSet::new();
        exchanging.spawn(exchange([here, there], is_connected.clone(), shown.clone()));
        Ok(Self { other, is_connected, exchanging, shown })
    }

    /// The URL of the other cluster's only node.
    pub(crate) fn url(&self) -> String {
        self.other.urls[0].clone()
    }

    pub(crate) fn connect(&self, is_connected: bool) {
        self.is_connected.store(is_connected, Ordering::Relaxed);
    }

    pub(crate) async fn end(mut self) {
        self.exchanging.shutdown().await;
        self.shown.send_replace(None);
        self.other.stop().await;
    }
}

/// A value as one side stores it.
#[derive(Clone, Debug, PartialEq)]
struct Version {
    value: Value,
    /// The time of the write, counted in polls since the start.
    at: u64,
    /// The revision in the store of this side.
    revision: u64,
}

async fn exchange(
    sides: [Client; 2],
    is_connected: Arc<AtomicBool>,
    shown: watch::Sender<Option<Comparison>>,
) {
    let mut known: [BTreeMap<String, Version>; 2] = Default::default();
    for at in 0.. {
        sleep(POLL_INTERVAL).await;
        // The lesson writes to the first cluster and then to the second. Reading in reverse order never shows
        // these writes in the wrong order.
        let mut responded = [false; 2];
        for ((side, known), responded) in zip(zip(&sides, &mut known), &mut responded).rev() {
            // If a side does not respond, the next poll retries it.
            let Ok(entries) = read(side).await else { continue };
            *responded = true;
            for Entry { key, value, revision } in entries {
                if known.get(&key).is_none_or(|written| written.revision != revision) {
                    known.insert(key, Version { value, at, revision });
                }
            }
        }

        let connected = is_connected.load(Ordering::Relaxed);
        if connected {
            reconcile(&sides, &mut known).await;
        }

        let [here, there] = known
            .each_ref()
            .map(|side| side.iter().map(|(key, written)| (key.clone(), written.value.clone())).collect());
        shown.send_replace(Some(Comparison { reachable: responded[1], connected, here, there }));
    }
}

/// Merges the values of both sides, and writes the result to both.
async fn reconcile(sides: &[Client; 2], known: &mut [BTreeMap<String, Version>; 2]) {
    let keys: BTreeSet<String> = known.iter().flat_map(BTreeMap::keys).cloned().collect();
    for key in keys {
        let written = known.iter().filter_map(|side| side.get(&key)).cloned();
        let Some(merged) = written.reduce(merge) else { continue };
        for (side, known) in zip(sides, &mut *known) {
            if known.get(&key).is_some_and(|written| written.value == merged.value) {
                continue;
            }
            // A value that was written since the last poll is merged after the next one.
            let condition =
                known.get(&key).map_or(Condition::IfAbsent, |old| Condition::IfMatch(old.revision));
            let value = bellwether_client::Value::Json(merged.value.to_string());
            let put = side.put(&key, value, &WriteOptions { condition, ..WriteOptions::default() }).await;
            if let Ok(revision) = put.map(|written| written.revision.unwrap_or_default()) {
                known.insert(key.clone(), Version { revision, ..merged.clone() });
            }
        }
    }
}

fn merge(here: Version, there: Version) -> Version {
    let at = here.at.max(there.at);
    if let (Some(mut counts), Some(others)) = (counter(&here.value), counter(&there.value)) {
        for (side, count) in others {
            let highest = counts.entry(side).or_default();
            *highest = count.max(*highest);
        }
        return Version { value: counts.into_iter().collect(), at, ..here };
    }
    if there.at >= here.at { there } else { here }
}

/// The value as a counter: an object that contains only numbers.
fn counter(value: &Value) -> Option<BTreeMap<String, u64>> {
    value.as_object()?.iter().map(|(side, count)| Some((side.clone(), count.as_u64()?))).collect()
}

#[derive(Deserialize)]
struct Entry {
    key: String,
    value: Value,
    revision: u64,
}

async fn read(side: &Client) -> Result<Vec<Entry>, Error> {
    #[derive(Deserialize)]
    struct Keys {
        keys: Vec<Entry>,
    }
    let reply = side.request(Method::GET, &format!("/v1/keys?prefix={PREFIX}"), String::new()).await?;
    Ok(serde_json::from_slice(&reply).map_or_else(|_| Vec::new(), |keys: Keys| keys.keys))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_plain_value_is_the_last_writer_s_and_a_counter_keeps_both() {
        let merged = |here: Value, there: Value| {
            let written = |value, at| Version { value, at, revision: 0 };
            merge(written(here, 1), written(there, 2)).value
        };
        assert_eq!(merged(json!("Alice"), json!("Bob")), json!("Bob"));
        assert_eq!(merged(json!({"a": 2, "b": 1}), json!({"b": 3})), json!({"a": 2, "b": 3}));
        assert_eq!(merged(json!({"a": 2}), json!({"a": "x"})), json!({"a": "x"}));
    }
}
