//! Compacts the history before it fills the memory.
//!
//! The other limits count revisions and bytes on the disk. But one revision can delete thousands of keys, and each
//! keeps its place in the key index until a compaction. So the index has a budget ([`Memory::index_bytes`]), beyond
//! which the older half of the history goes. The last hour is touched only once nothing older is left.
//!
//! Example: a node with 128 MiB has a budget of 21 MiB. If it holds 10,000 keys of 64 bytes, that leaves room for
//! 83,000 deleted ones, which is an hour of 23 deletions a second.

pub(crate) mod forecast;

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use super::{History, MIN_AGE, POLL_INTERVAL, PRESSURE_WARNING_INTERVAL, Retention, propose};
use crate::config::{Config, Memory};
use crate::lease_clock::LeaseClock;
use crate::maintenance::disk::DiskSpace;
use crate::writes::Writes;
use bellwether_base::size::size;
use bellwether_base::types::{Revision, Role};
use bellwether_store::IndexMemory;

/// A batch job adds some megabytes to the index in this time.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// Every node has room for a history of this size, so it need not look up its limit.
const SMALL_HISTORY_BYTES: u64 = 4 * 1024 * 1024;

/// An index that has outgrown its budget.
#[derive(Clone, Copy)]
struct Excess {
    history_bytes: u64,
    /// The part of the budget that the existing keys leave to the history.
    allowed_bytes: u64,
    limit_bytes: u64,
}

/// A compaction that frees memory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Goal {
    revision: Revision,
    /// It discards changes of the last hour.
    is_young: bool,
}

impl Excess {
    fn of(index: IndexMemory, limit_bytes: u64) -> Option<Self> {
        let IndexMemory { live_bytes, history_bytes, peak_live_bytes } = index;
        let allowed_bytes = Memory::index_bytes(limit_bytes, peak_live_bytes).saturating_sub(live_bytes);
        (history_bytes > allowed_bytes).then_some(Self { history_bytes, allowed_bytes, limit_bytes })
    }

    /// Leaves a history of half the allowed size, but stops at the last hour if older changes are left.
    fn goal(self, history: &History<'_>) -> Option<Goal> {
        let History { times, revision, compacted, .. } = *history;
        let kept_share = self.allowed_bytes as f64 / self.history_bytes as f64 / 2.0;
        let kept_bytes = (times.bytes_since(compacted) as f64 * kept_share) as u64;

        // The sizes are known only for whole seconds, and the last one alone may be too large.
        let second = times.last_bytes(kept_bytes);
        let share_of_second = (kept_bytes as f64 / times.bytes_since(second).max(1) as f64).min(1.0);
        let half = revision - (revision.saturating_sub(second) as f64 * share_of_second).ceil() as u64;

        // Nothing can be compacted at or before revision 1.
        let goal = match history.older_than(MIN_AGE) {
            old if old > compacted.max(1) => Goal { revision: half.min(old), is_young: false },
            _ => Goal { revision: half, is_young: true },
        };
        Some(goal).filter(|goal| goal.revision > compacted.max(1))
    }

    fn log(self, goal: Goal) {
        let why = format!(
            "deleted keys and old versions take about {} of memory, and this node can spare only {} of its {} for them. With more memory, it would keep more history",
            size(self.history_bytes),
            size(self.allowed_bytes),
            size(self.limit_bytes)
        );
        match goal.is_young {
            true => tracing::warn!("Compacting history that is younger than an hour, because {why}"),
            false => tracing::info!("Compacting history that is older than an hour, because {why}"),
        }
    }
}

fn has_budget(config: &Config) -> bool {
    Retention::new(config).is_default
}

/// Keeps the index within its budget. The leader compacts, and every node hurries its own sweep.
pub(crate) async fn limit(
    space: Arc<DiskSpace>,
    writes: Arc<Writes>,
    clock: LeaseClock,
    usable_memory: fn() -> Option<u64>,
) {
    let DiskSpace { config, store, consensus, .. } = &*space;
    if !has_budget(config) {
        return;
    }

    let mut ticks = consensus.ticks(CHECK_INTERVAL);
    let (mut limit_bytes, mut read_at) = (usable_memory(), Instant::now());
    let mut logged: Option<(Goal, Instant)> = None;
    loop {
        ticks.tick().await;
        // Until a sweep has ended, the index does not show what the last compaction has gained.
        let is_sweeping = store.is_sweeping();
        let index = store.index_memory();

        // A container's limit can change while the node runs.
        if index.history_bytes > SMALL_HISTORY_BYTES && read_at.elapsed() >= POLL_INTERVAL {
            limit_bytes = usable_memory();
            read_at = Instant::now();
        }
        let excess = limit_bytes.and_then(|limit_bytes| Excess::of(index, limit_bytes));
        store.set_short_of_memory(excess.is_some());
        let Some(excess) = excess.filter(|_| !is_sweeping && consensus.role() == Role::Leader) else {
            continue;
        };

        let (now_ms, free_bytes) = (clock.now_ms(), space.free_bytes());
        let (revision, compacted) = store.revisions();
        let goal = store
            .with_times(|times| excess.goal(&History { now_ms, revision, compacted, times, free_bytes }));
        let Some(goal) = goal else { continue };

        // The step from older changes into the last hour is logged at once.
        let is_news = |(last, at): (Goal, Instant)| {
            (goal.is_young && !last.is_young) || at.elapsed() >= PRESSURE_WARNING_INTERVAL
        };
        if logged.is_none_or(is_news) {
            excess.log(goal);
            logged = Some((goal, Instant::now()));
        }
        propose(&writes, config, goal.revision).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use bellwether_store::Times;

    const MIB: u64 = 1024 * 1024;
    const SECOND_MS: u64 = 1000;
    const HOUR_MS: u64 = 3600 * SECOND_MS;
    const DAY_MS: u64 = 24 * HOUR_MS;
    /// The memory of a deleted key of 64 bytes, and what its two rows count as written.
    const KEY_BYTES: u64 = 240;
    const WRITTEN_BYTES: u64 = 385;

    /// A leader with default settings and the least memory that the sizing guide prescribes.
    struct Leader {
        times: Times,
        /// The time of each revision from 2 on, and the number of keys deleted up to it.
        revisions: Vec<(u64, u64)>,
        compacted: Revision,
        now_ms: u64,
    }

    impl Leader {
        fn new() -> Self {
            Self { times: Times::default(), revisions: Vec::new(), compacted: 0, now_ms: 0 }
        }

        /// The time of the oldest readable revision, and the deletions up to it.
        fn oldest(&self) -> (u64, u64) {
            self.compacted.checked_sub(2).map_or((0, 0), |place| self.revisions[place as usize])
        }

        /// After a pause, creates and deletes so many keys at one revision, and compacts if that is due.
        fn step(&mut self, pause_ms: u64, keys: u64) -> Option<Goal> {
            self.now_ms += pause_ms;
            let deleted = self.revisions.last().map_or(0, |(_, deleted)| *deleted) + keys;
            self.revisions.push((self.now_ms, deleted));
            let (now_ms, revision) = (self.now_ms, self.revisions.len() as Revision + 1);
            self.times.note(revision, now_ms, now_ms, keys * WRITTEN_BYTES);

            let history_bytes = (deleted - self.oldest().1) * KEY_BYTES;
            assert!(history_bytes < 100 * MIB, "{history_bytes} bytes of history");
            let excess =
                Excess::of(IndexMemory { live_bytes: MIB, history_bytes, peak_live_bytes: MIB }, 256 * MIB);
            let history = History {
                now_ms,
                revision,
                compacted: self.compacted,
                times: &self.times,
                free_bytes: u64::MAX,
            };
            let usual = Retention { age: None, revisions: 1_000_000, is_default: true }.goal(&history);
            let goal = excess.and_then(|excess| excess.goal(&history));

            self.compacted = usual.max(goal.map(|goal| goal.revision)).unwrap_or(self.compacted);
            goal
        }

        fn kept_ms(&self) -> u64 {
            self.now_ms - self.oldest().0
        }
    }

    #[test]
    fn a_store_of_configuration_keeps_its_month() {
        let mut leader = Leader::new();
        for _ in 0..60 * 24 * 6 {
            assert_eq!(leader.step(HOUR_MS / 6, 10), None);
        }
        assert!(leader.kept_ms() >= 31 * DAY_MS);
    }

    #[test]
    fn ten_deletions_a_second_keep_their_hour() {
        let mut leader = Leader::new();
        let mut compactions = 0;
        for second in 1..=DAY_MS / SECOND_MS {
            compactions += leader.step(SECOND_MS, 10).iter().count();
            assert!(leader.kept_ms() >= HOUR_MS.min(second * SECOND_MS), "after {second} s");
        }
        assert!(compactions > 0, "the memory has set the limit");
    }

    #[test]
    fn the_weeks_go_before_the_hour() {
        let mut leader = Leader::new();
        (0..20).for_each(|_| assert_eq!(leader.step(DAY_MS, 100), None));
        leader.step(2 * HOUR_MS, 0);

        let first = (0..100).find_map(|_| leader.step(SECOND_MS, 5_000)).expect("a compaction");
        assert_eq!(first, Goal { revision: 21, is_young: false });
        let second = leader.step(SECOND_MS, 5_000).expect("the weeks were not enough");
        assert!(second.is_young && leader.kept_ms() > 25 * SECOND_MS, "half of the burst stays");
    }

    #[test]
    fn a_second_that_is_too_large_by_itself_is_divided() {
        let mut leader = Leader::new();
        let goal = (0..1_000).find_map(|_| leader.step(1, 1_000)).expect("a compaction");
        assert!(goal.revision.abs_diff(leader.revisions.len() as Revision / 2) <= 3, "{goal:?}");
    }

    #[test]
    fn a_large_deletion_can_be_undone_in_the_memory_that_its_keys_had() {
        let is_over = |live_bytes, history_bytes| {
            Excess::of(IndexMemory { live_bytes, history_bytes, peak_live_bytes: 150 * MIB }, 256 * MIB)
                .is_some()
        };
        assert!(!is_over(150 * MIB, 0));
        assert!(!is_over(0, 150 * MIB));
        assert!(!is_over(150 * MIB, 25 * MIB), "the keys are back, with two old versions each");
        assert!(is_over(50 * MIB, 150 * MIB));
    }
}
