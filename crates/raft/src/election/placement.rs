//! Finds the voter that would serve best as the leader, under the policy `raft`.
//!
//! A write waits for a majority, so a voter is as good as its round trip to the nearest one. For example, with two
//! voters in each of two regions 20 ms apart, and a fifth one 160 ms away, four voters are 20 ms from a majority, and
//! the fifth is 160 ms from it. Every node tells the others its round trips and its `LEADER_PRIORITY` with its pings,
//! so they all arrive at the same order:
//!
//! 1. the highest priority;
//! 2. the shortest round trip to a majority;
//! 3. the shortest round trip to the last leader, if that was well placed, because its clients are probably there;
//! 4. the lowest name.
//!
//! Round trips that differ only a little count as equal, so on a LAN the names decide.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use tokio::time::Instant;

use bellwether_base::types::{DEFAULT_LEADER_PRIORITY, MemberId};

use super::cluster::{Cluster, Voter};

/// Round trips are equal within this time, which is more than a busy machine adds, or within a fifth.
const NOISE: Duration = Duration::from_millis(5);
/// A move pauses writes, so a leader transfers leadership only to a voter that is this many times nearer to a
/// majority, and nearer by this time. Jitter does not reach the factor, and a LAN does not reach the time.
const CLEAR_FACTOR: u32 = 2;
const CLEAR_GAIN: Duration = Duration::from_millis(10);
/// The time for which a ping counts. It outlasts the election that follows the sender's crash.
const PING_TTL: Duration = Duration::from_secs(5);
/// The time for which a round trip is kept, to identify the neighbours of a failed voter.
const RTT_RETENTION: Duration = Duration::from_secs(300);

/// The priority and the RTTs that a voter advertises in its pings.
#[derive(Clone, Debug)]
pub(super) struct Candidacy {
    pub priority: u32,
    /// The round trips to the voters that answer it.
    pub rtts: BTreeMap<MemberId, Duration>,
}

/// The reason why another voter should lead instead of this node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Advantage {
    Priority {
        its: u32,
        mine: u32,
    },
    Distance {
        its: Duration,
        mine: Duration,
    },
    /// It is in the same site as the leader that has failed, and no farther from a majority.
    Site,
}

impl Advantage {
    /// The time for which it must last, so that a node that crashes at once, or a passing congestion, gets no move.
    pub(super) fn min_duration(self) -> Duration {
        match self {
            Advantage::Priority { .. } => Duration::from_secs(5),
            Advantage::Distance { .. } | Advantage::Site => Duration::from_secs(10),
        }
    }
}

impl fmt::Display for Advantage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Advantage::Site => {
                f.write_str("because it is in the last leader's site, and as near to a majority")
            }
            Advantage::Priority { its, mine } => {
                write!(f, "because its BELLWETHER_LEADER_PRIORITY is {its}, and this node's is {mine}")
            }
            Advantage::Distance { its, mine } => {
                write!(
                    f,
                    "because it is {} ms from a majority, and this node {} ms",
                    its.as_millis(),
                    mine.as_millis()
                )
            }
        }
    }
}

/// The latest pings of the other voters.
pub(super) struct Pings {
    started: Instant,
    heard: BTreeMap<MemberId, Instant>,
    candidacies: BTreeMap<MemberId, (Instant, Candidacy)>,
    /// A ping leaves out the voters that do not answer. So after two neighbours have failed in turn, neither's last
    /// ping has the other.
    last_rtts: BTreeMap<(MemberId, MemberId), (Instant, Duration)>,
}

impl Pings {
    pub(crate) fn new(started: Instant) -> Self {
        Self { started, heard: BTreeMap::new(), candidacies: BTreeMap::new(), last_rtts: BTreeMap::new() }
    }

    pub(crate) fn note(&mut self, now: Instant, from: MemberId, candidacy: Option<Candidacy>) {
        self.heard.retain(|_, at| now - *at <= PING_TTL);
        self.candidacies.retain(|_, (at, _)| now - *at <= PING_TTL);
        self.last_rtts.retain(|_, (at, _)| now - *at <= RTT_RETENTION);

        self.heard.insert(from, now);
        let rtts = candidacy.iter().flat_map(|candidacy| &candidacy.rtts);
        self.last_rtts.extend(rtts.map(|(to, rtt)| ((from, *to), (now, *rtt))));
        self.candidacies.extend(candidacy.map(|candidacy| (from, (now, candidacy))));
    }

    fn candidacy(&self, now: Instant, voter: MemberId) -> Option<&Candidacy> {
        let (at, candidacy) = self.candidacies.get(&voter)?;
        (now - *at <= PING_TTL).then_some(candidacy)
    }

    fn last_rtt(&self, from: MemberId, to: MemberId) -> Option<Duration> {
        self.last_rtts.get(&(from, to)).map(|(_, rtt)| *rtt)
    }

    pub(crate) fn priority(&self, now: Instant, voter: MemberId) -> u32 {
        self.candidacy(now, voter).map_or(DEFAULT_LEADER_PRIORITY, |candidacy| candidacy.priority)
    }
}

/// The voters' priorities and RTTs at one moment.
pub(super) struct Placement<'a> {
    pub now: Instant,
    pub me: MemberId,
    pub my_priority: u32,
    pub last_leader: Option<MemberId>,
    pub pings: &'a Pings,
    pub cluster: &'a Cluster,
}

/// The decisions.
impl Placement<'_> {
    /// Sorts voters that are in the order of their names.
    pub(crate) fn order<'v>(&self, mut voters: Vec<&'v Voter>) -> Vec<&'v Voter> {
        // "About equal" is not transitive, so a comparison function would not be a total order.
        let mut ordered = Vec::with_capacity(voters.len());
        while let Some(best) = self.best(voters.clone()).first().copied() {
            voters.retain(|voter| voter.id != best.id);
            ordered.push(best);
        }
        assert!(voters.is_empty(), "some voter is always the best: {voters:?}");
        ordered
    }

    /// The best of these voters. They are tied, so only their names can decide between them.
    pub(crate) fn best<'v>(&self, mut voters: Vec<&'v Voter>) -> Vec<&'v Voter> {
        let rank = |voter: &Voter| (self.is_present(voter.id), self.priority(voter.id));
        let highest = voters.iter().map(|voter| rank(voter)).max();
        voters.retain(|voter| Some(rank(voter)) == highest);

        let nearest = keep_nearest(&mut voters, |voter| self.quorum_rtt(voter.id));

        // A badly placed leader says nothing about the clients: it may only have had the lowest name.
        let was_badly_placed = |leader: &MemberId| {
            self.quorum_rtt(*leader).zip(nearest).is_some_and(|(its, nearest)| is_clearly_less(nearest, its))
        };
        if let Some(leader) = self.last_leader.filter(|leader| !was_badly_placed(leader)) {
            keep_nearest(&mut voters, |voter| self.rtt_between(voter.id, leader));
        }
        voters
    }

    /// Whether this node is the first of these candidates for a better reason than its name.
    pub(crate) fn is_preferred(&self, mut candidates: Vec<&Voter>) -> bool {
        candidates.retain(|voter| self.is_present(voter.id));
        let (all, best) = (candidates.len(), self.best(candidates));
        best.len() < all && best[0].id == self.me
    }

    /// Whether this node has priority 0, while another running voter has a higher one.
    pub(crate) fn is_last_resort(&self) -> bool {
        self.cluster.voters.iter().any(|voter| self.is_present(voter.id) && self.defers_to(voter.id))
    }

    /// Whether this node may lead only if that voter cannot.
    pub(crate) fn defers_to(&self, voter: MemberId) -> bool {
        self.my_priority == 0 && self.priority(voter) > 0
    }

    /// The reason why this voter is clearly a better leader than this node, if it is. `failed` is the leader after
    /// whose failure this node was elected.
    pub(crate) fn advantage_of(&self, voter: MemberId, failed: Option<MemberId>) -> Option<Advantage> {
        let (its, mine) = (self.priority(voter), self.my_priority);
        // A voter that reaches no majority would lose the election. One that has not reported its RTTs yet may not.
        let is_cut_off = self.candidacy(voter).is_some() && self.quorum_rtt(voter).is_none();
        if its < mine || is_cut_off || !self.is_present(voter) {
            return None;
        }
        if its > mine {
            return Some(Advantage::Priority { its, mine });
        }

        let (its, mine) = self.quorum_rtt(voter).zip(self.quorum_rtt(self.me))?;
        if is_clearly_less(its, mine) {
            return Some(Advantage::Distance { its, mine });
        }

        // The first candidate does not always win, and the clients would then stay a round trip away for good. The
        // failed leader itself has no such claim, or it would interrupt an equally good leader at each return.
        let failed = failed.filter(|failed| *failed != voter && is_about_as_short(its, mine))?;
        let (its, mine) = self.rtt_between(voter, failed).zip(self.rtt_between(self.me, failed))?;
        is_clearly_less(its, mine).then_some(Advantage::Site)
    }

    /// This node's round trip to a majority, if no voter of its priority is nearer and some voter is clearly farther.
    pub(crate) fn lowest_quorum_rtt(&self) -> Option<Duration> {
        // On a busy link the minimum RTT does not grow, but the current RTTs may show that it is outdated.
        let mut present: Vec<Duration> =
            self.cluster.voters.iter().filter_map(|voter| voter.round_trip).collect();
        present.sort();
        let present = present.get((self.cluster.voters.len() / 2).checked_sub(1)?)?;
        let mine = self.quorum_rtt(self.me).filter(|mine| !is_clearly_less(*mine, *present))?;

        let equals = self.cluster.voters.iter().filter(|voter| self.priority(voter.id) == self.my_priority);
        let theirs: Vec<Duration> = equals.filter_map(|voter| self.quorum_rtt(voter.id)).collect();
        let is_nearest = theirs.iter().all(|its| is_about_as_short(mine, *its));
        (is_nearest && theirs.iter().any(|its| is_clearly_less(mine, *its))).then_some(mine)
    }
}

/// The inputs of the decisions.
impl Placement<'_> {
    /// Whether every other voter that could vote in an election has sent its candidacy.
    pub(crate) fn is_shared(&self) -> bool {
        let others = self.cluster.voters.iter().map(|voter| voter.id);
        let mut others =
            others.filter(|id| *id != self.me && Some(*id) != self.last_leader && self.is_present(*id));
        others.all(|id| self.candidacy(id).is_some())
    }

    /// False if the voter has sent no ping for a long time, so that it is probably down.
    pub(crate) fn is_present(&self, voter: MemberId) -> bool {
        let heard = self.pings.heard.get(&voter).unwrap_or(&self.pings.started);
        voter == self.me || self.now - *heard <= PING_TTL
    }

    fn candidacy(&self, voter: MemberId) -> Option<&Candidacy> {
        self.pings.candidacy(self.now, voter)
    }

    pub(crate) fn priority(&self, voter: MemberId) -> u32 {
        if voter == self.me { self.my_priority } else { self.pings.priority(self.now, voter) }
    }

    /// The round trip as `from` measures it. `None` unless `to` answers.
    fn rtt(&self, from: MemberId, to: &Voter) -> Option<Duration> {
        match from {
            _ if from == to.id => Some(Duration::ZERO),
            _ if from == self.me => to.min_rtt.filter(|_| to.round_trip.is_some()),
            _ => self.candidacy(from)?.rtts.get(&to.id).copied(),
        }
    }

    /// The round trip between two voters, as either of them knows it, even if one of them has stopped.
    fn rtt_between(&self, a: MemberId, b: MemberId) -> Option<Duration> {
        let known = |from: MemberId, to: MemberId| {
            let to = self.cluster.voter(to)?;
            let last = if from == self.me { to.min_rtt } else { self.pings.last_rtt(from, to.id) };
            self.rtt(from, to).or(last)
        };
        known(a, b).into_iter().chain(known(b, a)).min()
    }

    /// The round trip from this voter to the farthest member of its nearest majority.
    fn quorum_rtt(&self, voter: MemberId) -> Option<Duration> {
        let voters = &self.cluster.voters;
        let mut rtts: Vec<Duration> = voters.iter().filter_map(|to| self.rtt(voter, to)).collect();
        rtts.sort();
        rtts.get(voters.len() / 2).copied()
    }
}

fn is_about_as_short(time: Duration, shortest: Duration) -> bool {
    time <= shortest + NOISE.max(shortest / 5)
}

fn is_clearly_less(less: Duration, more: Duration) -> bool {
    less * CLEAR_FACTOR <= more && less + CLEAR_GAIN <= more
}

/// Drops the voters that are known to be farther than the nearest one, and returns the RTT of that one. A voter
/// without measurements stays, because it may only just have started.
fn keep_nearest(voters: &mut Vec<&Voter>, rtt: impl Fn(&Voter) -> Option<Duration>) -> Option<Duration> {
    let shortest = voters.iter().filter_map(|voter| rtt(voter)).min()?;
    voters.retain(|voter| rtt(voter).is_none_or(|its| is_about_as_short(its, shortest)));
    Some(shortest)
}
