//! Checks that a connected majority commits within a bound.
//!
//! The plan names the moments from which a majority is up and connected. From each of them on, a writer for every
//! node tries one key again and again. The ordinary clients cannot tell, because they may all be waiting for a
//! node that is cut off.

use std::time::Duration;

use bellwether_testkit::Request;
use http::Method;
use tokio::task::JoinSet;

use crate::http::send;
use crate::trace;

/// The interval between retries of a failed write.
const RETRY_INTERVAL: Duration = Duration::from_millis(20);

/// A requirement of the plan: a write that begins at `from` or later is committed `within` this time.
#[derive(Clone, Copy, Debug)]
pub struct Commits {
    pub from: Duration,
    pub within: Duration,
    /// The time that one attempt may take. A write that waits for a lost leader must not hide the next leader.
    pub attempt: Duration,
}

pub async fn check(Commits { from, within, attempt }: Commits, nodes: usize) -> Result<(), String> {
    tokio::time::sleep(from).await;
    let began = tokio::time::Instant::now();
    let mut writers: JoinSet<()> = (0..nodes).map(|node| write_until_committed(node, attempt)).collect();
    match tokio::time::timeout(within, writers.join_next()).await {
        Ok(_) => {
            trace::event(|| format!("a majority commits after {:?} of {within:?}", began.elapsed()));
            Ok(())
        }
        Err(_) => Err(format!("a connected majority committed nothing from {from:?} on for {within:?}")),
    }
}

async fn write_until_committed(node: usize, attempt: Duration) {
    let target = format!("/key/alive?timeout={}ms", attempt.as_millis());
    let write = Request::new(Method::PUT, target).body("1");
    while !send(node, write.clone(), attempt).await.is_ok_and(|reply| reply.status == 200) {
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
}
