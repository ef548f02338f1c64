//! The evidence that arrives between two rounds: calls of strangers, and refusals of members.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::Instant;

use bellwether_base::types::MemberId;

use crate::membership::arbiter::Link;

/// A cluster calls each member at least once a second, so a caller that has been quiet for this long has stopped.
const CALLER_TIMEOUT: Duration = Duration::from_secs(5);
/// Two addresses for each member of a few clusters. Each round asks all of them.
const MAX_CALLERS: usize = 32;

#[derive(Default)]
pub struct Inbox {
    /// The addresses of callers, each with the member that it wanted, and the time of its last call.
    callers: BTreeMap<String, (MemberId, Instant)>,
    pub refusals: BTreeMap<MemberId, String>,
}

impl Inbox {
    /// Returns whether the caller is new.
    pub fn note_call(&mut self, url: String, called_as: MemberId) -> bool {
        self.forget_quiet();
        // A hello to an address in `PEERS` names no member, and must not hide a call that does.
        let known = self.callers.get(&url).map(|(member, _)| *member);
        if known.is_none() && self.callers.len() >= MAX_CALLERS {
            return false;
        }
        let member = known.filter(|_| called_as.0 == 0).unwrap_or(called_as);
        self.callers.insert(url, (member, Instant::now()));
        known != Some(member)
    }

    pub fn callers(&mut self) -> Vec<(String, Link)> {
        self.forget_quiet();
        let link =
            |member: MemberId| Link { called_as: (member.0 != 0).then_some(member), ..Link::default() };
        self.callers.iter().map(|(url, (member, _))| (url.clone(), link(*member))).collect()
    }

    fn forget_quiet(&mut self) {
        self.callers.retain(|_, (_, at)| at.elapsed() < CALLER_TIMEOUT);
    }
}
