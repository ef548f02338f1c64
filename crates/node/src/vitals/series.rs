//! The last hour of this node, for the charts of the web console. It is kept in memory only.

use std::collections::VecDeque;
use std::time::Duration;

use parking_lot::Mutex;
use schemars::JsonSchema;
use serde::Serialize;
use tokio::time::Instant;

use super::outcomes::Outcomes;
use super::recent::Sample;
use bellwether_base::metrics::Total;
use bellwether_store::StoreStats;

pub const POINT_SPAN: Duration = Duration::from_secs(10);
const RETENTION: Duration = Duration::from_secs(3600);

/// The figures of ten seconds. A latency is `null` if there was no such operation.
#[derive(Clone, Debug, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Point {
    /// The age of its end. Unlike a time of day, this does not depend on any clock being right.
    ago_seconds: u64,
    writes_per_second: f64,
    reads_per_second: f64,
    failures_per_second: f64,
    write_ms: Option<f64>,
    p99_write_ms: Option<f64>,
    worst_write_ms: Option<f64>,
    read_ms: Option<f64>,
    p99_read_ms: Option<f64>,
    worst_read_ms: Option<f64>,
    fsync_ms: Option<f64>,
    keys: u64,
    store_bytes: u64,
    resident_bytes: Option<u64>,
}

#[derive(Default)]
pub(crate) struct Series(Mutex<SeriesState>);

#[derive(Default)]
struct SeriesState {
    /// The sample with which the next point begins.
    start: Option<Sample>,
    /// The oldest comes first.
    points: VecDeque<(Instant, Point)>,
}

impl Series {
    /// Ends a point if it is due. `sizes` returns those of the store and of the process.
    pub(crate) fn note(
        &self,
        now: &Sample,
        outcomes: &Outcomes,
        sizes: impl FnOnce() -> (StoreStats, Option<u64>),
    ) {
        let mut state = self.0.lock();
        let start = state.start.get_or_insert_with(|| now.clone());
        if now.at - start.at < POINT_SPAN {
            return;
        }
        let start = std::mem::replace(start, now.clone());

        let rounded = |number: f64| (number * 100.0).round() / 100.0;
        let rate = |now_count: u64, start_count: u64| {
            rounded(now_count.saturating_sub(start_count) as f64 / (now.at - start.at).as_secs_f64())
        };
        let mean_ms =
            |now: Total, start: Total| now.mean_since(start).map(|seconds| rounded(seconds * 1000.0));
        let (write_ms, read_ms) = (mean_ms(now.writes, start.writes), mean_ms(now.reads, start.reads));
        let (p99_write_ms, worst_write_ms) = outcomes.writes.take_tail_ms().unzip();
        let (p99_read_ms, worst_read_ms) = outcomes.reads.take_tail_ms().unzip();
        // The first count lacks refusals before a session, and the second those within a stream.
        let failures = rate(now.failed, start.failed).max(rate(now.responses.failed, start.responses.failed));
        let failures = rounded(failures + rate(now.responses.misdirected, start.responses.misdirected));
        let (stats, resident_bytes) = sizes();
        let point = Point {
            ago_seconds: 0,
            writes_per_second: rate(now.writes.count, start.writes.count),
            reads_per_second: rate(now.reads.count, start.reads.count),
            failures_per_second: failures,
            write_ms,
            p99_write_ms,
            worst_write_ms,
            read_ms,
            p99_read_ms,
            worst_read_ms,
            fsync_ms: mean_ms(now.fsync, start.fsync),
            keys: stats.keys,
            store_bytes: stats.row_bytes,
            resident_bytes,
        };

        state.points.push_back((now.at, point));
        while state.points.front().is_some_and(|(at, _)| now.at - *at > RETENTION) {
            state.points.pop_front();
        }
    }

    pub(crate) fn points(&self) -> Vec<Point> {
        let with_age =
            |(at, point): &(Instant, Point)| Point { ago_seconds: at.elapsed().as_secs(), ..point.clone() };
        self.0.lock().points.iter().map(with_age).collect()
    }
}
