//! The recent changes of a prefix in a backup, as a node would return them.
//!
//! One pass over the backup finds the changes, and a second one the values that they replaced. A single pass would
//! have to keep the value of every key.

use std::collections::{BTreeMap, HashMap};

use bellwether_base::env::Workers;
use bellwether_base::history::{ChangeId, is_leased};
use bellwether_base::problem::{Problem, cannot};
use bellwether_client::LeaseId;
use bellwether_client::internal::{KeyChange, PrefixHistory};
use bellwether_store::{Author, Change};
use bytes::Bytes;

use super::Backup;
use super::keys::version_of;

/// A change, without its value.
#[derive(Clone, Copy)]
struct Seen {
    id: ChangeId,
    /// `None` for a deletion.
    lease: Option<i64>,
}

fn lease_of(change: &Change) -> Option<i64> {
    if let Change::Put(kv) = change { Some(kv.lease) } else { None }
}

/// The first pass.
struct Selection {
    limit: usize,
    before: Option<ChangeId>,
    skips_leased: bool,
    /// The last change of each key in the current revision, and the keys that existed before it.
    current: HashMap<Bytes, Seen>,
    existing: HashMap<Bytes, Seen>,
    /// The newest changes so far, each with the write whose value it replaced.
    newest: BTreeMap<ChangeId, Option<ChangeId>>,
}

impl Selection {
    fn add(&mut self, id: ChangeId, change: &Change) {
        if self.current.values().next().is_some_and(|seen| seen.id.revision != id.revision) {
            self.end_revision();
        }
        // The key may share its buffer with the value.
        self.current.insert(Bytes::copy_from_slice(change.key()), Seen { id, lease: lease_of(change) });
    }

    fn end_revision(&mut self) {
        for (key, seen) in std::mem::take(&mut self.current) {
            let old = if seen.lease.is_some() {
                self.existing.insert(key, seen)
            } else {
                self.existing.remove(&key)
            };
            let is_skipped = self.skips_leased && is_leased(old.and_then(|old| old.lease), seen.lease);
            if !is_skipped && self.before.is_none_or(|before| seen.id < before) {
                self.newest.insert(seen.id, old.map(|old| old.id));
            }
            if self.newest.len() > self.limit {
                self.newest.pop_first();
            }
        }
    }
}

impl Backup {
    /// Like [`PrefixHistory::read`].
    pub fn prefix_history(
        self,
        prefix: &str,
        limit: usize,
        before: Option<ChangeId>,
        skips_leased: bool,
    ) -> Result<PrefixHistory, Problem> {
        let mut selection = Selection {
            limit,
            before,
            skips_leased,
            current: HashMap::new(),
            existing: HashMap::new(),
            newest: BTreeMap::new(),
        };
        self.for_each_below(prefix, |id, change, _, _| selection.add(id, &change))?;
        selection.end_revision();

        let newest = selection.newest;
        let mut replaced: BTreeMap<_, _> = newest.values().flatten().map(|id| (*id, None)).collect();
        let mut changes = Vec::new();
        self.for_each_below(prefix, |id, change, time_ms, author| {
            if let Some(value) = replaced.get_mut(&id) {
                *value = version_of(change.clone(), time_ms, author).value;
            }
            if let Some(old) = newest.get(&id) {
                changes.push(KeyChange {
                    key: change.key().clone().into(),
                    cursor: id.to_string(),
                    lease: lease_of(&change).and_then(LeaseId::new),
                    version: version_of(change, time_ms, author),
                    previous: old.and_then(|old| replaced.remove(&old)?),
                });
            }
        })?;
        changes.reverse();

        // No change has the revision 1, so a history that begins there is complete.
        let first = self.file.first_revision().map_err(cannot("read", &self.path))?;
        Ok(PrefixHistory { oldest_revision: if first == 1 { 0 } else { first }, changes })
    }

    fn for_each_below(
        &self,
        prefix: &str,
        mut each: impl FnMut(ChangeId, Change, Option<u64>, Option<&Author>),
    ) -> Result<(), Problem> {
        let mut id = ChangeId::first_of(0);
        let read = self.file.for_each_change(&Workers::Threads, &mut |change, time_ms, author| {
            let revision = change.revision();
            id = ChangeId { revision, sub: if revision == id.revision { id.sub + 1 } else { 0 } };
            if change.key().starts_with(prefix.as_bytes()) {
                each(id, change, time_ms, author);
            }
            Ok(())
        });
        read.map(drop).map_err(cannot("read", &self.path))
    }
}
