//! The evidence that arrives between two rounds: calls of strangers, and refusals of members.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::Instant;

use bellwether_base::types::MemberId;

use crate::membership::arbiter::Link;

/// A cluster calls each member at least once a second, so a caller that has been quiet for this long has stopped.
const CALLER_TIMEOUT: Duration = Duration::from_secs(5);
/// Two addresses and two reasons for each member of a few clusters. Each round asks all of them.
const MAX_CALLS: usize = 64;

#[derive(Default)]
pub(crate) struct Inbox {
    /// The last call from each address for each reason, the oldest first.
    calls: Vec<(String, Link, Instant)>,
    pub refusals: BTreeMap<MemberId, String>,
    /// Counts the events after which this node must decide again before it responds to a member.
    pub demands: u64,
}

impl Inbox {
    /// Returns whether the call says something new.
    pub(crate) fn note_call(
        &mut self,
        url: String,
        called_as: MemberId,
        in_settings_of: Option<MemberId>,
    ) -> bool {
        let link =
            Link { called_as: Some(called_as).filter(|id| id.0 != 0), in_settings_of, ..Link::default() };
        let before = self.callers();
        self.calls.retain(|(from, reason, _)| (from, reason) != (&url, &link));
        // A call without a reason only returns one of this node's. Returning it again would never end.
        if link != Link::default() && self.calls.len() < MAX_CALLS {
            self.calls.push((url, link, Instant::now()));
        }
        self.callers() != before
    }

    pub(crate) fn callers(&mut self) -> BTreeMap<String, Link> {
        self.calls.retain(|(.., at)| at.elapsed() < CALLER_TIMEOUT);
        let mut callers: BTreeMap<String, Link> = BTreeMap::new();
        for (url, link, _) in self.calls.iter().rev() {
            callers.entry(url.clone()).or_default().merge(*link);
        }
        callers
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn each_reason_of_a_caller_expires_by_itself() {
        let mut inbox = Inbox::default();
        assert!(inbox.note_call("a".to_owned(), MemberId(7), None));
        assert!(!inbox.note_call("a".to_owned(), MemberId(7), None));
        tokio::time::advance(CALLER_TIMEOUT / 2).await;
        assert!(inbox.note_call("a".to_owned(), MemberId(0), Some(MemberId(3))));
        assert_eq!(inbox.callers()["a"].called_as, Some(MemberId(7)));

        tokio::time::advance(CALLER_TIMEOUT / 2).await;
        assert_eq!(inbox.callers()["a"], Link { in_settings_of: Some(MemberId(3)), ..Link::default() });
    }

    #[test]
    fn returned_calls_are_ignored_and_the_rest_is_limited() {
        let mut inbox = Inbox::default();
        assert!(!inbox.note_call("a".to_owned(), MemberId(0), None));
        let noted = (0..2 * MAX_CALLS).filter(|it| inbox.note_call(it.to_string(), MemberId(1), None));
        assert_eq!(noted.count(), MAX_CALLS);
    }
}
