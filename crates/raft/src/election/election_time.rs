//! The time that an election may take.
//!
//! A vote counts once it is on the voter's disk, and the candidate saves its own vote first. So an election
//! takes two syncs. On a slow disk that is longer than the time after which another node campaigns, and the
//! higher term of that node ends the election. If this goes on, nobody is ever elected.
//!
//! Therefore an election gets at least the time that the node's own disk needs for three votes. The voters'
//! disks may be slower, so each election that elects nobody doubles the time before the next one. The nodes
//! agree on that time without a message, because each counts the terms since the last leader. With a lease of
//! 350 ms:
//!
//! ```text
//! terms since the last leader        1        2        3       4       5       6       7
//! time before the next campaign   350 ms   700 ms    1.4 s   2.8 s   5.6 s    10 s    10 s
//! ```

use std::time::Duration;

use bellwether_base::types::Term;

use crate::timing::Timing;

/// Enough for syncs of several seconds.
const MAX_TIME: Duration = Duration::from_secs(10);

/// The candidate's vote, a voter's vote, and the same time again for everything except the disk.
const VOTES: u32 = 3;

/// The time that the election in `term` may take, if the last leader led in `led` and this node's disk took
/// `vote_time` for its last vote.
pub(crate) fn election_time(timing: Timing, vote_time: Duration, term: Term, led: Term) -> Duration {
    let lease = timing.lease();
    // The votes take one round trip, and the winner's first message half of another.
    let least = lease.max(timing.plus_rtts(vote_time * VOTES, 2));
    let failed = term.saturating_sub(led).saturating_sub(1);
    let doubled = u32::try_from(failed).ok().and_then(|failed| 1u32.checked_shl(failed));
    doubled.and_then(|times| least.checked_mul(times)).map_or(MAX_TIME, |time| time.min(MAX_TIME)).max(lease)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::timing::tests::DEFAULTS;

    #[test]
    fn each_failed_election_doubles_the_time_of_the_next_one() {
        let ms = Duration::from_millis;
        let long = Timing { election_timeout: ms(15_000), ..DEFAULTS };
        let times =
            [8, 9, 10, 11, 12, 13, 14, 15, 80, u64::MAX].map(|term| election_time(DEFAULTS, ms(1), term, 8));
        let expected = [350, 350, 700, 1400, 2800, 5600, 10_000, 10_000, 10_000, 10_000].map(ms);
        assert_eq!(times, expected);
        assert_eq!(election_time(long, ms(1), 9, 8), ms(15_000), "a longer lease counts as it is");
        assert_eq!(election_time(DEFAULTS, ms(500), 9, 8), ms(1500), "a slow disk");
        assert_eq!(election_time(DEFAULTS.at(Some(ms(300))), ms(500), 9, 8), ms(2100), "and a long way");
    }
}
