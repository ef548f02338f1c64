//! Finds the revision that the store had at a time.
//!
//! The store records at most one time a second ([`Times`]), so several revisions can share a time. If revisions
//! 7 to 9 have the time 12:00:00.4, the store was at one of them at 12:00:01. The answer is then 9, the newest
//! revision whose recorded time is not later, together with 7 as the earliest one that is possible.

use std::time::Duration;

use bellwether_base::error::Result;
use bellwether_base::types::Revision;
use bellwether_store::{Access, Store, Times};

use super::{ReadOptions, Session};

/// The part of the history that a node can read, as of its newest revision.
pub struct Timeline<'a> {
    store: &'a Store,
    pub oldest: Revision,
    pub newest: Revision,
    /// This node's wall clock, in milliseconds since 1970.
    pub now_ms: u64,
}

impl Session {
    /// Returns the timeline once this node has every acknowledged write. A node that is behind would take its
    /// last revision for the state at all later times.
    pub async fn timeline(&self, timeout: Duration) -> Result<Timeline<'_>> {
        self.readable(ReadOptions::newest(false, timeout)).await?;
        let node = self.authorize(Access::Login)?;
        let (newest, compacted) = node.store.revisions();
        Ok(Timeline {
            store: &node.store,
            oldest: compacted.max(1),
            newest,
            now_ms: node.world.clock.now_ms(),
        })
    }
}

impl Timeline<'_> {
    /// The earliest and the latest revision that the store may have had at this time. `None` if the time is
    /// before [`Timeline::oldest_time`].
    pub fn revisions_at(&self, time_ms: u64) -> Option<(Revision, Revision)> {
        let latest = self.newest_until(time_ms);
        self.store.time_of(latest).filter(|_| latest >= self.oldest)?;

        // The first revision of each recorded time was made at exactly that time, and the others a little later.
        let precision_ms = Times::precision_ms(self.now_ms.saturating_sub(time_ms));
        let certain = self.newest_until(time_ms.saturating_sub(precision_ms));
        Some((latest.min(certain + 1), latest))
    }

    /// The oldest readable revision whose time is known, and that time.
    pub fn oldest_time(&self) -> Option<(Revision, u64)> {
        let revision = self.last_while(|time_ms| time_ms.is_none()) + 1;
        Some((revision, self.store.time_of(revision)?))
    }

    fn newest_until(&self, until_ms: u64) -> Revision {
        self.last_while(|time_ms| time_ms.is_none_or(|time_ms| time_ms <= until_ms))
    }

    /// Searches for the last revision whose time satisfies `holds`. Without one, returns `oldest - 1`.
    fn last_while(&self, holds: impl Fn(Option<u64>) -> bool) -> Revision {
        let (mut good, mut bad) = (self.oldest - 1, self.newest + 1);
        while good + 1 < bad {
            let middle = good.midpoint(bad);
            if holds(self.store.time_of(middle)) { good = middle } else { bad = middle }
        }
        good
    }
}
