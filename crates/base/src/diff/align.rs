//! Finds the items in which two sequences differ, in a time that grows hardly faster than their length.
//!
//! The shortest difference can take quadratic time. As in a patience diff, the items that occur once on each side show
//! which parts belong together. Between those, items are compared by their positions. So the result may name an item
//! that has only moved, but it never leaves out a change.

use std::collections::BTreeMap;
use std::ops::Range;

/// The positions of an old item and of the new one that replaces it. One of both may be missing.
pub(super) type Edit = (Option<usize>, Option<usize>);

pub(super) fn edits<T: Ord>(old: &[T], new: &[T]) -> Vec<Edit> {
    let (mut edits, mut starts) = (Vec::new(), (0, 0));
    for ends in anchors(old, new).into_iter().chain([(old.len(), new.len())]) {
        add_gap([old, new], starts.0..ends.0, starts.1..ends.1, &mut edits);
        starts = (ends.0 + 1, ends.1 + 1);
    }
    edits
}

fn add_gap<T: Eq>(
    [old, new]: [&[T]; 2],
    mut from: Range<usize>,
    mut to: Range<usize>,
    edits: &mut Vec<Edit>,
) {
    while !from.is_empty() && !to.is_empty() && old[from.end - 1] == new[to.end - 1] {
        (from.end, to.end) = (from.end - 1, to.end - 1);
    }
    while !from.is_empty() || !to.is_empty() {
        let (one, other) = (from.next(), to.next());
        if one.map(|at| &old[at]) != other.map(|at| &new[at]) {
            edits.push((one, other));
        }
    }
}

/// The positions of the longest series of items that occur once on each side, and in the same order.
fn anchors<T: Ord>(old: &[T], new: &[T]) -> Vec<(usize, usize)> {
    let [in_old, in_new] = [old, new].map(|items| {
        let mut positions = BTreeMap::new();
        for (at, item) in items.iter().enumerate() {
            positions.entry(item).and_modify(|only| *only = None).or_insert(Some(at));
        }
        positions
    });
    let pairs: Vec<(usize, usize)> =
        old.iter().filter_map(|item| in_old[item].zip(*in_new.get(item)?)).collect();

    // For each length, the pair with which a series of that length ends earliest. For each pair, the one before it.
    let (mut ends, mut previous) = (Vec::<usize>::new(), Vec::new());
    for (pair, (_, at)) in pairs.iter().enumerate() {
        let length = ends.partition_point(|end| pairs[*end].1 < *at);
        previous.push(ends[..length].last().copied());
        match ends.get_mut(length) {
            Some(end) => *end = pair,
            None => ends.push(pair),
        }
    }
    let series = std::iter::successors(ends.last().copied(), |pair| previous[*pair]);
    let mut anchors: Vec<_> = series.map(|pair| pairs[pair]).collect();
    anchors.reverse();
    anchors
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_items_that_no_edit_names_are_the_same_on_both_sides() {
        let sequences = (0..=4).flat_map(|length| {
            (0..4_u32.pow(length))
                .map(move |number| Vec::from_iter((0..length).map(|at| number >> (2 * at) & 3)))
        });
        let sequences: Vec<Vec<u32>> = sequences.collect();
        let rest = |items: &[u32], named: &[Option<usize>]| {
            Vec::from_iter((0..items.len()).filter(|at| !named.contains(&Some(*at))).map(|at| items[at]))
        };
        for (old, new) in sequences.iter().flat_map(|old| sequences.iter().map(move |new| (old, new))) {
            let (from, to): (Vec<_>, Vec<_>) = edits(old, new).into_iter().unzip();
            assert_eq!(rest(old, &from), rest(new, &to), "{old:?} → {new:?}");
            assert_eq!(from.is_empty(), old == new, "{old:?} → {new:?}");
        }
    }

    #[test]
    fn an_insertion_does_not_change_the_items_after_it() {
        let edits = edits(b"a}b}c}d}", b"x}a}b}C}d}");
        assert_eq!(edits, [(None, Some(0)), (None, Some(1)), (Some(4), Some(6))]);
    }
}
