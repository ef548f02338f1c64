//! Logs cluster events: elections, leaders, followers, and members that are
//! lost or back. The log lines use the words of the course chapter that `tests/it/course/walkthrough.rs`
//! plays. [`writes`] logs each write.
//!
//! Whenever something changes in the engine, the logger captures a [`RaftStatus`] of the present state.
//! It compares that status with the last one and logs the lines that explain the difference.
//!
//! Example: in the last status node-1 leads term 1, and in the new one this node leads term 2. So the
//! log gets the line "👑 Became LEADER for term 2".
//!
//! A new leader logs its lines at once, the other members log theirs a moment later. So a leader
//! says that it leads before the others say that they follow it.

pub(crate) mod writes;

use std::fmt::Display;
use std::time::Duration;

use tokio::time::Instant;

use bellwether_base::types::{MemberId, Term};
use bellwether_raft::Consensus;
use bellwether_raft::election::Condition;
use bellwether_raft::events::{ElectionLine, ElectionStep};
use bellwether_raft::view::{MemberView, View};

/// Changes come in bursts, so a status must be unchanged for this long before it is logged.
const DEBOUNCE: Duration = Duration::from_millis(30);
/// A follower counts as lost after this many leases without a response. On a busy machine a single
/// lease is too short.
const LOST_LEASES: u32 = 3;
/// After this many leases without a leader, a node has asked all others for votes and knows which
/// of them do not answer.
const ELECTION_LEASES: u32 = 2;

#[derive(Clone, Debug, PartialEq, Eq)]
struct RaftStatus {
    term: Term,
    /// This node won the election and has not been without a majority since.
    leads: bool,
    leader: Option<MemberId>,
    /// The member that this node voted for in this term.
    voted_for: Option<MemberId>,
    voters: Vec<MemberId>,
    /// The unresponsive nodes: any members if this node leads, or only voters if there is no leader.
    missing: Vec<MemberId>,
}

impl RaftStatus {
    /// The number of missing voters that must come back to form a majority.
    fn voters_needed(&self) -> usize {
        let majority = self.voters.len() / 2 + 1;
        let here = self.voters.iter().filter(|voter| !self.missing.contains(voter)).count();
        majority.saturating_sub(here)
    }
}

/// The logger's state between two polls of the engine.
struct EventLogger {
    consensus: Consensus,
    last: Option<RaftStatus>,
    /// When the logger first saw the current status, if that status is not logged yet.
    pending_since: Option<Instant>,
    polled_at: Instant,
    /// The time since when this process has run without a pause. Silence before that time proves
    /// nothing.
    awake_since: Instant,
    /// The time since when this node leads, and since when there is no leader.
    leads_since: Option<Instant>,
    leaderless_since: Option<Instant>,
    /// The last leader that stopped answering or whose process ended.
    lost_leader: Option<MemberId>,
    /// The last term in which this node logged that it leads.
    led: Option<Term>,
}

/// Runs until the engine stops.
pub(crate) async fn run(consensus: Consensus) {
    let now = Instant::now();
    let mut logger = EventLogger {
        consensus: consensus.clone(),
        last: None,
        pending_since: None,
        polled_at: now,
        awake_since: now,
        leads_since: None,
        leaderless_since: None,
        lost_leader: None,
        led: None,
    };
    loop {
        let changes = consensus.changes();
        logger.poll();
        tokio::select! { biased;
            () = changes => {}
            // Some changes come without an event: a lease expires without a notification.
            () = consensus.next_check(consensus.timing().heartbeat) => {}
            () = tokio::time::sleep(DEBOUNCE), if logger.pending_since.is_some() => {}
        }
    }
}

impl EventLogger {
    fn poll(&mut self) {
        let view = self.consensus.view();
        let now = self.capture_status(&view);
        // The state that a restart reads from disk is not logged as a change.
        let initial = || RaftStatus { leads: false, leader: None, missing: Vec::new(), ..now.clone() };
        let last = self.last.get_or_insert_with(initial);
        if *last == now {
            self.pending_since = None;
            return;
        }
        let is_stable = self.pending_since.get_or_insert_with(Instant::now).elapsed() >= DEBOUNCE;
        let wins = now.leads && !last.leads;
        let votes = (now.term, now.voted_for) != (last.term, last.voted_for) && now.leader.is_none();
        let misses_leader = last.leader.is_some() && now.leader.is_none() && self.lost_leader == last.leader;
        // After a pause, this process will soon hear what has happened in the meantime.
        let just_resumed =
            last.leads && view.engine_leads && self.awake_since.elapsed() < self.consensus.timing().lease();
        if is_stable && !just_resumed || wins || votes || misses_leader {
            let lines =
                StatusDiff { last, now: &now, view: &view, me: self.consensus.me(), led: self.led }.lines();
            for line in lines {
                match line {
                    Line::Plain(text) => self.consensus.log_event(&text),
                    Line::Election(line) => self.consensus.log_election(line),
                }
            }
            self.pending_since = None;
            self.led = if now.leads { Some(now.term) } else { self.led };
            self.last = Some(now);
        }
    }

    /// Captures the engine's current status.
    fn capture_status(&mut self, view: &View) -> RaftStatus {
        let (now, timing) = (Instant::now(), self.consensus.timing());
        let lease = timing.lease();
        if now - std::mem::replace(&mut self.polled_at, now) > lease / 2 + timing.heartbeat {
            self.awake_since = now;
        }
        let is_awake = now - self.awake_since > lease;
        since(&mut self.leads_since, view.engine_leads);
        let leaderless = since(&mut self.leaderless_since, view.leader.is_none());
        match view.leader {
            Some(leader) if leader != self.consensus.me() => self.lost_leader = None,
            Some(_) => {}
            None if view.gone_leader.is_some() => self.lost_leader = view.gone_leader,
            None if !view.engine_leads && is_awake && view.silent_for > lease => {
                let last = self.last.as_ref().and_then(|last| last.leader);
                self.lost_leader = last.filter(|last| *last != self.consensus.me()).or(self.lost_leader);
            }
            None => {}
        }
        let others = view.members.iter().filter(|member| member.id != self.consensus.me());
        let timeout = if view.leader.is_some() { lease * LOST_LEASES } else { lease };
        let missing: Vec<MemberId> = match view.engine_leads {
            // During a stop the other members may be stopping, too.
            true if self.consensus.has_condition(Condition::Stopping) => {
                self.last.as_ref().map(|last| last.missing.clone()).unwrap_or_default()
            }
            true if is_awake => {
                others.filter(|member| self.is_silent(member, timeout)).map(|member| member.id).collect()
            }
            false if is_awake && leaderless > lease * ELECTION_LEASES => {
                others.filter(|member| member.voter && member.unreachable).map(|member| member.id).collect()
            }
            _ => Vec::new(),
        };
        let voted = view.vote.term == view.term && view.term > 0;
        let mut status = RaftStatus {
            term: view.term,
            leads: false,
            leader: view.leader,
            voted_for: voted.then_some(MemberId(view.vote.voted_for)),
            voters: view.voters().map(|member| member.id).collect(),
            missing,
        };
        let acknowledged = view.leader == Some(self.consensus.me());
        let has_just_won =
            view.engine_leads && view.quorum_acked_ago.is_none() && status.voters_needed() == 0;
        status.leads = acknowledged || has_just_won;
        status
    }

    /// Whether a follower has not answered this leader for longer than `timeout`.
    fn is_silent(&self, member: &MemberView, timeout: Duration) -> bool {
        let led_for = self.leads_since.map_or(Duration::ZERO, |since| since.elapsed());
        match member.answered_ago {
            Some(ago) => ago > timeout,
            None => {
                self.lost_leader == Some(member.id) || led_for > self.consensus.timing().plus_rtts(timeout, 2)
            }
        }
    }
}

/// Returns how long `holds` has been true.
fn since(start: &mut Option<Instant>, holds: bool) -> Duration {
    if !holds {
        *start = None;
        return Duration::ZERO;
    }
    start.get_or_insert_with(Instant::now).elapsed()
}

/// The web console draws elections, so their lines carry structured fields besides the text.
enum Line {
    Plain(String),
    Election(ElectionLine),
}

/// Two consecutive statuses, and the context needed to describe the change between them.
struct StatusDiff<'a> {
    last: &'a RaftStatus,
    now: &'a RaftStatus,
    view: &'a View,
    me: MemberId,
    led: Option<Term>,
}

impl StatusDiff<'_> {
    fn lines(&self) -> Vec<Line> {
        let without_leadership = match (self.last.leads, self.now.leads) {
            (true, false) => vec![self.stepping_down()],
            (false, false) => self.without_leader(),
            (_, true) => Vec::new(),
        };
        let followers = if self.now.leads { self.follower_changes() } else { Vec::new() };
        without_leadership
            .into_iter()
            .map(Line::Plain)
            .chain(self.election().into_iter().map(Line::Election))
            .chain(followers.into_iter().chain(self.new_voters()).map(Line::Plain))
            .collect()
    }

    fn names(&self, ids: impl IntoIterator<Item = MemberId>) -> String {
        let name = |id| {
            self.view.member(id).map_or_else(|| format!("member {id}"), |member| member.name.to_string())
        };
        list(&ids.into_iter().map(name).collect::<Vec<_>>())
    }

    /// Names the voters that are missing for a majority, and says what follows from that.
    fn no_majority(&self) -> String {
        let missing = self.now.missing.iter().copied().filter(|id| self.now.voters.contains(id));
        let missing: Vec<MemberId> = missing.collect();
        let until = match (missing.len(), self.now.voters_needed()) {
            (1, _) => "it is back".to_owned(),
            (_, 1) => "one of them is back".to_owned(),
            (_, voters_needed) => format!("{voters_needed} of them are back"),
        };
        format!("no majority without {}. Writes are refused until {until}", self.names(missing))
    }

    fn stepping_down(&self) -> String {
        match self.now.leader {
            Some(leader) => {
                format!("Stepping down: {} leads term {}", self.names([leader]), self.now.term)
            }
            None if self.view.disk_stalled => "Stepping down: this node's disk does not answer".to_owned(),
            None if self.now.voters_needed() > 0 => format!("Stepping down: {}", self.no_majority()),
            None if self.view.engine_leads => "Stepping down: no majority answers".to_owned(),
            None if self.now.term == self.last.term => {
                "Stepping down: another node was asked to lead".to_owned()
            }
            None => format!("Stepping down: term {} has begun", self.now.term),
        }
    }

    /// Lines about this leader's followers. A new leader names all followers that are missing.
    fn follower_changes(&self) -> Vec<String> {
        let before = if self.last.leads { &self.last.missing[..] } else { &[] };
        let now = &self.now.missing;
        let lost: Vec<MemberId> = now.iter().copied().filter(|id| !before.contains(id)).collect();
        let is_back = |id: &MemberId| !now.contains(id) && self.view.member(*id).is_some();
        let back: Vec<MemberId> = before.iter().copied().filter(is_back).collect();
        let lost = (!lost.is_empty()).then(|| {
            let answer = if lost.len() == 1 { "it does not answer" } else { "they do not answer" };
            format!("Lost {}: {answer}", self.names(lost))
        });
        let back = (!back.is_empty()).then(|| {
            let are = if back.len() == 1 { "is" } else { "are" };
            format!("{} {are} back", self.names(back))
        });
        lost.into_iter().chain(back).collect()
    }

    fn without_leader(&self) -> Vec<String> {
        let (last, now) = (self.last, self.now);
        let term_began = last.term != now.term;
        match last.leader {
            Some(lost) if now.leader.is_none() && !term_began && self.view.gone_leader.is_none() => {
                vec![format!("Election timeout! No heartbeat from {}", self.names([lost]))]
            }
            _ if now.leader.is_none() && now.voters_needed() > 0 && last.voters_needed() == 0 => {
                vec![format!("No leader can be elected: {}", self.no_majority())]
            }
            _ => Vec::new(),
        }
    }

    fn election(&self) -> Vec<ElectionLine> {
        let (last, now) = (self.last, self.now);
        let term_began = last.term != now.term;
        let mut steps = Vec::new();
        match now.voted_for {
            Some(candidate) if term_began && candidate == self.me => {
                steps.push((ElectionStep::Started, self.me))
            }
            Some(candidate) if term_began && now.leader.is_none() => {
                steps.push((ElectionStep::Voted, candidate))
            }
            _ => {}
        }
        if now.leads && !last.leads {
            let step = if self.led == Some(now.term) { ElectionStep::Resumed } else { ElectionStep::Won };
            steps.push((step, self.me));
        }
        if let Some(leader) = now.leader.filter(|leader| *leader != self.me)
            && (last.leader != Some(leader) || term_began)
        {
            steps.push((ElectionStep::Followed, leader));
        }
        steps.into_iter().map(|(step, candidate)| self.election_line(step, candidate)).collect()
    }

    fn election_line(&self, step: ElectionStep, candidate: MemberId) -> ElectionLine {
        let (term, candidate) = (self.now.term, self.names([candidate]));
        let text = match step {
            ElectionStep::Started => format!("Starting election for term {term}"),
            ElectionStep::Voted => format!("Voted for {candidate} in term {term}"),
            ElectionStep::Won => format!("👑 Became LEADER for term {term}"),
            ElectionStep::Resumed => format!("Leading term {term} again: a majority is back"),
            ElectionStep::Followed => format!("Following {candidate} in term {term}"),
        };
        ElectionLine { text, step, term, candidate }
    }

    fn new_voters(&self) -> Option<String> {
        let changed = self.last.voters != self.now.voters;
        changed.then(|| format!("Voters are now {}", self.names(self.now.voters.iter().copied())))
    }
}

/// Joins names with commas and "and".
fn list(names: &[impl Display]) -> String {
    match names {
        [] => "nobody".to_owned(),
        [name] => name.to_string(),
        [names @ .., last] => {
            let names: Vec<String> = names.iter().map(ToString::to_string).collect();
            format!("{} and {last}", names.join(", "))
        }
    }
}
