//! Derives every deadline between members from the settings and the measured round trip.
//!
//! A deadline has two parts: a base, which covers a busy CPU and a lost packet, and a number of round trips.
//! On a LAN the second part vanishes, so failover is as fast as the settings allow. With the defaults:
//!
//! ```text
//! round trip     lease     turn of a rank    answer    silent connection
//!     0 ms      350 ms          60 ms        0.7 s          1.5 s
//!   300 ms      650 ms         660 ms        1.9 s          2.7 s
//! ```
//!
//! The lease needs only one round trip, because heartbeats do not wait for each other (`network/heartbeat.rs`).
//! Their spacing is the same on any link, until TCP has to retransmit one.
//!
//! Pings measure the round trip to each member (`network/keep_alive.rs`). A deadline for one member uses
//! that member's round trip, and a deadline of an election uses the longest one among the voters. Safety
//! never depends on these times.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use parking_lot::Mutex;

use bellwether_base::types::MemberId;

use super::election::CheckQuorum;

/// The round trip of a member that has not been measured: about the longest between two data centres.
const ASSUMED_ROUND_TRIP: Duration = Duration::from_millis(300);
/// A longer RTT is caused by congestion rather than geography, so it does not delay failover any further.
const MAX_ROUND_TRIP: Duration = Duration::from_secs(1);
/// The slowest link on which large messages still arrive in time: 1 Mbit/s.
const MIN_BYTES_PER_SECOND: f64 = 125_000.0;
/// The number of pings whose median is the round trip. One or two slow responses, such as those of a process that
/// was paused, then have no effect.
const SAMPLES: usize = 5;
/// The number of pings over which the minimum RTT is taken. Jitter and busy CPUs only ever add time.
const MIN_RTT_SAMPLES: usize = 10;
/// Above this traffic between two pings, this node may have filled the queues of a slow link by itself.
pub(super) const QUIET_LINK_BYTES: u64 = 16 * 1024;

/// The measured round trips to the other members.
pub(crate) struct PeerRtts {
    settings: Timing,
    members: Mutex<BTreeMap<MemberId, PeerRtt>>,
}

#[derive(Default)]
struct PeerRtt {
    votes: bool,
    /// The times of the latest pings, the oldest first.
    samples: VecDeque<Duration>,
    /// The median of `samples`.
    round_trip: Option<Duration>,
    /// The samples for the minimum RTT, the oldest first. They outlast an outage of the member.
    quiet_samples: VecDeque<Duration>,
}

impl PeerRtt {
    /// `None` until there are enough pings that one of them has met no delay.
    fn shortest(&self) -> Option<Duration> {
        self.quiet_samples.iter().min().copied().filter(|_| self.quiet_samples.len() >= SAMPLES)
    }
}

impl PeerRtts {
    pub(crate) fn new(settings: Timing) -> Self {
        Self { settings, members: Mutex::default() }
    }

    /// Sets the members that are measured, each with whether it votes.
    pub(crate) fn set_members(&self, members: impl Iterator<Item = (MemberId, bool)>) {
        let mut known = self.members.lock();
        let keep = |(id, votes)| (id, PeerRtt { votes, ..known.remove(&id).unwrap_or_default() });
        *known = members.map(keep).collect();
    }

    /// Notes the time that a ping took. `None` forgets the round trip of a member that does not answer.
    pub(crate) fn note(&self, member: MemberId, sample: Option<Duration>) {
        let mut members = self.members.lock();
        let Some(PeerRtt { samples, round_trip, .. }) = members.get_mut(&member) else { return };
        match sample {
            Some(sample) => samples.push_back(sample),
            None => samples.clear(),
        }
        if samples.len() > SAMPLES {
            samples.pop_front();
        }
        let mut sorted: Vec<Duration> = samples.iter().copied().collect();
        sorted.sort();
        *round_trip = sorted.get(sorted.len().saturating_sub(1) / 2).copied();
    }

    /// Records a sample for the minimum RTT. A ping on a busy link can only lower the minimum, because otherwise
    /// load would make each leader look far away, and drive the leadership from node to node.
    pub(super) fn note_min_rtt(&self, member: MemberId, sample: Duration, is_busy: bool) {
        let mut members = self.members.lock();
        let Some(PeerRtt { quiet_samples: samples, .. }) = members.get_mut(&member) else { return };
        let shortest = samples.iter().min().copied().filter(|_| is_busy);
        samples.push_back(shortest.map_or(sample, |shortest| shortest.min(sample)));
        if samples.len() > MIN_RTT_SAMPLES {
            samples.pop_front();
        }
    }

    /// The minimum recent RTT to a member.
    pub(super) fn shortest(&self, member: MemberId) -> Option<Duration> {
        self.members.lock().get(&member)?.shortest()
    }

    pub(super) fn to_answering_voters(&self) -> Vec<(MemberId, Duration)> {
        let members = self.members.lock();
        let answering = members.iter().filter(|(_, it)| it.votes && it.round_trip.is_some());
        answering.filter_map(|(id, it)| Some((*id, it.shortest()?))).collect()
    }

    pub(crate) fn round_trip(&self, member: MemberId) -> Option<Duration> {
        self.members.lock().get(&member)?.round_trip
    }

    /// The longest round trip to a voter that answers.
    pub(crate) fn farthest(&self) -> Option<Duration> {
        self.members.lock().values().filter(|it| it.votes).filter_map(|it| it.round_trip).max()
    }

    /// The times for messages to one member.
    pub(crate) fn timing_of(&self, member: MemberId) -> Timing {
        self.settings.at(self.round_trip(member))
    }

    /// The times for everything that involves all voters.
    pub(crate) fn timing(&self) -> Timing {
        self.settings.at(Some(self.farthest().unwrap_or_default()))
    }
}

#[derive(Clone, Copy, Debug)]
pub struct Timing {
    pub heartbeat: Duration,
    pub election_timeout: Duration,
    /// True if an operator has set the election timeout. Then it does not grow with the round trip.
    pub is_fixed: bool,
    pub round_trip: Duration,
}

impl Timing {
    /// The times at a measured round trip, or at an assumed one. etcd's guide asks for an election timeout of ten
    /// round trips, so a long timeout indicates a long RTT.
    pub fn at(self, measured: Option<Duration>) -> Self {
        let assumed = ASSUMED_ROUND_TRIP.max(self.election_timeout / 10).min(MAX_ROUND_TRIP);
        Self { round_trip: measured.unwrap_or(assumed), ..self }
    }

    /// Returns `base` plus this number of RTTs.
    pub fn plus_rtts(&self, base: Duration, round_trips: u32) -> Duration {
        base + self.round_trip * round_trips
    }

    // ---- elections

    /// The time for which a leader's message counts.
    pub fn lease(&self) -> Duration {
        self.election_timeout + self.lease_extension()
    }

    /// The time in which TCP retransmits a lost heartbeat.
    pub(super) fn lease_extension(&self) -> Duration {
        if self.is_fixed { Duration::ZERO } else { self.round_trip.min(MAX_ROUND_TRIP) }
    }

    /// The shortest random wait after the lease; the longest is the election timeout. The waits differ widely,
    /// so that two candidates seldom split the votes. The engine requires a wait above the heartbeat interval.
    pub(super) fn shortest_wait(&self) -> Duration {
        (self.election_timeout * 3 / 10).max(self.heartbeat + Duration::from_millis(1))
    }

    /// The random wait for a `jitter` from 0 to 1.
    pub(super) fn random_wait(&self, jitter: f64) -> Duration {
        self.shortest_wait() + self.election_timeout.saturating_sub(self.shortest_wait()).mul_f64(jitter)
    }

    /// The time between the turns of two ranks: a pre-vote and a vote, each with a sync on a loaded machine.
    pub(super) fn step(&self) -> Duration {
        self.plus_rtts(Duration::from_millis(60).max(self.heartbeat), 2)
    }

    /// The age of the engine's last acknowledgement by a quorum at which a leader no longer calls itself
    /// leader. It includes no round trip, because `network/heartbeat.rs` has already allowed for that.
    pub(super) fn quorum_timeout(&self) -> Duration {
        self.election_timeout + self.shortest_wait()
    }

    /// The times of a leader without a quorum. Its followers give up after the lease and the longest random
    /// wait, which is at most another lease. The rest is for the election.
    pub(super) fn check_quorum(&self) -> CheckQuorum {
        CheckQuorum {
            quorum_timeout: self.quorum_timeout(),
            silence: self.plus_rtts(self.lease() * 3, 3),
            probe: self.plus_rtts(self.heartbeat * 2, 2),
        }
    }

    /// The advice for an operator whose election timeout is too short for the measured round trip, because
    /// one lost packet would cost the leader its lease.
    pub fn advice(&self) -> Option<String> {
        let enough = (self.round_trip * 2 + self.heartbeat * 4).as_millis().next_multiple_of(100);
        (self.lease() < self.round_trip + self.heartbeat).then(|| {
            format!(
                "the round trip between members is {} ms, too long for an election timeout of {} ms: set BELLWETHER_ELECTION_TIMEOUT_MS={enough} on every node",
                self.round_trip.as_millis(),
                self.election_timeout.as_millis(),
            )
        })
    }

    // ---- messages

    /// The time in which a live member answers a short message. The base is longer than the slowest sync of
    /// a healthy disk, and the round trips cover two retransmissions.
    pub fn response_timeout(&self) -> Duration {
        self.plus_rtts(Duration::from_millis(700).max(self.election_timeout), 4)
    }

    /// The time for a vote, which must reach the voter's disk first. It is at least that of an election
    /// (`election/election_time.rs`), and the engine ignores responses to an election that is over.
    pub(super) fn vote_timeout(&self) -> Duration {
        self.plus_rtts(Duration::from_secs(10), 4)
    }

    /// The time in which a live voter answers a heartbeat that has not been sent yet. If writes are paused,
    /// it also catches up in this time.
    pub fn catch_up_timeout(&self) -> Duration {
        self.plus_rtts(Duration::from_millis(500), 3)
    }

    /// The time in which a leader is confirmed for a read, or replaced.
    pub fn read_index_timeout(&self) -> Duration {
        self.plus_rtts(Duration::from_secs(2), 6)
    }

    /// The time that a message of this size needs on the slowest supported link.
    pub(super) fn transmission(bytes: u64) -> Duration {
        Duration::from_secs_f64(bytes as f64 / MIN_BYTES_PER_SECOND)
    }

    // ---- connections

    /// The time without a received byte after which a connection with an unanswered ping is dead.
    pub(super) fn idle_timeout(&self) -> Duration {
        self.plus_rtts(Duration::from_millis(1500).max(self.election_timeout), 4)
    }

    /// The time for a new connection and its first call: a round trip each for TCP, TLS, the secret and the
    /// call, and two to spare. The route may have changed, so a short measured round trip does not count.
    pub fn handshake(&self) -> Duration {
        Duration::from_millis(600) + self.round_trip.max(self.at(None).round_trip) * 6
    }

    /// The time for a call on a new connection whose receiver calls back before it answers, up to three times.
    pub fn callback_timeout(&self) -> Duration {
        self.handshake() * 4
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    const fn ms(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    pub(crate) const DEFAULTS: Timing =
        Timing { heartbeat: ms(50), election_timeout: ms(350), is_fixed: false, round_trip: Duration::ZERO };

    #[test]
    fn the_defaults_follow_the_round_trip() {
        let row = |timing: Timing| {
            [timing.lease(), timing.step(), timing.response_timeout(), timing.idle_timeout()]
        };
        assert_eq!(row(DEFAULTS), [350, 60, 700, 1500].map(ms));
        assert_eq!(row(DEFAULTS.at(Some(ms(300)))), [650, 660, 1900, 2700].map(ms));
        assert_eq!(DEFAULTS.handshake(), DEFAULTS.at(None).handshake());
        assert_eq!(DEFAULTS.at(Some(ms(900))).advice(), None);
    }

    #[test]
    fn a_fixed_timeout_stays_and_the_advice_names_one_that_is_enough() {
        let fixed = Timing { is_fixed: true, ..DEFAULTS };
        assert_eq!(fixed.at(Some(ms(250))).advice(), None);
        let far = fixed.at(Some(ms(320)));
        assert_eq!(far.lease(), ms(350));
        let advice = far.advice().expect("too short");
        assert!(advice.contains("320 ms") && advice.contains("ELECTION_TIMEOUT_MS=900"), "{advice}");
        assert_eq!(Timing { election_timeout: ms(900), ..far }.advice(), None);
    }

    #[test]
    fn two_slow_pings_do_not_change_the_round_trip_but_three_do() {
        let (rtts, voter, learner) = (PeerRtts::new(DEFAULTS), MemberId(2), MemberId(3));
        rtts.set_members([(voter, true), (learner, false)].into_iter());
        [2, 1, 2, 1400, 900].into_iter().for_each(|sample| rtts.note(voter, Some(ms(sample))));
        rtts.note(learner, Some(ms(250)));
        assert_eq!((rtts.farthest(), rtts.round_trip(learner)), (Some(ms(2)), Some(ms(250))));
        rtts.note(voter, Some(ms(800)));
        assert_eq!(rtts.farthest(), Some(ms(800)));
        rtts.note(voter, None);
        assert_eq!((rtts.farthest(), rtts.timing().lease()), (None, ms(350)));
    }

    #[test]
    fn the_min_rtt_is_the_shortest_ping_and_grows_only_on_a_quiet_link() {
        let (rtts, voter) = (PeerRtts::new(DEFAULTS), MemberId(2));
        rtts.set_members([(voter, true)].into_iter());
        let after = |pings, time, is_busy| {
            (0..pings).for_each(|_| rtts.note_min_rtt(voter, ms(time), is_busy));
            rtts.shortest(voter)
        };
        assert_eq!([after(4, 20, false), after(1, 24, false)], [None, Some(ms(20))]);
        assert_eq!([after(100, 300, true), after(1, 15, true)], [Some(ms(20)), Some(ms(15))]);
        assert_eq!([after(9, 80, false), after(1, 80, false)], [Some(ms(15)), Some(ms(80))]);
    }
}
