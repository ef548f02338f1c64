//! Uses a cluster of three nodes through the `etcd-client` crate while its leader is killed.
//!
//! `bellwether-parity with-cluster` starts this program with `ENDPOINTS` set, and carries out the requests on
//! its standard output: "kill the leader" sends SIGKILL to the leader and answers with a line, and "start it
//! again" starts this node again.
//!
//! The client acquires everything before the leader dies (keys, a watch, a lease, a lock, an election), and
//! all of it must exist afterwards. Calls may fail while a new leader is elected, and [`retry`] repeats those
//! that may be repeated.

mod after;
mod before;

use std::future::Future;
use std::time::Duration;

use anyhow::{Context, Result};
use etcd_client::{Client, ConnectOptions};
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::time::{Instant, sleep, timeout};

/// The time in which a cluster must recover from the loss of its leader.
const TIMEOUT: Duration = Duration::from_secs(30);
/// The time after which a call to a dead node is repeated.
const CALL: Duration = Duration::from_secs(3);
/// The pause between two attempts.
const PAUSE: Duration = Duration::from_millis(50);
/// Longer than the whole program runs, so a missing lease was lost and has not expired.
pub const TTL_SECONDS: i64 = 120;

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<()> {
    let endpoints = std::env::var("ENDPOINTS").context("ENDPOINTS is not set")?;
    let endpoints: Vec<&str> = endpoints.split(',').collect();
    let client = Client::connect(&endpoints, Some(ConnectOptions::new().with_timeout(CALL))).await?;
    // Streams and waits for a lock have no deadline, and stay with one node.
    let patient = Client::connect(&endpoints, None).await?;

    let held = before::take(&client, &patient).await?;
    ask("kill the leader").await?;
    after::check(&client, &patient, held).await?;
    ask("start it again").await?;
    after::everything_is_writable(&client).await?;
    passed("the leader came back");
    Ok(())
}

pub fn passed(what: &str) {
    println!("ok      {what}, with the Rust client");
}

/// Asks the harness to do something, and waits until it is done.
async fn ask(what: &str) -> Result<()> {
    println!("{what}");
    let mut answer = String::new();
    let read = BufReader::new(tokio::io::stdin()).read_line(&mut answer).await?;
    anyhow::ensure!(read > 0, "nobody did it: {what}");
    Ok(())
}

/// Repeats a call until it succeeds. Only for calls that may happen twice.
pub async fn retry<T, E, F>(what: &str, mut call: impl FnMut() -> F) -> Result<T>
where
    E: Into<anyhow::Error>,
    F: Future<Output = Result<T, E>>,
{
    let end = Instant::now() + TIMEOUT;
    loop {
        let error = match timeout(CALL, call()).await {
            Ok(Ok(done)) => return Ok(done),
            Ok(Err(error)) => error.into(),
            Err(_) => anyhow::anyhow!("no answer"),
        };
        if Instant::now() > end {
            return Err(error).with_context(|| what.to_owned());
        }
        sleep(PAUSE).await;
    }
}
