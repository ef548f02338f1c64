//! Compacts the history before it fills the memory.
//!
//! The other limits count revisions and bytes on the disk. But one revision can delete thousands of keys, and each
//! keeps its place in the key index until a compaction. So the index has a budget ([`Memory::index_bytes`]), beyond
//! which the older half of the history goes. The last hour is touched only once nothing older is left.
//!
//! Example: a node with 128 MiB has a budget of 26 MiB. If it holds 10,000 keys of 64 bytes, that leaves room for
//! 100,000 deleted ones, which is an hour of 28 deletions a second.

use tokio::time::Instant;

use super::{History, MIN_AGE, PRESSURE_WARNING_INTERVAL};
use crate::config::Memory;
use bellwether_base::size::size;
use bellwether_base::types::Revision;
use bellwether_store::{IndexMemory, Store};

/// Every node has room for a history of this size, so it need not look up its limit.
const SMALL_HISTORY_BYTES: u64 = 4 * 1024 * 1024;

/// Decides when the history takes too much memory.
pub(super) struct MemoryBudget {
    /// Returns the memory that this node may use. A container's limit can change while the node runs.
    limit: fn() -> Option<u64>,
    /// The most memory that existing keys have taken since the boot.
    peak_live_bytes: u64,
    /// The last lines in the log about history that is older than an hour, and about younger history.
    old_logged_at: Option<Instant>,
    young_logged_at: Option<Instant>,
}

/// An index that has outgrown its budget.
#[derive(Clone, Copy)]
pub(super) struct Excess {
    history_bytes: u64,
    limit_bytes: u64,
}

impl MemoryBudget {
    pub fn new(limit: fn() -> Option<u64>) -> Self {
        Self { limit, peak_live_bytes: 0, old_logged_at: None, young_logged_at: None }
    }

    /// Followers call this, too, because any of them may lead after a large deletion.
    pub fn check(&mut self, store: &Store) -> Option<Excess> {
        // Until the sweep has ended, the index does not show what the last compaction has gained.
        let is_sweeping = store.is_sweeping();
        self.excess(store.index_memory()).filter(|_| !is_sweeping)
    }

    fn excess(&mut self, IndexMemory { live_bytes, history_bytes }: IndexMemory) -> Option<Excess> {
        self.peak_live_bytes = self.peak_live_bytes.max(live_bytes);
        if history_bytes <= SMALL_HISTORY_BYTES {
            return None;
        }

        let limit_bytes = (self.limit)()?;
        let is_over = live_bytes + history_bytes > Memory::index_bytes(limit_bytes, self.peak_live_bytes);
        is_over.then_some(Excess { history_bytes, limit_bytes })
    }

    /// Says why the history is shortened, but not each time.
    pub fn log(&mut self, Excess { history_bytes, limit_bytes }: Excess, goal: Goal) {
        let logged_at = if goal.is_young { &mut self.young_logged_at } else { &mut self.old_logged_at };
        if logged_at.is_some_and(|at| at.elapsed() < PRESSURE_WARNING_INTERVAL) {
            return;
        }
        *logged_at = Some(Instant::now());

        let why = format!(
            "deleted keys and old versions take {} of memory, and this node has only {} in all. With more memory, it would keep more history",
            size(history_bytes),
            size(limit_bytes)
        );
        match goal.is_young {
            true => tracing::warn!("Compacting history that is younger than an hour, because {why}"),
            false => tracing::info!("Compacting history that is older than an hour, because {why}"),
        }
    }
}

/// A compaction that frees memory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Goal {
    pub revision: Revision,
    /// It discards changes of the last hour.
    is_young: bool,
}

impl History<'_> {
    /// The older half of the history, or less if that would reach from older changes into the last hour.
    pub(super) fn older_half(&self) -> Option<Goal> {
        let half = self.times.last_bytes(self.times.bytes_since(self.compacted) / 2);
        let goal = match self.older_than(MIN_AGE) {
            // Nothing can be compacted at or before revision 1.
            old if old > self.compacted.max(1) => Goal { revision: half.min(old), is_young: false },
            _ => Goal { revision: half, is_young: true },
        };
        Some(goal).filter(|goal| goal.revision > self.compacted.max(1))
    }
}

#[cfg(test)]
mod tests {
    use super::super::Retention;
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
        budget: MemoryBudget,
        times: Times,
        /// The time of each revision from 2 on, and the number of keys deleted up to it.
        revisions: Vec<(u64, u64)>,
        compacted: Revision,
        now_ms: u64,
    }

    impl Leader {
        fn new() -> Self {
            let budget = MemoryBudget::new(|| Some(256 * MIB));
            Self { budget, times: Times::default(), revisions: Vec::new(), compacted: 0, now_ms: 0 }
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
            let excess = self.budget.excess(IndexMemory { live_bytes: MIB, history_bytes });
            let history = History {
                now_ms,
                revision,
                compacted: self.compacted,
                times: &self.times,
                free_bytes: u64::MAX,
            };
            let usual = Retention { age: None, revisions: 1_000_000, is_default: true }.goal(&history);
            let goal = excess.and_then(|_| history.older_half());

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
        assert!(second.is_young && leader.kept_ms() > 30 * SECOND_MS, "half of the burst stays");
    }

    #[test]
    fn a_large_deletion_can_be_undone_in_the_memory_that_its_keys_had() {
        let mut budget = MemoryBudget::new(|| Some(256 * MIB));
        let mut is_over =
            |live_bytes, history_bytes| budget.excess(IndexMemory { live_bytes, history_bytes }).is_some();
        assert!(!is_over(150 * MIB, 0));
        assert!(!is_over(0, 150 * MIB));
        assert!(!is_over(150 * MIB, 25 * MIB), "the keys are back, with two old versions each");
        assert!(is_over(50 * MIB, 150 * MIB));
    }
}
