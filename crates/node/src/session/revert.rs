//! Gives the keys of a range the values that they had at an earlier revision.
//!
//! A revert is the difference between two revisions: the target, and `since`, the state that the user has seen in
//! the preview. Both lie in the past, so the difference is the same on every node and at every attempt, and a node
//! remembers nothing between two requests. A long difference has several parts, each of which is one transaction.
//!
//! Each write has the condition that its key is still as it was at `since`. For example, a key had the value 1 at
//! the target and 2 at `since`. If it still has that 2, it gets 1 again. If somebody has stored 3 meanwhile, it
//! stays and is reported as a conflict. If it has 1 already, an earlier attempt has done the work. So a part can be
//! repeated after an unknown outcome.
//!
//! An *undo* is a revert whose `since` is the last of the revisions to undo, so their keys may have changed long ago. It
//! looks for such keys in the history beforehand, and its preview is therefore what the write will do. As in git, a key
//! that is back at what those revisions left is no conflict, so undos can follow each other.
//!
//! The queue entries of locks and elections are excluded from a difference. They record which clients are active
//! now, and neither a holder nor a client that has left would know that a revert had changed them.

use std::collections::VecDeque;
use std::time::Duration;

use bytes::Bytes;

use crate::maintenance::compaction::memory::forecast::Forecast;
use bellwether_base::error::{Error, Refusal, Result};
use bellwether_base::limits::{MAX_RELEASE_BYTES, MAX_RELEASE_KEYS};
use bellwether_base::size::size;
use bellwether_base::types::Revision;
use bellwether_store::{Access, is_implicit_lease, queue_of};

use super::ops::{
    Compare, Comparison, Delete, KeyRange, KeyValue, KeyVersion, Pace, PageLimit, Put, RangeQuery, RangeRead,
    Txn, TxnDone, TxnOp, TxnReply, With,
};
use super::{ReadOptions, Session, WriteOptions, Written};

/// The differences in a part after the first, and the bytes of their keys and values: as much as a full batch of other
/// writes, so that a revert delays them no more than they delay each other. The first part holds a whole release.
const PART_KEYS: usize = 1000;
const PART_BYTES: usize = 1 << 20;
/// A part also ends after comparing this many keys or bytes, because more would take longer than a second.
const COMPARED_KEYS: usize = 200_000;
const COMPARED_BYTES: usize = 256 << 20;
/// The number of a key's last versions among which a revert looks for its newer time to live.
pub const TTL_VERSIONS: usize = 8;
/// How often a part is planned if leases end between the plan and its write, and the pause after that.
const ATTEMPTS: usize = 3;
const RETRY_AFTER: Duration = Duration::from_millis(200);

/// Selects the next part of a revert.
#[derive(Clone, Debug)]
pub struct RevertQuery {
    /// The keys that earlier parts have left.
    pub range: KeyRange,
    /// The revision whose state comes back.
    pub target: Revision,
    /// Keys that were changed after this revision stay. `None` is the newest revision.
    pub since: Option<Revision>,
    /// Whether this is the first part. Only that one is refused if the revert could not finish.
    pub is_first: bool,
}

#[derive(Debug)]
pub struct RevertPart {
    pub since: Revision,
    pub differences: Vec<Difference>,
    /// The first key of the next part, if there is one.
    pub next: Option<Bytes>,
}

pub struct RevertedPart {
    pub part: RevertPart,
    /// The store's revision after the part.
    pub revision: Revision,
    /// See [`Session::mark_later_changes`].
    pub already_reverted: Vec<Bytes>,
}

/// A key whose value or lease differs between the two revisions. `None` means that it did not exist.
#[derive(Debug)]
pub struct Difference {
    pub key: Bytes,
    pub at_target: Option<KeyValue>,
    pub at_since: Option<KeyValue>,
    pub action: RevertAction,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RevertAction {
    Restore,
    Change,
    Delete,
    /// The key stays, because the lease of its old value has ended. Without it, a lock or the registration of
    /// a dead service would come back forever.
    LeaseGone,
    /// The key stays, because somebody has changed it after `since`.
    Conflict,
}

/// All that decides what happens to a key that differs. `revert --from` has the old keys in a backup, and finds the same
/// facts as a client.
pub struct RevertFacts {
    pub is_at_target: bool,
    pub is_at_since: bool,
    /// Whether the lease of its old value has ended.
    pub has_lost_lease: bool,
    /// A key that was created and deleted after `since` is missing as it was then, so no condition can notice that.
    /// Most often an earlier attempt has restored it, and a consumer has taken it.
    pub is_deleted_after_since: bool,
}

impl RevertFacts {
    pub fn action(self) -> RevertAction {
        assert!(self.is_at_target || self.is_at_since, "a key that differs exists at one revision");
        match self {
            Self { is_at_target: false, .. } => RevertAction::Delete,
            Self { has_lost_lease: true, .. } => RevertAction::LeaseGone,
            Self { is_at_since: true, .. } => RevertAction::Change,
            Self { is_deleted_after_since: true, .. } => RevertAction::Conflict,
            _ => RevertAction::Restore,
        }
    }
}

impl Session {
    /// Returns what [`Session::revert`] would write, and the number of places in queues that differ, and stay as they are.
    pub async fn preview_revert(
        &self,
        query: RevertQuery,
        pace: &impl Pace,
        timeout: Duration,
    ) -> Result<(RevertPart, u64)> {
        let (part, places) = self.read_part(query.clone(), pace, timeout).await?;
        if query.is_first && part.next.is_some() {
            let whole = RevertQuery { since: Some(part.since), ..query };
            Box::pin(self.require_memory_for(whole, pace, timeout)).await?;
        }
        Ok((part, places))
    }

    /// Refuses a revert whose own writes would get its target compacted halfway, which loses the other keys for good.
    /// Keeping that history instead could get the node killed.
    async fn require_memory_for(
        &self,
        mut query: RevertQuery,
        pace: &impl Pace,
        timeout: Duration,
    ) -> Result<()> {
        let (crate::Shared { store, config, world, reads, .. }, target) = (self.node(), query.target);
        let now_ms = reads.lease_clock_ms(timeout).await?;
        let forecast = Forecast::of_revert(store, config, world, &query.range, target, now_ms, pace);
        let Some(mut forecast) = forecast.await else { return Ok(()) };

        // Only the real parts tell what is written: values may be equal, and leases may have ended.
        let mut written = 0;
        loop {
            let (mut part, _) = self.read_part(query.clone(), pace, timeout).await?;
            self.mark_later_changes(&mut part, pace).await?;
            // A compaction after the last write does no harm, and a short revert ends before the leader looks.
            if written >= PART_KEYS && part.writes().next().is_some() && forecast.discards(target, pace).await
            {
                return Err(Error::Invalid(format!(
                    "this revert is too large for a node with {} of memory: its writes would get revision {target} compacted before all keys are back. Save them with `bellwether export PREFIX --at {target} --file old.jsonl`, and then run `bellwether import old.jsonl --into PREFIX`. Unlike a revert, that overwrites later changes, so first add --dry-run",
                    size(forecast.limit_bytes)
                )));
            }
            for Difference { key, at_target, at_since, .. } in part.writes() {
                forecast.write(key, at_since.is_some(), at_target.as_ref().map(|kv| &kv.value[..]));
                written += 1;
            }
            let Some(next) = part.next else { return Ok(()) };
            (query.range, query.is_first) = (query.range.starting_at(&next), false);
        }
    }

    async fn read_part(
        &self,
        query: RevertQuery,
        pace: &impl Pace,
        timeout: Duration,
    ) -> Result<(RevertPart, u64)> {
        let RevertQuery { range, target, since, is_first } = query;
        let (max_keys, max_bytes) =
            if is_first { (MAX_RELEASE_KEYS, MAX_RELEASE_BYTES) } else { (PART_KEYS, PART_BYTES) };
        let all = |at| RangeQuery { range: range.clone(), at, ..RangeQuery::default() };
        let newer = self.range(all(since), ReadOptions::newest(false, timeout)).await?;
        let since = since.unwrap_or(newer.revision());
        let older = self.read_authorized("revert", Access::Read(&range), |node| {
            node.store.begin_range(all(Some(target)))
        })?;
        let older = older.map_err(|error| error.at(Some(target)))?;
        if target > since {
            return Err(Error::Invalid(format!("since must not be before the revision {target}")));
        }

        let (mut older, mut newer) = (Rows::new(older, target), Rows::new(newer, since));
        let mut part = RevertPart { since, differences: Vec::new(), next: None };
        let (mut bytes, mut compared_keys, mut compared_bytes, mut places) = (0, 0, 0, 0);
        loop {
            let firsts = [older.first_key(pace).await?, newer.first_key(pace).await?];
            let Some(key) = firsts.into_iter().flatten().min() else { return Ok((part, places)) };
            let (mut at_target, at_since) = (older.take(&key), newer.take(&key));
            if let Some(old) = at_target.as_mut().filter(|old| old.lease != 0) {
                old.lease = self.newer_ttl(old, since)?.unwrap_or(old.lease);
            }
            let size = |kv: &Option<KeyValue>| kv.as_ref().map_or(0, |kv| kv.value.len());
            // As a release counts them. The part holds both values.
            let written_bytes = key.len() + size(&at_target) + size(&at_since);
            let is_place = at_target.iter().chain(&at_since).any(|kv| queue_of(&key, kv.lease).is_some());
            let differs = !is_same(at_target.as_ref(), at_since.as_ref());

            let is_full =
                part.differences.len() == max_keys || (bytes > 0 && bytes + written_bytes > max_bytes);
            if (differs && is_full) || compared_keys == COMPARED_KEYS || compared_bytes >= COMPARED_BYTES {
                return Ok((RevertPart { next: Some(key), ..part }, places));
            }
            compared_keys += 1;
            compared_bytes += size(&at_target) + size(&at_since);
            if differs && is_place {
                places += 1;
            } else if differs {
                bytes += written_bytes;
                let action = self.revert_facts(at_target.as_ref(), at_since.as_ref()).action();
                part.differences.push(Difference { key, at_target, at_since, action });
            }
        }
    }

    /// The lease of a time to live ends when its key is written with a newer one. Returns the last of those.
    fn newer_ttl(&self, old: &KeyValue, since: Revision) -> Result<Option<i64>> {
        if self.store().lease(old.lease).is_some() || !is_implicit_lease(&old.key, old.lease) {
            return Ok(None);
        }
        // The last changes may have deleted the key, or have made it permanent.
        let recent = PageLimit { rows: TTL_VERSIONS, bytes: usize::MAX };
        let history = self.store().key_history(&old.key, since.checked_add(1), recent);
        let versions = history.map_err(|error| error.at(None))?.versions;
        let last = versions.into_iter().filter_map(|it| Some(it.kv?.lease)).find(|lease| *lease != 0);
        Ok(last.filter(|lease| is_implicit_lease(&old.key, *lease) && self.store().lease(*lease).is_some()))
    }

    /// A preview does not look beyond `since`.
    fn revert_facts(&self, at_target: Option<&KeyValue>, at_since: Option<&KeyValue>) -> RevertFacts {
        RevertFacts {
            is_at_target: at_target.is_some(),
            is_at_since: at_since.is_some(),
            has_lost_lease: at_target
                .is_some_and(|old| old.lease != 0 && self.store().lease(old.lease).is_none()),
            is_deleted_after_since: false,
        }
    }

    /// Makes a part that of an undo: keys that have changed after `since` are conflicts, unless they are back in
    /// their state at `since`, or in their target state. Keys in the latter leave the part, and are returned.
    pub async fn mark_later_changes(&self, part: &mut RevertPart, pace: &impl Pace) -> Result<Vec<Bytes>> {
        let mut already_reverted = Vec::new();
        for mut difference in std::mem::take(&mut part.differences) {
            if let Some(later) = self.change_after(part.since, &difference.key)? {
                // Its value was read, and may be long.
                pace.next_step().await;
                if is_same(later.kv.as_ref(), difference.at_target.as_ref()) {
                    already_reverted.push(difference.key);
                    continue;
                }
                match is_same(later.kv.as_ref(), difference.at_since.as_ref()) {
                    // The write has the condition that the key is still at this version.
                    true => difference.at_since = later.kv,
                    false => difference.action = RevertAction::Conflict,
                }
            }
            part.differences.push(difference);
        }
        self.require_history_after(part.since).map(|()| already_reverted)
    }

    /// The key's last change, if that came after this revision.
    pub(super) fn change_after(&self, revision: Revision, key: &[u8]) -> Result<Option<KeyVersion>> {
        let newest = PageLimit { rows: 1, bytes: 0 };
        let history = self.read_authorized("revert", Access::ReadKey(key), |node| {
            node.store.key_history(key, None, newest)
        })?;
        Ok(history.map_err(|error| error.at(None))?.versions.pop().filter(|last| last.revision > revision))
    }

    /// Compaction forgets deletions, so it must not have passed `since` during a search for later changes.
    pub(super) fn require_history_after(&self, since: Revision) -> Result<()> {
        match self.store().revisions() {
            (_, oldest) if oldest > since => Err(Error::Compacted { asked: since, oldest }),
            _ => Ok(()),
        }
    }

    /// Writes one part in one transaction. An undo first runs [`Session::mark_later_changes`].
    pub async fn revert(
        &self,
        query: RevertQuery,
        is_undo: bool,
        pace: &impl Pace,
        options: WriteOptions,
    ) -> Result<RevertedPart> {
        for _ in 0..ATTEMPTS {
            let (mut part, _) = self.preview_revert(query.clone(), pace, options.timeout).await?;
            let already_reverted =
                if is_undo { self.mark_later_changes(&mut part, pace).await? } else { Vec::new() };
            // A caller who may write only some of the keys is refused before the first part, not halfway.
            self.read_authorized("revert", Access::Write(&query.range), |_| {
                if is_undo { Ok(()) } else { self.mark_deleted_again(&mut part) }
            })??;
            let success: Vec<TxnOp> = part.writes().map(|difference| difference.write()).collect();
            if success.is_empty() {
                return Ok(RevertedPart { part, revision: self.revision(), already_reverted });
            }

            match self.txn(Txn { success, ..Txn::default() }, options).await.and_then(Written::applied) {
                Err(Error::Refused(Refusal::LeaseNotFound)) => {}
                Err(error) => return Err(error),
                Ok((done, _)) => {
                    let marked = self.mark_conflicts(&mut part, &done, options.timeout).await;
                    // The transaction was applied, so the caller must not hear that nothing has changed.
                    marked.map_err(|error| Error::Unknown {
                        why: format!("cannot check for conflicts: {error}"),
                    })?;
                    return Ok(RevertedPart { part, revision: done.revision, already_reverted });
                }
            }
        }
        Err(Error::Overloaded {
            why: "leases of these keys keep ending".to_owned(),
            retry_after: RETRY_AFTER,
        })
    }

    fn mark_deleted_again(&self, part: &mut RevertPart) -> Result<()> {
        let since = part.since;
        for difference in part.writes().filter(|difference| difference.at_since.is_none()) {
            let is_deleted_after_since =
                self.change_after(since, &difference.key)?.is_some_and(|it| it.kv.is_none());
            let facts = self.revert_facts(difference.at_target.as_ref(), None);
            difference.action = RevertFacts { is_deleted_after_since, ..facts }.action();
        }
        self.require_history_after(since)
    }

    /// A key whose condition failed is a conflict, unless it is already in its target state.
    async fn mark_conflicts(&self, part: &mut RevertPart, done: &TxnDone, timeout: Duration) -> Result<()> {
        // A follower may answer a forwarded write before it has applied it.
        let options = ReadOptions { min_revision: Some(done.revision), ..ReadOptions::newest(true, timeout) };
        for (difference, reply) in part.writes().zip(&done.replies) {
            if !matches!(reply, TxnReply::Txn(TxnDone { succeeded: true, .. })) {
                let found = self.get(&difference.key, Some(done.revision), options).await?;
                if !is_same(found.as_ref(), difference.at_target.as_ref()) {
                    difference.action = RevertAction::Conflict;
                }
            }
        }
        Ok(())
    }
}

fn is_same(one: Option<&KeyValue>, other: Option<&KeyValue>) -> bool {
    one.map(|kv| (&kv.value, kv.lease)) == other.map(|kv| (&kv.value, kv.lease))
}

impl RevertPart {
    fn writes(&mut self) -> impl Iterator<Item = &mut Difference> {
        let stays = |action| matches!(action, RevertAction::LeaseGone | RevertAction::Conflict);
        self.differences.iter_mut().filter(move |difference| !stays(difference.action))
    }
}

impl Difference {
    /// A nested transaction, so that a conflict leaves only this key as it is.
    fn write(&self) -> TxnOp {
        let range = KeyRange::One(self.key.clone());
        // A missing key has the revision 0.
        let seen = self.at_since.as_ref().map_or(0, |kv| kv.mod_revision.cast_signed());
        let unchanged =
            Compare { range: range.clone(), comparison: Comparison::Equal, with: With::ModRevision(seen) };
        let write = match self.at_target.clone() {
            Some(KeyValue { key, value, lease, .. }) => {
                TxnOp::Put(Put { key, value, lease, ..Put::default() })
            }
            None => TxnOp::Delete(Delete { range, prev_kv: false }),
        };
        TxnOp::Txn(Txn { compares: vec![unchanged], success: vec![write], failure: Vec::new() })
    }
}

/// The keys of a range at one revision, in order, read only as far as they are needed.
struct Rows {
    read: RangeRead,
    at: Revision,
    ready: VecDeque<KeyValue>,
    has_more: bool,
}

impl Rows {
    fn new(read: RangeRead, at: Revision) -> Self {
        Self { read, at, ready: VecDeque::new(), has_more: true }
    }

    async fn first_key(&mut self, pace: &impl Pace) -> Result<Option<Bytes>> {
        while self.ready.is_empty() && self.has_more {
            pace.next_step().await;
            let step = self.read.step(|kv| self.ready.push_back(kv));
            self.has_more = step.map_err(|error| error.at(Some(self.at)))?;
        }
        Ok(self.ready.front().map(|kv| kv.key.clone()))
    }

    fn take(&mut self, key: &Bytes) -> Option<KeyValue> {
        self.ready.pop_front_if(|kv| kv.key == key)
    }
}
