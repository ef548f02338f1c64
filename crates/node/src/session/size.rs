//! Estimates from the index how much a read will find, so that its memory can be reserved first.

use bellwether_base::limits::{MAX_RELEASE_BYTES, MAX_RELEASE_KEYS};
use bellwether_store::{Access, SortBy};

use super::Session;
use super::ops::{Pace, RangeQuery};
use crate::budget::SMALL_BYTES;

/// A number of keys, and the bytes of their names and values.
#[derive(Clone, Copy, Default)]
pub struct KeysSize {
    pub keys: usize,
    pub bytes: usize,
}

impl KeysSize {
    pub fn add(&mut self, bytes: usize) {
        self.keys += 1;
        self.bytes += bytes;
    }

    pub fn exceeds_release(self) -> bool {
        self.keys > MAX_RELEASE_KEYS || self.bytes > MAX_RELEASE_BYTES
    }
}

impl FromIterator<usize> for KeysSize {
    fn from_iter<I: IntoIterator<Item = usize>>(sizes: I) -> Self {
        let mut sum = Self::default();
        sizes.into_iter().for_each(|bytes| sum.add(bytes));
        sum
    }
}

impl Session {
    /// The length of the key's value if it is long, and if the caller may read it. Otherwise 0.
    pub fn long_value_bytes(&self, key: &[u8]) -> usize {
        let bytes = self.store().value_len(key);
        if bytes > SMALL_BYTES && self.may(Access::ReadKey(key)) { bytes } else { 0 }
    }

    /// The rows that these reads will hold. The count ends as soon as it `is_enough`, and only takes its `pace` once a
    /// read has passed more keys than a release has. A read that is going to fail counts as empty.
    pub async fn size_of(
        &self,
        reads: impl IntoIterator<Item = RangeQuery>,
        pace: &impl Pace,
        is_enough: impl Fn(KeysSize) -> bool,
    ) -> KeysSize {
        let mut sum = KeysSize::default();
        for query in reads {
            if query.count_only || !self.may(Access::Read(&query.range)) {
                continue;
            }
            let (query, kept_rows) = in_key_order(query);
            let Ok(mut read) = self.store().begin_range(query) else { continue };

            let (before, mut found, mut largest) = (sum, KeysSize::default(), 0);
            loop {
                let has_more = read.measure(|kv, value_bytes| {
                    found.add(kv.key.len() + value_bytes);
                    largest = largest.max(kv.key.len() + value_bytes);
                });
                sum.keys = before.keys + found.keys.min(kept_rows);
                sum.bytes = before.bytes + found.bytes.min(kept_rows.saturating_mul(largest));
                if is_enough(sum) {
                    return sum;
                }
                if !has_more.unwrap_or(false) {
                    break;
                }
                if found.keys > MAX_RELEASE_KEYS {
                    pace.next_step().await;
                }
            }
        }
        sum
    }
}

/// Only keys in their own order can be measured. Returns such a query, and how many of its rows the sort keeps.
fn in_key_order(query: RangeQuery) -> (RangeQuery, usize) {
    // The queue of a lock is read with a limit of 1. The store need not pass its other keys, so neither does this.
    let Some(sort) = query.sort.filter(|sort| sort.by != SortBy::Key && query.limit != 1) else {
        return (RangeQuery { sort: query.sort.filter(|sort| sort.by == SortBy::Key), ..query }, usize::MAX);
    };
    let kept_rows = if query.limit == 0 { usize::MAX } else { query.limit };
    let keys_only = query.keys_only && sort.by != SortBy::Value;
    (RangeQuery { sort: None, limit: 0, keys_only, ..query }, kept_rows)
}
