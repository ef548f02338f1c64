//! The driver of a node looks at the cluster, asks the policy, and acts.

use std::sync::Arc;
use std::time::Duration;

use rand::RngExt;
use tokio::time::Instant;

use bellwether_base::env::random;
use bellwether_base::metrics::Metrics;
use bellwether_base::types::{ElectionPolicy, MemberId, Term};
use bellwether_wal::Vote;

use super::super::Consensus;
use super::super::timing::Timing;
use super::super::view::View;
use super::election_time::election_time;
use super::{Decision, ElectionView, Fitness, Voter, decide, policy, ranked};

/// The pause after a transfer that failed. It doubles up to the maximum, because a transfer stops all writes
/// until a node leads.
const TRANSFER_PAUSE: Duration = Duration::from_secs(2);
const MAX_TRANSFER_PAUSE: Duration = Duration::from_secs(60);
/// The largest random part that is added to an election's time, as a fraction of it.
const MAX_SPREAD: f64 = 0.5;
/// A voter that has answered within this number of heartbeats is alive.
const ALIVE_HEARTBEATS: u32 = 3;

/// Builds the policy's view from the engine's, without the times that only the driver knows.
fn election_view(view: &View, me: MemberId, timing: Timing) -> ElectionView {
    let leads = view.leader == Some(me);
    let alive_for = timing.allow(timing.heartbeat * ALIVE_HEARTBEATS, 1);
    let voters = view.voters().map(|member| Voter {
        id: member.id,
        name: member.name.clone(),
        draining: member.draining,
        unreachable: member.unreachable,
        caught_up: leads
            && member.matched >= member.due
            && member.answered_ago.is_some_and(|ago| ago <= alive_for),
    });
    ElectionView {
        me,
        voters: voters.collect(),
        fitness: Fitness::Able,
        leads,
        leader_alive: view.leader.is_some(),
        last_leader: None,
        leader_gone: view.gone_leader.is_some(),
        quiet_for: Duration::ZERO,
        fresh: view.term == 0,
        // The founding membership is entry 0, and each leader begins with an entry.
        never_led: view.term == 0 || (view.last_log == Some(0) && !view.vote.committed),
        lease: timing.lease(),
        timeout: Duration::MAX,
        step: timing.step(),
    }
}

/// The view of a leader that is about to hand over. It shows which voters could lead, but no turns.
pub fn transfer_view(consensus: &Consensus) -> ElectionView {
    election_view(&consensus.view(), consensus.me(), consensus.timing())
}

/// The driver's memory between two looks at the cluster.
struct Driver {
    consensus: Consensus,
    policy: ElectionPolicy,
    metrics: Arc<Metrics>,
    vote: Option<Vote>,
    /// See [`ElectionView::quiet_for`].
    quiet_since: Instant,
    last_leader: Option<MemberId>,
    /// The term of the last leader.
    led: Term,
    /// The random part of each wait, from 0 to 1, so that two nodes do not campaign at the same moment.
    spread: f64,
    /// The time at which the engine became the leader. `None` if it does not lead.
    leads_since: Option<Instant>,
    /// The time of this node's last campaign. There is at most one in each step.
    campaigned: Option<Instant>,
    gone_leader: Option<MemberId>,
    /// The earliest time of the next transfer.
    transfer_after: Instant,
    transfer_pause: Duration,
    /// The node for which this node waits, according to its log.
    waiting_for: Option<MemberId>,
}

/// Runs until the engine stops.
pub async fn drive(consensus: Consensus, policy: ElectionPolicy, metrics: Arc<Metrics>) {
    let period = consensus.timing().heartbeat / 2;
    let now = Instant::now();
    // This node does not know who led before its last vote. So that vote counts as the first after a leader.
    let vote_before = consensus.view().term.saturating_sub(1);
    let mut driver = Driver {
        consensus,
        policy,
        metrics,
        vote: None,
        quiet_since: now,
        last_leader: None,
        led: vote_before,
        spread: 0.0,
        leads_since: None,
        campaigned: None,
        gone_leader: None,
        transfer_after: now,
        transfer_pause: TRANSFER_PAUSE,
        waiting_for: None,
    };
    let consensus = driver.consensus.clone();
    let mut ticks = consensus.ticks(period);
    let looking = async {
        let mut ended = std::pin::pin!(consensus.leader_ended());
        loop {
            tokio::select! { biased;
                () = &mut ended => ended.set(consensus.leader_ended()),
                _ = ticks.tick() => {}
            }
            driver.look().await;
        }
    };
    futures::future::join(consensus.tick_engine_while_leading(), looking).await;
}

impl Driver {
    async fn look(&mut self) {
        let (view, timing) = (self.consensus.view(), self.consensus.timing());
        self.remember(&view);
        if view.engine_leads {
            self.consensus.note_leading(view.last_log);
        }
        let unanswered = self.unanswered_for(&view, timing);
        self.consensus.silence_without_quorum(unanswered);

        let lease = self.campaign_wait(&view, timing);
        let policy_view = ElectionView {
            fitness: self.consensus.fitness(),
            last_leader: self.last_leader,
            quiet_for: self.quiet_since.elapsed(),
            lease,
            timeout: self.random_timeout(&view, timing, lease),
            ..election_view(&view, self.consensus.me(), timing)
        };
        match decide(self.policy, &policy_view) {
            Decision::Wait => self.log_waiting(&policy_view),
            Decision::Campaign => self.campaign(&view, policy_view.step).await,
            Decision::TransferTo(to) => self.transfer(&view, to).await,
        }
    }

    /// The wait after the last change of the vote: the lease, or the time that the current election may take.
    fn campaign_wait(&self, view: &View, timing: Timing) -> Duration {
        let lease = timing.lease();
        if view.vote.committed {
            return lease;
        }
        let time = election_time(timing, self.consensus.vote_time(), view.term, self.led);
        if time > lease { time.mul_f64(1.0 + self.spread * MAX_SPREAD) } else { lease }
    }

    /// See [`ElectionView::timeout`]. `wait` is the result of [`Driver::campaign_wait`].
    fn random_timeout(&self, view: &View, timing: Timing, wait: Duration) -> Duration {
        if view.alone && self.campaigned.is_none() {
            return Duration::ZERO;
        }
        // The lease protects a leader, so it does not apply after a start or during a quick election.
        let has_leader = view.vote.committed && self.last_leader.is_some();
        let protected = if has_leader || wait > timing.lease() { wait } else { Duration::ZERO };
        // A campaign that has failed starts the random wait again.
        let campaigned = self.campaigned.and_then(|at| at.checked_duration_since(self.quiet_since));
        let began = campaigned.map_or(protected, |campaigned| campaigned.max(protected));
        let range = timing.election_timeout.saturating_sub(timing.shortest_wait());
        let answers = if has_leader && campaigned.is_none() { 0 } else { 2 };
        timing.allow(began + timing.shortest_wait() + range.mul_f64(self.spread), answers)
    }

    /// The time since a quorum last answered this leader, or since the first answers were due.
    fn unanswered_for(&mut self, view: &View, timing: Timing) -> Duration {
        if !view.engine_leads || view.alone {
            self.leads_since = None;
            return Duration::ZERO;
        }
        let led_for = self.leads_since.get_or_insert_with(Instant::now).elapsed();
        let first_answers = timing.allow(self.consensus.vote_time(), 2);
        let overdue = led_for.saturating_sub(first_answers);
        view.quorum_acked_ago.map_or(overdue, |ago| ago.min(led_for))
    }

    fn remember(&mut self, view: &View) {
        if self.vote != Some(view.vote) {
            debug_assert!(
                self.vote.is_none_or(
                    |old| old.term < view.vote.term || old.term == view.vote.term && !old.committed
                ),
                "terms only grow, and each has at most one leader: {:?} became {:?}",
                self.vote,
                view.vote
            );
            self.vote = Some(view.vote);
            self.quiet_since = Instant::now();
            self.spread = random::rng().random();
            if view.vote.committed {
                self.led = view.vote.term;
            }
        }
        if std::mem::replace(&mut self.gone_leader, view.gone_leader) != view.gone_leader {
            self.quiet_since = Instant::now();
            self.last_leader = view.gone_leader.or(self.last_leader);
        }
        if let Some(leader) = view.leader {
            if self.last_leader != Some(leader) {
                self.metrics.leader_changes.inc();
            }
            self.last_leader = Some(leader);
            self.waiting_for = None;
            self.consensus.inner.tie_break.reset();
            // Each message of a leader restarts the wait, and while this node leads, every look does.
            let quiet_for = if view.engine_leads { Duration::ZERO } else { view.silent_for };
            self.quiet_since = Instant::now() - quiet_for.min(self.quiet_since.elapsed());
            if !view.engine_leads {
                // Another node leads, so the last transfer, if there was one, has succeeded.
                self.transfer_pause = TRANSFER_PAUSE;
            }
        }
    }

    async fn campaign(&mut self, view: &View, step: Duration) {
        // A voter whose removal is not committed yet may be the only one that can win.
        let votes = view.member(self.consensus.me()).is_some_and(|me| me.voter) || !view.membership_committed;
        if !votes || view.engine_leads || self.campaigned.is_some_and(|at| at.elapsed() < step) {
            return;
        }
        self.campaigned = Some(Instant::now());
        self.spread = random::rng().random();
        self.metrics.elections_started.inc();
        self.consensus.campaign().await;
    }

    async fn transfer(&mut self, view: &View, to: MemberId) {
        if Instant::now() < self.transfer_after || view.joint {
            return;
        }
        let name = view.name_of(to);
        let why = match self.consensus.fitness() {
            Fitness::DiskLow => "whose disk has more room",
            Fitness::DiskStalled => "whose disk answers",
            Fitness::LosesLargePackets => "whose large packets arrive",
            _ => "which ranks higher",
        };
        self.consensus.log_event(&format!("Handing over to {name}, {why}"));
        // The pause doubles until a transfer succeeds.
        self.transfer_after = Instant::now() + self.transfer_pause;
        self.transfer_pause = (self.transfer_pause * 2).min(MAX_TRANSFER_PAUSE);
        self.consensus.transfer(to).await;
    }

    /// Logs once for which node a ranked policy waits.
    fn log_waiting(&mut self, view: &ElectionView) {
        let policy = policy(self.policy);
        if !policy.follows_ranks() || view.leader_alive || (!view.fresh && view.quiet_for < view.lease) {
            return;
        }
        let first = ranked::ranking(policy, view).first().map(|voter| (voter.id, voter.name.clone()));
        if let Some((id, name)) = first
            && id != view.me
            && self.waiting_for != Some(id)
        {
            self.waiting_for = Some(id);
            self.consensus.log_event(&format!("Waiting for {name} to become leader"));
        }
    }
}
