//! Measures this node's health, for the facts that `bellwether_doctor` evaluates.
//!
//! Each part answers one question, over its own span of time:
//!
//! - `probe`: can the cluster commit and confirm a read *now*?
//! - `applying`: does this node still get what the cluster commits? Only this part changes what the node does.
//! - `outcomes`: what did clients get?
//! - `recent`: what were the usual latencies of the last ten seconds?
//! - `episodes`: which rare events of the last five minutes would those medians hide?
//! - `incidents`: which crashes and elections were there in the last ten minutes, even before a restart?
//! - `series`: how did the last hour look, for the charts of the web console?
//! - `timeline`: which elections, restarts and changes of the membership were there?

pub(crate) mod applying;
mod episodes;
mod incidents;
mod outcomes;
mod probe;
mod recent;
mod series;
mod timeline;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use crate::membership::boots::register::Registration;
use bellwether_base::env::fenced_disk::FencedDisk;
use bellwether_base::env::{Workers, World, process};
use bellwether_base::metrics::Metrics;
use bellwether_base::types::{MemberId, Term};
use bellwether_doctor::StatefulSet;
use bellwether_raft::Consensus;

use self::episodes::EpisodeLog;
use self::incidents::Incidents;
use self::outcomes::Outcomes;
use self::probe::Prober;
use self::recent::{Recent, Sample};
use self::series::Series;
use self::timeline::Timeline;

pub use self::outcomes::FAIR_TIMEOUT;
pub use self::series::{POINT_SPAN, Point};
pub use self::timeline::ClusterEvent;
pub(crate) use self::timeline::ClusterEventKind;

/// A disk or a thread that takes this long has stalled: it is longer than the default election timeout.
const STALL: Duration = Duration::from_millis(500);
const SAMPLE_INTERVAL: Duration = Duration::from_secs(1);

pub(crate) struct Vitals {
    pub recent: Recent,
    pub outcomes: Outcomes,
    pub incidents: Incidents,
    pub series: Series,
    pub timeline: Timeline,
    pub prober: Prober,
    pub fsync_stalls: EpisodeLog,
    pub pauses: EpisodeLog,
    pub disk: Arc<FencedDisk>,
    pub stateful_set: Mutex<Option<StatefulSet>>,
    /// For each member, the number of its last known boot, and the times of those that this node has seen.
    starts: Mutex<BTreeMap<MemberId, (u64, EpisodeLog)>>,
    /// The time since which this node has known its present leader.
    leader_since: Mutex<Option<Instant>>,
    was_repaired: AtomicBool,
    has_crashed: AtomicBool,
    /// A simulated node must not look at the real machine.
    is_real: bool,
}

impl Vitals {
    pub(crate) fn new(world: &World, disk: Arc<FencedDisk>) -> Self {
        Self {
            recent: Recent::default(),
            outcomes: Outcomes::default(),
            incidents: Incidents::load(world),
            series: Series::default(),
            timeline: Timeline::default(),
            prober: Prober::default(),
            fsync_stalls: EpisodeLog::default(),
            pauses: EpisodeLog::default(),
            disk,
            stateful_set: Mutex::default(),
            starts: Mutex::default(),
            leader_since: Mutex::default(),
            was_repaired: AtomicBool::new(false),
            has_crashed: AtomicBool::new(false),
            is_real: matches!(world.workers, Workers::Threads),
        }
    }

    /// The number of times that a member has restarted in the last 30 seconds.
    pub(crate) fn restarts_of(&self, member: MemberId) -> u64 {
        let starts = self.starts.lock();
        starts.get(&member).and_then(|(_, seen)| seen.summary()).map_or(0, |seen| seen.recent)
    }

    /// Notes that this boot has replaced a corrupt database.
    pub(crate) fn note_repair(&self) {
        self.was_repaired.store(true, Ordering::Relaxed);
    }

    /// Notes a crash, unless this node has stopped on purpose to repair its database.
    pub(crate) fn note_unclean_start(&self) {
        if !self.was_repaired.load(Ordering::Relaxed) {
            self.has_crashed.store(true, Ordering::Relaxed);
            self.incidents.note_crash();
        }
    }

    pub(crate) fn leader_known_for(&self) -> Option<Duration> {
        self.leader_since.lock().map(|since| since.elapsed())
    }

    /// Must run on the core.
    pub(crate) async fn watch_core(self: Arc<Self>) {
        loop {
            let delay = self.recent.core.measure().await;
            if delay >= STALL {
                self.pauses.note(delay);
            }
        }
    }

    /// Must run on a serving thread, which stands for all of them.
    pub(crate) async fn run_sampler(self: Arc<Self>, registration: Arc<Registration>, metrics: Arc<Metrics>) {
        let Registration { consensus, log, store, boots, .. } = &*registration;
        let (mut awake_since, mut stall, mut led_term) = (Instant::now(), Duration::ZERO, None);
        let has_crashed = self.has_crashed.load(Ordering::Relaxed);
        let start = if has_crashed { ClusterEventKind::Crashed } else { ClusterEventKind::Started };
        self.timeline.note(start, consensus.options().name.as_str());
        loop {
            metrics.clients.tick();
            self.timeline.update(consensus);
            let sample = self.sample(consensus, &metrics);
            self.series.note(&sample, &self.outcomes, || {
                (store.stats(), self.is_real.then(process::resident_bytes).flatten())
            });
            self.recent.add(sample);
            boots
                .all()
                .into_iter()
                .for_each(|(member, last)| self.note_boot(consensus, member, last.run.starts));

            let next = Instant::now() + SAMPLE_INTERVAL;
            while Instant::now() < next {
                // While the whole process is paused, every write seems to stall.
                if self.recent.serving.measure().await >= STALL / 2 {
                    awake_since = Instant::now();
                }
                let before = std::mem::replace(&mut stall, log.stalled_for().min(awake_since.elapsed()));
                if stall < before && before >= STALL {
                    self.fsync_stalls.note(before);
                }
                self.note_election(consensus, &mut led_term);
            }
        }
    }

    fn sample(&self, consensus: &Consensus, metrics: &Metrics) -> Sample {
        let machine = self.is_real.then(|| (process::cpu_limit(), process::tcp_segments()));
        let (cpu_limit, segments) = machine.unwrap_or_default();
        Sample { cpu_limit, segments, ..self.recent.sample(consensus, metrics, &self.outcomes) }
    }

    fn note_boot(&self, consensus: &Consensus, member: MemberId, number: u64) {
        let mut starts = self.starts.lock();
        let (known, seen) = starts.entry(member).or_insert_with(|| (number, EpisodeLog::default()));
        // After its own boot, this node first learns of the boots that it has missed.
        if std::mem::replace(known, number) < number && self.recent.covers(2 * SAMPLE_INTERVAL) {
            seen.note(Duration::ZERO);
            if let Some(started) = consensus.view().member(member).filter(|_| member != consensus.me()) {
                self.timeline.note(ClusterEventKind::Started, started.name.as_str());
            }
        }
    }

    /// `led_term` is the last term in which this boot has known a leader.
    fn note_election(&self, consensus: &Consensus, led_term: &mut Option<Term>) {
        let summary = consensus.summary();
        let before = summary.leader.as_ref().and_then(|_| led_term.replace(summary.term));

        let mut leader_since = self.leader_since.lock();
        let unchanged = leader_since.filter(|_| before == Some(summary.term));
        *leader_since = summary.leader.map(|_| unchanged.unwrap_or_else(Instant::now));
        drop(leader_since);

        let is_unplanned =
            before.is_some_and(|before| before < summary.term && !consensus.was_transferred(before));
        // Only voters hear of a transfer.
        if is_unplanned && consensus.view().member(consensus.me()).is_some_and(|me| me.voter) {
            self.incidents.note_election(summary.term);
        }
    }
}
