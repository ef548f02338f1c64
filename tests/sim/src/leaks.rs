//! The last check of a history: once everything is deleted and compacted, each node's memory holds no more than it
//! would after a restart.

use std::time::Duration;

use bellwether_store::testing::compare_settled_stores;
use bellwether_testkit::Request;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use crate::http::send;

const POLL_INTERVAL: Duration = Duration::from_millis(250);
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);
/// The lowest key in base64. As the end of a range, it stands for no end.
const ZERO_BYTE: &str = "AA==";

/// Runs after all other clients have ended, because their checks do not expect these deletions.
pub async fn check(nodes: usize, timeout: Duration) -> Result<(), String> {
    let deadline = Instant::now() + timeout;
    while let Err(why) = delete_everything().await {
        pause_before(deadline, &why).await?;
    }

    // The first node has applied the last compaction, and the others may only look settled.
    for node in 1..nodes {
        while let Err(why) = call(node, "range", json!({"key": ZERO_BYTE})).await {
            pause_before(deadline, &why).await?;
        }
    }
    while compare_settled_stores()? < nodes {
        pause_before(deadline, "a store has not finished its sweep").await?;
    }
    Ok(())
}

async fn pause_before(deadline: Instant, why: &str) -> Result<(), String> {
    sleep(POLL_INTERVAL).await;
    if Instant::now() < deadline { Ok(()) } else { Err(format!("cannot check for leaks: {why}")) }
}

/// The keys outlive one compaction, and their tombstones go with the next.
async fn delete_everything() -> Result<(), String> {
    compact().await?;
    call(0, "deleterange", json!({"key": ZERO_BYTE, "range_end": ZERO_BYTE})).await?;
    compact().await
}

async fn compact() -> Result<(), String> {
    // The tombstones of the newest revision would stay.
    let written = call(0, "put", json!({"key": ZERO_BYTE})).await?;
    call(0, "compaction", json!({"revision": written["header"]["revision"], "physical": true}))
        .await
        .map(drop)
}

async fn call(node: usize, method: &str, body: Value) -> Result<Value, String> {
    let request = Request::post(format!("/v3/kv/{method}"), body.to_string());
    let reply = send(node, request, RESPONSE_TIMEOUT).await.map_err(|why| format!("{method}: {why:?}"))?;
    if reply.status == 200 { Ok(reply.json()) } else { Err(format!("{method}: {}", reply.text())) }
}
