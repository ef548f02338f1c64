//! Periodically reads the whole database, slowly, to find corruption while other members still have intact data.

use std::time::Duration;

use bellwether_base::env::Workers;
use bellwether_base::env::planted::{Bug, is_planted};
use bellwether_store::Store;

/// A few percent of what the smallest cloud volumes deliver. A database of 10 GB takes 40 minutes.
const BYTES_PER_SECOND: f64 = 4.0 * 1024.0 * 1024.0;

/// Runs until the store has found corruption. `interval` is the time between two passes, and zero means no passes.
pub(crate) async fn run(store: Store, workers: Workers, interval: Duration) {
    if interval.is_zero() || is_planted(Bug::NeverScrubbed) {
        return;
    }
    while store.corruption_found().is_none() {
        tokio::time::sleep(interval).await;

        let mut scrub = store.scrub();
        let steps = workers.steps("scrub", move || scrub.step());
        // The store records corruption itself. Any other error means that there is no thread now, and the next pass
        // will do.
        while let Ok(Ok(Some(bytes))) = steps.next().await {
            tokio::time::sleep(Duration::from_secs_f64(bytes as f64 / BYTES_PER_SECOND)).await;
        }
    }
}
