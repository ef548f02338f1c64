//! Finds the revision that the store had at a time.
//!
//! The store records at most one time a second ([`Times`]), so several revisions can share a time. If revisions
//! 7 to 9 have the time 12:00:00.4, the store was at one of them at 12:00:01. The answer is then 9, the newest
//! revision whose recorded time is not later, together with 7 as the earliest one that is possible.

use bellwether_base::error::Result;
use bellwether_base::types::{Consistency, Revision};
use bellwether_store::{Access, MAX_CLOCK_SKEW_MS, NoRevision, Store, TimelineContext, Times};

use super::Session;
use crate::reads::ReadOptions;

/// The part of the history that a node can read, as of its newest revision.
pub struct Timeline<'a> {
    store: &'a Store,
    pub oldest: Revision,
    pub newest: Revision,
    /// This node's wall clock, in milliseconds since 1970.
    pub now_ms: u64,
    /// The lease clock at the same time.
    clock_ms: u64,
}

impl Session {
    /// Returns the timeline, once this node is as fresh as `options` ask. A node that is behind mistakes its last
    /// revision for the state at all later times.
    pub async fn timeline(&self, options: ReadOptions) -> Result<Timeline<'_>> {
        let clock_ms = match options.consistency {
            Consistency::Linearizable => self.node().reads.lease_clock_ms(options.timeout).await?,
            _ => self.readable(options).await.map(|()| self.node().store.lease_clock_ms())?,
        };
        let node = self.node();
        let (newest, compacted) =
            self.read_authorized("revision", Access::Login, |node| node.store.revisions())?;
        Ok(Timeline {
            store: &node.store,
            oldest: compacted.max(1),
            newest,
            now_ms: node.world.clock.now_ms(),
            clock_ms,
        })
    }
}

impl Timeline<'_> {
    /// The earliest and the latest revision that the store may have had at this time.
    pub fn locate(&self, time_ms: u64) -> Result<(Revision, Revision), NoRevision> {
        let Self { oldest, newest, now_ms, clock_ms, .. } = *self;
        let present = TimelineContext { oldest, newest, time_ms: now_ms, clock_ms };
        let at = |time_ms| self.store.with_times(|times| times.revisions_at(time_ms, present));
        let (earliest, latest) = at(time_ms)?;

        // The first revision of each recorded time was made at exactly that time, and the others a little later.
        let precision_ms = Times::precision_ms(now_ms.saturating_sub(time_ms));
        let certain = match at(time_ms.saturating_sub(precision_ms)) {
            Ok((revision, _)) | Err(NoRevision::Ambiguous(revision, _)) => revision + 1,
            Err(NoRevision::TooOld) => self.oldest_time().map_or(oldest, |(revision, _)| revision),
        };
        Ok((earliest.min(certain), latest))
    }

    /// Like [`Timeline::locate`], without the reason for a missing result.
    pub fn revisions_at(&self, time_ms: u64) -> Option<(Revision, Revision)> {
        self.locate(time_ms).ok()
    }

    /// Whether this time has not come yet, even on another good clock.
    pub fn is_future(&self, time_ms: u64) -> bool {
        time_ms > self.now_ms + MAX_CLOCK_SKEW_MS
    }

    /// The oldest readable revision whose time is known, and that time.
    pub fn oldest_time(&self) -> Option<(Revision, u64)> {
        self.store
            .with_times(|times| times.first_from(self.oldest))
            .filter(|(first, _)| *first <= self.newest)
    }
}
