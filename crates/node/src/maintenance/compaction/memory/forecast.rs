//! Predicts the compactions that the writes of a revert would cause.
//!
//! A revert reads the history while its writes add to it. If the index outgrows its budget meanwhile, a compaction may
//! discard the values that are not back yet. It may as well discard only older history, which does no harm. So the
//! forecast applies the leader's own rule, [`Excess::goal`], to a copy of the numbers. It assumes that the leader has
//! as much memory as this node, and that nobody else writes.

use super::{Excess, History, has_budget};
use crate::config::Config;
use bellwether_base::env::World;
use bellwether_base::types::Revision;
use bellwether_store::{IndexMemory, KeyRange, Pace, Store, Times, written_bytes};

/// The store as it would be after some writes.
pub(crate) struct Forecast<'a> {
    store: &'a Store,
    pub limit_bytes: u64,
    /// The index without any further compaction, and the part of it that is freed up to `compacted`.
    index: IndexMemory,
    freed_bytes: u64,
    times: Times,
    now_ms: u64,
    revision: Revision,
    compacted: Revision,
}

impl<'a> Forecast<'a> {
    /// `None` if the index has room for any revert of these keys to `target`. That is known without reading a value.
    /// `now_ms` is the lease clock.
    pub(crate) async fn of_revert(
        store: &'a Store,
        config: &Config,
        world: &World,
        range: &KeyRange,
        target: Revision,
        now_ms: u64,
        pace: &impl Pace,
    ) -> Option<Self> {
        let limit_bytes = has_budget(config).then(world.usable_memory).flatten()?;
        let index = store.index_memory();
        let has_room = |bytes| {
            Excess::of(IndexMemory { history_bytes: index.history_bytes + bytes, ..index }, limit_bytes)
                .is_none()
        };
        // No write of a revert takes more than the old version that it brings back.
        if has_room(index.history_bytes)
            || has_room(store.index_growth_by_revert(range.clone(), target, pace).await)
        {
            return None;
        }

        let (revision, compacted) = store.revisions();
        let (index, times) = (store.index_memory(), store.with_times(Times::clone));
        // The last compaction may not be swept yet.
        let freed_bytes = store.index_bytes_freed_by(compacted, pace).await;
        Some(Self { store, limit_bytes, index, freed_bytes, times, now_ms, revision, compacted })
    }

    /// Counts a put, or without a value a deletion.
    pub(crate) fn write(&mut self, key: &[u8], was_live: bool, value: Option<&[u8]>) {
        self.index.add_change(key, was_live, value.is_some());
        self.revision += 1;
        // The wall time 0 gives these writes one sample of their own. Compaction looks only at the lease clock.
        self.times.note(self.revision, 0, self.now_ms, written_bytes(key, value.unwrap_or_default()));
    }

    /// Makes the compactions that are due after the writes so far, and returns whether one discards this revision.
    pub(crate) async fn discards(&mut self, revision: Revision, pace: &impl Pace) -> bool {
        while let Some(goal) = self.goal() {
            if goal > revision {
                return true;
            }
            // The goal lies before the planned writes, so they do not change what it frees.
            self.freed_bytes = self.store.index_bytes_freed_by(goal, pace).await;
            self.compacted = goal;
        }
        false
    }

    fn goal(&self) -> Option<Revision> {
        let Self { now_ms, revision, compacted, ref times, .. } = *self;
        let history_bytes = self.index.history_bytes.saturating_sub(self.freed_bytes);
        let excess = Excess::of(IndexMemory { history_bytes, ..self.index }, self.limit_bytes)?;
        let history = History { now_ms, revision, compacted, times, free_bytes: u64::MAX };
        excess.goal(&history).map(|goal| goal.revision)
    }
}
