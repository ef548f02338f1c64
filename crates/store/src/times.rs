//! The times of revisions.
//!
//! Each log entry carries the leader's time. The store remembers it for the revisions that the entry
//! made, so that people can see when a key was changed. The times also tell which revisions are old
//! enough for a compaction.
//!
//! Not every revision has a time of its own. A [`Moment`] counts for all revisions up to the next
//! one, and there is at most one moment a second. When there are many moments, old ones are left
//! out, but never so many that a time is wrong by more than a [`PRECISION`]th of its age. For
//! example, on a store that is written all the time, the time of a change is exact to a second after
//! an hour, to 17 seconds after a day, and to two minutes after a week. Changes with a longer pause
//! before the next one keep their exact time.
//!
//! So the times of a whole year take at most 6 MB, and no compaction has to remove them.

use super::table::invalid;
use bellwether_base::types::Revision;
use std::io;

/// The least distance between two moments.
const STEP_MS: u64 = 1000;
/// See the description of the module.
const PRECISION: u64 = 5_000;
/// Fewer moments than this are never thinned out.
const MANY: usize = if cfg!(test) { 64 } else { 4096 };

/// The time of a revision and of those after it, up to the next moment.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Moment {
    pub revision: Revision,
    /// The leader's wall clock, in milliseconds since 1970. It can go back.
    pub time_ms: u64,
    /// The lease clock, which never goes back.
    pub clock_ms: u64,
    /// The size of everything that was written before this revision, about.
    pub written_bytes: u64,
}

/// A moment that was added or left out (`None`).
pub(super) type MomentChange = (Revision, Option<Moment>);

/// The reason why a time has no revision.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NoRevision {
    /// No readable revision is known to be that old.
    TooOld,
    /// The recorded times contradict each other, or the present time. The store was at one of these revisions, or at
    /// one between them.
    Ambiguous(Revision, Revision),
}

/// All moments, oldest first.
#[derive(Default)]
pub struct Times {
    moments: Vec<Moment>,
    /// The number of moments at which the next thinning is due.
    thin_at: usize,
    written_bytes: u64,
    /// The changes since the last log entry ended.
    changes: Vec<MomentChange>,
}

impl Times {
    pub(super) fn load(moments: Vec<Moment>) -> Self {
        let written_bytes = moments.last().map_or(0, |last| last.written_bytes);
        let thin_at = MANY.max(2 * moments.len());
        Self { moments, thin_at, written_bytes, changes: Vec::new() }
    }

    /// Notes the time of `revision`, the first one of a log entry that wrote `bytes`.
    pub fn note(&mut self, revision: Revision, time_ms: u64, clock_ms: u64, bytes: u64) {
        let is_new = self.moments.last().is_none_or(|last| last.time_ms.abs_diff(time_ms) >= STEP_MS);
        if is_new {
            let moment = Moment { revision, time_ms, clock_ms, written_bytes: self.written_bytes };
            self.moments.push(moment);
            self.changes.push((revision, Some(moment)));
            if self.moments.len() >= self.thin_at {
                self.thin(clock_ms);
            }
        }
        self.written_bytes += bytes;
    }

    /// Leaves out each moment whose neighbours are so close to each other that one of them is
    /// enough.
    fn thin(&mut self, clock_ms: u64) {
        let all = std::mem::take(&mut self.moments);
        for (place, moment) in all.iter().enumerate() {
            let is_needed = self.moments.last().zip(all.get(place + 1)).is_none_or(|(before, after)| {
                let tolerated_ms = clock_ms.saturating_sub(after.clock_ms) / PRECISION;
                after.time_ms.abs_diff(before.time_ms) >= tolerated_ms
            });
            match is_needed {
                true => self.moments.push(*moment),
                false => self.changes.push((moment.revision, None)),
            }
        }
        self.thin_at = MANY.max(2 * self.moments.len());
    }

    /// The changes that the current log entry made.
    pub(super) fn take_changes(&mut self) -> Vec<MomentChange> {
        std::mem::take(&mut self.changes)
    }

    /// The last moment for which `holds` is true. It must be true for all moments before that one.
    fn last_while(&self, holds: impl FnMut(&Moment) -> bool) -> Option<&Moment> {
        self.moments[..self.moments.partition_point(holds)].last()
    }

    /// The time of a revision, in milliseconds since 1970. `None` if an older version of this
    /// program made the revision.
    pub fn of(&self, revision: Revision) -> Option<u64> {
        self.last_while(|moment| moment.revision <= revision).map(|moment| moment.time_ms)
    }

    /// The revision that was the newest one at this time, among the readable ones from `oldest` to `newest`. Times
    /// after `credible_ms` have not come yet, so they are from a clock that was ahead.
    ///
    /// For example, revisions 2, 3 and 4 have the times 10:00, tomorrow and 10:05. At 10:07, the store was at revision
    /// 4. Nobody knows whether revision 3 was made before 10:02. From tomorrow on, 10:07 is ambiguous, too, because
    /// it may as well be the time of revision 4 that was wrong.
    pub fn revision_at(
        &self,
        time_ms: u64,
        (oldest, newest): (Revision, Revision),
        credible_ms: u64,
    ) -> Result<Revision, NoRevision> {
        let upto = |revision| self.moments.partition_point(|moment| moment.revision <= revision);
        let moments = &self.moments[upto(oldest).saturating_sub(1)..upto(newest)];
        let is_later = |moment: &Moment| moment.time_ms > time_ms;
        let revision_before =
            |place: usize| moments.get(place).map_or(newest, |it| oldest.max(it.revision - 1));

        // A clock can go back, so the times are not in order, and a binary search would find any of several places.
        let end = moments.iter().rposition(|moment| !is_later(moment)).map_or(0, |last| last + 1);
        let (before, after) = moments.split_at(end);
        if let Some(first) =
            before.iter().position(|moment| is_later(moment) && moment.time_ms <= credible_ms)
        {
            return Err(NoRevision::Ambiguous(revision_before(first), revision_before(end)));
        }
        if before.is_empty() {
            return Err(NoRevision::TooOld);
        }

        // The next revisions came after that time only if their clock was right. It was not if it has gone back since.
        let earliest_ms = after.iter().map(|moment| moment.time_ms).min().filter(|ms| *ms <= credible_ms);
        match after.iter().position(|moment| Some(moment.time_ms) == earliest_ms).unwrap_or(after.len()) {
            0 => Ok(revision_before(end)),
            doubtful => Err(NoRevision::Ambiguous(revision_before(end), revision_before(end + doubtful))),
        }
    }

    /// The first readable revision whose time is known, and that time.
    pub fn first_from(&self, oldest: Revision) -> Option<(Revision, u64)> {
        let revision = self.moments.first()?.revision.max(oldest);
        Some((revision, self.of(revision)?))
    }

    /// How much later than its recorded time a revision of this age may have been made.
    pub fn precision_ms(age_ms: u64) -> u64 {
        STEP_MS.max(age_ms / PRECISION)
    }

    /// A revision that was the newest one when the lease clock showed `clock_ms`, or shortly before. 0 if
    /// it is not known.
    pub fn newest_at(&self, clock_ms: u64) -> Revision {
        self.last_while(|moment| moment.clock_ms <= clock_ms).map_or(0, |moment| moment.revision)
    }

    /// The size of everything that was written from this revision on, about. Revisions without a known
    /// time do not count.
    pub fn bytes_since(&self, revision: Revision) -> u64 {
        let before = self.last_while(|moment| moment.revision <= revision).or(self.moments.first());
        self.written_bytes - before.map_or(0, |before| before.written_bytes)
    }

    /// The oldest revision since which at most `bytes` bytes were written.
    pub fn last_bytes(&self, bytes: u64) -> Revision {
        let is_before = |moment: &Moment| self.written_bytes - moment.written_bytes > bytes;
        let after = self.moments.partition_point(is_before);
        self.moments.get(after).or(self.moments.last()).map_or(0, |moment| moment.revision)
    }
}

/// Encodes moments for the header of a snapshot: each field as the difference to the moment before.
pub(super) fn pack(moments: &[Moment]) -> Vec<i64> {
    let (mut packed, mut before) = (Vec::with_capacity(4 * moments.len()), Moment::default());
    for moment in moments {
        let difference = |now: u64, before: u64| now.wrapping_sub(before).cast_signed();
        packed.extend([
            difference(moment.revision, before.revision),
            difference(moment.time_ms, before.time_ms),
            difference(moment.clock_ms, before.clock_ms),
            difference(moment.written_bytes, before.written_bytes),
        ]);
        before = *moment;
    }
    packed
}

pub(super) fn unpack(packed: &[i64]) -> io::Result<Vec<Moment>> {
    let (moments, rest) = packed.as_chunks::<4>();
    let mut before = Moment::default();
    let moments: Vec<Moment> = moments
        .iter()
        .map(|[revision, time_ms, clock_ms, written_bytes]| {
            let sum = |before: u64, difference: &i64| before.wrapping_add_signed(*difference);
            before = Moment {
                revision: sum(before.revision, revision),
                time_ms: sum(before.time_ms, time_ms),
                clock_ms: sum(before.clock_ms, clock_ms),
                written_bytes: sum(before.written_bytes, written_bytes),
            };
            before
        })
        .collect();
    let is_ordered =
        |one: &Moment, next: &Moment| one.revision < next.revision && one.clock_ms <= next.clock_ms;
    if !rest.is_empty() || !moments.is_sorted_by(is_ordered) {
        return Err(invalid("the times of the revisions are out of order"));
    }
    Ok(moments)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const DAY_MS: u64 = 24 * 3600 * 1000;

    /// Notes a revision at each of these times. Returns the times.
    fn noted(times_ms: impl Iterator<Item = u64>) -> (Times, Vec<u64>) {
        let (mut times, times_ms) = (Times::load(Vec::new()), times_ms.collect::<Vec<_>>());
        for (place, time_ms) in times_ms.iter().enumerate() {
            times.note(place as Revision + 2, *time_ms, *time_ms, 100);
        }
        (times, times_ms)
    }

    #[track_caller]
    fn check(times: &Times, times_ms: &[u64]) {
        let now_ms = times_ms.last().copied().unwrap_or_default();
        for (place, time_ms) in times_ms.iter().enumerate() {
            let told = times.of(place as Revision + 2).expect("a time");
            let tolerated = STEP_MS.max((now_ms - time_ms) / PRECISION);
            assert!(told.abs_diff(*time_ms) <= tolerated, "{told} instead of {time_ms}, now {now_ms}");
        }
    }

    #[test]
    fn a_busy_month_takes_little_memory() {
        let (times, times_ms) = noted((0..30 * DAY_MS).step_by(10_000));
        check(&times, &times_ms);
        assert!(times.moments.len() < 100_000, "{} moments", times.moments.len());
    }

    #[test]
    fn a_change_with_a_pause_after_it_keeps_its_time() {
        // A change a day, and some busy seconds after each.
        let (times, times_ms) = noted((0..200).flat_map(|day| (0..50).map(move |n| day * DAY_MS + n * 1000)));
        check(&times, &times_ms);
        assert!(times.moments.len() < 5_000, "{} moments", times.moments.len());
        assert_eq!(times.of(2), Some(0));
        assert!(times.of(2 + 50).expect("a time").abs_diff(DAY_MS) <= 50_000);
    }

    proptest! {
        #[test]
        fn no_time_is_further_off_than_promised(pauses in proptest::collection::vec(0u64..100_000, 1..400)) {
            let mut now = 0;
            let (times, times_ms) = noted(pauses.into_iter().map(|pause| { now += pause * pause / 1000; now }));
            check(&times, &times_ms);
            prop_assert_eq!(unpack(&pack(&times.moments)).expect("in order"), times.moments);
        }
    }

    #[test]
    fn a_time_is_refused_where_the_clock_was_wrong() {
        use NoRevision::{Ambiguous, TooOld};
        // Revisions 2 to 7, with their seconds.
        let found = |seconds: [u64; 6], oldest, at_s: u64, now_s: u64| {
            let (times, _) = noted(seconds.into_iter().map(|second| second * 1000));
            times.revision_at(at_s * 1000, (oldest, 7), now_s * 1000)
        };
        let (right, ahead) = ([10, 20, 30, 40, 50, 60], [10, 20, 930, 940, 50, 60]);
        let (behind, still_ahead) = ([10, 30, 40, 20, 50, 60], [10, 20, 30, 40, 950, 960]);
        for (seconds, oldest, at_s, now_s, expected) in [
            (right, 1, 9, 70, Err(TooOld)),
            (right, 1, 10, 70, Ok(2)),
            (right, 1, 39, 70, Ok(4)),
            (right, 1, 70, 70, Ok(7)),
            (right, 5, 39, 70, Err(TooOld)),
            (ahead, 1, 15, 70, Ok(2)),
            (ahead, 1, 35, 70, Err(Ambiguous(3, 5))),
            (ahead, 1, 55, 70, Ok(6)),
            (ahead, 1, 55, 935, Err(Ambiguous(3, 6))),
            (ahead, 6, 55, 935, Ok(6)),
            (ahead, 1, 990, 999, Ok(7)),
            (behind, 1, 15, 70, Err(Ambiguous(2, 4))),
            (behind, 1, 35, 70, Err(Ambiguous(3, 5))),
            (behind, 1, 55, 70, Ok(6)),
            (still_ahead, 1, 35, 70, Ok(4)),
            (still_ahead, 1, 65, 70, Err(Ambiguous(5, 7))),
        ] {
            assert_eq!(found(seconds, oldest, at_s, now_s), expected, "{seconds:?} at {at_s}, now {now_s}");
        }
    }

    #[test]
    fn damaged_times_are_refused() {
        assert!(unpack(&[1, 2, 3]).is_err());
        assert!(unpack(&[5, 0, 0, 0, -1, 0, 0, 0]).is_err());
    }
}
