//! Remembers the last ten seconds of the node's counters, and measures how long its threads are kept waiting.
//!
//! Counters only grow, so they say nothing about the present. Once a second, a task copies them into a sample, and
//! the difference between two samples is the mean of that second. A latency is the median of these means. For
//! example, if a disk becomes slow under load, the few slow syncs outweigh the thousands of fast ones before them
//! after five seconds, but a single stall has no effect.

use std::collections::{BTreeMap, VecDeque};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::{Instant, sleep_until};

use super::SAMPLE_INTERVAL;
use super::outcomes::Outcomes;
use bellwether_base::env::process::{CpuLimit, Segments};
use bellwether_base::metrics::quantile::Buckets;
use bellwether_base::metrics::responses::Tally;
use bellwether_base::metrics::{Metrics, Timings, Total};
use bellwether_base::types::{LogIndex, MemberId, Term};
use bellwether_doctor::{Latency, Responses};
use bellwether_raft::Consensus;

/// Long enough to ignore a stall, and short enough that a finding follows its cause within seconds.
const WINDOW: Duration = Duration::from_secs(10);
/// The time between two timers whose delay is measured. Each wakes an idle thread.
const TIMER_INTERVAL: Duration = Duration::from_millis(200);

/// A delay that can make a ping look lost.
const LATE: Duration = Duration::from_millis(15);

/// The counters at one moment.
#[derive(Clone)]
pub(crate) struct Sample {
    pub at: Instant,
    pub term: Term,
    pub last_log: Option<LogIndex>,
    pub committed: Option<LogIndex>,
    pub writes: Total,
    pub reads: Total,
    pub failed: u64,
    pub timed_out: u64,
    pub responses: Tally,
    pub fsync: Total,
    pub core_delay: Total,
    pub serving_delay: Total,
    pub late_timers: u64,
    pub replication: BTreeMap<MemberId, Total>,
    pub cpu_limit: Option<CpuLimit>,
    pub segments: Option<Segments>,
}

#[derive(Default)]
pub(crate) struct Recent {
    /// The oldest comes first.
    samples: Mutex<VecDeque<Sample>>,
    pub(super) core: ThreadDelay,
    pub(super) serving: ThreadDelay,
}

/// Measures how late a thread runs a timer, whether its own work or other processes keep it waiting.
#[derive(Default)]
pub(crate) struct ThreadDelay {
    delays: Timings,
    late: AtomicU64,
    due: Mutex<Option<Instant>>,
}

impl ThreadDelay {
    /// Waits for one timer, and returns its delay.
    pub(crate) async fn measure(&self) -> Duration {
        let due = Instant::now() + TIMER_INTERVAL;
        *self.due.lock() = Some(due);
        sleep_until(due).await;
        self.delays.note(due.elapsed());
        self.late.fetch_add((due.elapsed() >= LATE).into(), Ordering::Relaxed);
        due.elapsed()
    }

    fn overdue(&self) -> Duration {
        self.due.lock().map_or(Duration::ZERO, |due| due.elapsed())
    }
}

impl Recent {
    /// The present counters, without those of the machine.
    pub(super) fn sample(&self, consensus: &Consensus, metrics: &Metrics, outcomes: &Outcomes) -> Sample {
        let view = consensus.view();
        let others = view.members.iter().filter(|member| member.id != consensus.me());
        let peers = others.filter_map(|member| consensus.peer(member.id));
        Sample {
            at: Instant::now(),
            term: view.term,
            last_log: view.last_log,
            committed: view.committed,
            writes: outcomes.writes.all.total(),
            reads: outcomes.reads.all.total(),
            failed: outcomes.failed.load(Ordering::Relaxed),
            timed_out: outcomes.timed_out.load(Ordering::Relaxed),
            responses: metrics.responses.tally(),
            fsync: Buckets::of([&metrics.log_fsync_seconds]).total(),
            core_delay: self.core.delays.total(),
            serving_delay: self.serving.delays.total(),
            late_timers: self.core.late.load(Ordering::Relaxed),
            replication: peers.map(|peer| (peer.id(), peer.metrics().replication.total())).collect(),
            cpu_limit: None,
            segments: None,
        }
    }

    pub(super) fn add(&self, sample: Sample) {
        let (at, mut samples) = (sample.at, self.samples.lock());
        samples.push_back(sample);
        while samples.get(1).is_some_and(|second| at - second.at >= WINDOW) {
            samples.pop_front();
        }
    }

    /// The recent latency of one counter. `None` means that it has counted nothing.
    pub(crate) fn latency(&self, counter: impl Fn(&Sample) -> Option<Total>) -> Option<Latency> {
        typical(&self.samples.lock().iter().filter_map(counter).collect::<Vec<_>>())
    }

    /// The usual wait for the core, or the present one if the core has not run for a whole second.
    pub(crate) fn core_delay_ms(&self) -> f64 {
        let usual = self.latency(|sample| Some(sample.core_delay)).map_or(0.0, |delay| delay.ms);
        let overdue = self.core.overdue();
        if overdue >= SAMPLE_INTERVAL { usual.max(overdue.as_secs_f64() * 1000.0) } else { usual }
    }

    /// The age of the oldest sample that meets the condition, or zero.
    pub(crate) fn age_ms(&self, condition: impl Fn(&Sample) -> bool) -> u64 {
        let samples = self.samples.lock();
        samples
            .iter()
            .find(|sample| condition(sample))
            .map_or(0, |sample| sample.at.elapsed().as_millis() as u64)
    }

    /// Compares the first sample of the window with the last one.
    fn change<T>(&self, compare: impl FnOnce(&Sample, &Sample) -> Option<T>) -> Option<T> {
        let samples = self.samples.lock();
        compare(samples.front()?, samples.back()?)
    }

    /// Whether the samples reach back so far.
    pub(super) fn covers(&self, span: Duration) -> bool {
        self.change(|first, last| Some(last.at - first.at)).is_some_and(|covered| covered >= span)
    }

    pub(crate) fn late_timers(&self) -> u64 {
        self.change(|first, last| Some(last.late_timers - first.late_timers)).unwrap_or(0)
    }

    pub(crate) fn timeouts(&self) -> u64 {
        self.change(|first, last| Some(last.timed_out - first.timed_out)).unwrap_or(0)
    }

    /// The responses of each second of the window that has begun within `span`. The oldest comes first.
    pub(crate) fn responses(&self, span: Duration) -> Vec<Responses> {
        let samples = self.samples.lock();
        let recent = samples.iter().filter(|sample| sample.at.elapsed() <= span);
        let tallies: Vec<Tally> = recent.map(|sample| sample.responses).collect();
        let seconds = tallies.windows(2).map(|pair| Responses {
            served: pair[1].served - pair[0].served,
            failed: pair[1].failed - pair[0].failed,
            rejected: pair[1].rejected - pair[0].rejected,
            client_errors: pair[1].client_errors - pair[0].client_errors,
            misdirected: pair[1].misdirected - pair[0].misdirected,
        });
        seconds.collect()
    }

    /// The CPU quota in cores, and the share of the window in which it ran out.
    pub(crate) fn throttling(&self) -> Option<(f64, f64)> {
        let samples = self.samples.lock();
        let last = samples.back()?;
        // The quota may have been set within the window.
        let (first, limit) = (samples.iter().find_map(|sample| sample.cpu_limit)?, last.cpu_limit?);
        // A share of less than the whole window would exaggerate the busy seconds after a start.
        let window = WINDOW.max(last.at - samples.front()?.at);
        Some((limit.cores, limit.throttled.saturating_sub(first.throttled).div_duration_f64(window).min(1.0)))
    }

    pub(crate) fn retransmitted_share(&self) -> Option<f64> {
        self.change(|first, last| {
            let (first, last) = first.segments.zip(last.segments)?;
            let sent = last.sent.checked_sub(first.sent).filter(|sent| *sent > 0)?;
            Some(last.retransmitted.saturating_sub(first.retransmitted) as f64 / sent as f64)
        })
    }
}

fn typical(totals: &[Total]) -> Option<Latency> {
    let mut means: Vec<f64> = totals.windows(2).filter_map(|pair| pair[1].mean_since(pair[0])).collect();
    means.sort_by(f64::total_cmp);
    let seconds = means.get(means.len().checked_sub(1)? / 2)?;
    let count = totals.last()?.count.saturating_sub(totals.first()?.count);
    Some(Latency { count, ms: (seconds * 1e6).round() / 1000.0 })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The latency after seconds with these numbers of operations and their mean times.
    fn after(seconds: &[(u64, f64)]) -> Option<f64> {
        let mut totals = vec![Total::default()];
        for (count, ms) in seconds {
            let last = totals[totals.len() - 1];
            totals.push(Total {
                count: last.count + count,
                seconds: last.seconds + *count as f64 * ms / 1000.0,
            });
        }
        typical(&totals).map(|latency| latency.ms)
    }

    #[test]
    fn a_lasting_change_counts_but_a_stall_does_not() {
        let (fast, slow, idle) = ((5000, 1.0), (2, 400.0), (0, 0.0));
        assert_eq!(after(&[fast, fast, slow, slow, slow]), Some(400.0));
        assert_eq!(after(&[(1, 1.0), idle, (1, 3000.0)]), Some(1.0));
        assert_eq!(after(&[idle, idle]), None);
    }
}
