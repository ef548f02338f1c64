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
    /// By their addresses.
    callers: BTreeMap<String, Caller>,
    pub refusals: BTreeMap<MemberId, String>,
    /// Counts the events after which this node must decide again before it responds to a member.
    pub demands: u64,
}

#[derive(Clone, Copy)]
struct Caller {
    called_at: Instant,
    /// The member that the caller expected at this address.
    called_as: Option<MemberId>,
    /// The last call that it made because its settings have this node's address.
    named_at: Option<Instant>,
}

impl Caller {
    fn link(&self) -> Link {
        let is_in_its_settings = self.named_at.is_some_and(|at| at.elapsed() < CALLER_TIMEOUT);
        Link { called_as: self.called_as, is_in_its_settings, ..Link::default() }
    }
}

impl Inbox {
    /// Returns whether the call says something new.
    pub fn note_call(&mut self, url: String, called_as: MemberId, is_in_its_settings: bool) -> bool {
        self.expire_callers();
        let known = self.callers.get(&url).copied();
        if known.is_none() && self.callers.len() >= MAX_CALLERS {
            return false;
        }

        // A caller may have several reasons, and each call gives only some of them.
        let now = Instant::now();
        let caller = Caller {
            called_at: now,
            called_as: Some(called_as).filter(|id| id.0 != 0).or(known.and_then(|it| it.called_as)),
            named_at: is_in_its_settings.then_some(now).or(known.and_then(|it| it.named_at)),
        };
        self.callers.insert(url, caller);
        known.map(|known| known.link()) != Some(caller.link())
    }

    pub fn callers(&mut self) -> Vec<(String, Link)> {
        self.expire_callers();
        self.callers.iter().map(|(url, caller)| (url.clone(), caller.link())).collect()
    }

    fn expire_callers(&mut self) {
        self.callers.retain(|_, caller| caller.called_at.elapsed() < CALLER_TIMEOUT);
    }
}
