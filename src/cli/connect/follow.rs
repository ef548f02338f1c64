//! Shared helpers for the commands that follow changes for a long time.

use std::time::Duration;

use bellwether_client::Error;
use tokio::time::Instant;

use crate::cli::connect::endpoints;
use crate::cli::ui::output;

/// A command reports that it is stale if no node has responded for this long. It is longer than an election.
pub const STALE_AFTER: Duration = Duration::from_secs(3);
/// The time between two notes about one outage.
const REPORT_INTERVAL: Duration = Duration::from_secs(30);
/// Keys that change constantly delay the work by at most this many debounce periods.
const MAX_DEBOUNCES: u32 = 10;

#[derive(Debug, clap::Args)]
pub struct DebounceArgs {
    /// After a change, wait until there has been none for this long, such as 2s, but at most ten times as long. Then
    /// act once for all of them
    #[arg(long, value_name = "TIME", value_parser = endpoints::duration)]
    debounce: Option<Duration>,
}

impl DebounceArgs {
    pub fn is_set(&self) -> bool {
        self.debounce.is_some()
    }

    /// Starts the debounce period, after a first change.
    pub fn begin(&self) -> Option<Debounce> {
        self.debounce.map(|quiet| Debounce { quiet, latest: Instant::now() + quiet * MAX_DEBOUNCES })
    }
}

pub struct Debounce {
    quiet: Duration,
    latest: Instant,
}

impl Debounce {
    /// Returns the next change, or `None` if it is time to act.
    pub async fn more<T>(&self, change: impl Future<Output = T>) -> Option<T> {
        // A timeout alone would never end if there were always a change.
        let left = self.latest.checked_duration_since(Instant::now())?;
        tokio::time::timeout(left.min(self.quiet), change).await.ok()
    }
}

/// Reports transient errors, without flooding the log.
#[derive(Default)]
pub struct Outage(Option<Instant>);

impl Outage {
    pub fn note(&mut self, error: &Error) {
        if self.0.is_none_or(|noted| noted.elapsed() >= REPORT_INTERVAL) {
            output::note(format_args!("{error}; the watch goes on when a node answers"));
            self.0 = Some(Instant::now());
        }
    }
}
