//! Finds the groups of watchers that a changed key belongs to.
//!
//! Single keys are found by hash and ranges in an interval tree. So the cost of a change depends on
//! its own watchers, not on the number of watchers of other keys. A node may have millions of
//! subjects, so each is stored once, and the indexes only point to it.

use std::cmp::Ordering;
use std::hash::BuildHasher;
use std::sync::Arc;

use bytes::Bytes;
use hashbrown::{DefaultHashBuilder, HashTable};
use rb_interval_map::{Interval, IntervalMap};

use bellwether_store::{Change, KeyRange};

/// The changes that a watcher wants. Watchers with the same subject share one group.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Subject {
    pub range: KeyRange,
    pub puts: bool,
    pub deletes: bool,
    /// Send with each event the value that it replaced.
    pub previous: bool,
}

impl Subject {
    pub fn wants(&self, change: &Change) -> bool {
        self.admits(change) && self.range.contains(change.key())
    }

    /// Whether the filters let this change through.
    fn admits(&self, change: &Change) -> bool {
        match change {
            Change::Put(_) => self.puts,
            Change::Delete { .. } => self.deletes,
        }
    }

    /// Copies the keys, because slices of a request would keep the connection's whole buffer in memory.
    pub(super) fn detached(&self) -> Arc<Self> {
        let copy = |key: &Bytes| Bytes::copy_from_slice(key);
        let range = match &self.range {
            KeyRange::One(key) => KeyRange::One(copy(key)),
            KeyRange::Between(start, end) => KeyRange::Between(copy(start), copy(end)),
            KeyRange::From(start) => KeyRange::From(copy(start)),
        };
        Arc::new(Self { range, ..*self })
    }

    pub fn bytes(&self) -> usize {
        match &self.range {
            KeyRange::One(key) | KeyRange::From(key) => key.len(),
            KeyRange::Between(start, end) => start.len() + end.len(),
        }
    }
}

/// The start or the end of a subject's range.
#[derive(Clone, Debug)]
struct Edge {
    subject: Arc<Subject>,
    is_end: bool,
}

/// The place of an edge among the keys.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Place<'a> {
    /// Directly before this key (`false`) or directly after it (`true`).
    At(&'a [u8], bool),
    End,
}

impl Edge {
    /// The subject's range must have keys.
    fn both(subject: &Arc<Subject>) -> Interval<Self> {
        let edge = |is_end| Self { subject: subject.clone(), is_end };
        Interval::new(edge(false), edge(true))
    }

    fn place(&self) -> Place<'_> {
        match (&self.subject.range, self.is_end) {
            (KeyRange::One(key), is_end) => Place::At(key, is_end),
            (KeyRange::Between(start, _) | KeyRange::From(start), false) => Place::At(start, false),
            (KeyRange::Between(_, end), true) => Place::At(end, false),
            (KeyRange::From(_), true) => Place::End,
        }
    }
}

impl Ord for Edge {
    fn cmp(&self, other: &Self) -> Ordering {
        self.place().cmp(&other.place())
    }
}

impl PartialOrd for Edge {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for Edge {
    fn eq(&self, other: &Self) -> bool {
        self.place() == other.place()
    }
}

impl Eq for Edge {}

/// A subject, and the number of its group.
type Entry = (Arc<Subject>, usize);

/// Finds the groups by key. Subjects that differ only in their filters share a hash, or a node of the tree.
#[derive(Default)]
pub(crate) struct Subjects {
    exact: HashTable<Entry>,
    hasher: DefaultHashBuilder,
    ranges: IntervalMap<Edge, Vec<Entry>>,
    /// Number of subjects with `previous`.
    with_previous: usize,
}

impl Subjects {
    pub(crate) fn group(&self, subject: &Arc<Subject>) -> Option<usize> {
        let is_it = |(known, _): &Entry| known == subject;
        let found = match &subject.range {
            KeyRange::One(_) => self.exact.find(self.hasher.hash_one(&subject.range), is_it),
            _ => self.ranges.get(&Edge::both(subject))?.iter().find(|entry| is_it(entry)),
        };
        found.map(|(_, group)| *group)
    }

    pub(crate) fn any_with_previous(&self) -> bool {
        self.with_previous > 0
    }

    /// Adds a subject that has no group yet.
    pub(crate) fn insert(&mut self, subject: &Arc<Subject>, group: usize) {
        self.with_previous += usize::from(subject.previous);
        let entry = (subject.clone(), group);
        if let KeyRange::One(_) = subject.range {
            let hash = |(subject, _): &Entry| self.hasher.hash_one(&subject.range);
            self.exact.insert_unique(hash(&entry), entry, hash);
        } else if let Some(entries) = self.ranges.get_mut(&Edge::both(subject)) {
            entries.push(entry);
        } else {
            self.ranges.insert(Edge::both(subject), vec![entry]);
        }
    }

    /// Removes a subject that has a group.
    pub(crate) fn remove(&mut self, subject: &Arc<Subject>) {
        self.with_previous -= usize::from(subject.previous);
        if let KeyRange::One(_) = subject.range {
            let hash = self.hasher.hash_one(&subject.range);
            if let Ok(entry) = self.exact.find_entry(hash, |(known, _)| known == subject) {
                entry.remove();
            }
        } else if let Some(entries) = self.ranges.get_mut(&Edge::both(subject)) {
            entries.retain(|(known, _)| known != subject);
            if entries.is_empty() {
                self.ranges.remove(&Edge::both(subject));
            }
        }
    }

    /// Adds to `found` the groups whose range contains this key. Their order is the same in every run.
    pub(crate) fn find(&self, key: &Bytes, found: &mut Vec<usize>) {
        let range = KeyRange::One(key.clone());
        let exact = self.exact.iter_hash(self.hasher.hash_one(&range));
        let before = found.len();
        found.extend(exact.filter(|(subject, _)| subject.range == range).map(|(_, group)| group));
        found[before..].sort_unstable();
        if self.ranges.is_empty() {
            return;
        }

        let around = Edge::both(&Arc::new(Subject { range, puts: true, deletes: true, previous: false }));
        found.extend(
            self.ranges
                .find_all_overlap(&around)
                .into_iter()
                .flat_map(|(_, entries)| entries)
                .map(|(_, group)| group),
        );
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn key() -> impl Strategy<Value = Bytes> {
        "[a-c]{1,3}".prop_map(Bytes::from)
    }

    fn range() -> impl Strategy<Value = KeyRange> {
        prop_oneof![
            key().prop_map(KeyRange::One),
            key().prop_map(KeyRange::From),
            (key(), key()).prop_map(|(a, b)| match a.cmp(&b) {
                Ordering::Less => KeyRange::Between(a, b),
                Ordering::Equal => KeyRange::One(a),
                Ordering::Greater => KeyRange::Between(b, a),
            }),
        ]
    }

    fn subject() -> impl Strategy<Value = Subject> {
        (range(), any::<bool>()).prop_map(|(range, previous)| Subject {
            range,
            puts: true,
            deletes: true,
            previous,
        })
    }

    proptest! {
        #[test]
        fn exactly_the_groups_of_a_key_are_found(
            steps in proptest::collection::vec((subject(), any::<Option<proptest::sample::Index>>(), key()), 0..200),
        ) {
            let mut all = Subjects::default();
            let mut there: Vec<(usize, Arc<Subject>)> = Vec::new();
            for (group, (subject, gone, key)) in steps.into_iter().enumerate() {
                let subject = Arc::new(subject);
                let known = there.iter().find(|(_, other)| *other == subject).map(|(group, _)| *group);
                prop_assert_eq!(all.group(&subject), known);
                if known.is_none() {
                    all.insert(&subject, group);
                    there.push((group, subject));
                }
                if let Some(index) = gone {
                    let (_, subject) = there.swap_remove(index.index(there.len()));
                    all.remove(&subject);
                }

                let mut found = Vec::new();
                all.find(&key, &mut found);
                found.sort_unstable();
                let mut expected: Vec<usize> =
                    there.iter().filter(|(_, s)| s.range.contains(&key)).map(|(group, _)| *group).collect();
                expected.sort_unstable();
                prop_assert_eq!(found, expected);
            }
            prop_assert_eq!(all.any_with_previous(), there.iter().any(|(_, subject)| subject.previous));
        }
    }
}
