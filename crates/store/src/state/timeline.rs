//! Finds the revision of a time, although the clocks that recorded the times may have been wrong.
//!
//! Each sample has two times: the leader's wall clock, and the lease clock, which never jumps. The lease clock loses
//! time while there is no leader, but never gains any. So their *offset*, the wall clock minus the lease clock, can
//! only grow. A fall of the offset means that the earlier clock was that far ahead, or the later one that far
//! behind. The node's current clock serves as the final sample.
//!
//! So each sample has a span of possible times. For example, three writes are a minute apart, and have the times 10:00,
//! 9:01 and 10:02. The second was made at 9:01 or at 10:01. At 10:00:30, it may or may not have been made.

use super::times::Times;
use crate::model::TimeSample;
use bellwether_base::types::Revision;

/// Correctly synchronized clocks differ by up to this much. That makes a time inexact, but not ambiguous.
pub const MAX_CLOCK_SKEW_MS: u64 = 5000;

/// The reason why a time has no revision.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NoRevision {
    /// No readable revision is known to be that old.
    TooOld,
    /// The clocks contradict each other. The store was at one of these revisions, or at one between them.
    Ambiguous(Revision, Revision),
}

/// The readable part of a store's history, and the two clocks now.
#[derive(Clone, Copy)]
pub struct TimelineContext {
    pub oldest: Revision,
    pub newest: Revision,
    pub time_ms: u64,
    pub clock_ms: u64,
}

/// The earliest and the latest time at which a sample can have been taken.
#[derive(Clone, Copy)]
struct Span(i128, i128);

impl Times {
    /// The first and the last revision that the store can have had at this time.
    pub fn revisions_at(
        &self,
        time_ms: u64,
        present: TimelineContext,
    ) -> Result<(Revision, Revision), NoRevision> {
        let samples = self.between(present.oldest, present.newest);
        let spans = spans(samples, present);

        // If a sample is before that time, so are all earlier ones, whatever their clocks said.
        let count = |end: fn(&Span) -> i128| {
            spans.iter().rposition(|it| end(it) <= time_ms.into()).map_or(0, |at| at + 1)
        };
        let (certain, possible) = (count(|span| span.1), count(|span| span.0));
        if possible == 0 {
            return Err(NoRevision::TooOld);
        }

        let revision_after = |count: usize| {
            samples.get(count).map_or(present.newest, |next| present.oldest.max(next.revision - 1))
        };
        let (first, last) = (revision_after(certain), revision_after(possible));
        let tolerated_ms = MAX_CLOCK_SKEW_MS + Times::precision_ms(present.time_ms.saturating_sub(time_ms));
        match spans[certain..possible].iter().all(|Span(from, to)| to - from <= tolerated_ms.into()) {
            true => Ok((first, last)),
            false => Err(NoRevision::Ambiguous(first, last)),
        }
    }
}

fn spans(samples: &[TimeSample], present: TimelineContext) -> Vec<Span> {
    let offset = |time_ms: u64, clock_ms: u64| i128::from(time_ms) - i128::from(clock_ms);
    let now = offset(present.time_ms, present.clock_ms);
    // The two clocks are not read at the same instant, and times are exact only to a second anyway.
    let beyond_noise = |ms: i128| if ms >= Times::precision_ms(0).into() { ms } else { 0 };

    // A sample may be behind the highest offset before it. A sample above the present offset was ahead itself: it
    // says nothing about later samples, and may have been as early as the offset before it allows.
    let mut highest: Option<i128> = None;
    let mut spans = Vec::with_capacity(samples.len());
    for sample in samples {
        let (time, own) = (i128::from(sample.time_ms), offset(sample.time_ms, sample.clock_ms));
        if own > now + i128::from(MAX_CLOCK_SKEW_MS) {
            spans.push(Span(time - (own - highest.unwrap_or(now)), time));
        } else {
            let before = *highest.insert(highest.map_or(own, |highest| highest.max(own)));
            spans.push(Span(time, time + beyond_noise(before - own)));
        }
    }

    // It may be ahead of the lowest offset after it, unless the present clock agrees with it.
    let mut lowest = now;
    for (sample, span) in samples.iter().zip(&mut spans).rev() {
        let own = offset(sample.time_ms, sample.clock_ms);
        lowest = lowest.min(own);
        if beyond_noise((own - now).abs()) > 0 {
            span.0 = span.0.min(i128::from(sample.time_ms) - beyond_noise(own - lowest));
        }
    }
    spans
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::NoRevision::{Ambiguous, TooOld};
    use super::*;

    const START_S: i64 = 100_000;

    /// Revisions 2 to 7 are made at the seconds 10 to 60, by clocks that are ahead by these seconds. It is second 2000.
    fn found(
        ahead_s: [i64; 6],
        node_ahead_s: i64,
        oldest: Revision,
        at_s: i64,
    ) -> Result<(u64, u64), NoRevision> {
        let ms = |seconds: i64| seconds.cast_unsigned() * 1000;
        let mut times = Times::load(Vec::new());
        for ((revision, second), ahead_s) in (2..).zip((10..).step_by(10)).zip(ahead_s) {
            times.note(revision, ms(START_S + second + ahead_s), ms(second), 0);
        }
        let present = TimelineContext {
            oldest,
            newest: 7,
            time_ms: ms(START_S + 2000 + node_ahead_s),
            clock_ms: ms(2000),
        };
        times.revisions_at(ms(START_S + at_s), present)
    }

    #[test]
    fn a_time_is_refused_where_the_clock_was_wrong() {
        let (right, ahead, behind) = ([0; 6], [0, 0, 900, 900, 0, 0], [0, 0, 0, -3600, 0, 0]);
        let (ahead_at_last, slightly_ahead) = ([0, 0, 0, 0, 0, 12], [0, 0, 3, 0, 0, 0]);
        for (clocks, node_ahead_s, oldest, at_s, expected) in [
            (right, 0, 1, 9, Err(TooOld)),
            (right, 0, 1, 10, Ok((2, 2))),
            (right, 0, 1, 39, Ok((4, 4))),
            (right, 0, 1, 70, Ok((7, 7))),
            (right, 0, 5, 39, Err(TooOld)),
            (right, -20, 1, 35, Err(Ambiguous(4, 6))),
            (ahead, 0, 1, 25, Ok((3, 3))),
            (ahead, 0, 1, 45, Err(Ambiguous(3, 5))),
            (ahead, 0, 1, 55, Ok((6, 6))),
            (ahead, 0, 1, 935, Ok((7, 7))),
            (behind, 0, 1, 35, Err(Ambiguous(4, 5))),
            (behind, 0, 6, 55, Ok((6, 6))),
            (behind, 0, 1, 45, Ok((5, 5))),
            (ahead_at_last, 0, 1, 65, Err(Ambiguous(6, 7))),
            (slightly_ahead, 0, 1, 31, Ok((3, 4))),
        ] {
            assert_eq!(found(clocks, node_ahead_s, oldest, at_s), expected, "{clocks:?} at {at_s}");
        }
    }

    proptest! {
        /// The first clock and the present one are right. Nothing can reveal a history that is wrong throughout.
        #[test]
        fn the_right_revision_is_among_those_that_are_named(
            errors in proptest::array::uniform5(prop_oneof![Just(0), 6..3000_i64, -3000..0_i64]),
            at_s in 10..2000_i64,
        ) {
            let [a, b, c, d, e] = errors;
            let clocks = [0, a, b, c, d, e];
            // A clock that jumps back to the time of the write before leaves no sample.
            prop_assume!(clocks.windows(2).all(|pair| pair[0] != pair[1] + 10));
            let right = (1 + at_s / 10).min(7).cast_unsigned();
            match found(clocks, 0, 1, at_s) {
                Ok((first, last)) | Err(Ambiguous(first, last)) => prop_assert!((first..=last).contains(&right)),
                Err(TooOld) => prop_assert!(false, "too old"),
            }
        }
    }
}
