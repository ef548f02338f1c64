//! Decides what each command means. A [`RevisionBuilder`] gives the rows of a command their revision.

use std::io;
use std::ops::{Deref, DerefMut};

use bytes::Bytes;
use parking_lot::RwLockWriteGuard;

use crate::Store;
use crate::index::{Latest, value_len};
use crate::model::{
    AlarmSet, Deleted, Granted, Incremented, Key, KeyRange, KeyValue, Lease, PutDone, RangeQuery, Reply, Row,
    RowId, SharedAuthor, TailRow,
};
use crate::state::{BatchWrites, StoreState, read_row};
use bellwether_base::env::planted::{Bug, is_planted};
use bellwether_base::error::{Refusal, invalid};
use bellwether_base::proto::log::command::Op;
use bellwether_base::proto::log::precondition::Is;
use bellwether_base::proto::log::{
    Command, CommandBatch, Delete, Increment, LeaseExpire, LeaseGrant, Precondition, Put, Range, Txn, txn_op,
};
use bellwether_base::types::{MemberId, Revision};

/// The number of rows that are read or changed under one lock: about 30 µs.
const ROWS_PER_LOCK: usize = if cfg!(test) { 2 } else { 16 };
/// The number of keys that a command looks up at once.
pub(super) const KEYS_PER_STEP: usize = if cfg!(test) { 3 } else { 256 };

/// Applies one log entry under the state's write lock. Nothing else changes the keys meanwhile.
pub(super) struct Applier<'a> {
    state: RwLockWriteGuard<'a, StoreState>,
    /// The number of rows processed since the lock was last yielded to readers.
    rows: usize,
}

impl Deref for Applier<'_> {
    type Target = StoreState;

    fn deref(&self) -> &StoreState {
        &self.state
    }
}

impl DerefMut for Applier<'_> {
    fn deref_mut(&mut self) -> &mut StoreState {
        &mut self.state
    }
}

impl<'a> Applier<'a> {
    pub(super) fn new(state: RwLockWriteGuard<'a, StoreState>) -> Self {
        Self { state, rows: 0 }
    }

    /// Counts `rows` that were read or changed. After enough rows, waiting readers get the lock for
    /// a moment.
    pub(super) fn count_and_yield(&mut self, rows: usize) {
        self.rows += rows;
        if self.rows >= ROWS_PER_LOCK {
            self.rows = 0;
            RwLockWriteGuard::bump(&mut self.state);
        }
    }

    pub(super) fn apply_batch(&mut self, batch: &CommandBatch) -> io::Result<Vec<Reply>> {
        self.applied.format = self.applied.format.max(batch.format);
        self.leases.advance_clock(batch.lease_clock_ms);
        self.tail.begin_entry(batch.commands.len());
        let clock_ms = self.leases.clock_ms();
        self.responses.evict_expired(clock_ms);

        let replies = batch
            .commands
            .iter()
            .map(|command| {
                let reply = self.apply_command(command);
                // Readers see a change of users at once, and it may be the first half of a pair: a new key for tokens
                // begins by turning authentication off.
                if !matches!(command.op, Some(Op::ChangeUsers(_))) {
                    self.count_and_yield(1);
                }
                reply
            })
            .collect();

        // `visible` is still the revision before this entry, so this tests whether the entry created a revision.
        if self.revision > self.visible {
            let first_revision = self.visible + 1;
            let bytes = self.tail.open_bytes();
            self.times.note(first_revision, batch.time_ms, clock_ms, bytes);
        }
        replies
    }

    fn apply_command(&mut self, command: &Command) -> io::Result<Reply> {
        if let Err(why) = self.authorize(command) {
            return Ok(Reply::Refused { why: Refusal::Unauthorized(why) });
        }

        // Retries are detected before alarms are checked: a command that has already taken effect must get its
        // original reply, even if an alarm would refuse it now.
        if let Some(idempotency) = &command.idempotency
            && let Some(reply) = self.cached_reply(idempotency)?
        {
            return if is_planted(Bug::RepetitionExecuted) {
                self.execute_command(command)
            } else {
                Ok(reply)
            };
        }

        if let Some(why) = self.applied.alarms.refuse(command) {
            return Ok(Reply::Refused { why });
        }

        match &command.idempotency {
            Some(idempotency) => self.execute_once(idempotency, command),
            None => self.execute_command(command),
        }
    }

    /// Executes a command that has passed the checks for permissions and alarms.
    pub(super) fn execute_command(&mut self, command: &Command) -> io::Result<Reply> {
        let condition = command.precondition.as_ref();
        let builder = &mut RevisionBuilder::after(self.revision, self.applied.author_of_command(command));
        match &command.op {
            Some(Op::Put(put)) => self.standalone_put(put, condition, builder),
            Some(Op::Delete(delete)) if delete.range_end.is_empty() => {
                self.delete_key(delete, condition, builder)
            }
            Some(Op::Increment(increment)) => self.increment(increment, condition, builder),
            // Only the commands above, which change a single key, support a precondition.
            Some(_) if condition.is_some() => {
                Ok(invalid_command("a precondition needs a command on one key"))
            }
            Some(Op::Delete(delete)) => self.delete_range(delete, builder),
            Some(Op::Compact(compact)) => Ok(self.compact(compact.revision)),
            Some(Op::Txn(txn)) => self.txn(txn, builder),
            Some(Op::LeaseGrant(grant)) => Ok(self.grant(grant)),
            Some(Op::LeaseRenew(renew)) => Ok(self.renew(renew.id)),
            Some(Op::LeaseRevoke(revoke)) => self.revoke(revoke.id, &builder.author),
            Some(Op::LeaseExpire(expire)) => self.expire(expire, &builder.author),
            Some(Op::LeaseTick(_)) => Ok(Reply::Ticked { revision: self.revision }),
            Some(Op::SetAlarm(alarm)) => Ok(Reply::AlarmSet(AlarmSet {
                changed: self.applied.alarms.set(alarm),
                revision: self.revision,
            })),
            Some(Op::ChangeUsers(change)) => Ok(match self.applied.users.change(change) {
                Ok(()) => Reply::UsersChanged { revision: self.revision },
                Err(why) => Reply::Refused { why: Refusal::Unauthorized(why) },
            }),
            Some(Op::StateCheck(check)) => {
                self.tail.mark(MemberId(check.leader));
                Ok(Reply::Marked { revision: self.revision })
            }
            None => Ok(invalid_command("the command has no operation")),
        }
    }

    /// Applies a put that is not part of a transaction. Such a put can be refused.
    fn standalone_put(
        &mut self,
        put: &Put,
        condition: Option<&Precondition>,
        builder: &mut RevisionBuilder,
    ) -> io::Result<Reply> {
        match self.lacks_lease(put).or_else(|| self.lacks_kept_key(put)) {
            Some(why) => Ok(Reply::Refused { why }),
            None => self.put(put, condition, builder),
        }
    }

    pub(super) fn put(
        &mut self,
        put: &Put,
        condition: Option<&Precondition>,
        builder: &mut RevisionBuilder,
    ) -> io::Result<Reply> {
        let before = self.revision;
        let id = builder.next_row()?;

        // A single walk through the index finds the key and changes it.
        let updated = self.index.update(&put.key, |latest| {
            check_precondition(before, latest, condition)?;
            let create_revision = latest.map_or(id.revision, |latest| latest.create_revision);
            let version = latest.map_or(1, |latest| latest.version + 1);
            let kept = latest.filter(|_| put.ignore_value);
            let value_len = kept.map_or_else(|| value_len(put.value.len()), |kept| kept.value_len);
            Ok(Latest { id, create_revision, version, value_len })
        });
        let (latest, next) = match updated {
            Ok(updated) => updated,
            Err(reply) => return Ok(reply),
        };

        // The old row may have to come from disk, so it is read only if the new row or the reply needs it.
        let needs_old = put.ignore_value || (put.prev_kv && self.needs_replies);
        let old = latest.filter(|_| needs_old).map(|latest| self.key_value(latest.id)).transpose()?;

        let lease = if put.ignore_lease { self.leases.of_key(&put.key) } else { put.lease };
        let value = match &old {
            Some(old) if put.ignore_value => old.value.clone(),
            _ => put.value.clone(),
        };
        let row = Row {
            previous: latest.map(|latest| latest.id),
            key: put.key.clone(),
            create_revision: next.create_revision,
            version: next.version,
            lease,
            value,
            author: builder.author.clone(),
        };

        debug_assert!(id.revision > self.visible, "readers must not see half an entry");
        debug_assert!(latest.is_none_or(|latest| latest.id < id), "the versions of a key are in order");
        debug_assert_eq!(next.value_len as usize, row.value.len(), "the index measures replies");
        self.tail.push(id, TailRow::Value(Box::new(row)));
        self.leases.attach(&put.key, lease, next.create_revision);
        self.revision = id.revision;

        let Latest { create_revision, version, .. } = next;
        let previous = old.filter(|_| put.prev_kv);
        Ok(Reply::Put(PutDone { revision: self.revision, create_revision, version, previous }))
    }

    /// Adds to the integer that the key holds. The key keeps its lease.
    fn increment(
        &mut self,
        Increment { key, by }: &Increment,
        condition: Option<&Precondition>,
        builder: &mut RevisionBuilder,
    ) -> io::Result<Reply> {
        let latest = self.index.latest(key);
        if let Err(reply) = check_precondition(self.revision, latest, condition) {
            return Ok(reply);
        }

        // A missing key counts as 0.
        let current = match latest {
            Some(latest) => serde_json::from_slice::<i64>(&self.key_value(latest.id)?.value),
            None => Ok(0),
        };
        let Ok(current) = current else { return Ok(Reply::Refused { why: Refusal::NoInteger }) };
        let Some(value) = current.checked_add(*by) else {
            return Ok(Reply::Refused { why: Refusal::IntegerOverflow });
        };

        let encoded = value.to_string().into();
        let put = Put { key: key.clone(), value: encoded, ignore_lease: true, ..Put::default() };
        Ok(match self.put(&put, None, builder)? {
            Reply::Put(PutDone { revision, create_revision, version, .. }) => {
                Reply::Incremented(Incremented { revision, create_revision, version, value })
            }
            other => other,
        })
    }

    fn delete_key(
        &mut self,
        delete: &Delete,
        condition: Option<&Precondition>,
        builder: &mut RevisionBuilder,
    ) -> io::Result<Reply> {
        let latest = self.index.latest(&delete.key);
        if let Err(reply) = check_precondition(self.revision, latest, condition) {
            return Ok(reply);
        }

        let row = latest.map(|latest| (delete.key.clone(), latest.id));
        let previous = self.delete_rows(row.into_iter().collect(), delete.prev_kv, builder)?;
        Ok(Reply::Deleted(Deleted {
            revision: self.revision,
            deleted: u64::from(latest.is_some()),
            previous,
        }))
    }

    pub(super) fn delete_range(
        &mut self,
        delete: &Delete,
        builder: &mut RevisionBuilder,
    ) -> io::Result<Reply> {
        let range = KeyRange::of_request(&delete.key, &delete.range_end);
        let rows = self.index.live_in(&range);
        self.tail.reserve(rows);

        // The keys are deleted in steps, so that readers can take the lock in between.
        let mut previous = Vec::new();
        let mut last = None;
        loop {
            let wants_previous = delete.prev_kv && self.needs_replies;
            // The callback changes other fields while `index` is borrowed, so the borrow is split.
            let StoreState { index, leases, tail, view, revision, .. } = &mut **self;
            let deleted = index.delete_next(&range, &mut last, KEYS_PER_STEP, |key, latest| {
                if wants_previous {
                    previous.push(read_row(tail, view, latest.id)?);
                }
                let id = builder.next_row()?;
                leases.detach(&key);
                tail.push(
                    id,
                    TailRow::Tombstone { key, previous: latest.id, author: builder.author.clone() },
                );
                *revision = id.revision;
                io::Result::Ok(id)
            })?;

            if deleted == 0 {
                return Ok(Reply::Deleted(Deleted {
                    revision: self.revision,
                    deleted: rows as u64,
                    previous,
                }));
            }
            self.count_and_yield(deleted);
        }
    }

    /// Writes tombstones over live rows, all at one revision. Returns the old values if the command
    /// asked for them.
    fn delete_rows(
        &mut self,
        rows: Vec<(Bytes, RowId)>,
        prev_kv: bool,
        builder: &mut RevisionBuilder,
    ) -> io::Result<Vec<KeyValue>> {
        let mut previous = Vec::new();
        for (key, old_id) in rows {
            if prev_kv && self.needs_replies {
                previous.push(self.key_value(old_id)?);
            }
            let id = builder.next_row()?;
            self.index.record(&key, Latest::tombstone(id));
            self.leases.detach(&key);
            let author = builder.author.clone();
            self.tail.push(id, TailRow::Tombstone { key: Key::from(&key[..]), previous: old_id, author });
            self.revision = id.revision;
            self.count_and_yield(1);
        }
        Ok(previous)
    }

    fn grant(&mut self, grant: &LeaseGrant) -> Reply {
        if grant.id == 0 || self.leases.get(grant.id).is_some() {
            return Reply::Refused { why: Refusal::LeaseExists };
        }
        self.leases.put(grant.id, grant.ttl_s);
        Reply::Lease(Granted { revision: self.revision, ttl_s: grant.ttl_s })
    }

    fn renew(&mut self, id: i64) -> Reply {
        let Some(Lease { ttl_s, .. }) = self.leases.get(id) else {
            return Reply::Refused { why: Refusal::LeaseNotFound };
        };
        if !is_planted(Bug::RenewalIgnored) {
            self.leases.put(id, ttl_s);
        }
        Reply::Lease(Granted { revision: self.revision, ttl_s })
    }

    fn revoke(&mut self, id: i64, author: &SharedAuthor) -> io::Result<Reply> {
        if self.leases.get(id).is_none() {
            return Ok(Reply::Refused { why: Refusal::LeaseNotFound });
        }
        self.end_lease(id, author)?;
        Ok(Reply::LeasesEnded { revision: self.revision })
    }

    fn expire(&mut self, expire: &LeaseExpire, author: &SharedAuthor) -> io::Result<Reply> {
        for id in expire.ids.iter().copied() {
            // The deadline is checked again, because a renewal may have been applied since this command was proposed.
            if self.leases.get(id).is_some_and(|lease| lease.deadline_ms <= expire.until_ms) {
                self.end_lease(id, author)?;
            }
        }
        Ok(Reply::LeasesEnded { revision: self.revision })
    }

    /// Deletes the lease's keys, all at one revision and in order. Then removes the lease.
    fn end_lease(&mut self, id: i64, author: &SharedAuthor) -> io::Result<()> {
        let builder = &mut RevisionBuilder::after(self.revision, author.clone());
        let key_count = self.leases.key_count(id);
        self.tail.reserve(key_count);

        loop {
            // The deleted keys no longer belong to the lease, so each round starts with the next
            // keys.
            self.index.prefetch(self.leases.keys(id).take(KEYS_PER_STEP));
            let keys = self.leases.keys(id).take(KEYS_PER_STEP);
            let rows: Vec<_> =
                keys.filter_map(|key| Some((key.clone(), self.index.latest(key)?.id))).collect();
            if rows.is_empty() {
                break;
            }
            self.delete_rows(rows, false, builder)?;
        }

        self.leases.remove(id);
        Ok(())
    }

    /// Compacts logically: older revisions cannot be read from now on. The worker removes the rows
    /// later.
    fn compact(&mut self, upto: Revision) -> Reply {
        let current = self.revision;
        if upto > current {
            return Reply::Refused { why: Refusal::FutureRevision { asked: upto, current } };
        }
        // `compacted` starts at 0, so `was_compacted` is needed to accept a first compaction at revision 0.
        if upto <= self.compacted && self.applied.was_compacted {
            return Reply::Refused { why: Refusal::Compacted { asked: upto, oldest: self.compacted } };
        }

        self.compacted_before = std::mem::replace(&mut self.compacted, upto);
        self.applied.was_compacted = true;
        Reply::Compacted { revision: current }
    }
}

/// An entry with more rows than this is slow: it takes more than a millisecond to apply.
const LONG_ROWS: usize = if cfg!(test) { 8 } else { 512 };

impl Store {
    /// Whether [`Store::apply`] would block the calling thread for too long. If so, apply the entry
    /// on a worker. Readers can continue during the work.
    pub fn is_long(&self, batch: &CommandBatch) -> bool {
        let state = self.inner.shared.state.read();
        let written = BatchWrites::by(batch);
        batch.commands.iter().map(|command| state.rows_of(command, &written)).sum::<usize>() > LONG_ROWS
    }
}

impl StoreState {
    /// The number of rows that the command reads or changes. Operations on a single key count as 0, because the
    /// number of commands in a batch has its own limit.
    fn rows_of(&self, command: &Command, written: &BatchWrites<'_>) -> usize {
        match &command.op {
            Some(Op::Delete(delete)) => self.rows_in(&delete.key, &delete.range_end),
            Some(Op::Txn(txn)) => self.rows_of_txn(txn, written),
            Some(Op::LeaseRevoke(revoke)) => self.leases.key_count(revoke.id),
            Some(Op::LeaseExpire(expire)) => expire.ids.iter().map(|id| self.leases.key_count(*id)).sum(),
            _ => 0,
        }
    }

    fn rows_in(&self, key: &Bytes, range_end: &Bytes) -> usize {
        if range_end.is_empty() { 0 } else { self.index.live_in(&KeyRange::of_request(key, range_end)) }
    }

    fn rows_of_txn(&self, txn: &Txn, written: &BatchWrites<'_>) -> usize {
        let compares = txn.compares.iter().map(|compare| self.rows_in(&compare.key, &compare.range_end));
        let operations = txn.success.iter().chain(&txn.failure).map(|operation| match &operation.op {
            Some(txn_op::Op::Range(range)) => {
                let rows = self.rows_in(&range.key, &range.range_end);
                let query = RangeQuery::from(range);
                // A query on a lock's queue reads only a few waiters, unless the batch disables that fast path.
                let candidates = self.leases.queues.candidates(&query, rows);
                match candidates.filter(|_| query.at.is_none() && !written.disables_fast_path(&range.key)) {
                    Some(keys) => keys.len(),
                    None if stops_at_limit(range) => rows.min(range.limit as usize),
                    None => rows,
                }
            }
            Some(txn_op::Op::Delete(delete)) => self.rows_in(&delete.key, &delete.range_end),
            Some(txn_op::Op::Txn(nested)) => self.rows_of_txn(nested, written),
            Some(txn_op::Op::Put(_)) | None => 0,
        });
        compares.chain(operations).sum()
    }

    pub(super) fn lacks_lease(&self, put: &Put) -> Option<Refusal> {
        let lacks = put.lease != 0 && self.leases.get(put.lease).is_none();
        lacks.then_some(Refusal::LeaseNotFound)
    }

    /// Refuses a put that keeps the value or the lease of a key that does not exist.
    pub(super) fn lacks_kept_key(&self, put: &Put) -> Option<Refusal> {
        let keeps = put.ignore_value || put.ignore_lease;
        (keeps && self.index.latest(&put.key).is_none()).then_some(Refusal::KeyNotFound)
    }
}

/// Whether the limit ends the read early, before every row of the range was read.
fn stops_at_limit(range: &Range) -> bool {
    range.limit > 0 && range.sort.is_none() && range.revision.is_none()
}

/// Numbers the rows of one command. All rows get the next revision, and the same author.
pub(super) struct RevisionBuilder {
    revision: Revision,
    subs: u32,
    author: SharedAuthor,
}

impl RevisionBuilder {
    fn after(revision: Revision, author: SharedAuthor) -> Self {
        Self { revision: revision + 1, subs: 0, author }
    }

    fn next_row(&mut self) -> io::Result<RowId> {
        let id = RowId { revision: self.revision, sub: self.subs };
        let next = self.subs.checked_add(1);
        self.subs = next.ok_or_else(|| invalid("one command changes more than 2^32 keys"))?;
        Ok(id)
    }
}

/// Returns the reply for the client as an error if the precondition does not hold.
fn check_precondition(
    revision: Revision,
    latest: Option<Latest>,
    condition: Option<&Precondition>,
) -> Result<(), Reply> {
    let Some(is) = condition.and_then(|condition| condition.is) else { return Ok(()) };
    let current = latest.map(|latest| latest.id.revision);
    let holds = match is {
        Is::ModRevision(revision) => current == Some(revision),
        Is::Exists(exists) => current.is_some() == exists,
    };
    if holds { Ok(()) } else { Err(Reply::PreconditionFailed { current, revision }) }
}

fn invalid_command(why: &'static str) -> Reply {
    Reply::Refused { why: Refusal::Invalid(why.into()) }
}
