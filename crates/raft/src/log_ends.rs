//! Remembers where the log ended a moment ago.
//!
//! Under load, a distant follower always lacks the newest entries, although they are on their way: at 1,000 entries
//! a second and a round trip of 300 ms, it seems to be 300 entries behind. So a follower counts as up to date if it
//! has the entries for which its response was due.

use std::collections::VecDeque;
use std::time::Duration;

use tokio::time::Instant;

use bellwether_base::types::LogIndex;

/// Twice the longest RTT that is caused by geography rather than congestion.
const RETENTION: Duration = Duration::from_secs(2);

/// The last index of the log at each recent tick, the oldest first.
#[derive(Default)]
pub(crate) struct LogEnds(VecDeque<(Instant, Option<LogIndex>)>);

impl LogEnds {
    pub(crate) fn note(&mut self, last: Option<LogIndex>) {
        let now = Instant::now();
        self.0.push_back((now, last));
        while self.0.pop_front_if(|(at, _)| now - *at > RETENTION).is_some() {}
    }

    /// The last entry that a follower at this round trip should have acknowledged, if the log ends at `last`.
    pub(crate) fn due(&self, last: Option<LogIndex>, round_trip: Duration) -> Option<LogIndex> {
        let now = Instant::now();
        let recent = self.0.iter().rev().take_while(|(at, _)| now - *at < round_trip * 2);
        recent.last().map_or(last, |(_, then)| last.min(*then))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_distant_follower_owes_only_the_older_entries() {
        let mut ends = LogEnds::default();
        for last in (0..3000).step_by(25) {
            ends.note(Some(last));
            tokio::time::advance(Duration::from_millis(25)).await;
        }
        assert_eq!(ends.due(Some(3000), Duration::from_millis(1)), Some(3000));
        assert_eq!(ends.due(Some(3000), Duration::from_millis(300)), Some(2425));
    }
}
