//! Counts what clients get: the latency of their successful requests, and the failures that are the cluster's fault.
//!
//! A request that waits by design, such as a read with `min_revision`, says nothing about the cluster. Neither does a
//! timeout that the client has set to a few milliseconds, nor a refusal during one failover.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;

use super::episodes::EpisodeLog;
use crate::requests::{Finished, Kind, Outcome};
use bellwether_base::error::{Error, Refusal};
use bellwether_base::metrics::Timings;

/// A request that takes this long is remembered, and so is a client that gives up after this time.
const SLOW: Duration = Duration::from_secs(1);
/// A shorter timeout says more about the client than about the cluster.
pub const FAIR_TIMEOUT: Duration = Duration::from_millis(500);

#[derive(Default)]
pub(crate) struct Latencies {
    pub all: Timings,
    worst_us: AtomicU64,
    buckets: Buckets,
}

/// Each doubling of the latency has this many buckets, so a percentile is at most an eighth too high.
const STEPS: u64 = 8;
/// The last bucket ends at more than an hour.
const BUCKETS: usize = 32 * STEPS as usize;

/// The number of requests by their latency in microseconds.
struct Buckets([AtomicU64; BUCKETS]);

impl Default for Buckets {
    fn default() -> Self {
        Self([const { AtomicU64::new(0) }; BUCKETS])
    }
}

impl Buckets {
    fn note(&self, micros: u64) {
        // The highest four bits choose the bucket, as in an HDR histogram.
        let shift = u64::from(micros.max(STEPS).ilog2() - STEPS.ilog2());
        let bucket = (shift * STEPS + (micros >> shift)) as usize;
        self.0[bucket.min(BUCKETS - 1)].fetch_add(1, Ordering::Relaxed);
    }

    /// The end of the bucket that has the 99th percentile. Empties all buckets.
    fn take_p99_us(&self) -> Option<u64> {
        let counts = self.0.each_ref().map(|count| count.swap(0, Ordering::Relaxed));
        let (allowed, mut slower) = (counts.iter().sum::<u64>() / 100, 0);
        let bucket = counts.iter().rposition(|count| {
            slower += count;
            slower > allowed
        })? as u64;
        let shift = (bucket / STEPS).saturating_sub(1);
        Some((bucket - shift * STEPS + 1) << shift)
    }
}

impl Latencies {
    fn note(&self, time: Duration) {
        self.all.note(time);
        // Reading first keeps the cache line shared among the serving threads.
        let micros = time.as_micros() as u64;
        self.buckets.note(micros);
        if micros > self.worst_us.load(Ordering::Relaxed) {
            self.worst_us.fetch_max(micros, Ordering::Relaxed);
        }
    }

    /// The 99th percentile and the longest of the latencies since the last call, in milliseconds.
    pub(crate) fn take_tail_ms(&self) -> Option<(f64, f64)> {
        let worst_us = self.worst_us.swap(0, Ordering::Relaxed);
        let p99_us = self.buckets.take_p99_us()?.min(worst_us);
        Some((p99_us as f64 / 1000.0, worst_us as f64 / 1000.0))
    }
}

#[derive(Default)]
pub(crate) struct Outcomes {
    pub writes: Latencies,
    pub reads: Latencies,
    pub slow: EpisodeLog,
    pub failures: EpisodeLog,
    pub last_failure: Mutex<Option<String>>,
    /// The refusals of protected mode.
    pub kept_out: EpisodeLog,
    /// Since the start. The timeouts are among the failures.
    pub failed: AtomicU64,
    pub timed_out: AtomicU64,
}

impl Outcomes {
    /// `is_leaderless` tells whether this node has known no leader for longer than an election takes.
    pub(crate) fn note(&self, finished: &Finished<'_>, is_leaderless: impl Fn() -> bool) {
        let request = finished.request;
        if request.waits || finished.address.is_none() {
            return;
        }
        // A range lasts as long as its client takes to read it.
        let ended = request.waited.filter(|_| request.operation == "range").unwrap_or(finished.ended);
        let time = ended - request.began;

        let timed_out = match finished.outcome {
            Outcome::Failed(Error::Unknown { .. } | Error::ReadTimeout { .. }) if time >= FAIR_TIMEOUT => {
                true
            }
            Outcome::Abandoned if time >= SLOW => true,
            Outcome::Failed(Error::NoQuorum { .. } | Error::NotLeader { leader: None, .. })
                if is_leaderless() =>
            {
                false
            }
            Outcome::Failed(
                Error::Overloaded { .. }
                | Error::DiskFull
                | Error::StateDiffers { .. }
                | Error::Failed { .. }
                | Error::Refused(Refusal::Alarm(_)),
            ) => false,
            Outcome::Failed(_) | Outcome::Abandoned => return,
            Outcome::Done | Outcome::Applied(_) | Outcome::Replayed(_) | Outcome::Accepted => {
                return self.note_success(request.kind, time);
            }
        };
        self.failed.fetch_add(1, Ordering::Relaxed);
        self.timed_out.fetch_add(timed_out.into(), Ordering::Relaxed);
        self.failures.note(time);
        *self.last_failure.lock() = finished.reason();
    }

    fn note_success(&self, kind: Kind, time: Duration) {
        match kind {
            Kind::Write | Kind::Renewal => self.writes.note(time),
            Kind::Read | Kind::Access => self.reads.note(time),
        }
        if time >= SLOW {
            self.slow.note(time);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_99th_percentile_leaves_out_the_slowest_hundredth() {
        let latencies = Latencies::default();
        for unit_us in [1, 37, 50_000] {
            (1..=1000).for_each(|number| latencies.note(Duration::from_micros(number * unit_us)));
            latencies.note(Duration::from_secs(100));
            let (p99_ms, worst_ms) = latencies.take_tail_ms().expect("there were requests");
            let ratio = p99_ms * 1000.0 / (991 * unit_us) as f64;
            assert!((1.0..1.13).contains(&ratio) && worst_ms == 100_000.0, "{unit_us}: {p99_ms}");
        }
        assert_eq!(latencies.take_tail_ms(), None);
    }
}
