//! Logs requests that took longer than `SLOW_REQUEST_MS`, with the stages in which they spent their time.
//!
//! When a disk stalls, every request is slow. So only the first few of a period get a line, and one more line counts
//! the others.

use std::collections::VecDeque;
use std::time::Duration;

use parking_lot::Mutex;
use schemars::JsonSchema;
use serde::Serialize;
use tokio::time::{Instant, MissedTickBehavior};

use super::text::escaped;
use super::{Finished, Kind};

/// The log target of these lines, at level warn.
pub const TARGET: &str = "bellwether::slow";

/// Five lines show a pattern, and leave other lines visible.
const LINES_PER_PERIOD: u64 = 5;
const PERIOD: Duration = Duration::from_secs(10);

/// The logged requests that the web console shows.
const MAX_RECENT_REQUESTS: usize = 20;

#[derive(Clone, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct SlowRequest {
    ago_seconds: u64,
    operation: &'static str,
    ms: u64,
    key: Option<String>,
    client: Option<String>,
    user: Option<String>,
    outcome: &'static str,
}

/// The slow requests of the current period.
#[derive(Default)]
struct Period {
    requests: u64,
    slowest_left_out: Duration,
}

pub(crate) struct SlowLog {
    /// Zero turns the log off.
    threshold: Duration,
    period: Mutex<Period>,
    /// With the time of their end, the newest first.
    latest: Mutex<VecDeque<(Instant, SlowRequest)>>,
}

impl SlowLog {
    pub(crate) fn new(threshold: Duration) -> Self {
        Self { threshold, period: Mutex::default(), latest: Mutex::default() }
    }

    pub(crate) fn note(&self, finished: &Finished<'_>) {
        let duration = finished.duration();
        if duration < self.threshold || self.threshold.is_zero() || finished.request.waits {
            return;
        }

        let mut period = self.period.lock();
        period.requests += 1;
        if period.requests > LINES_PER_PERIOD {
            period.slowest_left_out = period.slowest_left_out.max(duration);
            return;
        }
        drop(period);
        log(finished);

        let request = SlowRequest {
            ago_seconds: 0,
            operation: finished.request.operation,
            ms: ms(duration),
            key: finished.request.key.map(|key| key.text()),
            client: finished.address.map(|address| address.ip().to_string()),
            user: finished.user.map(str::to_owned),
            outcome: finished.verdict(),
        };
        let mut latest = self.latest.lock();
        latest.truncate(MAX_RECENT_REQUESTS - 1);
        latest.push_front((finished.ended, request));
    }

    pub(crate) fn latest(&self) -> Vec<SlowRequest> {
        let with_age = |(ended, request): &(Instant, SlowRequest)| SlowRequest {
            ago_seconds: ended.elapsed().as_secs(),
            ..request.clone()
        };
        self.latest.lock().iter().map(with_age).collect()
    }

    pub(crate) async fn run(&self) {
        let mut ticks = tokio::time::interval_at(Instant::now() + PERIOD, PERIOD);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            ticks.tick().await;
            self.report();
        }
    }

    /// Ends the period, and says how many requests got no line.
    pub(crate) fn report(&self) {
        let Period { requests, slowest_left_out } = std::mem::take(&mut *self.period.lock());
        if requests > LINES_PER_PERIOD {
            let (left_out, slowest_ms) = (requests - LINES_PER_PERIOD, ms(slowest_left_out));
            tracing::warn!(target: TARGET, left_out, slowest_ms, "More slow requests were not logged");
        }
    }
}

fn log(finished: &Finished<'_>) {
    let request = finished.request;
    // A request that failed in its first stage, or got no response, has only a reason.
    let stages = request.waited.map(|waited| (ms(waited - request.began), ms(finished.ended - waited)));
    let is_write = matches!(request.kind, Kind::Write | Kind::Renewal);
    let (queue_ms, commit_ms) = stages.filter(|_| is_write).unzip();
    let (wait_ms, read_ms) = stages.filter(|_| !is_write).unzip();

    // The key comes last, because it may contain spaces and text that looks like another field.
    tracing::warn!(
        target: TARGET,
        operation = request.operation,
        ms = ms(finished.duration()),
        queue_ms,
        commit_ms,
        wait_ms,
        read_ms,
        client = finished.address.map(tracing::field::display),
        user = finished.user.map(|user| escaped(user.as_bytes())).as_deref(),
        outcome = finished.verdict(),
        reason = finished.reason(),
        key = request.key.map(|key| key.text()),
        "Slow request"
    );
}

fn ms(duration: Duration) -> u64 {
    duration.as_millis() as u64
}
