//! Remembers the last ten seconds of the node's counters, and measures how long its threads are kept waiting.
//!
//! Counters only grow, so they say nothing about the present. Once a second, a task copies them into a sample, and
//! the difference between two samples is the mean of that second. A latency is the median of these means. For
//! example, if a disk becomes slow under load, the few slow syncs outweigh the thousands of fast ones before them
//! after five seconds, but a single stall has no effect.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::{Instant, sleep_until};

use bellwether_base::metrics::quantile::Buckets;
use bellwether_base::metrics::requests::{READS, WRITES};
use bellwether_base::metrics::{Metrics, Timings, Total};
use bellwether_base::types::{LogIndex, MemberId, Term};
use bellwether_doctor::Latency;
use bellwether_raft::Consensus;

const SAMPLE_PAUSE: Duration = Duration::from_secs(1);
/// Long enough to ignore a stall, and short enough that a finding follows its cause within seconds.
const WINDOW: Duration = Duration::from_secs(10);
/// Elections are rare, so they are counted for longer.
const ELECTION_WINDOW: Duration = Duration::from_secs(600);
/// The time between two timers whose delay is measured. Each wakes an idle thread.
const PROBE_PAUSE: Duration = Duration::from_millis(200);

/// The counters at one moment.
pub struct Sample {
    at: Instant,
    pub term: Term,
    pub last_log: Option<LogIndex>,
    pub committed: Option<LogIndex>,
    pub writes: Total,
    pub reads: Total,
    timeouts: u64,
    pub fsync: Total,
    pub core_delay: Total,
    pub serving_delay: Total,
    pub replication: BTreeMap<MemberId, Total>,
}

#[derive(Default)]
pub struct Recent {
    /// The oldest comes first.
    samples: Mutex<VecDeque<Sample>>,
    /// The times at which terms with a leader were first seen. The oldest is the one in which
    /// [`ELECTION_WINDOW`] began.
    terms: Mutex<VecDeque<(Instant, Term)>>,
    core: Probe,
    serving: Probe,
}

/// Measures how late a thread runs a timer, whether its own work or other processes keep it waiting.
#[derive(Default)]
struct Probe {
    delays: Timings,
    due: Mutex<Option<Instant>>,
}

impl Probe {
    async fn measure(&self) {
        let due = Instant::now() + PROBE_PAUSE;
        *self.due.lock() = Some(due);
        sleep_until(due).await;
        self.delays.note(due.elapsed());
    }

    fn overdue(&self) -> Duration {
        self.due.lock().map_or(Duration::ZERO, |due| due.elapsed())
    }
}

impl Recent {
    /// Must run on the core.
    pub async fn probe_core(self: Arc<Self>) {
        loop {
            self.core.measure().await;
        }
    }

    /// Must run on a serving thread, which stands for all of them.
    pub async fn keep_sampling(self: Arc<Self>, consensus: Consensus, metrics: Arc<Metrics>) {
        loop {
            self.sample(&consensus, &metrics);
            let next = Instant::now() + SAMPLE_PAUSE;
            while Instant::now() < next {
                self.serving.measure().await;
            }
        }
    }

    fn sample(&self, consensus: &Consensus, metrics: &Metrics) {
        let (at, view) = (Instant::now(), consensus.view());
        let others = view.members.iter().filter(|member| member.id != consensus.me());
        let peers = others.filter_map(|member| consensus.peer(member.id));
        let sample = Sample {
            at,
            term: view.term,
            last_log: view.last_log,
            committed: view.committed,
            writes: metrics.succeeded(WRITES).total(),
            reads: metrics.succeeded(READS).total(),
            timeouts: metrics.request_timeouts.get(),
            fsync: Buckets::of([&metrics.log_fsync_seconds]).total(),
            core_delay: self.core.delays.total(),
            serving_delay: self.serving.delays.total(),
            replication: peers.map(|peer| (peer.id(), peer.metrics().replication.total())).collect(),
        };
        let mut samples = self.samples.lock();
        samples.push_back(sample);
        while samples.get(1).is_some_and(|second| at - second.at >= WINDOW) {
            samples.pop_front();
        }

        let mut terms = self.terms.lock();
        if view.leader.is_some() && terms.back().is_none_or(|(_, term)| *term != view.term) {
            terms.push_back((at, view.term));
        }
        while terms.get(1).is_some_and(|(second, _)| at - *second >= ELECTION_WINDOW) {
            terms.pop_front();
        }
    }

    /// The recent latency of one counter. `None` means that it has counted nothing.
    pub fn latency(&self, counter: impl Fn(&Sample) -> Option<Total>) -> Option<Latency> {
        typical(&self.samples.lock().iter().filter_map(counter).collect::<Vec<_>>())
    }

    /// The usual wait for the core, or the present one if the core has not run for a whole second.
    pub fn core_delay_ms(&self) -> f64 {
        let usual = self.latency(|sample| Some(sample.core_delay)).map_or(0.0, |delay| delay.ms);
        let overdue = self.core.overdue();
        if overdue >= SAMPLE_PAUSE { usual.max(overdue.as_secs_f64() * 1000.0) } else { usual }
    }

    /// The age of the oldest sample that meets the condition, or zero.
    pub fn age_ms(&self, condition: impl Fn(&Sample) -> bool) -> u64 {
        let samples = self.samples.lock();
        samples
            .iter()
            .find(|sample| condition(sample))
            .map_or(0, |sample| sample.at.elapsed().as_millis() as u64)
    }

    pub fn timeouts(&self) -> u64 {
        let samples = self.samples.lock();
        samples.front().zip(samples.back()).map_or(0, |(first, last)| last.timeouts - first.timeouts)
    }

    pub fn elections(&self) -> u64 {
        let terms = self.terms.lock();
        terms.front().zip(terms.back()).map_or(0, |((_, first), (_, last))| last.saturating_sub(*first))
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
