//! Reads a folder as a whole, and replaces it in one revision, which is called a *release*.
//!
//! A folder is the keys of a prefix that have no lease. The others, such as locks and registrations, belong to the
//! programs that are running now, so a release neither sees nor changes them.
//!
//! A release is planned on one revision, and written by one transaction. That holds only if each key of the folder is
//! unchanged, and no key has been created. So of two releases that race, one plans again on the result of the other.

use std::collections::BTreeMap;

use bytes::Bytes;

use bellwether_base::error::Result;
use bellwether_base::types::Revision;
use bellwether_store::Access;

use super::ops::{
    Compare, Comparison, Delete, KeyRange, KeyValue, Pace, Put, RangeQuery, RangeRead, Txn, TxnOp, With,
};
use super::{KeysSize, ReadOptions, Session, WriteOptions};

/// How often a release is planned if other writes get in between the plan and its transaction.
const ATTEMPTS: usize = 8;

pub struct Folder {
    revision: Revision,
    /// In the order of their names.
    pub keys: Vec<KeyValue>,
    /// Whether the prefix also has keys with a lease.
    has_leased: bool,
}

/// A folder that is being read, in steps.
pub struct FolderRead {
    read: RangeRead,
    at: Option<Revision>,
    size: KeysSize,
    has_leased: bool,
}

impl FolderRead {
    pub fn revision(&self) -> Revision {
        self.at.unwrap_or(self.read.revision())
    }

    /// Reads some keys, in order. Returns false after the last ones.
    pub fn step(&mut self, mut take: impl FnMut(KeyValue)) -> Refusable<bool> {
        let step = self.read.step(|kv| {
            self.has_leased |= kv.lease != 0;
            if kv.lease == 0 {
                self.size.add(kv.key.len() + kv.value.len());
                take(kv);
            }
        });
        let has_more = step.map_err(|error| error.at(self.at))?;
        Ok(if self.size.exceeds_release() { Err(FolderRefusal::TooLarge) } else { Ok(has_more) })
    }
}

pub struct ReleaseQuery<'a> {
    pub range: KeyRange,
    /// Returns all keys that the folder shall have, within the limits of a release. It gets the present ones, whose form a document may leave open.
    pub wanted: &'a (dyn Fn(&Folder) -> Refusable<Wanted> + Sync),
    /// Refuses the release if the folder was changed after this revision.
    pub since: Option<Revision>,
}

/// Keys with their values.
pub type Wanted = BTreeMap<Bytes, Bytes>;

pub struct Release {
    /// The revision that has the changes. For a plan, or without changes, the revision that was read.
    pub revision: Revision,
    /// In the order of their keys.
    pub changes: Vec<KeyChange>,
}

impl Release {
    /// The size of the keys, with their old and their new values.
    pub fn bytes(&self) -> usize {
        self.changes.iter().map(KeyChange::bytes).sum()
    }
}

/// `None` means that the key does not exist.
pub struct KeyChange {
    pub key: Bytes,
    pub before: Option<Bytes>,
    pub after: Option<Bytes>,
}

/// Why a folder cannot be read or replaced as a whole. Nothing was changed.
#[derive(Clone, Debug)]
pub enum FolderRefusal {
    TooLarge,
    ValueTooLarge,
    /// The document of the release has this mistake.
    Invalid(String),
    /// The release names this key, which has a lease.
    Leased(Bytes),
    /// This key was changed after `since`.
    Changed(Bytes),
    KeepsChanging,
}

type Refusable<T> = Result<Result<T, FolderRefusal>>;

impl Session {
    /// Begins to read a folder at a revision. `None` is the newest one.
    pub async fn read_folder(
        &self,
        range: &KeyRange,
        at: Option<Revision>,
        options: ReadOptions,
    ) -> Result<FolderRead> {
        let read =
            self.range(RangeQuery { range: range.clone(), at, ..RangeQuery::default() }, options).await?;
        Ok(FolderRead { read, at, size: KeysSize::default(), has_leased: false })
    }

    async fn folder(
        &self,
        range: &KeyRange,
        at: Option<Revision>,
        pace: &impl Pace,
        options: ReadOptions,
    ) -> Refusable<Folder> {
        let (mut read, mut keys) = (self.read_folder(range, at, options).await?, Vec::new());
        loop {
            match read.step(|kv| keys.push(kv))? {
                Ok(true) => pace.next_step().await,
                Ok(false) => {
                    return Ok(Ok(Folder { revision: read.revision(), keys, has_leased: read.has_leased }));
                }
                Err(refusal) => return Ok(Err(refusal)),
            }
        }
    }

    /// Returns what [`Session::release`] would change. This needs only the permission to read.
    pub async fn plan_release(
        &self,
        query: &ReleaseQuery<'_>,
        pace: &impl Pace,
        options: ReadOptions,
    ) -> Refusable<Release> {
        Ok(self.plan(query, pace, options).await?.map(|(_, release)| release))
    }

    async fn plan(
        &self,
        ReleaseQuery { range, wanted, since }: &ReleaseQuery<'_>,
        pace: &impl Pace,
        options: ReadOptions,
    ) -> Refusable<(Folder, Release)> {
        let folder = match self.folder(range, None, pace, options).await? {
            Ok(folder) => folder,
            Err(refusal) => return Ok(Err(refusal)),
        };
        pace.next_step().await;
        let wanted = match wanted(&folder)? {
            Ok(wanted) => wanted,
            Err(refusal) => return Ok(Err(refusal)),
        };
        debug_assert!(wanted.keys().all(|key| range.contains(key)), "a release stays in its folder");

        let changes = changes(&folder, wanted);
        if changes.iter().map(KeyChange::bytes).collect::<KeysSize>().exceeds_release() {
            return Ok(Err(FolderRefusal::TooLarge));
        }

        if let Some(key) = self.first_leased(&folder, &changes)? {
            return Ok(Err(FolderRefusal::Leased(key)));
        }

        // A folder that is as wanted is a success in any case, because this may be a retry.
        if let Some(since) = since.filter(|since| *since != folder.revision && !changes.is_empty()) {
            // The first revision is empty.
            let changed = match self.folder(range, Some(since.max(1)), pace, options).await? {
                Ok(earlier) => first_difference(&earlier, &folder),
                Err(refusal) => return Ok(Err(refusal)),
            };
            if let Some(key) = changed.or(self.first_deleted_after(since, &changes)?) {
                return Ok(Err(FolderRefusal::Changed(key)));
            }
        }
        let release = Release { revision: folder.revision, changes };
        Ok(Ok((folder, release)))
    }

    /// Finds a key that is missing in the folder only because it has a lease.
    fn first_leased(&self, folder: &Folder, changes: &[KeyChange]) -> Result<Option<Bytes>> {
        for added in changes.iter().filter(|change| folder.has_leased && change.before.is_none()) {
            // A key that was created after the read fails the transaction instead.
            let newest = self.change_after(0, &added.key)?.and_then(|last| last.kv);
            if newest.is_some_and(|kv| kv.create_revision <= folder.revision) {
                return Ok(Some(added.key.clone()));
            }
        }
        Ok(None)
    }

    /// A key that was added and removed again leaves no trace in the folder. That may have been an earlier attempt of this
    /// release and its undo, which a retry must not overturn.
    fn first_deleted_after(&self, since: Revision, changes: &[KeyChange]) -> Result<Option<Bytes>> {
        for added in changes.iter().filter(|change| change.before.is_none()) {
            if self.change_after(since, &added.key)?.is_some() {
                return Ok(Some(added.key.clone()));
            }
        }
        self.require_history_after(since.max(1)).map(|()| None)
    }

    /// Makes a folder equal to the wanted keys, in one revision or not at all.
    pub async fn release(
        &self,
        query: &ReleaseQuery<'_>,
        pace: &impl Pace,
        options: WriteOptions,
    ) -> Refusable<Release> {
        let read = ReadOptions {
            awaits_leader: options.awaits_leader,
            ..ReadOptions::newest(false, options.timeout)
        };
        for _ in 0..ATTEMPTS {
            let planned = self.plan(query, pace, read).await?;
            // The transaction would need only the keys that happen to change.
            self.read_authorized("release", Access::Write(&query.range), |_| ())?;
            let (folder, release) = match planned {
                Ok((folder, release)) if !release.changes.is_empty() => (folder, release),
                done => return Ok(done.map(|(_, release)| release)),
            };

            let success = release.changes.iter().map(KeyChange::write).collect();
            let txn = Txn { compares: folder.is_unchanged(&query.range), success, failure: Vec::new() };
            let (done, _) = self.txn(txn, options).await?.applied()?;
            if done.succeeded {
                return Ok(Ok(Release { revision: done.revision, ..release }));
            }
        }
        Ok(Err(FolderRefusal::KeepsChanging))
    }
}

fn changes(folder: &Folder, mut wanted: Wanted) -> Vec<KeyChange> {
    let mut changes = Vec::new();
    for KeyValue { key, value, .. } in &folder.keys {
        let after = wanted.remove(key);
        if after.as_ref() != Some(value) {
            changes.push(KeyChange { key: key.clone(), before: Some(value.clone()), after });
        }
    }
    changes.extend(wanted.into_iter().map(|(key, value)| KeyChange {
        key,
        before: None,
        after: Some(value),
    }));
    changes.sort_by(|one, other| one.key.cmp(&other.key));
    changes
}

/// The first key that only one of the folders has, or that was written in between.
fn first_difference(one: &Folder, other: &Folder) -> Option<Bytes> {
    let is_same = |(one, other): &(&KeyValue, &KeyValue)| {
        one.key == other.key && one.mod_revision == other.mod_revision
    };
    let same = one.keys.iter().zip(&other.keys).take_while(is_same).count();
    [one, other].into_iter().filter_map(|folder| Some(folder.keys.get(same)?.key.clone())).min()
}

impl Folder {
    /// A comparison of a range holds if a key is deleted, so each key needs its own.
    fn is_unchanged(&self, range: &KeyRange) -> Vec<Compare> {
        let has_no_new_key = Compare {
            range: range.clone(),
            comparison: Comparison::Less,
            with: With::CreateRevision(self.revision.cast_signed() + 1),
        };
        let is_unchanged = |kv: &KeyValue| Compare {
            range: KeyRange::One(kv.key.clone()),
            comparison: Comparison::Equal,
            with: With::ModRevision(kv.mod_revision.cast_signed()),
        };
        self.keys.iter().map(is_unchanged).chain([has_no_new_key]).collect()
    }
}

impl KeyChange {
    fn bytes(&self) -> usize {
        self.key.len() + [&self.before, &self.after].into_iter().flatten().map(Bytes::len).sum::<usize>()
    }

    fn write(&self) -> TxnOp {
        let key = self.key.clone();
        match self.after.clone() {
            Some(value) => TxnOp::Put(Put { key, value, ..Put::default() }),
            None => TxnOp::Delete(Delete { range: KeyRange::One(key), prev_kv: false }),
        }
    }
}
