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
const FAIR_TIMEOUT: Duration = Duration::from_millis(500);

#[derive(Default)]
pub struct Latencies {
    pub all: Timings,
    worst_us: AtomicU64,
}

impl Latencies {
    fn note(&self, time: Duration) {
        self.all.note(time);
        // Reading first keeps the cache line shared among the serving threads.
        let micros = time.as_micros() as u64;
        if micros > self.worst_us.load(Ordering::Relaxed) {
            self.worst_us.fetch_max(micros, Ordering::Relaxed);
        }
    }

    /// The longest latency since the last call.
    pub fn take_worst_ms(&self) -> f64 {
        self.worst_us.swap(0, Ordering::Relaxed) as f64 / 1000.0
    }
}

#[derive(Default)]
pub struct Outcomes {
    pub writes: Latencies,
    pub reads: Latencies,
    pub slow: EpisodeLog,
    pub failures: EpisodeLog,
    pub last_failure: Mutex<Option<String>>,
    /// Since the start. The timeouts are among the failures.
    pub failed: AtomicU64,
    pub timed_out: AtomicU64,
}

impl Outcomes {
    /// `is_leaderless` tells whether this node has known no leader for longer than an election takes.
    pub fn note(&self, finished: &Finished<'_>, is_leaderless: impl Fn() -> bool) {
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
