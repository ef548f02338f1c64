//! Check-quorum: a leader that has lost its quorum stops acting as a leader (Ongaro's thesis, section 6.2).
//!
//! If its messages arrive but no responses return, its followers keep following it, and it commits nothing. So when
//! no quorum has answered for some time, the leader sends no heartbeats, entries or snapshots. The silence is long
//! enough for the others to elect a new leader. Then the leader sends again for a moment, to find out whether a
//! quorum answers, and so on.

use std::time::Duration;

/// The times at which a leader without a quorum is silent, and at which it probes.
#[derive(Clone, Copy, Debug)]
pub(crate) struct CheckQuorum {
    /// The time for which a response of a quorum counts.
    pub quorum_timeout: Duration,
    /// Longer than the others need to give up this leader and to elect another one.
    pub silence: Duration,
    /// Long enough for a message and its response.
    pub probe: Duration,
}

impl CheckQuorum {
    /// Whether a leader may send messages. `unanswered` is the time since a quorum last answered.
    pub(crate) fn may_send(&self, unanswered: Duration) -> bool {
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
