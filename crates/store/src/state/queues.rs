//! An index of the waiters of each lock and election, ordered by create revision.
//!
//! A contender's key is `name/lease`, with its own lease in hexadecimal. It asks for the oldest key with the prefix
//! `name/`, and for the one directly before its own. The key index can answer these queries only by sorting the
//! whole queue, so 3,000 contenders would read nine million rows. This index reads just the few waiters at the end
//! of the requested range.
//!
//! The index is only a fast path. It is derived from the keys, and a query that it cannot answer exactly falls back
//! to a normal scan.

use std::cell::OnceCell;
use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;

use crate::model::{KeyRange, RangeQuery, RevisionBounds, SortBy};
use bellwether_base::proto::log::command::Op;
use bellwether_base::proto::log::{CommandBatch, Put, Txn, txn_op};
use bellwether_base::types::Revision;

/// Clients ask for one contender. With a high limit, there is little to save.
const MAX_LIMIT: usize = 16;

/// The prefix of the queue in which a key with this lease is a waiter: `jobs/` for `jobs/7fa` with the lease 0x7fa.
pub fn queue_of(key: &[u8], lease: i64) -> Option<&[u8]> {
    if lease == 0 {
        return None;
    }
    let (prefix, last) = key.split_at(key.iter().rposition(|byte| *byte == b'/')? + 1);
    let last = std::str::from_utf8(last).ok()?;
    let is_canonical_hex = !last.starts_with(['0', '+']) && !last.contains(char::is_uppercase);
    (i64::from_str_radix(last, 16) == Ok(lease) && is_canonical_hex).then_some(prefix)
}

/// The waiters in one queue, each with its create revision.
type Waiters = BTreeSet<(Revision, Bytes)>;

#[derive(Debug, Default, PartialEq)]
pub(crate) struct Queues {
    /// No queue is empty.
    by_prefix: BTreeMap<Bytes, Waiters>,
    created: BTreeMap<Bytes, Revision>,
}

impl Queues {
    /// Records that a key was attached to `lease`. `created` is the key's create revision.
    pub(super) fn add(&mut self, key: &[u8], lease: i64, created: Revision) {
        let Some(prefix) = queue_of(key, lease) else { return };
        let key = Bytes::copy_from_slice(key);
        self.by_prefix.entry(key.slice(..prefix.len())).or_default().insert((created, key.clone()));
        let known = self.created.insert(key, created);
        debug_assert!(known.is_none(), "a key leaves its lease before it gets another one");
    }

    /// Records that a key was detached from `lease`.
    pub(super) fn remove(&mut self, key: &[u8], lease: i64) {
        let Some(prefix) = queue_of(key, lease) else { return };
        let (key, created) = self.created.remove_entry(key).expect("it was added with this lease");
        let waiters = self.by_prefix.get_mut(prefix).expect("each waiter is in its queue");
        waiters.remove(&(created, key));
        if waiters.is_empty() {
            self.by_prefix.remove(prefix);
        }
    }

    /// Returns a few keys, sorted, that include the query's results and the first row beyond its limit. `live` is
    /// the number of keys in the query's range. Returns `None` if the whole range must be scanned.
    pub(crate) fn candidates(&self, query: &RangeQuery, live: usize) -> Option<Vec<&Bytes>> {
        let sort = query.sort.filter(|sort| sort.by == SortBy::CreateRevision && !sort.after_limit)?;
        let RevisionBounds { min_mod: 0, max_mod: 0, min_create, max_create } = query.bounds else {
            return None;
        };
        let KeyRange::Between(prefix, end) = &query.range else { return None };
        // If the numbers differ, the range has other keys, too, such as the waiters of the lock `name/part`.
        let waiters = self.by_prefix.get(prefix).filter(|waiters| waiters.len() == live)?;
        let is_whole_queue = KeyRange::end_of_prefix(prefix).as_ref() == Some(end);
        let above = if max_create == 0 { Revision::MAX } else { max_create.saturating_add(1) };
        if !is_whole_queue
            || query.count_only
            || !(1..=MAX_LIMIT).contains(&query.limit)
            || min_create > above
        {
            return None;
        }

        let within = waiters.range((min_create, Bytes::new())..(above, Bytes::new()));
        let mut keys = match sort.descending {
            true => first(within.rev(), query.limit + 1),
            false => first(within, query.limit + 1),
        };
        keys.sort_unstable();
        Some(keys)
    }
}

/// The keys of the first `count` waiters, and of further waiters with the same create revision as the last one. One
/// transaction can create several, and then the order of their keys decides.
fn first<'a>(mut waiters: impl Iterator<Item = &'a (Revision, Bytes)>, count: usize) -> Vec<&'a Bytes> {
    let mut taken: Vec<_> = waiters.by_ref().take(count).collect();
    let last = taken.last().map(|(created, _)| *created);
    taken.extend(waiters.take_while(|(created, _)| Some(*created) == last));
    taken.into_iter().map(|(_, key)| key).collect()
}

/// The keys that a batch may write. They determine whether a queue's fast path still applies in the middle of that
/// batch.
pub(crate) struct BatchWrites<'a> {
    batch: &'a CommandBatch,
    /// The prefix of each waiter with `false`, and each other key with `true`. Most batches never need them.
    names: OnceCell<BTreeSet<(&'a [u8], bool)>>,
}

impl<'a> BatchWrites<'a> {
    pub(crate) fn by(batch: &'a CommandBatch) -> Self {
        Self { batch, names: OnceCell::new() }
    }

    /// Whether the batch may write a key that has this prefix but is not a waiter in that queue.
    pub(crate) fn disables_fast_path(&self, prefix: &[u8]) -> bool {
        let names = self.names.get_or_init(|| {
            let mut names = BTreeSet::new();
            for command in &self.batch.commands {
                match &command.op {
                    Some(Op::Put(put)) => names.extend([name_of(put)]),
                    Some(Op::Increment(increment)) => names.extend([(&increment.key[..], true)]),
                    Some(Op::Txn(txn)) => add_names(txn, &mut names),
                    _ => {}
                }
            }
            names
        });
        names.range((prefix, true)..).next().is_some_and(|(name, _)| name.starts_with(prefix))
    }
}

fn add_names<'a>(txn: &'a Txn, names: &mut BTreeSet<(&'a [u8], bool)>) {
    for operation in txn.success.iter().chain(&txn.failure) {
        match &operation.op {
            Some(txn_op::Op::Put(put)) => names.extend([name_of(put)]),
            Some(txn_op::Op::Txn(nested)) => add_names(nested, names),
            _ => {}
        }
    }
}

fn name_of(put: &Put) -> (&[u8], bool) {
    queue_of(&put.key, put.lease).map_or((&put.key, true), |prefix| (prefix, false))
}
