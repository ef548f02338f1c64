//! Shared helpers for the commands that follow changes for a long time.

use std::time::Duration;

use bellwether_client::internal::{jittered, should_retry};
use bellwether_client::{Client, Error};
use tokio::time::Instant;

use crate::cli::connect::endpoints;
use crate::cli::ui::output;

/// A command reports that it is stale if no node has responded for this long. It is longer than an election.
pub(crate) const STALE_AFTER: Duration = Duration::from_secs(3);
/// The time between two notes about one outage.
const REPORT_INTERVAL: Duration = Duration::from_secs(30);
/// Keys that change constantly delay the work by at most this many debounce periods.
const MAX_DEBOUNCES: u32 = 10;
/// The pause between two attempts to reach a cluster that is not up yet.
const START_RETRY_INTERVAL: Duration = Duration::from_millis(500);
/// The pause before the next attempt, when no node responds.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// The pause after an error that lasts until somebody corrects it, such as a refused login.
const REFUSAL_INTERVAL: Duration = Duration::from_secs(10);

#[derive(Clone, Copy, Debug, clap::Args)]
pub(crate) struct StartArgs {
    /// If the cluster is not up yet, wait for it instead of failing
    #[arg(long)]
    pub wait_for_cluster: bool,
}

impl StartArgs {
    /// Makes the first call of a command, which must be harmless to repeat.
    pub(crate) async fn begin<T>(self, call: impl AsyncFnMut() -> Result<T, Error>) -> Result<T, Error> {
        self.begin_by(None, call).await
    }

    pub(crate) async fn begin_by<T>(
        self,
        deadline: Option<Instant>,
        mut call: impl AsyncFnMut() -> Result<T, Error>,
    ) -> Result<T, Error> {
        let mut outage = Outage::default();
        loop {
            let result = call().await;
            let may_wait = self.wait_for_cluster && deadline.is_none_or(|deadline| Instant::now() < deadline);
            match result {
                Err(error) if may_wait && error.is_temporary() => {
                    outage.note_with(&error, "waiting for the cluster")
                }
                Ok(begun) if outage.0.is_some() => {
                    output::note("the cluster is up");
                    return Ok(begun);
                }
                result => return result,
            }
            tokio::time::sleep(jittered(START_RETRY_INTERVAL)).await;
        }
    }
}

#[derive(Debug, clap::Args)]
pub(crate) struct DebounceArgs {
    /// After a change, wait until there has been none for this long, such as 2s, but at most ten times as long. Then
    /// act once for all of them
    #[arg(long, value_name = "TIME", value_parser = endpoints::duration)]
    debounce: Option<Duration>,
}

impl DebounceArgs {
    pub(crate) const NONE: Self = Self { debounce: None };

    pub(crate) fn is_set(&self) -> bool {
        self.debounce.is_some()
    }

    /// Starts the debounce period, after a first change.
    pub(crate) fn begin(&self) -> Option<Debounce> {
        self.debounce.map(|quiet| Debounce { quiet, latest: Instant::now() + quiet * MAX_DEBOUNCES })
    }
}

pub(crate) struct Debounce {
    quiet: Duration,
    latest: Instant,
}

impl Debounce {
    /// Returns the next change, or `None` if it is time to act.
    pub(crate) async fn more<T>(&self, change: impl Future<Output = T>) -> Option<T> {
        // A timeout alone would never end if there were always a change.
        let left = self.latest.checked_duration_since(Instant::now())?;
        tokio::time::timeout(left.min(self.quiet), change).await.ok()
    }
}

/// Waits before a request is repeated that must succeed in the end.
pub(crate) async fn pause_after(client: &Client, error: &Error) {
    let pause = if should_retry(client, error) { RETRY_INTERVAL } else { REFUSAL_INTERVAL };
    tokio::time::sleep(jittered(pause)).await;
}

/// Reports transient errors, without flooding the log.
#[derive(Default)]
pub(crate) struct Outage(Option<Instant>);

impl Outage {
    pub(crate) fn note(&mut self, error: &Error) {
        self.note_with(error, "the watch goes on when a node answers");
    }

    pub(crate) fn note_with(&mut self, error: &Error, outlook: &str) {
        if self.0.is_none_or(|noted| noted.elapsed() >= REPORT_INTERVAL) {
            output::note(format_args!("{error}; {outlook}"));
            self.0 = Some(Instant::now());
        }
    }
}
