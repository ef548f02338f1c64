//! Sorts the rows of a query, a few at a time.
//!
//! A heap takes each row when it is found, and gives each row when it is returned. So no step takes
//! long. If the query has a limit, the heap keeps no more rows than the limit. Rows that compare as
//! equal stay in the order of their keys, in both directions, as in etcd.

use std::cmp::{Ordering, Reverse};
use std::collections::BinaryHeap;

use bytes::Bytes;

use super::scan::RowLocation;
use crate::model::{KeyValue, Sort, SortBy};

/// A row that is being sorted.
struct Ranked {
    rank: Rank,
    /// The number of rows that were added before. Rows are added in the order of their keys.
    place: usize,
    descending: bool,
    found: RowLocation,
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Rank {
    Number(u64),
    Value(Bytes),
}

impl Ord for Ranked {
    fn cmp(&self, other: &Self) -> Ordering {
        let by_rank = self.rank.cmp(&other.rank);
        let by_rank = if self.descending { by_rank.reverse() } else { by_rank };
        by_rank.then(self.place.cmp(&other.place))
    }
}

impl PartialOrd for Ranked {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for Ranked {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other).is_eq()
    }
}

impl Eq for Ranked {}

/// Sorts rows, which must be added in the order of their keys.
pub(super) struct Sorter {
    sort: Sort,
    limit: usize,
    added: usize,
    /// Used without a limit. The top of this heap is the first row to return.
    all: BinaryHeap<Reverse<Ranked>>,
    /// Used with a limit. The top of this heap is the last row to return, which is removed when
    /// there are too many.
    first: BinaryHeap<Ranked>,
}

impl Sorter {
    /// Makes a sorter that returns at most `limit` rows.
    pub(super) fn new(sort: Sort, limit: usize) -> Self {
        Self { sort, limit, added: 0, all: BinaryHeap::new(), first: BinaryHeap::new() }
    }

    pub(super) fn by(&self) -> SortBy {
        self.sort.by
    }

    /// Adds a row. `row` is the content of `found`. Returns true if the limit left out a row.
    pub(super) fn add(&mut self, row: &KeyValue, found: RowLocation) -> bool {
        let rank = match self.sort.by {
            SortBy::Key => Rank::Number(self.added as u64),
            SortBy::Value => Rank::Value(row.value.clone()),
            SortBy::Version => Rank::Number(row.version),
            SortBy::CreateRevision => Rank::Number(row.create_revision),
            SortBy::ModRevision => Rank::Number(row.mod_revision),
        };
        let ranked = Ranked { rank, place: self.added, descending: self.sort.descending, found };
        self.added += 1;
        if self.limit == usize::MAX {
            self.all.push(Reverse(ranked));
            return false;
        }
        self.first.push(ranked);
        self.first.len() > self.limit && self.first.pop().is_some()
    }

    /// Returns all rows in order. The sorter is empty afterwards.
    pub(super) fn finish(&mut self) -> Sorted {
        let mut rows = std::mem::take(&mut self.all);
        rows.extend(std::mem::take(&mut self.first).into_iter().map(Reverse));
        Sorted(rows)
    }
}

/// The sorted rows, which are taken one by one.
pub(super) struct Sorted(BinaryHeap<Reverse<Ranked>>);

impl Sorted {
    pub(super) fn pop(&mut self) -> Option<RowLocation> {
        self.0.pop().map(|Reverse(ranked)| ranked.found)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl Sort {
    /// Whether this is the order of the index, so that no sorting is necessary.
    pub(super) fn is_by_index(self) -> bool {
        self.by == SortBy::Key && !self.descending
    }
}
