//! Check-quorum: a leader that has lost its quorum stops acting as a leader (Ongaro's thesis, section 6.2).
//!
//! If its messages arrive but no answers return, its followers keep following it, and it commits nothing.
//! So when no quorum has answered for some time, the leader sends no heartbeats, entries or snapshots. The
//! silence is long enough for the others to elect a new leader. Then the leader sends again for a moment,
//! to find out whether a quorum answers, and so on.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bellwether_base::env::planted::{Bug, is_planted};

/// The reasons why this node must not act as a leader, or should not lead.
#[derive(Default)]
pub struct Restrictions {
    silent: AtomicBool,
    state_differs: AtomicBool,
    disk_low: AtomicBool,
    disk_stalled: AtomicBool,
    only_disk_stalled: AtomicBool,
    loses_large_packets: AtomicBool,
}

impl Restrictions {
    /// Silences this node as a leader, because it has lost its quorum.
    pub fn set_silent(&self, silent: bool) {
        self.silent.store(silent, Ordering::Relaxed);
    }

    pub fn is_silent(&self) -> bool {
        self.silent.load(Ordering::Relaxed) && !is_planted(Bug::LeaderNeverSilent)
    }

    /// Forbids snapshots from this node, because its state differs from the other nodes' state.
    pub fn set_state_differs(&self, state_differs: bool) {
        self.state_differs.store(state_differs, Ordering::Relaxed);
    }

    pub fn state_differs(&self) -> bool {
        self.state_differs.load(Ordering::Relaxed)
    }

    /// Notes whether this node's disk has too little room for a leader.
    pub fn set_disk_low(&self, disk_low: bool) {
        self.disk_low.store(disk_low, Ordering::Relaxed);
    }

    pub fn is_disk_low(&self) -> bool {
        self.disk_low.load(Ordering::Relaxed)
    }

    /// Notes whether this node's disk leaves a write unfinished, and whether it is the only one that does.
    pub fn set_disk_stalled(&self, stalled: bool, only: bool) {
        self.disk_stalled.store(stalled, Ordering::Relaxed);
        self.only_disk_stalled.store(only, Ordering::Relaxed);
    }

    pub fn is_disk_stalled(&self) -> bool {
        self.disk_stalled.load(Ordering::Relaxed)
    }

    pub fn is_only_disk_stalled(&self) -> bool {
        self.only_disk_stalled.load(Ordering::Relaxed)
    }

    /// Notes whether this node's large packets fail to reach a majority (`large_packets`).
    pub fn set_loses_large_packets(&self, loses: bool) {
        self.loses_large_packets.store(loses, Ordering::Relaxed);
    }

    pub fn loses_large_packets(&self) -> bool {
        self.loses_large_packets.load(Ordering::Relaxed)
    }
}

/// The times at which a leader without a quorum is silent, and at which it probes.
#[derive(Clone, Copy, Debug)]
pub struct CheckQuorum {
    /// The time for which an answer of a quorum counts.
    pub quorum_timeout: Duration,
    /// Longer than the others need to give up this leader and to elect another one.
    pub silence: Duration,
    /// Long enough for a message and its answer.
    pub probe: Duration,
}

impl CheckQuorum {
    /// Whether a leader may send messages. `unanswered` is the time since a quorum last answered.
    pub fn may_send(&self, unanswered: Duration) -> bool {
        let Some(lost_for) = unanswered.checked_sub(self.quorum_timeout) else { return true };
        let round = (self.silence + self.probe).as_nanos().max(1);
        lost_for.as_nanos() % round >= self.silence.as_nanos()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn silence_is_broken_by_short_probes() {
        let ms = Duration::from_millis;
        let check = CheckQuorum { quorum_timeout: ms(500), silence: ms(1200), probe: ms(100) };
        for (unanswered, may_send) in [
            (0, true),
            (499, true),
            (500, false),
            (1699, false),
            (1700, true),
            (1799, true),
            (1800, false),
            (2999, false),
            (3000, true),
        ] {
            assert_eq!(check.may_send(ms(unanswered)), may_send, "after {unanswered} ms");
        }
    }
}
