//! Decides when this node asks for votes, to whom it gives its own, and when it hands its leadership over.
//!
//! Votes elect the leader, and the engine counts them (Raft, section 5.2). Everything else is decided by one type,
//! [`Election`], which reads no clock and sends no message. It is told the time, a random number and an event, and
//! returns what to do. So `traces/` can run it without a network, and shows whole elections message by message.
//!
//! For example, node-1 leads three nodes and loses its power:
//!
//! 1. Node-2 has heard it last at 0 ms ([`Election::on_leader_message`]). For a *lease* of 350 ms, node-2 still
//!    believes in that leader, and refuses other candidates.
//! 2. After the lease and a random wait, [`Election::on_tick`] returns [`Action::Campaign`]. Node-2 first asks for
//!    *pre-votes*, which change no term, so a node that is merely cut off disturbs nobody (Ongaro's thesis, section 9.6).
//! 3. Node-3 hears no leader either, and the log of node-2 is as new as its own, so [`Election::on_pre_vote`] grants it.
//! 4. Two of three would vote, so the engine asks for real votes ([`Election::on_vote`]), and node-2 leads.
//!
//! The rules are in this file, in that order. They use:
//!
//! - `cluster`, the facts that come with an event, and `standing`, the part of the state that other threads read;
//! - `fitness`: whether this node should lead at all;
//! - `policies`: the order of the candidates, and `tie_break` for two that ask at once;
//! - `election_time` and `check_quorum`: how long an election may take, and when a leader falls silent.
//!
//! `driver` and `detector` connect it to the clock, the engine and the network, and have no rules.

mod check_quorum;
mod cluster;
mod detector;
mod driver;
mod election_time;
mod fitness;
mod policies;
mod standing;
#[cfg(test)]
mod tests;
mod tie_break;
#[cfg(test)]
mod traces;

use std::time::Duration;

use tokio::time::Instant;

use bellwether_base::types::{MemberId, Term};
use bellwether_wal::Vote;

pub(crate) use self::check_quorum::CheckQuorum;
use self::cluster::{Cluster, Engine, Voter};
pub(crate) use self::detector::Detector;
pub(crate) use self::driver::SharedElection;
pub use self::driver::drive;
use self::election_time::election_time;
pub use self::fitness::Condition;
pub(crate) use self::fitness::Fitness;
use self::policies::Policy;
pub use self::standing::Leadership;
use self::standing::{Contact, Standing};
use self::tie_break::TieBreak;

/// The time for which the other nodes leave the first election to the first rank. That node needs a moment on
/// an idle machine, but seconds on a busy one.
const FIRST_ELECTION: Duration = Duration::from_secs(10);
/// The largest random part that is added to a slow election's time, as a fraction of it.
const MAX_SPREAD: f64 = 0.5;
/// The pause after a transfer that failed. It doubles up to the maximum, because a transfer stops all writes
/// until a node leads.
const TRANSFER_PAUSE: Duration = Duration::from_secs(2);
const MAX_TRANSFER_PAUSE: Duration = Duration::from_secs(60);

/// What the driver must do after a tick.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Action {
    /// Ask for pre-votes, and for votes if a majority grants them.
    Campaign,
    /// Hand the leadership to this voter. The text gives the reason, for the log.
    Transfer(MemberId, &'static str),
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
    /// The engine's answer: true if the term is new, and the candidate's log at least as new as this node's.
    is_qualified: bool,
    /// True if both logs end with the same entry, so that this node could win just as well.
    has_same_log: bool,
}

/// The answer to a candidate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Answer {
    Grant,
    LeaderIsAlive,
    NotQualified,
    MyTurnFirst,
}

/// The state of one node's elections since its start.
struct Election {
    me: MemberId,
    policy: Policy,
    standing: Standing,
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
    spread: f64,
    campaigned: Option<Instant>,
    /// The voter whose turn was logged last.
    announced: Option<MemberId>,

    /// The time at which the engine began to lead other voters.
    leads_since: Option<Instant>,
    /// The earliest time of the next transfer, and the pause after that one.
    transfer_after: Instant,
    transfer_pause: Duration,
}

impl Election {
    fn new(me: MemberId, policy: Policy, now: Instant) -> Self {
        Self {
            me,
            policy,
            standing: Standing::new(me, now),
            tie_break: TieBreak::default(),
            vote: None,
            last_leader: None,
            led_term: 0,
            gone_leader: None,
            quiet_since: now,
            spread: 0.0,
            campaigned: None,
            announced: None,
            leads_since: None,
            transfer_after: now,
            transfer_pause: TRANSFER_PAUSE,
        }
    }

    // ---- following

    /// A heartbeat, entries or a part of a snapshot have arrived from the leader of `term`.
    fn on_leader_message(&mut self, now: Instant, term: Term, leader: MemberId) {
        // A late message of a deposed leader says nothing about the present one.
        if self.standing.contact.is_none_or(|last| last.term <= term) {
            self.standing.contact = Some(Contact { term, leader, at: now, is_gone: false });
        }
    }

    /// The leader's port has refused a connection, so its process has ended and its lease is void. `contact` was
    /// its last message when the probe began. Returns false if that is old news, or if it has spoken since.
    fn on_port_closed(&mut self, contact: Contact) -> bool {
        let is_news = self.standing.contact == Some(contact) && !contact.is_gone;
        if is_news {
            self.standing.contact = Some(Contact { is_gone: true, ..contact });
        }
        is_news
    }

    /// Something has changed that decides whether this node should lead.
    fn on_condition(&mut self, condition: Condition, holds: bool) {
        self.standing.conditions.set(condition, holds);
    }

    /// Time has passed. `random` is from 0 to 1.
    fn on_tick(&mut self, now: Instant, random: f64, cluster: &Cluster) -> Vec<Action> {
        assert!((0.0..=1.0).contains(&random), "{random} is no share of a wait");
        let engine = &cluster.engine;
        let leader = self.standing.leadership(now, engine).leader(self.me);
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
            // This node does not know who led before its start, so its last vote counts as the first after a leader.
            self.led_term = engine.term.saturating_sub(1);
        }
        // A node that has just voted gives its candidate the time to win.
        if old != Some(vote) {
            debug_assert!(
                old.is_none_or(|old| old.term < vote.term || old.term == vote.term && !old.committed),
                "terms only grow, and each has at most one leader: {old:?} became {vote:?}"
            );
            (self.quiet_since, self.spread) = (now, random);
            self.led_term = if vote.committed { vote.term } else { self.led_term };
        }

        // All followers notice the end of a process at once, so they count their turns from that moment.
        let gone_leader = self.standing.gone_leader();
        if std::mem::replace(&mut self.gone_leader, gone_leader) != gone_leader {
            self.quiet_since = now;
            self.last_leader = gone_leader.or(self.last_leader);
        }

        if leader.is_some() {
            (self.last_leader, self.announced) = (leader, None);
            self.tie_break = TieBreak::default();
            let heard_at = if engine.leads { now } else { self.standing.heard_at() };
            self.quiet_since = self.quiet_since.max(heard_at);
        }
        if leader.is_some_and(|leader| leader != self.me) {
            // The last transfer, if there was one, has succeeded.
            self.transfer_pause = TRANSFER_PAUSE;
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
        let is_under_way = self.campaigned.is_some_and(|at| now - at < cluster.engine.timing.step());
        if !votes || is_under_way || cluster.engine.leads {
            return None;
        }

        (self.campaigned, self.spread) = (Some(now), random);
        Some(Action::Campaign)
    }

    /// Whether this node has waited long enough to ask for votes.
    fn is_due(&self, now: Instant, cluster: &Cluster) -> bool {
        let (quiet, patience) = (now - self.quiet_since, self.patience(cluster));

        // An unfit node lets the others try first, but its log may be the only one that can win.
        if let Some(leases) = self.standing.fitness().leases_before_campaign() {
            return quiet > patience * leases;
        }

        // A new cluster waits for its first rank, so that the first leader does not depend on which process is faster.
        if cluster.has_never_had_leader()
            && let Some(first) = self.turns(cluster).first()
        {
            if first.id == self.me && cluster.engine.term == 0 {
                return true;
            }
            if first.id != self.me && !first.is_unreachable && quiet < FIRST_ELECTION {
                return false;
            }
        }

        // Random waits would waste time when a process has ended, because all nodes notice that at once.
        if self.policy.takes_turns() || self.gone_leader.is_some() {
            self.is_my_turn(quiet, patience, cluster)
        } else {
            quiet >= self.random_timeout(patience, cluster)
        }
    }

    /// The time for which this node leaves the leader alone, or the election in which it has voted.
    fn patience(&self, cluster: &Cluster) -> Duration {
        let Engine { term, vote, timing, .. } = cluster.engine;
        let election = election_time(timing, cluster.vote_time, term, self.led_term);
        if vote.committed || election <= timing.lease() {
            return timing.lease();
        }
        // Slow elections take much longer than the usual random wait, which would not keep two candidates apart.
        election.mul_f64(1.0 + self.spread * MAX_SPREAD)
    }

    /// The silence after which this node campaigns under `raft`. It is random, so that one node usually wins before
    /// the next one asks (Raft, section 5.2).
    fn random_timeout(&self, patience: Duration, cluster: &Cluster) -> Duration {
        let Engine { vote, timing, is_alone, .. } = cluster.engine;
        // The only voter has no rival.
        if is_alone && self.campaigned.is_none() {
            return Duration::ZERO;
        }

        // The lease protects a leader, so it does not apply after a start or during a quick election.
        let had_leader = vote.committed && self.last_leader.is_some();
        let protected = if had_leader || patience > timing.lease() { patience } else { Duration::ZERO };
        // A campaign that has failed begins the random wait again.
        let failed_after = self.campaigned.and_then(|at| at.checked_duration_since(self.quiet_since));
        let begins_after = protected.max(failed_after.unwrap_or_default());
        // A campaign may be under way, unless this is the first after a leader. It needs one round trip for the
        // pre-votes, and one for the votes.
        let round_trips = if had_leader && failed_after.is_none() { 0 } else { 2 };

        timing.allow(begins_after + timing.random_wait(self.spread), round_trips)
    }

    /// The candidates have a step each, in rounds. So if the first one is refused because its log is behind, the
    /// second gets its chance.
    fn is_my_turn(&self, quiet: Duration, patience: Duration, cluster: &Cluster) -> bool {
        let turns = self.turns(cluster);
        let Some(mine) = turns.iter().position(|voter| voter.id == self.me) else { return false };

        // Neither a new cluster nor an ended process has a lease to wait for.
        let has_lease = cluster.engine.term > 0 && self.gone_leader.is_none();
        let Some(waited) = quiet.checked_sub(if has_lease { patience } else { Duration::ZERO }) else {
            return false;
        };
        let steps = waited.as_nanos() / cluster.engine.timing.step().as_nanos();
        steps % turns.len() as u128 == mine as u128
    }

    /// The candidates in the order of their turns. The lost leader has none, because it would only waste a step.
    fn turns<'a>(&self, cluster: &'a Cluster) -> Vec<&'a Voter> {
        let is_lost = |voter: &Voter| self.last_leader == Some(voter.id) && voter.id != self.me;
        self.policy.order(cluster.voters.iter().filter(|voter| voter.is_fit && !is_lost(voter)))
    }

    /// Says once for which node a policy with turns waits.
    fn announce_turn(&mut self, now: Instant, cluster: &Cluster) -> Option<Action> {
        let has_lease = cluster.engine.term > 0 && now - self.quiet_since < self.patience(cluster);
        if !self.policy.takes_turns() || has_lease {
            return None;
        }

        let first = self.turns(cluster).first()?.id;
        let is_news = first != self.me && self.announced.replace(first) != Some(first);
        is_news.then_some(Action::AnnounceTurn(first))
    }

    /// A voter has granted the pre-vote for `term` that this node began at `asked`. Returns whether that counts.
    fn on_pre_vote_granted(&self, term: Term, asked: Instant) -> bool {
        !self.tie_break.yields(term, asked)
    }

    // ---- voting

    /// Answers a pre-vote. The answer binds this node to nothing, so it is not stored.
    fn on_pre_vote(&mut self, now: Instant, request: PreVote, cluster: &Cluster) -> Answer {
        let engine = &cluster.engine;
        // A winner counts as alive until its first heartbeats are answered, or until it falls silent without that.
        let has_just_won = engine.leads && engine.quorum_acked_ago.is_none() && !self.standing.is_silent;
        // A candidate that has lost only its own link must not depose a leader that works.
        if self.standing.protects_leader(now, engine) || has_just_won {
            return Answer::LeaderIsAlive;
        }
        // A leader must have every committed entry (Raft, section 5.4.1).
        if !request.is_qualified {
            return Answer::NotQualified;
        }

        let rivals = cluster.voters.iter().filter(|voter| [self.me, request.candidate].contains(&voter.id));
        let [first, _] = self.policy.order(rivals)[..] else { return Answer::Grant };
        if first.id == request.candidate {
            self.tie_break.let_go_first(now, request.term);
            return Answer::Grant;
        }

        // A policy with turns promises the leadership to the earlier rank, even if the later one was faster.
        let could_win = request.has_same_log && self.standing.fitness() == Fitness::Able;
        if self.policy.takes_turns() && could_win && self.tie_break.objects(request.term) {
            return Answer::MyTurnFirst;
        }
        Answer::Grant
    }

    /// Whether the engine may consider a request for a vote. It then gives one vote in each term, and only to a
    /// candidate whose log is at least as new as its own.
    fn on_vote(&self, now: Instant, is_transfer: bool, engine: &Engine) -> bool {
        // In a transfer, the leader itself has sent the candidate.
        is_transfer || !self.standing.protects_leader(now, engine)
    }

    // ---- leading

    /// Silences a leader that no majority answers, so that its followers can elect another (`check_quorum`).
    fn check_quorum(&mut self, now: Instant, cluster: &Cluster) {
        let engine = &cluster.engine;
        if engine.leads && engine.vote.committed {
            // A deposed leader must remember itself as the last leader, and not the one before it.
            self.on_leader_message(now, engine.vote.term, MemberId(engine.vote.voted_for));
        }

        let needs_answers = engine.leads && !engine.is_alone;
        self.leads_since = needs_answers.then(|| self.leads_since.unwrap_or(now));
        let led_for = self.leads_since.map_or(Duration::ZERO, |since| now - since);
        // The followers of a new leader must store its vote before they answer.
        let first_answers = engine.timing.allow(cluster.vote_time, 2);
        let unanswered =
            engine.quorum_acked_ago.map_or(led_for.saturating_sub(first_answers), |ago| ago.min(led_for));

        // A leader whose large packets are lost cannot hand over, because no follower has its whole log.
        self.standing.is_silent = !engine.timing.check_quorum().may_send(unanswered)
            || self.standing.conditions.holds(Condition::LosesLargePackets);
    }

    /// A majority follows this node: hands over if another voter should lead.
    fn lead(&mut self, now: Instant, cluster: &Cluster) -> Option<Action> {
        assert!(cluster.engine.leads, "only the engine makes a leader");
        let why = match self.standing.fitness() {
            Fitness::Able if self.policy.is_bully() => "which ranks higher",
            fitness => fitness.reason_to_hand_over()?,
        };
        let to = self.successor(cluster)?;

        let rivals = cluster.voters.iter().filter(|voter| [self.me, to].contains(&voter.id));
        let is_outranked = matches!(self.policy.order(rivals)[..], [first, _] if first.id == to);
        if self.standing.fitness() == Fitness::Able && !is_outranked {
            return None;
        }
        // During a joint change, the successor may be about to lose its vote.
        if now < self.transfer_after || cluster.is_joint {
            return None;
        }

        self.transfer_after = now + self.transfer_pause;
        self.transfer_pause = (self.transfer_pause * 2).min(MAX_TRANSFER_PAUSE);
        Some(Action::Transfer(to, why))
    }

    /// The first rank among the other voters that could lead at once.
    fn successor(&self, cluster: &Cluster) -> Option<MemberId> {
        let could_lead = |voter: &&Voter| voter.id != self.me && voter.is_fit && voter.is_caught_up;
        self.policy.order(cluster.voters.iter().filter(could_lead)).first().map(|voter| voter.id)
    }
}
