//! Limits the history that the store keeps: the leader compacts revisions that are too old or too
//! many.
//!
//! The store knows the time of each revision, also after a restart. [`Retention::goal`] decides,
//! [`compact`] proposes. If a compaction fails, the next poll proposes it again.
//!
//! The age is measured on the lease clock. A wall clock that jumps could otherwise delete a whole
//! history. Time without a leader does not count, so history is then kept longer.
//!
//! Example: by default, the changes of the last hour can be read in any case. Older ones stay for up
//! to 31 days, as long as they are small enough. So a store with settings keeps its changes for a
//! month, and a store with a thousand writes a second for little more than an hour. Only if the
//! store is about to fill its quota, its disk or the [`memory`], even younger changes go, because refusing writes would
//! be worse.

pub(crate) mod memory;

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use crate::config::Config;
use crate::lease_clock::LeaseClock;
use crate::writes::Writes;
use bellwether_base::proto::log::{Compact, command::Op};
use bellwether_base::size::size;
use bellwether_base::types::{Revision, Role};
use bellwether_store::Times;

use super::disk::DiskSpace;
use super::replaced_bytes::ReplacedBytes;

/// How often the leader checks. History is kept too long by up to a second of writes.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The history may pass its limit by this part of the age. Then one compaction removes the whole excess.
const STEPS_PER_AGE: u64 = 20;
/// The number of revisions, and their size, may pass its limit by this fraction, then one compaction
/// removes the whole excess. A large compaction costs less per revision, because the store removes long
/// stretches at once.
const SLACK: u64 = 8;

/// Without `HISTORY_AGE_MS`, history of this age is always kept: long enough for a watching client to
/// return after an outage and miss no event.
const MIN_AGE: Duration = Duration::from_secs(3600);
/// Without `HISTORY_AGE_MS`, history is kept for this time if it is small enough.
const MAX_AGE: Duration = Duration::from_secs(31 * 24 * 3600);
/// The most bytes of history that are kept for longer than [`MIN_AGE`]: a million changes of small
/// values. They take up to 1 GB of disk, and 30 MB of memory, or five times that if they delete ever-new keys.
const LONG_HISTORY_BYTES: u64 = 256 * 1024 * 1024;
/// The part of the room on the disk, or of the quota, that this history may take.
const FREE_SPACE_DIVISOR: u64 = 4;
/// The store is under pressure if it is this many times as large as the room that is left. That is well before
/// `doctor` warns.
const PRESSURE: u64 = 2;
/// At this many times the room that is left, writes are about to be refused, and all history goes if that helps.
const EMERGENCY: u64 = 8;
/// A history of this size is always kept under a quota, because it is too small to fill one.
const MIN_HISTORY_BYTES: u64 = 1024 * 1024;
/// The time between two log lines about that pressure.
const PRESSURE_WARNING_INTERVAL: Duration = Duration::from_secs(600);

/// The limits of the history.
struct Retention {
    /// `HISTORY_AGE_MS`. Zero: no limit by age.
    age: Option<Duration>,
    /// 0: no limit by number.
    revisions: u64,
    /// The operator has set neither limit.
    is_default: bool,
}

/// The present history.
struct History<'a> {
    /// The lease clock.
    now_ms: u64,
    revision: Revision,
    compacted: Revision,
    times: &'a Times,
    /// The bytes by which the store can still grow.
    free_bytes: u64,
}

/// The space usage of the store, in bytes.
#[derive(Clone, Copy)]
struct Space {
    stored: u64,
    quota_left: u64,
    keys: u64,
    /// The rows that a compaction could remove.
    old_versions: u64,
}

impl Space {
    /// The bytes that a compaction could free, if old versions have the size of the average row.
    fn reclaimable(&self) -> u64 {
        self.stored / (self.keys + self.old_versions).max(1) * self.old_versions
    }
}

impl History<'_> {
    /// The bytes that the history may take if it must leave room for data.
    fn share_of_room(&self) -> u64 {
        self.free_bytes.saturating_add(self.times.bytes_since(self.compacted)) / FREE_SPACE_DIVISOR
    }

    /// The revision up to which changes are older than `age`, or 0 if too few of them are.
    fn older_than(&self, age: Duration) -> Revision {
        let age_ms = u64::try_from(age.as_millis()).unwrap_or(u64::MAX);
        let newest_before = |ms: u64| self.now_ms.checked_sub(ms).map_or(0, |at| self.times.newest_at(at));
        let is_due = newest_before(age_ms.saturating_add(age_ms / STEPS_PER_AGE)) > self.compacted;
        if is_due { newest_before(age_ms) } else { 0 }
    }

    /// The revision after which the changes have about `bytes` bytes, or 0 if there are hardly more.
    fn larger_than(&self, bytes: u64) -> Revision {
        let is_due = self.times.bytes_since(self.compacted) > bytes + bytes / SLACK;
        if is_due { self.times.last_bytes(bytes) } else { 0 }
    }

    fn more_than(&self, revisions: u64) -> Revision {
        let is_due = self.revision.saturating_sub(self.compacted) > revisions + revisions / SLACK;
        if is_due { self.revision - revisions } else { 0 }
    }
}

impl Retention {
    fn new(config: &Config) -> Self {
        let revisions = config.history_revisions.unwrap_or(config.memory.history_revisions as u64);
        let is_default = config.history_age.is_none() && config.history_revisions.is_none();
        Self { age: config.history_age, revisions, is_default }
    }

    fn is_unlimited(&self) -> bool {
        self.age == Some(Duration::ZERO) && self.revisions == 0
    }

    /// Returns the revision to compact at now.
    fn goal(&self, history: &History<'_>) -> Option<Revision> {
        let by_age = match self.age {
            Some(Duration::ZERO) => 0,
            Some(age) => history.older_than(age),
            None => {
                let too_large = history.larger_than(LONG_HISTORY_BYTES.min(history.share_of_room()));
                history.older_than(MAX_AGE).max(too_large.min(history.older_than(MIN_AGE)))
            }
        };
        let by_number = if self.revisions > 0 { history.more_than(self.revisions) } else { 0 };
        // Nothing can be compacted at or before revision 1.
        Some(by_age.max(by_number)).filter(|goal| *goal > history.compacted.max(1))
    }

    /// Returns the revision to compact at, whatever its age, so that the history does not fill the store.
    fn goal_under_pressure(&self, history: &History<'_>, space: Space) -> Option<Revision> {
        if !self.is_default || space.old_versions == 0 || space.stored / PRESSURE < history.free_bytes {
            return None;
        }
        // Other programs may have filled the disk, and giving up a small history would not make up for them.
        let is_quota = space.quota_left <= history.free_bytes;
        let kept_bytes =
            history.share_of_room().max(if is_quota { MIN_HISTORY_BYTES } else { LONG_HISTORY_BYTES });

        let goal = match history.larger_than(kept_bytes) {
            0 => return None,
            // Most of these changes have added keys, so a compaction would cost the history and free little.
            _ if space.reclaimable() < kept_bytes / 2 => return None,
            // The sizes are known only for whole seconds, and the last one alone may be too large.
            goal if history.times.bytes_since(goal) > 2 * kept_bytes => history.revision,
            goal => goal,
        };
        Some(goal).filter(|goal| *goal > history.compacted.max(1))
    }

    /// If the store is nearly full, returns the bytes that a compaction must exceed to be worth the whole history.
    fn emergency_gain(&self, space: Space, free_bytes: u64) -> Option<u64> {
        let is_emergency =
            self.is_default && space.old_versions > 0 && space.stored / EMERGENCY >= free_bytes;
        // It must at least double the room. On a disk, other programs may be to blame, as above.
        let is_quota = space.quota_left <= free_bytes;
        is_emergency.then_some(if is_quota { free_bytes } else { free_bytes.max(LONG_HISTORY_BYTES) })
    }
}

/// Whether compacting the whole history would free more than `bytes`.
async fn frees_more_than(space: &DiskSpace, replaced: &mut ReplacedBytes, bytes: u64) -> bool {
    let (store, mut counter) = (space.store.clone(), std::mem::take(replaced));
    let measuring = space.workers.run("compaction", move || {
        // It fails if a client has compacted meanwhile, and the next poll continues from there.
        let measured = counter.measure(&store, bytes).unwrap_or(0);
        (counter, measured)
    });
    let Ok((counter, measured)) = measuring.await else { return false };
    *replaced = counter;
    measured > bytes
}

/// Compacts the history while this node is the leader. Only the leader's settings count.
pub(crate) async fn compact(space: Arc<DiskSpace>, writes: Arc<Writes>, clock: LeaseClock) {
    let DiskSpace { config, store, consensus, .. } = &*space;
    let retention = Retention::new(config);
    if retention.is_unlimited() {
        return;
    }
    let mut ticks = consensus.ticks(POLL_INTERVAL);
    let mut warned_at: Option<Instant> = None;
    let mut replaced = ReplacedBytes::default();
    loop {
        ticks.tick().await;
        if consensus.role() != Role::Leader {
            continue;
        }
        let (now_ms, free_bytes) = (clock.now_ms(), space.free_bytes());
        let (revision, compacted) = store.revisions();
        let (stats, quota_left) = (store.stats(), space.health.quota_left_bytes());
        let room = Space {
            stored: stats.row_bytes,
            quota_left,
            keys: stats.keys,
            old_versions: store.old_versions(),
        };
        let (usual, mut early) = store.with_times(|times| {
            let history = History { now_ms, revision, compacted, times, free_bytes };
            (retention.goal(&history), retention.goal_under_pressure(&history, room))
        });
        if let Some(gain) = retention.emergency_gain(room, free_bytes)
            && frees_more_than(&space, &mut replaced, gain).await
        {
            early = Some(revision).filter(|goal| *goal > compacted.max(1));
        }
        if early > usual && warned_at.is_none_or(|at| at.elapsed() >= PRESSURE_WARNING_INTERVAL) {
            warned_at = Some(Instant::now());
            tracing::warn!(
                "Compacting history that is younger than an hour, because the store has {} and only {} of room left",
                size(room.stored),
                size(free_bytes)
            );
        }
        if let Some(revision) = usual.max(early) {
            propose(&writes, config, revision).await;
        }
    }
}

async fn propose(writes: &Writes, config: &Config, revision: Revision) {
    tracing::debug!("proposing a compaction at revision {revision}");
    let compact = Op::Compact(Compact { revision });
    if let Err(error) = writes.submit_as_leader(compact, config.request_timeout).await {
        tracing::debug!(%error, "the compaction failed; it will be tried again");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: Duration = Duration::from_secs(3600);
    const MINUTE_MS: u64 = 60_000;
    const PLENTY: u64 = u64::MAX;

    /// A store that makes a revision every minute, and compacts as `retention` says. The store checks each
    /// goal before it compacts.
    fn run(retention: &Retention, minutes: u64, bytes: u64, free_bytes: u64, check: impl Fn(u64, Revision)) {
        let (mut times, mut compacted) = (Times::default(), 0);
        for minute in 1..=minutes {
            let (revision, now_ms) = (minute + 1, minute * MINUTE_MS);
            times.note(revision, now_ms, now_ms, bytes);
            let history = History { now_ms, revision, compacted, times: &times, free_bytes };
            compacted = retention.goal(&history).unwrap_or(compacted);
            check(minute, compacted);
        }
    }

    #[test]
    fn only_history_older_than_the_age_is_compacted() {
        let retention = Retention { age: Some(HOUR), revisions: 0, is_default: false };
        run(&retention, 180, 100, PLENTY, |minute, compacted| {
            // The revision that was the newest one an hour ago.
            let newest = (minute + 1).saturating_sub(60);
            assert!(compacted <= newest, "minute {minute}: {compacted} was needed less than an hour ago");
            let slack = 60 / STEPS_PER_AGE + 1;
            assert!(minute < 65 || compacted + slack >= newest, "minute {minute}: only {compacted} goes");
        });
    }

    #[test]
    fn more_revisions_than_asked_go_whatever_their_age() {
        let retention = Retention { age: Some(HOUR), revisions: 1_000, is_default: false };
        let times = Times::default();
        let goal = |revision, compacted| {
            let history = History { now_ms: 0, revision, compacted, times: &times, free_bytes: PLENTY };
            retention.goal(&history)
        };
        assert_eq!(goal(1_125, 0), None, "within the slack");
        assert_eq!(goal(1_126, 0), Some(126));
        assert_eq!(goal(1_126, 126), None, "done already");
    }

    #[test]
    fn by_default_settings_are_kept_for_a_month() {
        let retention = Retention { age: None, revisions: 5_000_000, is_default: false };
        let month = 31 * 24 * 60;
        run(&retention, 2 * month, 1_000, PLENTY, |minute, compacted| {
            assert!(compacted <= (minute + 1).saturating_sub(month), "minute {minute}: {compacted}");
            assert!(
                minute < month * 11 / 10 || compacted + month * 11 / 10 > minute,
                "minute {minute}: {compacted}"
            );
        });
    }

    #[test]
    fn by_default_large_changes_are_kept_for_an_hour() {
        let retention = Retention { age: None, revisions: 5_000_000, is_default: false };
        // Ten minutes exceed the limit of the size.
        run(&retention, 300, LONG_HISTORY_BYTES / 10, PLENTY, |minute, compacted| {
            assert!(compacted <= (minute + 1).saturating_sub(60), "minute {minute}: {compacted}");
            assert!(minute < 65 || compacted + 65 >= minute, "minute {minute}: {compacted}");
        });
    }

    #[test]
    fn by_default_history_leaves_room_for_data() {
        let retention = Retention { age: None, revisions: 5_000_000, is_default: false };
        let free_bytes = 3_000_000;
        run(&retention, 3_000, 1_000, free_bytes, |minute, compacted| {
            // A quarter of the room for both is a third of the free room: a thousand changes.
            assert!(minute < 1_200 || compacted + 1_300 >= minute, "minute {minute}: {compacted}");
            assert!(compacted <= (minute + 1).saturating_sub(900), "minute {minute}: {compacted}");
        });
    }

    #[test]
    fn under_pressure_young_history_goes_unless_a_retention_is_set() {
        const MB: u64 = 1_000_000;
        let mut times = Times::default();
        (2..=81).for_each(|revision| times.note(revision, revision * 1000, revision * 1000, MB));
        let goal = |is_default, free_bytes, quota_left| {
            let history = History { now_ms: 81_000, revision: 81, compacted: 0, times: &times, free_bytes };
            let retention = Retention { age: None, revisions: 5_000_000, is_default };
            retention.goal_under_pressure(
                &history,
                Space { stored: 80 * MB, quota_left, keys: 1, old_versions: 79 },
            )
        };
        assert_eq!(goal(true, 20 * MB, 20 * MB), Some(57), "a quarter of the quota stays");
        assert_eq!(goal(true, 50 * MB, 50 * MB), None, "there is room");
        assert_eq!(goal(false, 20 * MB, 20 * MB), None, "the operator has chosen");
        assert_eq!(goal(true, 0, PLENTY), None, "other files fill the disk");
    }

    #[test]
    fn early_compaction_goes_by_what_it_frees() {
        const MB: u64 = 1_000_000;
        let mut times = Times::default();
        (2..=81).for_each(|revision| times.note(revision, revision * 1000, revision * 1000, MB));
        times.note(82, 82_000, 82_000, 100);
        let goal = |compacted, free_bytes, keys, old_versions| {
            let history = History { now_ms: 83_000, revision: 82, compacted, times: &times, free_bytes };
            let retention = Retention { age: None, revisions: 5_000_000, is_default: true };
            retention.goal_under_pressure(
                &history,
                Space { stored: 80 * MB, quota_left: free_bytes, keys, old_versions },
            )
        };
        assert_eq!(goal(0, 20 * MB, 80, 1), None, "the keys fill the store, not their history");
        assert_eq!(goal(0, 0, 80, 0), None, "nothing would be freed");
    }

    #[test]
    fn with_zeroes_everything_is_kept() {
        let retention = Retention { age: Some(Duration::ZERO), revisions: 0, is_default: false };
        assert!(retention.is_unlimited());
        run(&retention, 100, 1 << 40, 0, |_, compacted| assert_eq!(compacted, 0));
    }
}
