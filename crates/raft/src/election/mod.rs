//! Decides when this node asks for votes, to which candidate it grants its own, and when it transfers leadership.
//!
//! Votes elect the leader, and openraft, the *engine*, counts them (Raft, section 5.2). Everything else is decided
//! by one type, [`Election`], which reads no clock and sends no message. It receives the time, a random number and
//! an event, and returns actions. So `traces/` can run it without a network, and shows whole elections message by
//! message.
//!
//! For example, node-1 leads three nodes and loses its power:
//!
//! 1. Node-2 has heard it last at 0 ms ([`Election::on_leader_message`]). For a *lease* of 350 ms, node-2 still
//!    believes in that leader, and refuses other candidates.
//! 2. After the lease and a random wait, [`Election::on_tick`] returns [`Action::Campaign`]. Node-2 first asks for
//!    *pre-votes*, which change no term, so a node that is merely cut off disturbs nobody (Ongaro's thesis, section
//!    9.6).
//! 3. Node-3 hears no leader either, and the log of node-2 is as new as its own, so [`Election::on_pre_vote`] grants
//!    it.
//! 4. Two of three would vote, so the engine asks for real votes ([`Election::on_vote`]), and node-2 leads.
//!
//! The candidates also have an order, in which each has its *rank*. Instead of waiting at random, they take *turns* by
//! rank if the leader's process has ended, and always under `lowest-id` and `highest-id`. A turn lasts one *step* of
//! 60 ms. Leases and steps grow with the round trip (`crate::timing`).
//!
//! The rules for campaigns and votes are in this file, in that order, and those of a leader in `leading`. They use:
//!
//! - `cluster`, the inputs of an event, and `published`, the part of the state that other threads read;
//! - `fitness`: whether this node should lead at all;
//! - `policies` and `placement`: the order of the candidates, and `tie_break` for two that ask at once;
//! - `election_time` and `check_quorum`: how long an election may take, and when a leader falls silent.
//!
//! `driver` and `detector` connect it to the clock, the engine and the network. They measure, and decide nothing.

mod check_quorum;
mod cluster;
mod detector;
mod driver;
mod election_time;
mod fitness;
mod leading;
mod placement;
#[cfg(test)]
mod placement_tests;
mod policies;
mod published;
#[cfg(test)]
mod tests;
mod tie_break;
#[cfg(test)]
mod traces;

use std::cmp::Reverse;
use std::time::Duration;

use tokio::time::Instant;

use bellwether_base::types::{DEFAULT_LEADER_PRIORITY, MemberId, Term};
use bellwether_wal::Vote;

pub(crate) use self::check_quorum::CheckQuorum;
use self::cluster::{Cluster, Engine, Voter};
pub(crate) use self::detector::Detector;
pub(crate) use self::driver::SharedElection;
pub use self::driver::drive;
use self::election_time::election_time;
pub use self::fitness::Condition;
pub(crate) use self::fitness::Fitness;
pub use self::leading::Reason;
use self::leading::{LeaderState, LeaderTransfer, TRANSFER_BACKOFF};
pub use self::placement::Advantage;
use self::placement::{Candidacy, Pings, Placement};
use self::policies::Policy;
pub use self::published::Leadership;
use self::published::{Contact, PublishedState};
use self::tie_break::TieBreak;
use crate::timing::Timing;

/// The time for which the other nodes leave the first election to the first rank. That node needs a moment on
/// an idle machine, but seconds on a busy one.
const FIRST_ELECTION_TIMEOUT: Duration = Duration::from_secs(10);
/// The largest random part that is added to a slow election's time, as a fraction of it.
const MAX_JITTER: f64 = 0.5;

/// An action that the driver must execute after a tick.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Action {
    /// Ask for pre-votes, and for votes if a majority grants them.
    Campaign,
    /// Transfer leadership to this voter immediately. The string gives the reason, for the log.
    Transfer(MemberId, &'static str),
    /// Transfer leadership gracefully: pause the writes first, so that none is left with an unknown outcome.
    Move(MemberId, Advantage),
    /// Log that it is this voter's turn.
    AnnounceTurn(MemberId),
    /// Count a change of the leader.
    CountLeader,
}

/// Another node asks whether this one would vote for it.
#[derive(Clone, Copy, Debug)]
struct PreVote {
    candidate: MemberId,
    term: Term,
    /// The engine's response: true if the term is new, and the candidate's log at least as new as this node's.
    is_qualified: bool,
    /// True if both logs end with the same entry, so that this node could win just as well.
    has_same_log: bool,
}

/// A voter has granted this node's pre-vote.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Grant {
    pub voter: MemberId,
    pub term: Term,
    /// The time at which this node asked.
    pub asked: Instant,
    pub has_same_log: bool,
}

/// The response to a candidate's pre-vote.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum PreVoteDecision {
    Grant,
    LeaderIsAlive,
    NotQualified,
    MyTurnFirst,
}

/// The election state of one node since it booted.
struct Election {
    me: MemberId,
    policy: Policy,
    /// The settings `LEADER_PRIORITY` and `LEADER_PLACEMENT`.
    priority: u32,
    moves_by_rtt: bool,

    published: PublishedState,
    pings: Pings,
    tie_break: TieBreak,

    /// The vote at the last tick. `None` before the first one.
    vote: Option<Vote>,
    /// The leader that this node has known last, and the last term that is known to have had a leader.
    last_leader: Option<MemberId>,
    led_term: Term,
    /// That leader, if its process had ended at the last tick.
    gone_leader: Option<MemberId>,
    /// The beginning of the wait for a campaign: the latest of the start, a message of a leader, a change of
    /// this node's vote, and the end of the leader's process.
    quiet_since: Instant,
    /// The random part of that wait, from 0 to 1.
    jitter: f64,
    campaigned: Option<Instant>,
    /// The term for which that campaign was meant.
    campaign_term: Term,
    /// With priority 0: the time since which this node knows that another voter could win as well.
    defers_since: Option<Instant>,
    /// The voter whose turn was logged last.
    announced: Option<MemberId>,

    leader_state: Option<LeaderState>,
    /// The other node that led before the last leader.
    predecessor: Option<MemberId>,
    /// The last transfer from or to this node, until another node leads.
    last_transfer: Option<LeaderTransfer>,
    /// The target of this node's last [`Action::Move`], its time, and the number of consecutive moves to that voter.
    last_move: Option<(MemberId, Instant, u32)>,
    /// The earliest time of the next transfer, and the backoff after that one.
    transfer_after: Instant,
    transfer_backoff: Duration,
}

impl Election {
    fn new(me: MemberId, policy: Policy, now: Instant) -> Self {
        Self {
            me,
            policy,
            priority: DEFAULT_LEADER_PRIORITY,
            moves_by_rtt: true,
            published: PublishedState::new(me, now),
            pings: Pings::new(now),
            tie_break: TieBreak::default(),
            vote: None,
            last_leader: None,
            led_term: 0,
            gone_leader: None,
            quiet_since: now,
            jitter: 0.0,
            campaigned: None,
            campaign_term: 0,
            defers_since: None,
            announced: None,
            leader_state: None,
            predecessor: None,
            last_transfer: None,
            last_move: None,
            transfer_after: now,
            transfer_backoff: TRANSFER_BACKOFF,
        }
    }

    // ---- following

    /// A heartbeat, entries or a part of a snapshot have arrived from the leader of `term`.
    fn on_leader_message(&mut self, now: Instant, term: Term, leader: MemberId) {
        // A late message of a deposed leader says nothing about the present one.
        if self.published.contact.is_none_or(|last| last.term <= term) {
            self.published.contact = Some(Contact { term, leader, at: now, is_gone: false });
        }
        self.last_transfer.take_if(|last_transfer| last_transfer.term < term && leader != self.me);
    }

    /// The leader's port has refused a connection, so its process has ended and its lease is void. `contact` was its
    /// last message when the probe began. Returns false if this was already known, or if the leader has sent a
    /// message since.
    fn on_port_closed(&mut self, contact: Contact) -> bool {
        let is_new = self.published.contact == Some(contact) && !contact.is_gone;
        if is_new {
            self.published.contact = Some(Contact { is_gone: true, ..contact });
        }
        is_new
    }

    /// A condition that affects whether this node should lead has changed.
    fn on_condition(&mut self, condition: Condition, holds: bool) {
        self.published.conditions.set(condition, holds);
    }

    /// Time has passed. `random` is from 0 to 1.
    fn on_tick(&mut self, now: Instant, random: f64, cluster: &Cluster) -> Vec<Action> {
        assert!((0.0..=1.0).contains(&random), "{random} is no share of a wait");
        let engine = &cluster.engine;
        let leader = self.published.leadership(now, engine).leader(self.me);
        let is_new_leader = leader.is_some() && leader != self.last_leader;

        self.restart_wait(now, random, leader, engine);
        self.check_quorum(now, cluster);

        let action = match leader {
            None => self.seek_leader(now, random, cluster),
            Some(leader) if leader == self.me => self.lead(now, cluster),
            Some(_) => None,
        };
        is_new_leader.then_some(Action::CountLeader).into_iter().chain(action).collect()
    }

    /// Begins the wait for a campaign again if something has happened since the last tick.
    fn restart_wait(&mut self, now: Instant, random: f64, leader: Option<MemberId>, engine: &Engine) {
        let (old, vote) = (self.vote.replace(engine.vote), engine.vote);
        if old.is_none() {
            // This node does not know the leader from before its boot, so its last vote counts as the first after a
            // leader.
            self.led_term = engine.term.saturating_sub(1);
        }
        // A node that has just voted gives its candidate the time to win.
        if old != Some(vote) {
            debug_assert!(
                old.is_none_or(|old| old.term < vote.term || old.term == vote.term && !old.committed),
                "terms only grow, and each has at most one leader: {old:?} became {vote:?}"
            );
            (self.quiet_since, self.jitter) = (now, random);
            self.led_term = if vote.committed { vote.term } else { self.led_term };
        }

        // All followers notice the end of a process at once, so they count their turns from that moment.
        let gone_leader = self.published.gone_leader();
        if std::mem::replace(&mut self.gone_leader, gone_leader) != gone_leader {
            self.quiet_since = now;
            self.last_leader = gone_leader.or(self.last_leader);
        }

        if leader.is_some() {
            self.predecessor = if leader == self.last_leader { self.predecessor } else { self.last_leader };
            (self.last_leader, self.announced, self.defers_since) = (leader, None, None);
            self.tie_break = TieBreak::default();
            let heard_at = if engine.leads { now } else { self.published.heard_at() };
            self.quiet_since = self.quiet_since.max(heard_at);
        }
        if leader.is_some_and(|leader| leader != self.me) {
            // The last transfer, if there was one, has succeeded.
            self.transfer_backoff = TRANSFER_BACKOFF;
        }
    }

    // ---- campaigning

    /// No leader is known: campaigns if it is time.
    fn seek_leader(&mut self, now: Instant, random: f64, cluster: &Cluster) -> Option<Action> {
        if !self.is_due(now, cluster) {
            return self.announce_turn(now, cluster);
        }

        // A voter whose removal is not committed yet may be the only one that can win.
        let votes = cluster.engine.votes || !cluster.is_membership_committed;
        // A pre-vote and a vote take up to a step, and another campaign would cut them short.
        let is_in_progress = self.campaigned.is_some_and(|at| now - at < cluster.engine.timing.step());
        if !votes || is_in_progress || cluster.engine.leads {
            return None;
        }

        (self.campaigned, self.campaign_term, self.jitter) = (Some(now), cluster.engine.term + 1, random);
        Some(Action::Campaign)
    }

    /// Whether this node has waited long enough to ask for votes.
    fn is_due(&self, now: Instant, cluster: &Cluster) -> bool {
        let (quiet, campaign_delay) = (now - self.quiet_since, self.campaign_delay(cluster));

        // An unfit node lets the others try first, but its log may be the only one that can win.
        if let Some(leases) = self.published.fitness().leases_before_campaign() {
            return quiet > campaign_delay * leases;
        }

        // So does a node with priority 0, which may have to wait again in `on_grant`.
        let is_last_resort = self.placement(now, cluster).is_some_and(|placement| placement.is_last_resort());
        if is_last_resort && quiet < time_for_others(campaign_delay, cluster.engine.timing) {
            return false;
        }

        // A new cluster waits for its first rank, so that the first leader does not depend on which process is faster.
        if cluster.has_never_had_leader()
            && let Some(first) = self.first_leader(now, cluster)
        {
            if first.id == self.me && cluster.engine.term == 0 {
                return true;
            }
            if first.id != self.me && !first.is_unreachable && quiet < FIRST_ELECTION_TIMEOUT {
                return false;
            }
        }

        // Random waits would waste time when a process has ended, because all nodes notice that at once. But if a
        // term has begun since, two nodes may disagree about the order, and only chance can then separate them.
        let has_just_ended = self.gone_leader.is_some() && cluster.engine.term <= self.led_term;
        if self.policy.takes_turns() || has_just_ended {
            self.is_my_turn(now, campaign_delay, cluster)
        } else {
            quiet >= self.random_timeout(now, campaign_delay, cluster)
        }
    }

    /// The first rank of a new cluster. Round trips do not count, because they are not measured yet.
    fn first_leader<'a>(&self, now: Instant, cluster: &'a Cluster) -> Option<&'a Voter> {
        let priority = |voter: &&Voter| self.placement(now, cluster).map(|it| Reverse(it.priority(voter.id)));
        self.policy.order(self.candidates(cluster)).into_iter().min_by_key(priority)
    }

    /// The time for which this node does not campaign, so that it disrupts neither the leader nor the election in
    /// which it has voted.
    fn campaign_delay(&self, cluster: &Cluster) -> Duration {
        let Engine { term, vote, timing, .. } = cluster.engine;
        let election = election_time(timing, cluster.vote_time, term, self.led_term);
        if vote.committed || election <= timing.lease() {
            return timing.lease();
        }
        // Slow elections take much longer than the usual random wait, which would not keep two candidates apart.
        election.mul_f64(1.0 + self.jitter * MAX_JITTER)
    }

    /// The silence after which this node campaigns under `raft`. It is random, so that one node usually wins before
    /// the next one asks (Raft, section 5.2). With the defaults on a LAN:
    ///
    /// ```text
    /// after the last heartbeat                350 ms + 105 to 350 ms
    /// the same for the best placed voter      350 ms + 50 ms
    /// after a start, a vote or a campaign     105 to 350 ms
    /// ```
    fn random_timeout(&self, now: Instant, campaign_delay: Duration, cluster: &Cluster) -> Duration {
        let Engine { vote, timing, is_alone, .. } = cluster.engine;
        // The only voter has no competitor.
        if is_alone && self.campaigned.is_none() {
            return Duration::ZERO;
        }

        // The lease protects a leader, so it does not apply after a start or during a quick election.
        let had_leader = vote.committed && self.last_leader.is_some();
        let protected =
            if had_leader || campaign_delay > timing.lease() { campaign_delay } else { Duration::ZERO };
        // A campaign that has failed begins the random wait again.
        let failed_after = self.campaigned.and_then(|at| at.checked_duration_since(self.quiet_since));
        let begins_after = protected.max(failed_after.unwrap_or_default());
        if had_leader && failed_after.is_none() {
            // The best placed voter gets a head start. It waits only until the other voters' leases are over, too.
            let candidates = self.policy.order(self.candidates(cluster));
            let is_preferred =
                self.shared_placement(now, cluster).is_some_and(|it| it.is_preferred(candidates));
            return begins_after
                + if is_preferred { timing.heartbeat } else { timing.random_wait(self.jitter) };
        }

        // A campaign may be under way. It needs one round trip for the pre-votes, and one for the votes.
        timing.plus_rtts(begins_after + timing.random_wait(self.jitter), 2)
    }

    /// The candidates have a step each, in rounds. So if the first one is refused because its log is behind, the
    /// second gets its chance.
    fn is_my_turn(&self, now: Instant, campaign_delay: Duration, cluster: &Cluster) -> bool {
        let (quiet, turns) = (now - self.quiet_since, self.order(now, cluster, self.candidates(cluster)));
        let Some(mine) = turns.iter().position(|voter| voter.id == self.me) else { return false };

        // A new cluster has no lease to wait for. Neither has an ended process, so the turns follow at once.
        let has_lease = cluster.engine.term > 0 && self.gone_leader.is_none();
        let Some(waited) = quiet.checked_sub(if has_lease { campaign_delay } else { Duration::ZERO }) else {
            return false;
        };
        let steps = waited.as_nanos() / cluster.engine.timing.step().as_nanos();
        steps % turns.len() as u128 == mine as u128
    }

    /// The voters that get a turn. The lost leader has none, because it would only waste a step.
    fn candidates<'a>(&self, cluster: &'a Cluster) -> impl Iterator<Item = &'a Voter> {
        let lost = self.last_leader.filter(|leader| *leader != self.me);
        cluster.voters.iter().filter(move |voter| voter.is_fit && Some(voter.id) != lost)
    }

    /// Logs once whose turn this node waits for, under a policy with turns.
    fn announce_turn(&mut self, now: Instant, cluster: &Cluster) -> Option<Action> {
        let has_lease = cluster.engine.term > 0 && now - self.quiet_since < self.campaign_delay(cluster);
        if !self.policy.takes_turns() || has_lease {
            return None;
        }

        let first = self.order(now, cluster, self.candidates(cluster)).first()?.id;
        let is_new = first != self.me && self.announced.replace(first) != Some(first);
        is_new.then_some(Action::AnnounceTurn(first))
    }

    /// Returns whether the engine may count a pre-vote that was granted.
    fn on_grant(&mut self, now: Instant, grant: Grant, timing: Timing) -> bool {
        // The engine was saving a vote when this node decided to campaign, and has then asked for the term after it.
        // That campaign would depose the node that has the vote.
        if grant.term != self.campaign_term {
            return false;
        }

        // A voter with a higher priority could win as well, but may only just have started, and needs its time.
        let defers =
            self.policy.uses_placement() && self.priority == 0 && self.pings.priority(now, grant.voter) > 0;
        if defers && grant.has_same_log {
            let since = *self.defers_since.get_or_insert(now);
            if now - since < time_for_others(timing.lease(), timing) {
                return false;
            }
        }
        !self.tie_break.yields(grant.term, grant.asked)
    }

    // ---- voting

    /// Answers a pre-vote. The response binds this node to nothing, so it is not stored.
    fn on_pre_vote(&mut self, now: Instant, request: PreVote, cluster: &Cluster) -> PreVoteDecision {
        let engine = &cluster.engine;
        // A winner counts as alive until its first heartbeats are answered, or until it falls silent without that.
        let has_just_won = engine.leads && engine.quorum_acked_ago.is_none() && !self.published.is_silent;
        // A candidate that has lost only its own link must not depose a leader that works.
        if self.published.protects_leader(now, engine) || has_just_won {
            return PreVoteDecision::LeaderIsAlive;
        }
        // A leader must have every committed entry (Raft, section 5.4.1).
        if !request.is_qualified {
            return PreVoteDecision::NotQualified;
        }

        let Some(comes_first) = self.comes_first(now, cluster, request.candidate) else {
            return PreVoteDecision::Grant;
        };
        // If this node is asking at the same time, both would win the pre-vote and then split the votes.
        if comes_first {
            self.tie_break.let_go_first(now, request.term);
            return PreVoteDecision::Grant;
        }

        // A policy with turns promises the leadership to the earlier rank, even if the later one was faster.
        let could_win = request.has_same_log && self.published.fitness() == Fitness::Fit;
        if self.policy.takes_turns() && could_win && self.tie_break.objects(request.term) {
            return PreVoteDecision::MyTurnFirst;
        }
        PreVoteDecision::Grant
    }

    /// Whether the engine may consider a request for a vote. It then gives one vote in each term, and only to a
    /// candidate whose log is at least as new as its own.
    fn on_vote(&self, now: Instant, is_transfer: bool, engine: &Engine) -> bool {
        // In a transfer, the leader itself has sent the candidate.
        is_transfer || !self.published.protects_leader(now, engine)
    }

    // ---- the order

    /// Another member has sent a ping, perhaps with its priority and its round trips.
    fn on_ping(&mut self, now: Instant, from: MemberId, candidacy: Option<Candidacy>) {
        self.pings.note(now, from, candidacy);
    }

    /// `None` under a policy that knows only the names.
    fn placement<'a>(&'a self, now: Instant, cluster: &'a Cluster) -> Option<Placement<'a>> {
        let Self { me, priority: my_priority, last_leader, ref pings, .. } = *self;
        self.policy.uses_placement().then_some(Placement {
            now,
            me,
            my_priority,
            last_leader,
            pings,
            cluster,
        })
    }

    /// The placement, but only if all other voters use it too. Turns and ties need one order on all nodes, or two
    /// nodes would each go first, and split the votes.
    fn shared_placement<'a>(&'a self, now: Instant, cluster: &'a Cluster) -> Option<Placement<'a>> {
        self.placement(now, cluster).filter(Placement::is_shared)
    }

    /// The candidates by their ranks, the first one first.
    fn order<'a>(
        &self,
        now: Instant,
        cluster: &Cluster,
        voters: impl Iterator<Item = &'a Voter>,
    ) -> Vec<&'a Voter> {
        let by_name = self.policy.order(voters);
        match self.shared_placement(now, cluster) {
            Some(placement) => placement.order(by_name),
            None => by_name,
        }
    }

    /// Whether another node ranks before this one. `None` unless both are voters.
    fn comes_first(&self, now: Instant, cluster: &Cluster, other: MemberId) -> Option<bool> {
        let both = [cluster.voter(other)?, cluster.voter(self.me)?];
        Some(self.order(now, cluster, both.into_iter())[0].id == other)
    }
}

/// The time in which every other voter has had its chance: the lease, the longest random wait, and an election.
fn time_for_others(campaign_delay: Duration, timing: Timing) -> Duration {
    campaign_delay + timing.random_wait(1.0) + timing.step()
}
