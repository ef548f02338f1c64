//! Campaigns: faults, repeated while clients write and read through every node.
//!
//! Each episode has a new cluster, a few rounds of faults, and a verdict: one order explains every read and
//! write (`bellwether-check`), no term had two leaders, and all nodes have the same data in the end.
//!
//! `.ci/run faults` runs one short episode of each kind. `TEST_CAMPAIGN_SECONDS=1800` continues with new
//! seeds for that long.

mod faults;
mod membership;
mod neighbour;
mod operator;

use std::time::{Duration, Instant};

use crate::support::{env_number, seed};

const CLIENTS: u32 = 6;

/// Runs one episode after another, each with its own seed. An episode returns the number of operations that
/// it has checked, or `None` if it cannot run on this machine. `test` is the end of the test's name.
async fn repeat(test: &str, episode: impl AsyncFn(u64) -> Option<usize>) {
    let length = Duration::from_secs(env_number("TEST_CAMPAIGN_SECONDS", 0));
    let first = seed();
    let (began, mut operations) = (Instant::now(), 0);
    for seed in first.. {
        println!("reproduce: TEST_SEED={seed} cargo test --workspace --test it {test} -- --ignored");
        let Some(checked) = episode(seed).await else { return };
        operations += checked;
        if began.elapsed() >= length {
            println!("{test}: seeds {first} to {seed}, {operations} operations checked");
            return;
        }
    }
}
