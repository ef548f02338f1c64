//! Requests for keys: reads at one revision, writes and compaction.

use bytes::Bytes;

use crate::requests::{Kind, Outcome};
use bellwether_base::error::{Error, Result};
use bellwether_base::history::ChangeId;
use bellwether_base::proto::log::{self, command::Op};
use bellwether_base::types::Revision;
use bellwether_store::{Access, Reply};

use super::ops::{
    Author, Condition, Delete, Deleted, Done, HistoryPage, HistoryQuery, HistoryReader, Increment,
    Incremented, KeyHistory, KeyRange, KeyValue, KeyVersion, Pace, PageLimit, Put, PutDone, RangeHistory,
    RangeQuery, RangeRead, ReadError, Txn, TxnDone,
};
use super::requests::{Tracked, start_of};
use super::{ReadOptions, Session, WriteOptions, Written};

/// The part of a key's history that is read in one step: some tens of microseconds.
const HISTORY_STEP: PageLimit = PageLimit { rows: 100, bytes: 128 * 1024 };

/// A reader of all changes of some keys.
pub struct Changes {
    reader: HistoryReader,
    range: KeyRange,
    session: Session,
}

impl Changes {
    /// Reads the next changes. A page can be empty although more follow, because the changes of other
    /// keys are left out.
    pub fn read(&mut self, limit: PageLimit) -> Result<HistoryPage, ReadError> {
        let mut page = self.reader.read_part(limit)?;
        // Unlike a range, these changes end at no fixed revision, so they may be newer than the last check.
        let allowed = self.session.authorize("changes", Access::Read(&self.range));
        allowed.map_err(|denial| ReadError::Failed(denial.to_string()))?;

        page.rows.retain(|row| self.range.contains(row.change.key()));
        Ok(page)
    }

    /// Whether the last page has ended inside a revision that was too large for it.
    pub fn is_inside_revision(&self) -> bool {
        self.reader.is_inside_revision()
    }
}

impl Session {
    pub async fn put(
        &self,
        put: Put,
        condition: Option<Condition>,
        options: WriteOptions,
    ) -> Result<Written<PutDone>> {
        self.write(Op::Put(put), condition, options).await
    }

    /// Replicates one command in the name of the caller. Returns an error if apply refuses it.
    pub(super) fn write<T: TryFrom<Reply, Error = Error>>(
        &self,
        op: Op,
        condition: Option<Condition>,
        options: WriteOptions,
    ) -> impl Future<Output = Result<Written<T>>> {
        self.write_after(None, op, condition, options)
    }

    /// Like [`Session::write`], with another operation that is applied first. No reader sees the state in between.
    pub(super) fn write_after<T: TryFrom<Reply, Error = Error>>(
        &self,
        before: Option<Box<Op>>,
        op: Op,
        condition: Option<Condition>,
        options: WriteOptions,
    ) -> impl Future<Output = Result<Written<T>>> {
        // Outside the future, which would otherwise keep room for both the command and its parts.
        let precondition = condition.map(|is| log::Precondition { is: Some(is) });
        let command = log::Command { precondition, caller: self.caller().to_log(), ..op.into() };
        let command = self.with_idempotency_key(command);

        async move {
            let mut tracked = self.track_command(&command, Kind::Write);
            // This check of the permissions only refuses early. Apply makes the one that counts.
            let writes = tracked.admit(&command, options.timeout).await?;
            let written = writes.submit(before, command, options).await.and_then(|(written, sent)| {
                tracked.request.waited = sent;
                match written.reply {
                    Some(Reply::Refused { why }) => Err(Error::Refused(why)),
                    Some(Reply::PreconditionFailed { current, .. }) => {
                        Err(Error::ConditionFailed { current })
                    }
                    _ => Ok(written),
                }
            });

            tracked.finish(match &written {
                Ok(Written { reply: None, .. }) => Outcome::Accepted,
                Ok(Written { reply: Some(reply), replayed: true, .. }) => Outcome::Replayed(reply),
                Ok(Written { reply: Some(reply), .. }) => Outcome::Applied(reply),
                Err(error) => Outcome::Failed(error),
            });
            let Written { reply, replayed, at, leader, acked } = written?;
            Ok(Written { reply: reply.map(T::try_from).transpose()?, replayed, at, leader, acked })
        }
    }

    /// `condition` is allowed only for a single key.
    pub async fn delete(
        &self,
        delete: Delete,
        condition: Option<Condition>,
        options: WriteOptions,
    ) -> Result<Written<Deleted>> {
        self.write(Op::Delete(delete.into()), condition, options).await
    }

    /// Adds to the integer that a key holds. Many callers can do that at the same time.
    pub async fn increment(
        &self,
        increment: Increment,
        condition: Option<Condition>,
        options: WriteOptions,
    ) -> Result<Written<Incremented>> {
        self.write(Op::Increment(increment), condition, options).await
    }

    pub async fn txn(&self, txn: Txn, options: WriteOptions) -> Result<Written<TxnDone>> {
        self.write(Op::Txn(txn.into()), None, options).await
    }

    /// Answers a transaction that only reads from this node's store. All its reads see the same
    /// state.
    pub async fn read_txn(&self, txn: Txn, pace: &impl Pace, options: ReadOptions) -> Result<TxnDone> {
        let txn: log::Txn = txn.into();
        let command = log::Command { caller: self.caller().to_log(), ..Op::Txn(txn.clone()).into() };
        let mut tracked = self.track_command(&command, Kind::Read);
        let store = self.store();

        let done = async {
            tracked.readable(options).await?;
            tracked.authorize_command(&command)?;
            // On the heap, because otherwise every call of the KV service would carry this state.
            let read = Box::pin(store.read_txn(&txn, pace)).await;
            // Users or permissions may have changed during the read.
            tracked.authorize_command(&command)?;
            match read.map_err(|error| error.at(None))? {
                Reply::Refused { why } => Err(Error::Refused(why)),
                reply => reply.try_into(),
            }
        }
        .await;
        tracked.finish_with(done)
    }

    /// Reads one key at a revision. `None`: the newest revision.
    pub async fn get(
        &self,
        key: &[u8],
        at: Option<Revision>,
        options: ReadOptions,
    ) -> Result<Option<KeyValue>> {
        let mut tracked = self.track("get", Kind::Read, Some(key));
        let found = tracked.readable(options).await.and_then(|()| {
            self.metrics().counts.ranges.inc();
            tracked.read_authorized(Access::ReadKey(key), at, |store| store.get(key, at))
        });
        tracked.finish_with(found)
    }

    /// Starts a read of a range at one revision. The rows are then read in steps.
    pub async fn range(&self, query: RangeQuery, options: ReadOptions) -> Result<RangeRead> {
        let (at, range) = (query.at, query.range.clone());
        let is_one = matches!(range, KeyRange::One(_));
        let mut tracked =
            self.track(if is_one { "get" } else { "range" }, Kind::Read, Some(start_of(&range)));
        let read = tracked.readable(options).await.and_then(|()| {
            self.metrics().counts.ranges.inc();
            tracked.read_authorized(Access::Read(&range), at, |store| store.begin_range(query))
        });
        match read {
            // Most of the time of a long range is still to come.
            Ok(read) if !is_one => Ok(read.holding(Box::new(tracked.until_dropped()))),
            read => tracked.finish_with(read),
        }
    }

    /// Starts a read of all changes of these keys after a revision. The changes are then read page
    /// by page.
    pub async fn changes(&self, range: KeyRange, after: Revision, options: ReadOptions) -> Result<Changes> {
        let mut tracked = self.track("changes", Kind::Read, Some(start_of(&range)));
        let reader = tracked.readable(options).await.and_then(|()| {
            tracked.read_authorized(Access::Read(&range), Some(after), |store| store.follow_after(after))
        });
        Ok(Changes { reader: tracked.finish_with(reader)?, range, session: self.clone() })
    }

    /// Starts a read of the changes of a range after the revision `since`, newest first.
    pub async fn range_history(
        &self,
        range: KeyRange,
        since: Revision,
        before: Option<ChangeId>,
        options: ReadOptions,
    ) -> Result<RangeHistory> {
        let mut tracked = self.track("history", Kind::Read, Some(start_of(&range)));
        let history = tracked.readable(options).await.and_then(|()| {
            self.metrics().counts.ranges.inc();
            tracked.read_authorized(Access::Read(&range), None, |store| {
                Ok(store.range_history(range.clone(), since, before))
            })
        });
        match history {
            // Most of its time is still to come.
            Ok(history) => Ok(history.holding(Box::new(tracked.until_dropped()))),
            failed => tracked.finish_with(failed),
        }
    }

    /// Reads the versions of one key, newest first.
    pub async fn history(
        &self,
        key: &[u8],
        query: HistoryQuery,
        pace: &impl Pace,
        options: ReadOptions,
    ) -> Result<KeyHistory> {
        let mut tracked = self.track("history", Kind::Read, Some(key));
        let history = match tracked.readable(options).await {
            Ok(()) => self.read_history(&mut tracked, key, query, pace).await,
            Err(error) => Err(error),
        };
        tracked.finish_with(history)
    }

    async fn read_history(
        &self,
        tracked: &mut Tracked<&Self>,
        key: &[u8],
        query: HistoryQuery,
        pace: &impl Pace,
    ) -> Result<KeyHistory> {
        self.metrics().counts.ranges.inc();
        let HistoryQuery { mut before, limit } = query;
        let (limit, mut bytes) = (limit.max(1), 0);
        let mut history = KeyHistory::default();
        loop {
            let step =
                PageLimit { rows: HISTORY_STEP.rows.min(limit - history.versions.len()), ..HISTORY_STEP };
            let page = tracked.read_authorized(Access::ReadKey(key), before, |store| {
                store.key_history(key, before, step)
            })?;
            let size = |version: &KeyVersion| version.kv.as_ref().map_or(0, |kv| kv.value.len());
            bytes += page.versions.iter().map(size).sum::<usize>();
            before = page.versions.last().map(|last| last.revision);
            history.versions.extend(page.versions);
            history = KeyHistory { versions: history.versions, ..page };
            let is_full = history.versions.len() >= limit || bytes >= self.config().memory.page_bytes;
            if !history.more || is_full {
                return Ok(history);
            }
            pace.next_step().await;
        }
    }

    /// Returns the author of the key's change at this revision, if that is known. It needs permission to read the key.
    pub fn author_of(&self, key: &[u8], revision: Revision) -> Result<Option<Author>> {
        self.read_authorized("history", Access::ReadKey(key), |node| node.store.author_of(key, revision))?
            .map_err(|error| error.at(None))
    }

    /// Returns the leader's time when the revision was made, in milliseconds since 1970. `None` if there
    /// is no such revision, or if its time is not known.
    pub fn time_of(&self, revision: Revision) -> Option<u64> {
        self.store().time_of(revision)
    }

    /// This node's time, in milliseconds since 1970.
    pub fn now_ms(&self) -> u64 {
        self.node().world.clock.now_ms()
    }

    /// Returns the first keys in this node's store, without waiting for a leader. The list is empty
    /// if the node is in alarm, because its data may not even be readable, and if the caller may
    /// not read all keys.
    pub fn first_keys(&self, limit: usize) -> Result<Vec<Bytes>> {
        let node = self.node();
        // The store takes 0 as no limit.
        if limit == 0 || node.health.is_in_alarm() || !self.may(Access::Read(&KeyRange::default())) {
            return Ok(Vec::new());
        }
        let all = RangeQuery { limit, keys_only: true, ..RangeQuery::default() };
        let everything = Access::Read(&all.range);
        let Ok(found) = self.read_authorized("range", everything, |node| node.store.range(&all)) else {
            return Ok(Vec::new());
        };
        let found = found.map_err(|error| error.at(None))?;
        Ok(found.kvs.into_iter().map(|kv| kv.key).collect())
    }

    /// Deletes every version that was replaced at or before `revision`.
    pub async fn compact(&self, revision: Revision, options: WriteOptions) -> Result<Written<Done>> {
        self.write(Op::Compact(log::Compact { revision }), None, options).await
    }

    /// Returns when the versions that a compaction deleted are gone from the disk, too.
    pub async fn swept(&self, revision: Revision) {
        self.store().swept(revision).await;
    }
}
