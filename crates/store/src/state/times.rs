//! The times of revisions.
//!
//! Each log entry carries the leader's time. The store remembers it for the revisions that the entry
//! made, so that people can see when a key was changed. The times also tell which revisions are old
//! enough for a compaction.
//!
//! Not every revision has a time of its own. A [`TimeSample`] counts for all revisions up to the next
//! one, and there is at most one sample a second. When there are many samples, old ones are left
//! out, but never so many that a time is wrong by more than a [`PRECISION`]th of its age. For
//! example, on a store that is written all the time, the time of a change is exact to a second after
//! an hour, to 17 seconds after a day, and to two minutes after a week. Changes with a longer pause
//! before the next one keep their exact time.
//!
//! So the times of a whole year take at most 6 MB, and no compaction has to remove them.

use std::io;

use crate::model::TimeSample;
use bellwether_base::error::invalid;
use bellwether_base::types::Revision;

/// The minimum interval between two samples.
const STEP_MS: u64 = 1000;
/// See the description of the module.
const PRECISION: u64 = 5_000;
/// Fewer samples than this are never thinned out.
const MIN_SAMPLES_TO_THIN: usize = if cfg!(test) { 64 } else { 4096 };

/// A sample that was added or left out (`None`).
pub(super) type TimeSampleChange = (Revision, Option<TimeSample>);

/// All samples, oldest first.
#[derive(Clone, Default)]
pub struct Times {
    samples: Vec<TimeSample>,
    /// The number of samples at which the next thinning is due.
    thin_at: usize,
    written_bytes: u64,
    /// The changes since the last log entry ended.
    changes: Vec<TimeSampleChange>,
}

impl Times {
    pub(crate) fn load(samples: Vec<TimeSample>) -> Self {
        let written_bytes = samples.last().map_or(0, |last| last.written_bytes);
        let thin_at = MIN_SAMPLES_TO_THIN.max(2 * samples.len());
        Self { samples, thin_at, written_bytes, changes: Vec::new() }
    }

    /// Records the time of `revision`, the first one of a log entry that wrote `bytes`.
    pub fn note(&mut self, revision: Revision, time_ms: u64, clock_ms: u64, bytes: u64) {
        let is_new = self.samples.last().is_none_or(|last| last.time_ms.abs_diff(time_ms) >= STEP_MS);
        if is_new {
            let sample = TimeSample { revision, time_ms, clock_ms, written_bytes: self.written_bytes };
            self.samples.push(sample);
            self.changes.push((revision, Some(sample)));
            if self.samples.len() >= self.thin_at {
                self.thin(clock_ms);
            }
        }
        self.written_bytes += bytes;
    }

    /// Leaves out each sample whose neighbours are so close to each other that one of them is
    /// enough.
    fn thin(&mut self, clock_ms: u64) {
        let all = std::mem::take(&mut self.samples);
        for (place, sample) in all.iter().enumerate() {
            let is_needed = self.samples.last().zip(all.get(place + 1)).is_none_or(|(before, after)| {
                let tolerated_ms = clock_ms.saturating_sub(after.clock_ms) / PRECISION;
                after.time_ms.abs_diff(before.time_ms) >= tolerated_ms
            });
            match is_needed {
                true => self.samples.push(*sample),
                false => self.changes.push((sample.revision, None)),
            }
        }
        self.thin_at = MIN_SAMPLES_TO_THIN.max(2 * self.samples.len());
    }

    /// The changes that the current log entry made.
    pub(super) fn take_changes(&mut self) -> Vec<TimeSampleChange> {
        std::mem::take(&mut self.changes)
    }

    /// The last sample for which `holds` is true. It must be true for all samples before that one.
    fn last_while(&self, holds: impl FnMut(&TimeSample) -> bool) -> Option<&TimeSample> {
        self.samples[..self.samples.partition_point(holds)].last()
    }

    /// The time of a revision, in milliseconds since 1970. `None` if an older version of this
    /// program made the revision.
    pub fn of(&self, revision: Revision) -> Option<u64> {
        self.last_while(|sample| sample.revision <= revision).map(|sample| sample.time_ms)
    }

    /// The samples of the revisions from `oldest` to `newest`.
    pub(crate) fn between(&self, oldest: Revision, newest: Revision) -> &[TimeSample] {
        let upto = |revision| self.samples.partition_point(|sample| sample.revision <= revision);
        &self.samples[upto(oldest).saturating_sub(1)..upto(newest)]
    }

    /// The first readable revision whose time is known, and that time.
    pub fn first_from(&self, oldest: Revision) -> Option<(Revision, u64)> {
        let revision = self.samples.first()?.revision.max(oldest);
        Some((revision, self.of(revision)?))
    }

    /// How much later than its recorded time a revision of this age may have been made.
    pub fn precision_ms(age_ms: u64) -> u64 {
        STEP_MS.max(age_ms / PRECISION)
    }

    /// A revision that was the newest one when the lease clock showed `clock_ms`, or shortly before. 0 if
    /// it is not known.
    pub fn newest_at(&self, clock_ms: u64) -> Revision {
        self.last_while(|sample| sample.clock_ms <= clock_ms).map_or(0, |sample| sample.revision)
    }

    /// The approximate number of bytes written from this revision on. Revisions without a known
    /// time do not count.
    pub fn bytes_since(&self, revision: Revision) -> u64 {
        let before = self.last_while(|sample| sample.revision <= revision).or(self.samples.first());
        self.written_bytes - before.map_or(0, |before| before.written_bytes)
    }

    /// The oldest revision since which at most `bytes` bytes were written.
    pub fn last_bytes(&self, bytes: u64) -> Revision {
        let is_before = |sample: &TimeSample| self.written_bytes - sample.written_bytes > bytes;
        let after = self.samples.partition_point(is_before);
        self.samples.get(after).or(self.samples.last()).map_or(0, |sample| sample.revision)
    }
}

/// Encodes samples for the header of a snapshot: each field as the difference to the sample before.
pub(crate) fn pack(samples: &[TimeSample]) -> Vec<i64> {
    let (mut packed, mut before) = (Vec::with_capacity(4 * samples.len()), TimeSample::default());
    for sample in samples {
        let difference = |now: u64, before: u64| now.wrapping_sub(before).cast_signed();
        packed.extend([
            difference(sample.revision, before.revision),
            difference(sample.time_ms, before.time_ms),
            difference(sample.clock_ms, before.clock_ms),
            difference(sample.written_bytes, before.written_bytes),
        ]);
        before = *sample;
    }
    packed
}

pub(crate) fn unpack(packed: &[i64]) -> io::Result<Vec<TimeSample>> {
    let (samples, rest) = packed.as_chunks::<4>();
    let mut before = TimeSample::default();
    let samples: Vec<TimeSample> = samples
        .iter()
        .map(|[revision, time_ms, clock_ms, written_bytes]| {
            let sum = |before: u64, difference: &i64| before.wrapping_add_signed(*difference);
            before = TimeSample {
                revision: sum(before.revision, revision),
                time_ms: sum(before.time_ms, time_ms),
                clock_ms: sum(before.clock_ms, clock_ms),
                written_bytes: sum(before.written_bytes, written_bytes),
            };
            before
        })
        .collect();
    let is_ordered =
        |one: &TimeSample, next: &TimeSample| one.revision < next.revision && one.clock_ms <= next.clock_ms;
    if !rest.is_empty() || !samples.is_sorted_by(is_ordered) {
        return Err(invalid("the times of the revisions are out of order"));
    }
    Ok(samples)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const DAY_MS: u64 = 24 * 3600 * 1000;

    /// Records a revision at each of these times. Returns the times.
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
            let reported = times.of(place as Revision + 2).expect("a time");
            let tolerated = STEP_MS.max((now_ms - time_ms) / PRECISION);
            assert!(
                reported.abs_diff(*time_ms) <= tolerated,
                "{reported} instead of {time_ms}, now {now_ms}"
            );
        }
    }

    #[test]
    fn a_busy_month_takes_little_memory() {
        let (times, times_ms) = noted((0..30 * DAY_MS).step_by(10_000));
        check(&times, &times_ms);
        assert!(times.samples.len() < 100_000, "{} moments", times.samples.len());
    }

    #[test]
    fn a_change_with_a_pause_after_it_keeps_its_time() {
        // A change a day, and some busy seconds after each.
        let (times, times_ms) = noted((0..200).flat_map(|day| (0..50).map(move |n| day * DAY_MS + n * 1000)));
        check(&times, &times_ms);
        assert!(times.samples.len() < 5_000, "{} moments", times.samples.len());
        assert_eq!(times.of(2), Some(0));
        assert!(times.of(2 + 50).expect("a time").abs_diff(DAY_MS) <= 50_000);
    }

    proptest! {
        #[test]
        fn no_time_is_further_off_than_promised(pauses in proptest::collection::vec(0u64..100_000, 1..400)) {
            let mut now = 0;
            let (times, times_ms) = noted(pauses.into_iter().map(|pause| { now += pause * pause / 1000; now }));
            check(&times, &times_ms);
            prop_assert_eq!(unpack(&pack(&times.samples)).expect("in order"), times.samples);
        }
    }

    #[test]
    fn corrupt_times_are_refused() {
        assert!(unpack(&[1, 2, 3]).is_err());
        assert!(unpack(&[5, 0, 0, 0, -1, 0, 0, 0]).is_err());
    }
}
